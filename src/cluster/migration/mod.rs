//! Whole slots on their way to another node, as jobs.
//!
//! The source copies the keys of the slots while it serves them, then sends what is written
//! meanwhile. When little is left it holds what would change them, the target gets the rest and
//! asks for the slots, and takes them in one step. Until then nobody sees the keys there; whatever
//! goes wrong before, the target drops them and the source serves on.
//!
//! # Who owns the slots, at any moment
//! - The source gives them away by one word, the grant, and serves nothing of them from then on
//!   until it knows what came of it: [`grant`] has the rules.
//! - The target claims them only if the grant comes soon after it has asked, and is on its disk
//!   soon after that: [`import`].
//! - Replicas of the target have the keys, too, and know of the job by [`Arrival`]s. One that takes
//!   over drops what was never granted, and claims what was.
//!
//! The words between the nodes are Valkey 9's.

mod admin;
pub mod arrival;
mod error;
mod export;
mod grant;
mod import;
mod order;
mod report;
mod task;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

pub use admin::{Block, Command, Fields, Heard, Record, all_of};
pub use arrival::Arrival;
pub use error::JobError;
pub use order::{Errand, Held, Order, Route, Told, Word};

use super::Action;
use super::machine::Machine;
use crate::base::{ConfigEpoch, JobId, Millis, NodeId, Slot, SlotSet};

/// Where a job stands. The names are those that clients see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    // At the source, in this order.
    Connecting,
    SendingEstablish,
    WaitingToSnapshot,
    Snapshotting,
    Replicating,
    /// The target has the copy, and too much is left to be sent.
    WaitingToPause,
    /// What would change the slots waits.
    Paused,
    /// The slots are the target's if it takes them. There: it has, and tells nobody before that is
    /// on the disk.
    Granted,
    /// The target has failed, and may have taken them: nobody serves them until that is known.
    Unsettled,
    /// They were not claimed in time: they are the source's, as soon as that is on the disk.
    TakingBack,
    // At the target.
    WaitingForAck,
    ReceivingSnapshot,
    WaitingForPaused,
    Requested,
    // At both.
    Success,
    Failed,
    Cancelled,
}

impl Stage {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Stage::Connecting => "connecting",
            Stage::SendingEstablish => "reading-establish-response",
            Stage::WaitingToSnapshot => "waiting-to-snapshot",
            Stage::Snapshotting => "snapshotting",
            Stage::Replicating => "replicating",
            Stage::WaitingToPause => "waiting-to-pause",
            Stage::Paused => "failover-paused",
            Stage::Granted | Stage::Unsettled | Stage::TakingBack => "failover-granted",
            Stage::WaitingForAck => "waiting-for-ack",
            Stage::ReceivingSnapshot => "receiving-snapshot",
            Stage::WaitingForPaused => "waiting-for-paused",
            Stage::Requested => "failover-requested",
            Stage::Success => "success",
            Stage::Failed => "failed",
            Stage::Cancelled => "cancelled",
        }
    }

    /// Whether the source has given the slots away, and what comes of that is open.
    fn is_granted(self) -> bool {
        matches!(self, Stage::Granted | Stage::Unsettled | Stage::TakingBack)
    }

    #[must_use]
    pub fn is_over(self) -> bool {
        matches!(self, Stage::Success | Stage::Failed | Stage::Cancelled)
    }
}

/// How far the copying has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub keys_done: u64,
    pub keys_total: u64,
    pub bytes_done: u64,
    /// Of the data in memory: what is sent takes a little more or less.
    pub bytes_total: u64,
    pub bytes_per_second: u64,
    /// Bytes of the log that have not been looked through.
    pub bytes_behind: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Export,
    /// By the connection with this id.
    Import {
        client: u64,
    },
}

/// One migration, as one of its two nodes sees it.
#[derive(Clone, Debug)]
pub struct Job {
    pub id: JobId,
    pub side: Side,
    pub source: NodeId,
    pub target: NodeId,
    /// As the operator gave them.
    pub ranges: Vec<(Slot, Slot)>,
    pub slots: SlotSet,
    pub stage: Stage,
    /// Since when.
    pub since: Millis,
    pub created: Millis,
    /// When the other node was last heard. At a source that has given the slots away: since when a
    /// claim would have been heard.
    pub heard: Millis,
    pub message: String,
    /// An operator has the copying wait.
    pub is_halted: bool,
    pub progress: Progress,
    /// For how long writes waited.
    pub write_pause: Millis,
    /// That of the source when it gave the slots away.
    pub given_in: ConfigEpoch,
}

impl Job {
    /// One that has just begun.
    fn new(
        id: JobId,
        side: Side,
        (source, target): (NodeId, NodeId),
        ranges: Vec<(Slot, Slot)>,
        now: Millis,
    ) -> Job {
        Job {
            id,
            side,
            source,
            target,
            slots: all_of(&ranges),
            ranges,
            stage: if side == Side::Export { Stage::Connecting } else { Stage::WaitingForAck },
            since: now,
            created: now,
            heard: now,
            message: String::new(),
            is_halted: false,
            progress: Progress::default(),
            write_pause: Millis::ZERO,
            given_in: ConfigEpoch(0),
        }
    }

    fn is_import(&self) -> bool {
        matches!(self.side, Side::Import { .. })
    }

    /// Whether its slots may be the target's, as far as their source knows.
    fn is_given(&self) -> bool {
        !self.is_import() && self.stage.is_granted()
    }
}

/// The jobs of a node, those that are over among them.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    /// The newest first.
    list: VecDeque<Job>,
    /// What this node is to get, as Redis' tools say it.
    tasks: VecDeque<task::Task>,
    /// What the data plane was last told to hold.
    held: Held,
    /// When the sources were last shown that this node lives.
    showed_life: Millis,
}

impl Jobs {
    pub fn iter(&self) -> impl Iterator<Item = &Job> {
        self.list.iter()
    }

    fn running(&self) -> impl Iterator<Item = &Job> {
        self.list.iter().filter(|job| !job.stage.is_over())
    }

    pub(super) fn is_running(&self, id: JobId) -> bool {
        self.running().any(|job| job.id == id)
    }

    fn get_mut(&mut self, id: JobId) -> Option<&mut Job> {
        self.list.iter_mut().find(|job| job.id == id && !job.stage.is_over())
    }

    /// The running job whose keys come by a connection.
    fn by_client(&self, client: u64) -> Option<&Job> {
        self.running().find(|job| job.side == Side::Import { client })
    }

    pub(super) fn rewind(&mut self, now: Millis) {
        self.showed_life = self.showed_life.min(now);
        self.tasks.iter_mut().for_each(|task| task.rewind(now));
        for job in &mut self.list {
            for time in [&mut job.since, &mut job.heard, &mut job.created] {
                *time = (*time).min(now);
            }
        }
    }

    /// What is to be held for the jobs as they are.
    fn wants_held(&self) -> Held {
        let mut held = Held::default();
        for job in self.running() {
            match job.stage {
                Stage::Paused => job.slots.iter().for_each(|slot| held.writes.insert(slot)),
                Stage::Granted | Stage::TakingBack => {
                    job.slots.iter().for_each(|slot| held.all.insert(slot))
                }
                _ => {}
            }
        }
        held
    }
}

impl Machine {
    /// The migrations of slots that this node knows of.
    #[must_use]
    pub fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    pub(super) fn order(&mut self, order: Order) {
        self.outbox.push(Action::Migration(order));
    }

    fn tell_replicas(&mut self, record: &Record, message: &str) {
        self.order(Order::Tell(record.words(message)));
    }

    fn add_job(&mut self, job: Job) {
        tracing::info!(job = %job.id, source = %job.source, target = %job.target,
            slots = job.slots.len(), "slot migration begun");
        self.jobs.list.push_front(job);
        self.pending.view = true;
    }

    /// Enters a stage of a job that is under way.
    fn enter_stage(&mut self, id: JobId, stage: Stage) {
        let now = self.now;
        let Some(job) = self.jobs.get_mut(id) else { return };
        if job.stage == Stage::Paused || job.stage.is_granted() {
            job.write_pause = job.write_pause + now.since(job.since);
        }
        tracing::debug!(job = %id, from = job.stage.name(), to = stage.name(), "slot migration");
        (job.stage, job.since) = (stage, now);
    }

    /// Ends a job, for better or worse.
    fn end_job(&mut self, id: JobId, stage: Stage, message: &str) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        message.clone_into(&mut job.message);
        let side = job.side;
        if job.is_given() {
            self.save_soon();
        }
        tracing::info!(job = %id, state = stage.name(), reason = message, "slot migration ended");
        self.enter_stage(id, stage);
        self.pending.view = true;
        match side {
            Side::Export => self.order(Order::Export(id, Errand::Stop)),
            Side::Import { client } => {
                if stage != Stage::Success {
                    // The source learns that it keeps the slots, whatever it was about to say.
                    self.order(Order::Refuse { client, reason: message.to_owned() });
                }
                self.order(Order::Close { client });
                self.tell_replicas(&Record::Finish { job: id, stage }, message);
            }
        }
        self.forget_old_jobs();
    }

    fn forget_old_jobs(&mut self) {
        let max = self.settings.jobs_remembered;
        let mut over = 0;
        self.jobs.list.retain(|job| {
            over += usize::from(job.stage.is_over());
            !job.stage.is_over() || over <= max
        });
    }

    /// Looks at what has become of slots and roles, and what follows for jobs. To be called before
    /// the data plane hears of it.
    pub(super) fn review_jobs(&mut self) {
        let running: Vec<(JobId, bool)> =
            self.jobs.running().map(|job| (job.id, job.is_import())).collect();
        for (id, is_import) in running {
            if is_import { self.review_import(id) } else { self.review_export(id) }
        }
        self.drop_orphans();
    }

    /// Has the data plane hold what is to be held from now on: what is taken before it is seen to
    /// be here, and what was given away until it is seen to be elsewhere.
    pub(super) fn settle_holds(&mut self, out: &mut Vec<Action>) {
        if self.jobs.running().next().is_none() && self.jobs.held.is_empty() {
            return;
        }
        let held = self.jobs.wants_held();
        if held == self.jobs.held {
            return;
        }
        let both = held.and(&self.jobs.held);
        if both != self.jobs.held {
            out.push(Action::Migration(Order::Hold(both.clone())));
        }
        if both != held {
            self.order(Order::Hold(held.clone()));
        }
        self.jobs.held = held;
    }

    /// Time passed.
    pub(super) fn tend_jobs(&mut self) {
        let running: Vec<(JobId, bool)> =
            self.jobs.running().map(|job| (job.id, job.is_import())).collect();
        for (id, is_import) in running {
            if is_import { self.tend_import(id) } else { self.tend_export(id) }
        }
        self.tend_tasks();
        self.show_life();
    }
}
