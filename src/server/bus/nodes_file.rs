//! The `nodes.conf` file: locking, atomic replacement, and in-place updates between replacements.

use std::error::Error as _;
use std::fs::{self, File, Metadata, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::reserved_tail::ReservedTail;
use crate::base::Millis;
use crate::cluster::nodes_conf::{self, BaseFile, ConfError, Saved};
use crate::server::files::replace::{New, replace};

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(in crate::server) enum NodesFileError {
    #[error("could not {what} {path}")]
    Io {
        what: &'static str,
        path: String,
        #[source]
        cause: io::Error,
    },
    #[error(
        "the cluster configuration file {path} is already used by a different node: make sure that \
         different nodes use different cluster configuration files"
    )]
    Locked { path: String },
    #[error("{path} is corrupt")]
    Corrupt {
        path: String,
        #[source]
        cause: ConfError,
    },
}

/// The minimum interval between log messages about failing writes.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The file and its lock.
pub(super) struct NodesFile {
    path: PathBuf,
    /// Held for the life of the process. It is a separate file, because a lock on `nodes.conf`
    /// itself would not survive the rename that replaces it.
    lock: File,
    /// The file existed at startup, or has been written since.
    exists: bool,
    /// The handle for in-place updates, if they are possible.
    tail: Option<ReservedTail>,
    /// The current text, if the file has in-place updates. It is used for the next full rewrite.
    amended: Option<String>,
    /// The error of the latest save if it failed, and when a failure was last logged.
    failing: Option<(NodesFileError, Instant)>,
}

impl NodesFile {
    /// Takes the lock.
    ///
    /// # Errors
    /// If another process holds the lock.
    pub(super) fn open(path: PathBuf) -> Result<NodesFile, NodesFileError> {
        let lock = take_lock(&path)?;
        // Also check for a lock on `nodes.conf` itself, which a running Redis would hold.
        if let Ok(file) = File::open(&path)
            && let Err(TryLockError::WouldBlock) = file.try_lock()
        {
            return Err(NodesFileError::Locked { path: path.display().to_string() });
        }
        let exists = path.exists();
        Ok(NodesFile { path, lock, exists, tail: None, amended: None, failing: None })
    }

    /// What the last run saved; `None` for a node that starts for the first time.
    ///
    /// # Errors
    /// If the file cannot be read or is corrupt.
    pub(super) fn read(&self, now: Millis, tls_bus: bool) -> Result<Option<Saved>, NodesFileError> {
        let text = match fs::read(&self.path) {
            // Decode lossily: Redis writes node names in whatever encoding the operator used.
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(cause) => return Err(failed("read", &self.path, cause)),
        };
        nodes_conf::parse(&text, now, tls_bus).map_err(|cause| {
            let path = self.path.display().to_string();
            NodesFileError::Corrupt { path, cause }
        })
    }

    /// Saves `text`. Without `sync`, a power failure may restore the previous state, but never a
    /// mix of both. Returns false on failure; the file then keeps its previous state, and the error
    /// is logged.
    #[must_use]
    pub(super) fn save(&mut self, text: &str, sync: bool) -> bool {
        let outcome = self.write(text, sync);
        let before = self.failing.take();
        match (outcome, before) {
            (Ok(()), before) => {
                self.exists = true;
                if before.is_some() {
                    tracing::warn!(path = %self.path.display(), "nodes.conf is writable again");
                }
                true
            }
            (Err(error), Some((_, at))) if at.elapsed() < LOG_EVERY => {
                self.failing = Some((error, at));
                false
            }
            (Err(error), _) => {
                let cause = error.source().map(ToString::to_string);
                tracing::error!(
                    %error,
                    cause,
                    "nodes.conf cannot be written: this node keeps running, but neither votes nor \
                     takes over until a save succeeds"
                );
                self.failing = Some((error, Instant::now()));
                false
            }
        }
    }

    /// Why the latest save failed, if it did.
    pub(super) fn failure(&self) -> Option<String> {
        let (error, _) = self.failing.as_ref()?;
        Some(error.source().map_or_else(|| error.to_string(), ToString::to_string))
    }

    /// Checks that the file exists. Without it, a new node would get another ID at its next start.
    ///
    /// # Errors
    /// The error that prevented the file's creation.
    pub(super) fn is_usable(&mut self) -> Result<(), NodesFileError> {
        self.failing.take_if(|_| !self.exists).map_or(Ok(()), |(error, _)| Err(error))
    }

    /// Whether the file has in-place updates.
    pub(super) fn has_updates(&self) -> bool {
        self.amended.is_some()
    }

    /// Rewrites the file if it has in-place updates, because Redis and Valkey skip them.
    pub(super) fn compact(&mut self) {
        if let Some(text) = self.amended.take()
            && let Err(error) = self.replace(&text, true)
        {
            tracing::debug!(%error, "nodes.conf rewrite failed: keeping in-place updates");
        }
    }

    fn write(&mut self, text: &str, sync: bool) -> Result<(), NodesFileError> {
        if !self.has_lock() {
            // The directory was replaced, for example by a remount. Another node may be using it.
            self.lock = take_lock(&self.path)?;
        }
        let amended = self.tail.as_mut().map(|tail| tail.update_in_place(&self.path, text, sync));
        match amended {
            Some(Ok(true)) => self.amended = Some(text.to_owned()),
            None | Some(Ok(false) | Err(_)) => self.replace(text, sync)?,
        }
        Ok(())
    }

    fn replace(&mut self, text: &str, sync: bool) -> Result<(), NodesFileError> {
        self.tail = None;
        self.amended = None;
        // A new file is accessible only to its owner. A replacement keeps the old mode.
        let mode = fs::metadata(&self.path).map_or(0o600, |old| old.mode() & 0o777);
        let base = BaseFile::new(text.to_owned());
        replace(&self.path, base.content().as_bytes(), New::Shared, sync)
            .and_then(|()| fs::set_permissions(&self.path, Permissions::from_mode(mode)))
            .map_err(|cause| failed("write", &self.path, cause))?;
        // If this fails, the next save replaces the file again.
        self.tail = ReservedTail::open(&self.path, base, sync).ok();
        Ok(())
    }

    /// Whether the held lock is still the file that another process would find at the lock path.
    fn has_lock(&self) -> bool {
        let found = fs::metadata(lock_path(&self.path));
        let same = |found: &Metadata, locked: &Metadata| {
            (found.dev(), found.ino()) == (locked.dev(), locked.ino())
        };
        matches!((&found, &self.lock.metadata()), (Ok(found), Ok(locked)) if same(found, locked))
    }
}

fn lock_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".lock");
    PathBuf::from(name)
}

fn take_lock(path: &Path) -> Result<File, NodesFileError> {
    let lock_path = lock_path(path);
    let options =
        OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).to_owned();
    // On a read-only file system, lock the existing lock file from an earlier run.
    let lock = options.open(&lock_path).or_else(|cause| File::open(&lock_path).map_err(|_| cause));
    let lock = lock.map_err(|cause| failed("lock", &lock_path, cause))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            Err(NodesFileError::Locked { path: path.display().to_string() })
        }
        Err(TryLockError::Error(cause)) => Err(failed("lock", &lock_path, cause)),
    }
}

fn failed(what: &'static str, path: &Path, cause: io::Error) -> NodesFileError {
    NodesFileError::Io { what, path: path.display().to_string(), cause }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn saving_keeps_the_file_mode_and_respects_the_lock() {
        let directory = tempfile::tempdir().expect("a directory");
        let volume = directory.path().join("volume");
        fs::create_dir(&volume).expect("a directory");
        let path = volume.join("nodes.conf");
        let mode = || fs::metadata(&path).expect("written").mode() & 0o777;
        let mut file = NodesFile::open(path.clone()).expect("the file is not locked");
        assert!(file.save("one", true) && file.is_usable().is_ok());
        assert_eq!(mode(), 0o600);
        fs::set_permissions(&path, Permissions::from_mode(0o640)).expect("the test owns the file");
        assert!(file.save("two", false));
        assert_eq!(mode(), 0o640);
        assert!(matches!(NodesFile::open(path.clone()), Err(NodesFileError::Locked { .. })));

        fs::remove_dir_all(&volume).expect("the test owns the file");
        assert!(!file.save("three", true));
        assert!(file.failure().is_some() && file.is_usable().is_ok(), "the file existed before");
        fs::create_dir(&volume).expect("the volume is back");
        let other = NodesFile::open(path.clone()).expect("another node locks the file");
        assert!(!file.save("three", true), "the other node holds the lock");
        drop(other);
        assert!(file.save("three", true) && file.failure().is_none());
        assert!(fs::read_to_string(&path).expect("written").starts_with("three"));
    }

    fn text(epoch: u64, slots: &str) -> String {
        let id = "a".repeat(40);
        format!(
            "{id} 127.0.0.1:7000@17000,,tls-port=0 myself,master - 0 0 {epoch} connected {slots}\n\
             vars currentEpoch {epoch} lastVoteEpoch 0\n"
        )
    }

    /// The state that a restart would load.
    fn found(file: &NodesFile) -> String {
        let saved = file.read(Millis(0), false).expect("readable").expect("written");
        nodes_conf::render(&saved.table, saved.current_epoch, saved.last_vote_epoch)
    }

    #[test]
    fn epoch_and_slot_changes_are_written_in_place_until_the_next_rewrite() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("nodes.conf");
        let mut file = NodesFile::open(path.clone()).expect("the file is not locked");
        let inode = || fs::metadata(&path).expect("written").ino();
        assert!(file.save(&text(1, "0-9"), false));
        assert!(file.save(&text(2, "0-8"), true), "a durable save follows one without fsync");
        let first = inode();
        for epoch in 3..30 {
            let text = text(epoch, &format!("0-{epoch}"));
            assert!(file.save(&text, epoch % 3 == 0) && file.has_updates());
            assert_eq!((found(&file), inode()), (text, first));
        }
        file.compact();
        assert!(!file.has_updates() && inode() != first);
        let content = fs::read_to_string(&path).expect("written");
        assert!(content.starts_with(&text(29, "0-29")), "{content}");

        // A file that another program put in its place is replaced, not updated in place.
        fs::remove_file(&path).expect("the test owns the file");
        fs::write(&path, "by hand").expect("the test owns the file");
        assert!(file.save(&text(30, "0-30"), true));
        assert_eq!(found(&file), text(30, "0-30"));
        let mut lengthened = fs::read_to_string(&path).expect("written");
        lengthened.push('\n');
        fs::write(&path, lengthened).expect("the test owns the file");
        assert!(file.save(&text(31, "0-31"), true) && !file.has_updates());
        assert_eq!(found(&file), text(31, "0-31"));
    }

    #[test]
    fn a_new_node_needs_its_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("nodes.conf");
        let mut file = NodesFile::open(path.clone()).expect("the file is not locked");
        fs::create_dir(&path).expect("a directory at the file's path");
        assert!(!file.save("one", true));
        assert!(file.is_usable().is_err());
    }
}
