//! The background fsync thread of the AOF.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use super::writer::Event;
use crate::replication::WritePosition;
use crate::server::files::data_file;

struct Job {
    file: Arc<File>,
    position: WritePosition,
    done: Box<dyn FnOnce() + Send>,
}

/// A thread that fsyncs files in submission order. It ends when this handle is dropped.
pub(super) struct Syncer(Sender<Job>);

impl Syncer {
    /// Starts the thread, which reports outcomes through `events`.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub(super) fn new(events: Sender<Event>) -> io::Result<Syncer> {
        let (sender, jobs) = channel::<Job>();
        let work = move || {
            for Job { file, position, done } in jobs {
                let outcome = data_file::sync_data(&file);
                done();
                // The receiver is gone if the process is exiting.
                drop(events.send(Event::Synced(file, position, outcome)));
            }
        };
        std::thread::Builder::new().name("aof-sync".to_owned()).spawn(work)?;
        Ok(Syncer(sender))
    }

    /// Syncs `file`, which has everything up to `position`, then calls `done`.
    pub(super) fn sync(
        &self,
        file: Arc<File>,
        position: WritePosition,
        done: impl FnOnce() + Send + 'static,
    ) {
        let sent = self.0.send(Job { file, position, done: Box::new(done) });
        assert!(sent.is_ok(), "the thread lives as long as its owner");
    }
}
