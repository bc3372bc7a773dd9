//! Creation and durable replacement of data files.
//!
//! Data files are not readable by other users. A file that replaces another inherits its mode, so
//! an operator who lets a backup group read the snapshot does that only once.
//!
//! Data is durable only after an fsync of the file, and a name only after an fsync of its
//! directory. All fsyncs and renames of data files go through this module, so tests can check their
//! order.

mod replacement;

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use super::replace::parent_of;

pub(crate) use replacement::{Durable, Replacement};

/// Read and write permission for the server's user only.
const OWNER_ONLY: u32 = 0o600;
/// The read and write bits: the only part of a mode that is inherited.
const ACCESS: u32 = 0o666;
/// With incremental fsync, a file is fsynced each time it has grown by this much.
const SYNC_BYTES: u64 = 4 << 20;

/// Creates or truncates a file, with the mode of `model`, the file that it replaces, if that
/// exists. The file is locked while it is open; see [`super::leftovers`].
///
/// # Errors
/// On an I/O error.
pub(in crate::server) fn create(path: &Path, model: &Path) -> io::Result<File> {
    create_with(options().create(true).truncate(true), path, model)
}

fn create_with(options: &OpenOptions, path: &Path, model: &Path) -> io::Result<File> {
    let file = options.open(path)?;
    drop(file.try_lock()); // not all file systems have locks
    #[cfg(test)]
    tests::disk::created(&file);
    copy_mode(&file, model);
    Ok(file)
}

/// Opens an existing file unchanged, or creates it like [`create`].
///
/// # Errors
/// On an I/O error.
pub(in crate::server) fn open(path: &Path, model: &Path) -> io::Result<File> {
    match options().create_new(true).open(path) {
        Ok(file) => {
            #[cfg(test)]
            tests::disk::created(&file);
            copy_mode(&file, model);
            Ok(file)
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => options().open(path),
        Err(error) => Err(error),
    }
}

fn options() -> OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).mode(OWNER_ONLY);
    options
}

/// Copies the mode of `model`. The umask is ignored: the model's mode already reflects it, or a
/// deliberate change.
fn copy_mode(file: &File, model: &Path) {
    let access = |file: &Metadata| file.permissions().mode() & ACCESS;
    let given = || {
        let wanted = fs::metadata(model).map_or(OWNER_ONLY, |model| access(&model) | OWNER_ONLY);
        let has_it = access(&file.metadata()?) == wanted;
        if has_it { Ok(()) } else { file.set_permissions(Permissions::from_mode(wanted)) }
    };
    // Some file systems have no modes.
    if let Err(error) = given() {
        tracing::debug!(%error, model = %model.display(), "could not copy a file's mode");
    }
}

/// Fsyncs a file.
///
/// # Errors
/// On an I/O error. The content on disk is then unknown.
pub(in crate::server) fn sync(file: &File) -> io::Result<()> {
    file.sync_all()?;
    #[cfg(test)]
    tests::disk::synced(file);
    Ok(())
}

/// Like [`sync`], but skips the file's timestamps, which is cheaper if it has not grown.
///
/// # Errors
/// As for [`sync`].
pub(in crate::server) fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()?;
    #[cfg(test)]
    tests::disk::synced(file);
    Ok(())
}

/// Renames a file over `to`, durably. The caller must fsync the file first, because the new name
/// may reach the disk at once.
///
/// # Errors
/// On an I/O error.
pub(in crate::server) fn place(from: &Path, to: &Path) -> io::Result<()> {
    rename(from, to)?;
    sync_dir(parent_of(to))
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    #[cfg(test)]
    tests::disk::placing(from, &std::path::absolute(to)?);
    fs::rename(from, to)
}

/// Removes a file that may be gone already.
pub(in crate::server) fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %path.display(), "could not remove a file");
    }
}

/// Makes a directory's entries durable.
///
/// # Errors
/// On an I/O error.
pub(in crate::server) fn sync_dir(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()?;
    #[cfg(test)]
    tests::disk::directory_synced(directory);
    Ok(())
}

/// A file with optional incremental fsync, which keeps the final fsync short.
pub(in crate::server) struct Paced {
    file: File,
    syncs: bool,
    unsynced: u64,
}

impl Paced {
    pub(in crate::server) fn new(file: File, syncs: bool) -> Paced {
        Paced { file, syncs, unsynced: 0 }
    }

    pub(in crate::server) fn into_file(self) -> File {
        self.file
    }
}

impl Write for Paced {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        self.unsynced += count as u64;
        if self.syncs && self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            sync_data(&self.file)?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
pub(in crate::server) mod tests;
