//! A script's shebang line, `#!lua flags=…`, which declares what it may do.

use crate::base::tokens;
use crate::spec::{CmdError, CmdResult};

bitflags::bitflags! {
    /// The flags that a script declares.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ScriptFlags: u8 {
        const NO_WRITES = 1 << 0;
        const ALLOW_OOM = 1 << 1;
        const ALLOW_STALE = 1 << 2;
        const NO_CLUSTER = 1 << 3;
        const ALLOW_CROSS_SLOT = 1 << 4;
        /// There is no shebang: each command is checked by itself.
        const UNDECLARED = 1 << 5;
    }
}

impl ScriptFlags {
    const NAMES: &[(&str, ScriptFlags)] = &[
        ("no-writes", ScriptFlags::NO_WRITES),
        ("allow-oom", ScriptFlags::ALLOW_OOM),
        ("allow-stale", ScriptFlags::ALLOW_STALE),
        ("no-cluster", ScriptFlags::NO_CLUSTER),
        ("allow-cross-slot-keys", ScriptFlags::ALLOW_CROSS_SLOT),
    ];

    #[must_use]
    pub fn by_name(name: &[u8]) -> Option<ScriptFlags> {
        let found = ScriptFlags::NAMES.iter().find(|(known, _)| known.as_bytes() == name);
        found.map(|(_, flag)| *flag)
    }

    /// The names of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        ScriptFlags::NAMES
            .iter()
            .filter(move |(_, flag)| self.contains(*flag))
            .map(|(name, _)| *name)
    }
}

/// Parses a script's shebang. Returns its flags and the offset of the body, which starts at the end
/// of the first line so that line numbers stay correct.
///
/// # Errors
/// If the shebang is invalid.
pub fn read(body: &[u8]) -> CmdResult<(ScriptFlags, usize)> {
    if !body.starts_with(b"#!") {
        return Ok((ScriptFlags::UNDECLARED, 0));
    }
    let end = body.iter().position(|&byte| byte == b'\n');
    let end = end.ok_or(CmdError::text("ERR Invalid script shebang"))?;
    let line = tokens::split(&body[..end]);
    let line = line.map_err(|_| CmdError::text("ERR Invalid engine in script shebang"))?;
    let (engine, options) =
        line.split_first().ok_or(CmdError::text("ERR Invalid script shebang"))?;
    if !engine.eq_ignore_ascii_case(b"#!lua") {
        return Err(CmdError::echoing(&[b"ERR Unexpected engine in script shebang: ", engine]));
    }
    let mut flags = ScriptFlags::empty();
    for option in options {
        let Some(names) = option.strip_prefix(b"flags=") else {
            return Err(CmdError::echoing(&[b"ERR Unknown lua shebang option: ", option]));
        };
        for name in names.split(|&byte| byte == b',').filter(|_| !names.is_empty()) {
            flags |= ScriptFlags::by_name(name).ok_or_else(|| {
                CmdError::echoing(&[b"ERR Unexpected flag in script shebang: ", name])
            })?;
        }
    }
    Ok((flags, end))
}
