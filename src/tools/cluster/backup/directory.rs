//! The directory of a backup that is being written.
//!
//! Files have the suffix `.partial` until all are complete and synced. The manifest is renamed
//! last, so a directory with a manifest always holds a complete backup.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::failed;
use super::manifest::{MANIFEST, Manifest, REDIS_CLI_MANIFEST};
use crate::base::NodeId;
use crate::tools::client::ToolError;

const PARTIAL: &str = ".partial";

/// A locked backup directory. Dropping it deletes the unfinished files.
pub(super) struct Directory {
    path: PathBuf,
    /// Holds the lock.
    handle: File,
}

impl Directory {
    /// Creates the directory if necessary, and deletes the unfinished files of a killed backup.
    ///
    /// # Errors
    /// If it already holds a backup, or another backup is writing to it.
    pub(super) fn lock(path: &Path) -> Result<Directory, ToolError> {
        let shown = path.display();
        create_durably(path).map_err(|cause| failed("create", path, cause))?;
        let handle = File::open(path).map_err(|cause| failed("open", path, cause))?;
        // Other errors mean a file system without locks, which can still hold a backup.
        if let Err(TryLockError::WouldBlock) = handle.try_lock() {
            return Err(ToolError::Usage(format!("another backup is writing to {shown}")));
        }
        if [MANIFEST, REDIS_CLI_MANIFEST].iter().any(|name| path.join(name).exists()) {
            return Err(ToolError::Usage(format!("{shown} has a backup already")));
        }
        let directory = Directory { path: path.to_owned(), handle };
        directory.remove_partial_files();
        Ok(directory)
    }

    /// The path of a file until the backup is complete.
    pub(super) fn partial(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}{PARTIAL}"))
    }

    /// Creates an unfinished file that only its owner can read.
    ///
    /// # Errors
    /// If the file system refuses.
    pub(super) fn create(&self, name: &str) -> Result<File, ToolError> {
        let path = self.partial(name);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
        file.map_err(|cause| failed("create", &path, cause))
    }

    /// Deletes an unfinished file that the backup does not need.
    pub(super) fn discard(&self, name: &str) {
        fs::remove_file(self.partial(name)).ok();
    }

    /// Completes the backup. The snapshots must have been synced.
    ///
    /// # Errors
    /// If the file system fails. The directory has no manifest then.
    pub(super) fn commit(self, manifest: &Manifest) -> Result<(), ToolError> {
        let mut file = self.create(MANIFEST)?;
        let rename = |name: &str| fs::rename(self.partial(name), self.path.join(name));
        let mut commit = || {
            writeln!(file, "{}", serde_json::to_string_pretty(manifest)?)?;
            file.sync_all()?;
            manifest.snapshots.iter().try_for_each(|snapshot| rename(&snapshot.file))?;
            sync_directory(&self.handle)?;
            rename(MANIFEST)?;
            sync_directory(&self.handle)
        };
        commit().map_err(|cause| {
            fs::remove_file(self.path.join(MANIFEST)).ok();
            failed("complete the backup in", &self.path, cause)
        })
    }

    fn remove_partial_files(&self) {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_name().to_str().is_some_and(is_partial)) {
            fs::remove_file(entry.path()).ok();
        }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.remove_partial_files();
    }
}

/// Whether a file is an unfinished manifest or snapshot, and not a file of the user.
fn is_partial(name: &str) -> bool {
    let is_snapshot = |name: &str| {
        name.ends_with(".rdb") && name.get(..40).is_some_and(|id| id.parse::<NodeId>().is_ok())
    };
    name.strip_suffix(PARTIAL).is_some_and(|name| name == MANIFEST || is_snapshot(name))
}

/// Creates a directory and its parents, and syncs the new entries.
fn create_durably(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|it| !it.exists()).count();
    fs::create_dir_all(&path)?;
    for parent in path.ancestors().skip(1).take(missing) {
        // Skip a parent that cannot be opened: it may be writable without being readable.
        File::open(parent).map_or(Ok(()), |parent| sync_directory(&parent))?;
    }
    Ok(())
}

fn sync_directory(directory: &File) -> io::Result<()> {
    match directory.sync_all() {
        // Some network file systems cannot sync directories.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}
