//! The file writer thread. It writes files for the control loop, in submission order. The loop
//! sends the cluster's heartbeats, so it must not block on a slow disk.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::thread::{Builder, JoinHandle};

type Job = Box<dyn FnOnce() + Send>;

/// A handle to the file writer thread. Dropping it waits for the pending jobs.
pub(in crate::server) struct FileWriter {
    jobs: Option<Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl FileWriter {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub fn start() -> io::Result<FileWriter> {
        let (jobs, orders) = channel::<Job>();
        let work = move || orders.into_iter().for_each(|job| job());
        let thread = Builder::new().name("file-writer".to_owned()).spawn(work)?;
        Ok(FileWriter { jobs: Some(jobs), thread: Some(thread) })
    }

    pub fn submit(&self, job: impl FnOnce() + Send + 'static) {
        let jobs = self.jobs.as_ref().expect("it is open until it is dropped");
        jobs.send(Box::new(job)).expect("the thread takes jobs until then");
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        drop(self.jobs.take());
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}
