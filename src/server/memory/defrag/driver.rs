//! The defragmentation driver: samples memory, asks the policy, and performs one action at a time.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::policy::{Action, Policy, Sample};
use crate::base::Millis;
use crate::config::Settings;
use crate::engine::unix_millis;
use crate::keyspace::DefragPass;
use crate::server::memory::resources;
use crate::state::Server;
use crate::state::conditions::Condition;
use crate::types::{Defrag, blocks};

/// A sample is used for `SAMPLE_SHARE` times as long as it took to collect, within these limits.
const SAMPLE_AGE_MIN: Duration = Duration::from_millis(1);
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(5);
const SAMPLE_SHARE: u32 = 20;
/// The most work of one step, which takes a few milliseconds.
const STEP_UNITS_MAX: u64 = 100_000;
/// How long a pass waits at a reserved slot before it skips the slot.
const BLOCKED_MAX: Millis = Millis(500);

/// The outcome of [`Driver::turn`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Turn {
    /// There is nothing to do.
    Idle,
    Purged,
    Started,
    /// A step has run. `effort` is the thread's CPU share in percent.
    Stepped {
        took: Duration,
        effort: u32,
    },
    /// The pass waits for a slot reservation to end.
    Blocked,
}

/// A running pass.
#[derive(Debug)]
struct Running {
    pass: DefragPass,
    /// [`blocks::reclaimed_bytes`] at the start.
    reclaimed: u64,
    /// The time up to which the statistics include the pass.
    counted_at: Millis,
    /// When the pass last made progress.
    moved_at: Millis,
}

/// The state of defragmentation. The thread and the writers that help take turns using it.
#[derive(Debug)]
pub(super) struct Driver {
    policy: Policy,
    running: Option<Running>,
    sample: Sample,
    sample_expires: Instant,
    started: Instant,
}

/// The work that one step may do.
pub(super) fn step_units(settings: &Settings) -> u64 {
    settings.active_defrag_max_scan_fields.min(STEP_UNITS_MAX)
}

fn is_loading(server: &Server) -> bool {
    server.conditions.load().intersects(Condition::LOADING | Condition::ASYNC_LOADING)
}

impl Driver {
    pub(super) fn new() -> Driver {
        let now = Instant::now();
        let policy = Policy::default();
        let sample = Sample::default();
        Driver { policy, running: None, sample, sample_expires: now, started: now }
    }

    /// Whether the process's latest sample calls for a turn.
    pub(super) fn has_work(&self, server: &Server) -> bool {
        let now = Millis(self.started.elapsed().as_millis() as u64);
        let sample = Sample::of(&server.memory.load());
        let mut policy = self.policy.clone();
        policy.next(now, &sample, &server.settings.load(), is_loading(server)) != Action::Wait
    }

    /// Performs the policy's next action. `lane` is the caller's shard of the keyspace lock. A step
    /// does at most `units_max` units of work.
    pub(super) fn turn(&mut self, server: &Server, lane: usize, units_max: u64) -> Turn {
        let instant = Instant::now();
        if instant >= self.sample_expires {
            self.sample = Sample::of(&server.sample_memory(unix_millis()));
            // The lifetime is capped, in case the thread was preempted while sampling.
            let lifetime = instant.elapsed() * SAMPLE_SHARE;
            self.sample_expires = instant + lifetime.clamp(SAMPLE_AGE_MIN, SAMPLE_AGE_MAX);
        }
        let now = Millis((instant - self.started).as_millis() as u64);
        let settings = server.settings.load();
        match self.policy.next(now, &self.sample, &settings, is_loading(server)) {
            Action::Wait => Turn::Idle,
            Action::Purge => {
                resources::purge();
                self.sample =
                    Sample { dirty: 0, ..Sample::of(&server.sample_memory(unix_millis())) };
                // Keep this sample briefly, so that a purge without effect is not repeated at once.
                self.sample_expires = Instant::now() + SAMPLE_AGE_MIN;
                Turn::Purged
            }
            Action::StartPass => {
                let pass = DefragPass::default();
                let reclaimed = blocks::reclaimed_bytes();
                self.running = Some(Running { pass, reclaimed, counted_at: now, moved_at: now });
                blocks::start_draining();
                Turn::Started
            }
            Action::Continue { effort } => {
                server.defrag.running.store(effort.into(), Relaxed);
                let took = self.step(server, lane, step_units(&settings).min(units_max), now);
                took.map_or(Turn::Blocked, |took| Turn::Stepped { took, effort })
            }
            Action::CancelPass => {
                self.stop_pass(server);
                Turn::Idle
            }
        }
    }

    /// Runs one step of the pass. Returns its duration without the wait for the keyspace lock, or
    /// `None` if it has met a reserved slot.
    fn step(&mut self, server: &Server, lane: usize, units: u64, now: Millis) -> Option<Duration> {
        let running = self.running.as_mut()?;
        let mut defrag = Defrag::new(units as usize);
        let guard = server.keyspace.keyspace_lock().enter(lane, false);
        let started = Instant::now();
        let step = running.pass.step(&server.keyspace, &mut defrag);
        drop(guard);
        let elapsed = now.since(std::mem::replace(&mut running.counted_at, now));
        let stats = &server.defrag;
        stats.hits.fetch_add(defrag.hits, Relaxed);
        stats.misses.fetch_add(defrag.misses, Relaxed);
        stats.key_hits.fetch_add(step.key_hits, Relaxed);
        stats.key_misses.fetch_add(step.key_misses, Relaxed);
        stats.total_millis.fetch_add(elapsed.0, Relaxed);
        stats.current_millis.fetch_add(elapsed.0, Relaxed);
        if !step.is_blocked {
            running.moved_at = now;
        } else if now.since(running.moved_at) >= BLOCKED_MAX {
            running.moved_at = now;
            running.pass.skip_slot();
        }
        if step.is_finished {
            let gained = self.stop_pass(server);
            tracing::debug!(gained, "defragmentation pass finished");
            self.policy.end_pass(now, gained);
        }
        (!step.is_blocked).then(|| started.elapsed())
    }

    /// Ends the pass, and returns the bytes of the slabs that it has freed.
    fn stop_pass(&mut self, server: &Server) -> u64 {
        blocks::flush_thread_cache();
        blocks::stop_draining();
        server.defrag.running.store(0, Relaxed);
        server.defrag.current_millis.store(0, Relaxed);
        self.sample_expires = self.started;
        self.running.take().map_or(0, |running| blocks::reclaimed_bytes() - running.reclaimed)
    }
}
