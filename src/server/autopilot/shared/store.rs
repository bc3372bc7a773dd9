//! The file of the shared configuration, and the channels between the control loop and the
//! autopilot's thread.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::config::Settings;
use crate::config::shared::{Document, LocalDeletions, Record};
use crate::server::files::replace::{New, replace};
use crate::spec::CmdError;
use crate::state::Server;
use crate::state::control::{ReplyHandle, SharedRequest};

#[derive(Serialize, Deserialize)]
#[serde(tag = "format")]
enum File {
    #[serde(rename = "1")]
    First(Record),
}

/// The error for an unreadable file. The node then refuses to start, because its local
/// configuration may contain a revoked user.
#[derive(Debug, thiserror::Error)]
#[error("could not read {0} ({1}): replace it with another node's copy")]
pub(in crate::server) struct Unreadable(String, io::Error);

/// A document for the control loop, which drops the sender once the document is in force.
pub(in crate::server) type Update = (Arc<Document>, oneshot::Sender<()>);

/// An unbounded channel. A connection has at most one request in it.
pub(in crate::server) struct Queue<T>(mpsc::UnboundedSender<T>, Mutex<mpsc::UnboundedReceiver<T>>);

impl<T> Queue<T> {
    fn new() -> Queue<T> {
        let (sender, receiver) = mpsc::unbounded_channel();
        Queue(sender, Mutex::new(receiver))
    }

    pub async fn next(&self) -> T {
        self.1.lock().await.recv().await.expect("the queue has a sender")
    }
}

pub(in crate::server) struct Store {
    path: parking_lot::Mutex<PathBuf>,
    /// `dir` has changed, and the file has not been saved there yet.
    has_moved: AtomicBool,
    /// The file's contents. An update holds the lock until the new document is in force.
    pub(super) record: Mutex<Record>,
    pub(super) requests: Queue<(SharedRequest, ReplyHandle)>,
    pub updates: Queue<Update>,
    pub(super) local_deletions: Queue<LocalDeletions>,
}

impl Store {
    pub fn path_for(settings: &Settings) -> PathBuf {
        OsStr::from_bytes(&[&settings.cluster_config_file[..], b".shared"].concat()).into()
    }

    /// Reads the file, even without `autopilot-seeds`: a revoked user stays revoked.
    pub fn open(settings: &Settings) -> Result<(Store, Record), Unreadable> {
        let path = Store::path_for(settings);
        let unreadable = |error| Unreadable(path.display().to_string(), error);
        let File::First(record) = match settings.cluster_enabled.then(|| fs::read(&path)) {
            Some(Ok(text)) => serde_json::from_slice(&text).map_err(|it| unreadable(it.into()))?,
            Some(Err(it)) if it.kind() != io::ErrorKind::NotFound => return Err(unreadable(it)),
            _ => File::First(Record::default()),
        };
        let store = Store {
            path: parking_lot::Mutex::new(std::path::absolute(&path).map_err(unreadable)?),
            has_moved: AtomicBool::new(false),
            record: Mutex::new(record.clone()),
            requests: Queue::new(),
            updates: Queue::new(),
            local_deletions: Queue::new(),
        };
        Ok((store, record))
    }

    /// Follows a change of `dir`. The next update saves the file there, even if it changes nothing.
    pub fn change_directory(&self, settings: &Settings) {
        let directory = Path::new(OsStr::from_bytes(&settings.dir));
        *self.path.lock() = directory.join(Store::path_for(settings));
        self.has_moved.store(true, Ordering::Release);
    }

    /// Has the autopilot's thread save the shared users that were deleted on this node's own port.
    pub fn save_local_deletions(&self, server: &Server, deletions: LocalDeletions) {
        if server.autopilot.is_started.load(Ordering::Relaxed) {
            drop(self.local_deletions.0.send(deletions));
        }
    }

    /// Passes a request to the autopilot's thread.
    pub fn post(&self, server: &Server, request: SharedRequest, waiting: Option<ReplyHandle>) {
        let Some(waiting) = waiting else { return };
        match server.autopilot.is_started.load(Ordering::Relaxed) {
            true => drop(self.requests.0.send((request, waiting))),
            false => waiting.reply(Err(CmdError::text("ERR The autopilot has not started"))),
        }
    }

    /// Changes the record, saves it, and waits until its document is in force.
    pub(super) async fn update<T>(&self, change: impl FnOnce(&mut Record) -> T) -> io::Result<T> {
        let mut record = self.record.lock().await;
        let mut next = record.clone();
        let result = change(&mut next);
        let has_moved = self.has_moved.swap(false, Ordering::AcqRel);
        if next != *record || (has_moved && next != Record::default()) {
            let path = self.path.lock().clone();
            let text = serde_json::to_string_pretty(&File::First(next.clone()))? + "\n";
            replace(&path, text.as_bytes(), New::Private, true).map_err(|error| {
                self.has_moved.fetch_or(has_moved, Ordering::AcqRel);
                io::Error::other(format!("could not save {}: {error}", path.display()))
            })?;
        }
        if std::mem::replace(&mut *record, next).document != record.document {
            let (done, applied) = oneshot::channel();
            drop(self.updates.0.send((Arc::new(record.document.clone()), done)));
            drop(applied.await);
        }
        Ok(result)
    }
}
