//! Redaction of passwords in the process's arguments, which any user can read in the process list.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;

/// Overwrites the [`secrets`](crate::config::arguments::Arguments::secrets) in this process's
/// command line with asterisks. Does nothing unless the command line ends with `arguments`.
///
/// # Errors
/// On an I/O error. The secrets then remain visible.
pub(in crate::server) fn hide(arguments: &[&[u8]], secrets: &[(usize, usize)]) -> io::Result<()> {
    if secrets.is_empty() {
        return Ok(());
    }
    let shown = fs::read("/proc/self/cmdline")?;
    let own: Vec<u8> = arguments.iter().flat_map(|arg| [*arg, b"\0"].concat()).collect();
    if !shown.ends_with(&own) {
        return Ok(());
    }
    let begin = start()? + (shown.len() - own.len()) as u64;
    // The process list reads the arguments from this process's memory, so overwrite them there. No
    // Rust reference points to them, and code that reads them later sees the asterisks.
    let memory = OpenOptions::new().write(true).open("/proc/self/mem")?;
    for &(index, from) in secrets {
        let before: usize = arguments[..index].iter().map(|arg| arg.len() + 1).sum();
        let stars = vec![b'*'; arguments[index].len().saturating_sub(from)];
        memory.write_all_at(&stars, begin + (before + from) as u64)?;
    }
    Ok(())
}

/// The address of the first argument.
fn start() -> io::Result<u64> {
    /// The index of `arg_start` in `/proc/self/stat`, counted from after the executable's name.
    const ARG_START: usize = 45;
    let stat = fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit_once(')').map(|(_, fields)| fields);
    let start = fields.and_then(|fields| fields.split_whitespace().nth(ARG_START)?.parse().ok());
    start.filter(|start| *start > 0).ok_or_else(|| io::Error::from(ErrorKind::Unsupported))
}
