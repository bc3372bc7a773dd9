//! A temporary file that replaces another when it is complete.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// A temporary RDB file. It is deleted on drop unless it has been renamed into place.
#[derive(Debug)]
pub(in crate::server) struct Replacement {
    pub file: File,
    path: PathBuf,
}

impl Replacement {
    /// Creates a temporary file next to `name`, with that file's mode. The path is made absolute,
    /// so a later change of directory does not affect it.
    ///
    /// # Errors
    /// On an I/O error.
    pub(in crate::server) fn of(name: &Path) -> io::Result<Replacement> {
        // Use a unique name, so that a rejected save cannot clobber the file of a running one.
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let name = std::env::current_dir().unwrap_or_default().join(name);
        loop {
            let number = COUNT.fetch_add(1, Ordering::Relaxed);
            let path = name.with_file_name(format!("temp-{}.{number}.rdb", std::process::id()));
            match super::create_with(super::options().create_new(true), &path, &name) {
                // A node in another container may have the same process ID.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => return Ok(Replacement { file: created?, path }),
            }
        }
    }

    /// The process ID in `name`, if that is the name of such a temporary file.
    pub(in crate::server) fn writer_of(name: &str) -> Option<u32> {
        let (pid, number) = name.strip_prefix("temp-")?.strip_suffix(".rdb")?.split_once('.')?;
        number.parse::<u64>().ok().and(pid.parse().ok())
    }

    /// Renames the file to `name` in the same directory. Fsync it first.
    ///
    /// # Errors
    /// On an I/O error.
    pub(in crate::server) fn place(&self, name: &Path) -> io::Result<()> {
        super::place(&self.path, &self.path.with_file_name(name))
    }

    /// Deletes the file placed as `name`. Open descriptors can still read it.
    pub(in crate::server) fn remove(&self, name: &Path) {
        remove(&self.path.with_file_name(name));
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %path.display(), "could not remove a file");
    }
}
