//! The AOF directory. Its files are changed so that a crash at any moment leaves it loadable.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::config::Settings;
use crate::persist::aof::fingerprint::Fingerprint;
use crate::persist::aof::{Manifest, ManifestError, Part};
use crate::server::files::data_file;
use crate::server::process::side_thread;

/// An error in accessing the AOF directory, or in its contents.
#[derive(Debug, thiserror::Error)]
pub(super) enum AofDirError {
    #[error("could not {what} {path}")]
    Io {
        what: &'static str,
        path: String,
        #[source]
        cause: io::Error,
    },
    #[error("the manifest {path} is not valid")]
    Manifest {
        path: String,
        #[source]
        cause: ManifestError,
    },
    #[error("another process writes to {path}")]
    Locked { path: String },
    #[error(
        "{path} has no manifest, but has {name}: restore the manifest, or move the files if they \
         are not to be loaded"
    )]
    NoManifest { path: String, name: String },
}

impl AofDirError {
    pub(super) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> AofDirError {
        let path = path.display().to_string();
        move |cause| AofDirError::Io { what, path, cause }
    }
}

/// The directory that holds the AOF's base, incremental files and manifest.
#[derive(Clone, Debug)]
pub(super) struct AofDir {
    path: PathBuf,
    /// The common prefix of the file names.
    pub prefix: Vec<u8>,
    /// The path of the single AOF of Redis versions before 7.0.
    old_file: PathBuf,
}

impl AofDir {
    /// The directory that the settings name, inside the working directory.
    ///
    /// # Errors
    /// If there is no working directory.
    pub(super) fn of(settings: &Settings) -> io::Result<AofDir> {
        let dir = std::env::current_dir()?;
        let prefix = settings.appendfilename.clone();
        Ok(AofDir {
            path: dir.join(OsStr::from_bytes(&settings.appenddirname)),
            old_file: dir.join(OsStr::from_bytes(&prefix)),
            prefix,
        })
    }

    /// Creates the directory if it does not exist.
    pub(super) fn create(&self) -> Result<(), AofDirError> {
        match fs::create_dir(&self.path) {
            Err(error) if !self.path.is_dir() => {
                Err(AofDirError::io("create the directory", &self.path)(error))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The file next to this directory that records the fsynced offset; see [`super::marks`].
    pub(super) fn synced_record(&self) -> PathBuf {
        let mut name = self.path.file_name().unwrap_or_default().to_owned();
        name.push("-");
        name.push(OsStr::from_bytes(&self.prefix));
        name.push(".synced");
        self.path.with_file_name(name)
    }

    pub(super) fn file(&self, name: &[u8]) -> PathBuf {
        self.path.join(OsStr::from_bytes(name))
    }

    pub(super) fn temporary(&self, kind: &str) -> PathBuf {
        self.path
            .join(OsStr::from_bytes(&[b"temp-", &*self.prefix, b".", kind.as_bytes()].concat()))
    }

    fn manifest(&self) -> PathBuf {
        self.file(&Manifest::file_name(&self.prefix))
    }

    /// The manifest; `None` if there is none.
    pub(super) fn read_manifest(&self) -> Result<Option<Manifest>, AofDirError> {
        let path = self.manifest();
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(AofDirError::io("read", &path)(error)),
        };
        let shown = path.display().to_string();
        Manifest::parse(&text)
            .map(Some)
            .map_err(|cause| AofDirError::Manifest { path: shown, cause })
    }

    /// Replaces the manifest atomically and durably.
    pub(super) fn write_manifest(&self, manifest: &Manifest) -> Result<(), AofDirError> {
        self.prepare_manifest(manifest)?;
        self.place_manifest()
    }

    /// Renames the temporary manifest into place.
    pub(super) fn place_manifest(&self) -> Result<(), AofDirError> {
        self.rename(&self.temporary("manifest"), &self.manifest())
    }

    /// Writes a temporary manifest, which has no effect yet.
    pub(super) fn prepare_manifest(&self, manifest: &Manifest) -> Result<(), AofDirError> {
        let temporary = self.temporary("manifest");
        let write = || {
            let mut file = data_file::create(&temporary, &self.model())?;
            file.write_all(&manifest.encode())?;
            data_file::sync(&file)
        };
        write().map_err(AofDirError::io("write", &temporary))
    }

    /// Marks the manifest, if there is one, as older than the snapshot.
    pub(super) fn outdate(&self) -> Result<(), AofDirError> {
        match self.read_manifest()? {
            Some(mut manifest) if !manifest.is_outdated => {
                manifest.is_outdated = true;
                self.write_manifest(&manifest)
            }
            _ => Ok(()),
        }
    }

    /// The temporary manifest that an interrupted replacement left, if any.
    pub(super) fn prepared_manifest(&self) -> Option<Manifest> {
        Manifest::parse(&fs::read(self.temporary("manifest")).ok()?).ok()
    }

    /// The names of all files that look like AOF base or incremental files.
    pub(super) fn files(&self) -> Result<Vec<Vec<u8>>, AofDirError> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(AofDirError::io("read", &self.path))?,
        };
        let names = entries.map(|entry| Ok(entry?.file_name().into_encoded_bytes()));
        let names: io::Result<Vec<Vec<u8>>> = names.collect();
        let mut names = names.map_err(AofDirError::io("read", &self.path))?;
        names.retain(|name| Manifest::may_name(&self.prefix, name));
        names.sort_unstable();
        Ok(names)
    }

    /// The paths of all [`AofDir::files`], and that of a single-file AOF, which may not exist.
    pub(super) fn data_paths(&self) -> Result<Vec<PathBuf>, AofDirError> {
        let names = self.files()?;
        Ok(names.iter().map(|name| self.file(name)).chain([self.old_file.clone()]).collect())
    }

    /// The error for a data file `name` without a manifest.
    pub(super) fn without_manifest(&self, name: &[u8]) -> AofDirError {
        let name = String::from_utf8_lossy(name).into_owned();
        AofDirError::NoManifest { path: self.path.display().to_string(), name }
    }

    /// The file whose permissions new files inherit, so that all parts have the same permissions.
    pub(super) fn model(&self) -> PathBuf {
        let manifest = self.manifest();
        if manifest.exists() { manifest } else { self.old_file.clone() }
    }

    /// Renames a file durably.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> Result<(), AofDirError> {
        data_file::place(from, to).map_err(AofDirError::io("rename", from))
    }

    /// Creates an empty file, or truncates one that a failed attempt left.
    pub(super) fn create_file(&self, path: &Path) -> Result<File, AofDirError> {
        let file = self.open_locked(path)?;
        file.set_len(0).map_err(AofDirError::io("empty", path))?;
        Ok(file)
    }

    /// Opens an incremental file for appending.
    pub(super) fn open_file(&self, part: &Part) -> Result<File, AofDirError> {
        self.open_locked(&self.file(&part.name))
    }

    /// Locks the last incremental file against other processes, until the returned file is dropped.
    pub(super) fn lock(&self) -> Result<Option<File>, AofDirError> {
        let manifest = self.read_manifest()?.unwrap_or_default();
        let last = manifest.increments.last().map(|part| self.file(&part.name));
        last.filter(|path| path.exists()).map(|path| self.open_locked(&path)).transpose()
    }

    /// Opens a file for writing and locks it, so that two processes cannot overwrite each other.
    fn open_locked(&self, path: &Path) -> Result<File, AofDirError> {
        let opened = data_file::open(path, &self.model());
        let file = opened.map_err(AofDirError::io("open", path))?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => {
                Err(AofDirError::Locked { path: path.display().to_string() })
            }
            // Not all file systems have locks.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
        }
    }

    /// Bytes of all files that make up the dataset.
    pub(super) fn size(&self, manifest: &Manifest) -> Result<u64, AofDirError> {
        self.size_of(manifest.parts())
    }

    /// Bytes of these files.
    pub(super) fn size_of<'a>(
        &self,
        parts: impl Iterator<Item = &'a Part>,
    ) -> Result<u64, AofDirError> {
        let mut total = 0;
        for part in parts {
            let path = self.file(&part.name);
            total += fs::metadata(&path).map_err(AofDirError::io("find", &path))?.len();
        }
        Ok(total)
    }

    /// The fingerprint of the files before the last one.
    pub(super) fn fingerprint(&self, manifest: &Manifest) -> Result<Fingerprint, AofDirError> {
        let mut parts = manifest.parts().take(manifest.parts().count().saturating_sub(1));
        parts.try_fold(Fingerprint::default(), |files, part| {
            let path = self.file(&part.name);
            File::open(&path)
                .and_then(|it| files.and_file(it))
                .map_err(AofDirError::io("read", &path))
        })
    }

    /// Upgrades a single-file AOF of Redis before 7.0, if there is one. The manifest is written
    /// before the file is moved; until the move, the file is found in its old place.
    pub(super) fn upgrade(&self) -> Result<Option<Manifest>, AofDirError> {
        if !self.old_file.is_file() {
            return Ok(None);
        }
        let manifest = Manifest::of_old_file(&self.prefix);
        self.create()?;
        self.write_manifest(&manifest)?;
        self.move_old_file()?;
        tracing::info!("migrated an old-style AOF into the AOF directory");
        Ok(Some(manifest))
    }

    /// Finishes an upgrade that was interrupted: moves the old file to where its manifest has it.
    pub(super) fn finish_upgrade(&self, manifest: &Manifest) -> Result<(), AofDirError> {
        let base = manifest.base.as_ref().filter(|base| base.name == self.prefix);
        let is_missing = base.is_some_and(|base| !self.file(&base.name).exists());
        if is_missing && self.old_file.is_file() { self.move_old_file() } else { Ok(()) }
    }

    fn move_old_file(&self) -> Result<(), AofDirError> {
        self.rename(&self.old_file, &self.file(&self.prefix))
    }

    /// Removes the history files from the manifest, and deletes them on a separate thread because
    /// deleting a large file is slow.
    pub(super) fn remove_history(&self, manifest: &mut Manifest) -> Result<(), AofDirError> {
        if manifest.history.is_empty() {
            return Ok(());
        }
        let mut shorter = manifest.clone();
        shorter.history.clear();
        self.write_manifest(&shorter)?;
        // A manifest may list the same file both as history and as part of the dataset.
        let is_unused = |old: &&Part| manifest.parts().all(|part| part.name != old.name);
        let unused = manifest.history.iter().filter(is_unused);
        let paths: Vec<PathBuf> = unused.map(|part| self.file(&part.name)).collect();
        *manifest = shorter;
        let remove = move || paths.iter().for_each(|path| data_file::remove(path));
        if let Err(error) = side_thread::spawn("aof-remover", remove) {
            tracing::warn!(%error, "could not start a thread to delete old AOF files");
        }
        Ok(())
    }
}
