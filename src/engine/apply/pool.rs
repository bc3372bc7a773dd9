//! The apply threads, which help the replication thread while it is behind.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::applier::{Applier, Job};
use super::round::PARTITIONS;
use crate::engine::worker::Worker;
use crate::state::{ClientShared, Lane};

/// How long a thread polls before it sleeps. The gaps between rounds are shorter than a wake-up.
const POLL_FOR: Duration = Duration::from_micros(200);
/// The interval at which the replication thread checks for a slow partition's end.
const SLOW_POLL: Duration = Duration::from_micros(50);

/// The running apply threads. Dropping the pool ends them.
pub(super) struct Pool {
    /// The number of threads that was requested.
    pub size: usize,
    threads: Vec<(Sender<Arc<Job>>, JoinHandle<()>)>,
}

impl Pool {
    /// Starts `size` threads, or as many as possible. The replication thread applies what the
    /// others do not.
    pub(super) fn start(size: usize, model: &mut Worker, link: &Arc<ClientShared>) -> Pool {
        let mut threads = Vec::new();
        for index in 0..size {
            let server = Arc::clone(&model.server);
            let link = Arc::clone(link);
            let rng = model.rng.fork();
            let table = model.table;
            let (jobs, receiver) = channel();
            let thread = std::thread::Builder::new().name(format!("apply-{}", index + 1));
            let started = thread.spawn(move || {
                let mut worker = Worker::new(server.lane(Lane::Apply(index)), server, rng);
                worker.table = table;
                let mut applier = Applier::new(link);
                let first = index * PARTITIONS / size;
                while let Some(job) = next_job(&receiver) {
                    worker.clock.resync();
                    applier.take_partitions(&mut worker, &job, (first..PARTITIONS).chain(0..first));
                }
            });
            match started {
                Ok(thread) => threads.push((jobs, thread)),
                Err(error) => tracing::warn!(%error, "could not start an apply thread"),
            }
        }
        Pool { size, threads }
    }

    /// Lets the threads take partitions of `job`.
    pub(super) fn offer(&self, job: &Arc<Job>) {
        self.threads.iter().for_each(|(jobs, _)| drop(jobs.send(Arc::clone(job))));
    }
}

impl Drop for Pool {
    /// Waits for the threads, because the next pool uses their lanes.
    fn drop(&mut self) {
        let threads: Vec<_> = self.threads.drain(..).map(|(_, thread)| thread).collect();
        threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

/// Waits until the partitions that other threads have taken are finished.
pub(super) fn wait_for_partitions(job: &Job) {
    let began = Instant::now();
    while !job.are_partitions_finished() {
        match began.elapsed() < POLL_FOR {
            true => std::hint::spin_loop(),
            false => std::thread::sleep(SLOW_POLL),
        }
    }
}

/// The next job, or `None` when the pool has been dropped.
fn next_job(jobs: &Receiver<Arc<Job>>) -> Option<Arc<Job>> {
    let began = Instant::now();
    loop {
        match jobs.try_recv() {
            Err(TryRecvError::Empty) if began.elapsed() < POLL_FOR => std::thread::yield_now(),
            Err(_) => return jobs.recv().ok(),
            Ok(job) => return Some(job),
        }
    }
}
