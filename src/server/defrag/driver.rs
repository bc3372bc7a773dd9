//! The defragmentation driver: samples memory, asks the policy, and performs one action at a time.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::policy::{Action, Policy, Sample};
use super::probe::{self, ResidentSize};
use crate::base::Millis;
use crate::config::Settings;
use crate::keyspace::DefragPass;
use crate::server::resources;
use crate::state::Server;
use crate::state::conditions::Condition;
use crate::types::{Defrag, blocks};

/// A sample is used for this long, or for `SAMPLE_SHARE` times its duration if that is longer.
const SAMPLE_EVERY: Duration = Duration::from_millis(1);
const SAMPLE_SHARE: u32 = 20;
/// The most work of one step, which takes a few milliseconds.
const STEP_UNITS_MAX: u64 = 100_000;

/// A running pass.
#[derive(Debug)]
struct Running {
    pass: DefragPass,
    /// [`blocks::reclaimed_bytes`] at the start.
    reclaimed: u64,
    /// The time up to which the statistics include the pass.
    counted_until: Millis,
}

/// The state of defragmentation. The thread and the writers that help use it in turns.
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

impl Driver {
    pub(super) fn new() -> Driver {
        let now = Instant::now();
        let (policy, sample) = (Policy::default(), Sample::default());
        Driver { policy, running: None, sample, sample_expires: now, started: now }
    }

    /// Performs the policy's next action and returns it. `lane` is the calling thread's.
    pub(super) fn turn(&mut self, server: &Server, lane: usize, resident: &ResidentSize) -> Action {
        let instant = Instant::now();
        if instant >= self.sample_expires {
            self.sample = Sample { resident: resident.read(), ..probe::sample_allocators() };
            self.sample_expires = instant + SAMPLE_EVERY.max(instant.elapsed() * SAMPLE_SHARE);
        }
        let now = Millis((instant - self.started).as_millis() as u64);
        let settings = server.settings.load();
        let is_loading =
            server.conditions.load().intersects(Condition::LOADING | Condition::ASYNC_LOADING);
        let action = self.policy.next(now, &self.sample, &settings, is_loading);
        match action {
            Action::Wait => {}
            Action::Purge => {
                resources::purge();
                self.sample = Sample { resident: resident.read(), dirty: 0, ..self.sample };
            }
            Action::StartPass => {
                let (pass, reclaimed) = (DefragPass::default(), blocks::reclaimed_bytes());
                self.running = Some(Running { pass, reclaimed, counted_until: now });
                blocks::start_draining();
            }
            Action::Continue { effort } => {
                server.defrag.running.store(effort.into(), Relaxed);
                if self.step(server, lane, step_units(&settings), now) {
                    let gained = self.stop_pass(server);
                    tracing::debug!(gained, "defragmentation pass finished");
                    self.policy.end_pass(now, gained);
                }
            }
            Action::CancelPass => _ = self.stop_pass(server),
        }
        action
    }

    /// Runs one step of the pass. Returns whether the pass has finished.
    fn step(&mut self, server: &Server, lane: usize, units: u64, now: Millis) -> bool {
        let Some(running) = &mut self.running else { return true };
        let mut defrag = Defrag::new(units as usize);
        let guard = server.keyspace.keyspace_lock().enter(lane, false);
        let step = running.pass.step(&server.keyspace, &mut defrag);
        drop(guard);
        let elapsed = now.since(std::mem::replace(&mut running.counted_until, now));
        let stats = &server.defrag;
        stats.hits.fetch_add(defrag.hits, Relaxed);
        stats.misses.fetch_add(defrag.misses, Relaxed);
        stats.key_hits.fetch_add(step.key_hits, Relaxed);
        stats.key_misses.fetch_add(step.key_misses, Relaxed);
        stats.total_millis.fetch_add(elapsed.0, Relaxed);
        stats.current_millis.fetch_add(elapsed.0, Relaxed);
        step.is_finished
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
