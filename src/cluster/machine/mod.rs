//! The cluster state machine: membership, failure detection and slot ownership, without I/O.
//!
//! # The driver's contract
//!
//! ```text
//! saved = nodes_conf::parse of the file, if there is one
//! machine = Machine::new(settings, saved, rng, now)
//! loop {
//!     input = the next event, or Input::Tick at machine.next_deadline()
//!     machine.step(now, input, &mut actions), or machine.admin(now, command, cx, &mut actions)
//!     for each action, in order: perform it
//! }
//! ```
//!
//! - The driver performs actions in order, but does not wait for a `Persist` to complete (with
//!   `sync`: to reach the disk, through a temporary file and a rename). It answers each `Persist`
//!   with one `Saved`. Until then the machine emits neither another `Persist` nor any action that
//!   depends on the save, so a vote is never sent before it is persisted.
//! - If [`Machine::awaited_save`] names a save, the driver defers the reply to the admin command
//!   until that save completes. If the save fails, it replies with an error instead.
//! - If [`Machine::awaited_command`] names a number, the reply to the admin command comes from
//!   [`Machine::take_command_replies`] instead, after that or a later step.
//! - The driver answers a `StopReplicating` with one `Promoted`, once replication has switched
//!   role. It ticks the shard member first, so that the new claim agrees with the log.
//! - It answers every `Connect` and `Reconnect` with one `Connected` or `ConnectFailed`, within the
//!   node timeout.
//! - It assigns link IDs and never reuses one. It reports the end of a link with one `Closed`,
//!   whichever side closed it; after a `CloseLink` that report is optional. Frames for a closed
//!   link are discarded.
//! - It delivers received frames before a tick, because a frame can change what a timer does. For
//!   example, a rival's vote request raises the epoch in which this node requests votes.
//! - It splits a link's byte stream with [`frame_len`](super::frame::frame_len), and closes the
//!   link on an error.
//! - `now` comes from one clock for all calls, and may jump. After a forward jump, peers do not
//!   count as silent for the skipped time. After a backward jump, timestamps are clamped to `now`.
//! - `ViewChanged` replaces the view that the data plane routes by. It precedes the `DropSlotKeys`
//!   for lost slots.
//!
//! # Invariants
//! - No frame carries an epoch, a vote or a slot claim that a restart could lose, see
//!   `context::saving`.
//! - The current epoch and the epoch of the last vote decrease only by CLUSTER RESET HARD.
//! - This node votes at most once per epoch.
//!
//! Each component states its own invariants on its fields. Debug builds assert them after every
//! step.

mod admin;
mod member;
mod publish;
mod receive;
mod roles;
#[cfg(test)]
mod tests;
mod timers;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::context::{Announce, Context};
use super::database_moves::{self, DatabaseMoves};
use super::failover::{
    BrokenLink, Candidacy, FloorClock, Health, Lease, ManualFailover, ShardFailover, TakeoverWait,
};
use super::frame::Body;
use super::gossip::{Bus, IdentityCheck, busy, floors, send};
use super::io::{Action, Input, OldData};
use super::jobs::Jobs;
use super::link::{Direction, Opened};
use super::migration::{self, Parts, Tasks, export, grant, import};
use super::ownership::{ByEpoch, ByLog};
use super::settings::Settings;
use super::shard_bridge::{self, Bridge};
use super::succession::Lineage;
use super::topology::nodes_conf::Saved;
use super::topology::{ImportStates, NodeTable, ReportedReplid, State, Why};
use crate::base::{Epoch, Millis, NodeId, ReplId, Rng, SlotSet};
use crate::shard::HardState;

/// One node's cluster state machine. It consumes [`Input`]s and produces [`Action`]s.
///
/// It passes each input to the components concerned, with references to any others that they need.
#[derive(Clone, Debug)]
pub struct Machine {
    cx: Context,
    bus: Bus,
    identity: IdentityCheck,
    jobs: Jobs,
    by_epoch: ByEpoch,
    log: ByLog,
    bridge: Bridge,
    lease: Lease,
    floor: FloorClock,
    wait: TakeoverWait,
    manual: ManualFailover,
    candidacy: Candidacy,
    shard_failover: ShardFailover,
    broken_link: BrokenLink,
    health: Health,
    tasks: Tasks,
    databases: DatabaseMoves,
    is_shutting_down: bool,
    next_cron: Millis,
    cron_count: u64,
    view_version: u64,
}

impl Machine {
    /// Restores a machine from `saved`, or creates a new node with a random ID.
    ///
    /// The first step persists the state, so that a restart never changes an ID that a peer has
    /// seen.
    #[must_use]
    pub fn new(settings: Settings, saved: Option<Saved>, mut rng: Rng, now: Millis) -> Machine {
        let mut saved = saved.unwrap_or_else(|| Saved {
            table: NodeTable::new(NodeId::random(&mut rng), now),
            current_epoch: Epoch(0),
            last_vote_epoch: Epoch(0),
            hard_state: HardState::default(),
            grants: BTreeMap::new(),
            bus_port: None,
            lineage: Lineage::default(),
            placement: Default::default(),
            placement_vote: Default::default(),
        });
        if saved.table.me().shard.is_none() {
            saved.table.set_shard_id(saved.table.my_id(), ReplId::random(&mut rng));
        }
        let grants = std::mem::take(&mut saved.grants);
        let wait = TakeoverWait::at_start(&saved.table);
        let mut machine = Machine {
            bridge: Bridge::open(&saved.hard_state),
            databases: DatabaseMoves::open(std::mem::take(&mut saved.placement_vote)),
            cx: Context::new(settings, saved, rng, now),
            bus: Bus::new(wait.is_silent()),
            identity: IdentityCheck::default(),
            jobs: Jobs::default(),
            by_epoch: ByEpoch::default(),
            log: ByLog::default(),
            lease: Lease::endless(),
            floor: FloorClock::default(),
            wait,
            manual: ManualFailover::default(),
            candidacy: Candidacy::default(),
            shard_failover: ShardFailover::default(),
            broken_link: BrokenLink::default(),
            health: Health::default(),
            tasks: Tasks::default(),
            is_shutting_down: false,
            next_cron: now,
            cron_count: 0,
            view_version: 0,
        };
        machine.resume(grants);
        machine
    }

    /// Processes one input and appends the resulting actions to `out`.
    pub fn step(&mut self, now: Millis, input: Input, out: &mut Vec<Action>) {
        self.begin(now);
        let Machine { cx, bus, .. } = self;
        match input {
            Input::Tick => self.run_due(),
            Input::Connected { node, opened } => self.on_connected(node, opened),
            Input::ConnectFailed { node } => bus.connect_failed(cx, node),
            Input::Accepted { link, peer_ip, local_ip, is_tls } => {
                let ips = (peer_ip, local_ip);
                bus.open_link(cx, Direction::Inbound, None, link, ips, is_tls);
            }
            Input::Outdated { link } => bus.reconnect(cx, link),
            Input::Closed { link } => bus.forget_link(cx, link),
            Input::Received { link, frame } => self.on_frame(link, &frame),
            Input::Buffers { link, buffers } => bus.set_buffers(link, buffers),
            Input::Probe(node) => bus.probe(cx, node),
            Input::Settings(settings) => self.reconfigure(*settings),
            Input::Publish { message, shard } => bus.publish(cx, message, shard),
            Input::Loaded { slots } => self.on_loaded(&slots),
            Input::Member(output) => self.on_member_output(*output),
            Input::ConfirmPrimary(expected) => self.identity.start(cx, bus, expected),
            Input::LeadershipTransfer => self.on_leadership_transfer(),
            Input::Replication { offset, data_age } => self.record_replication(offset, data_age),
            Input::Applying(duration) => busy::report(cx, bus, duration),
            Input::Syncing => busy::report_sync(cx, bus),
            Input::Stream(stream) => cx.dataset.stream = stream,
            Input::StrandedQueues(has) => self.cx.dataset.has_stranded_queues = has,
            Input::Contents(contents) => {
                cx.dataset.contents = contents;
                self.wait.report_contents(cx, bus);
            }
            Input::WritesPaused { offset } => self.manual.on_writes_paused(cx, bus, offset),
            Input::Saved { number, is_done } => self.on_saved(number, is_done),
            Input::Promoted => {
                cx.persisted.on_promoted();
                let dropped = cx.dataset.dropped_while_promoting.take();
                cx.drop_keys(dropped.iter().flat_map(SlotSet::iter));
                self.announce_claims();
            }
            Input::Migration { job, event } => {
                self.databases.on_export_event(cx, job, &event);
                export::on_event(&mut self.parts(), job, event);
            }
            Input::Databases(facts) => self.databases.set_facts(facts),
        }
        self.finish(out);
    }

    fn parts(&mut self) -> Parts<'_> {
        let Machine { cx, bus, jobs, by_epoch, log, tasks, lease, .. } = self;
        Parts { cx, bus, jobs, by_epoch, log, tasks, lease }
    }

    fn database_parts(&mut self) -> (&mut DatabaseMoves, database_moves::Parts<'_>) {
        let Machine { cx, bus, jobs, lease, databases, .. } = self;
        let has_lease = !lease.is_expired() && cx.now < lease.until();
        (databases, database_moves::Parts { cx, bus, jobs, has_lease })
    }

    fn reconfigure(&mut self, settings: Settings) {
        if settings.kept_bus_port() != self.cx.settings.kept_bus_port() {
            self.cx.save_durably();
        }
        let changes_rule = settings.deployment.needs_node_majority()
            != self.cx.settings.deployment.needs_node_majority();
        self.cx.settings = settings;
        if changes_rule {
            self.bus.send_pongs(&mut self.cx, |_| true);
        }
        self.bus.announce(&mut self.cx);
        self.cx.refresh_view();
        self.cx.refresh_state();
    }

    /// Ends a step: updates the cluster state, then emits `Persist`, the view and all other
    /// actions.
    fn finish(&mut self, out: &mut Vec<Action>) {
        self.log.advance_commands(&mut self.cx);
        if self.cx.is_view_stale() {
            migration::review(&mut self.parts());
        }
        if self.cx.take_stale_state() {
            self.health.update(&mut self.cx, &self.lease, &self.wait);
        }
        let (databases, mut parts) = self.database_parts();
        databases.advance(&mut parts);
        self.cx.save_what_changed(out);
        self.jobs.update_paused_slots(&mut self.cx, self.log.paused(), out);
        if self.cx.take_stale_view() {
            if cfg!(debug_assertions) {
                self.cx.table.check_counts();
            }
            self.view_version += 1;
            out.push(Action::ViewChanged(Arc::new(self.view())));
        }
        if !self.cx.lost_slots().is_empty() {
            self.by_epoch.record_early_losses(&self.cx);
            let lost = self.log.take_deletable_slots(&mut self.cx);
            if let Some(dropped) = &mut self.cx.dataset.dropped_while_promoting {
                *dropped = dropped.union(&lost);
            }
            out.extend((!lost.is_empty()).then_some(Action::DropSlotKeys(lost)));
        }
        self.cx.flush(out);
        if cfg!(debug_assertions) {
            self.check();
        }
    }

    /// Announces the pending claim if it is persisted and this node has the primary role.
    fn announce_claims(&mut self) {
        import::give_back_late_slots(&mut self.cx, &mut self.jobs);
        let Some(announce) = self.cx.take_due_claim() else { return };
        if announce == Announce::Takeover {
            self.by_epoch.inherit_losses(&mut self.cx);
        }
        grant::claim_taken_back(&mut self.cx, &mut self.jobs, &mut self.log);
        if announce == Announce::Takeover {
            // The replicas are about to adopt a replication ID that the inherited floor lacks.
            self.floor.tick(&mut self.cx, &mut self.bus, &self.lease);
        }
        if announce >= Announce::Broadcast {
            self.bus.send_pongs(&mut self.cx, |_| true);
        }
        if announce == Announce::Takeover {
            self.lease.start(&mut self.cx, &mut self.bus);
        } else if self.cx.settings.deployment.gives_up_shards() && self.lease.until() == Millis::MAX
        {
            // A node with its first slots must not keep the endless lease of a node without any
            // until the next cron, because its host may be paused before then.
            self.lease.renew(&mut self.cx, &mut self.bus);
        }
        import::serve_taken(&mut self.cx, &mut self.jobs, &mut self.log);
    }

    /// Records this node's replication offset. Other nodes leave a replica with offset 0 out of
    /// CLUSTER SLOTS, so a replica that has dropped its data tells them at once.
    fn record_replication(&mut self, offset: u64, data_age: Millis) {
        let before = self.cx.table.me().gossip.replication_offset;
        if self.cx.state() == State::Down(Why::Minority) {
            self.cx.dataset.discount(offset);
        }
        self.cx.dataset.record(self.cx.now, offset, data_age, self.cx.settings.node_timeout);
        let primary = self.cx.table.me().primary.and_then(|id| self.cx.table.get(id));
        self.cx.dataset.is_behind = primary.is_some_and(|it| it.gossip.replication_offset > offset);
        // In a cache, 0 tells a restarted primary that this replica is empty. But a full sync from
        // an idle primary can end at that offset.
        let offset = offset
            .max((self.cx.settings.deployment.prefers_miss_to_wait() && self.has_synced()).into());
        self.cx.dataset.is_foreign &= self.cx.table.me().is_replica() && !self.cx.is_linked();
        let offset = if self.cx.dataset.is_foreign { 0 } else { offset };
        send::set_own_offset(&mut self.cx, offset);
        // A cache's voters compare a candidate's replication ID with the floor.
        let is_replid_new = self.record_replid() && self.cx.settings.deployment.enforces_floor();
        if (is_replid_new || (offset == 0 && before > 0)) && self.cx.table.me().is_replica() {
            self.bus.send_pongs(&mut self.cx, |_| true);
        }
    }

    /// Records the replication ID of this node's offset. Returns whether it has changed.
    fn record_replid(&mut self) -> bool {
        let Machine { cx, wait, .. } = self;
        let history = cx.dataset.stream.history;
        let is_lineage_used = cx.settings.deployment.compares_file_with_replicas();
        if let Some(history) = history.filter(|_| is_lineage_used && wait.is_done())
            && cx.dataset.lineage.record(history.replid, history.fork.map(|it| it.replid))
        {
            cx.save_without_view();
        }
        floors::set_own_replid(cx, ReportedReplid::of(history.map(|it| it.replid)))
    }

    /// Resumes the work that was in progress when the state was saved.
    fn resume(&mut self, grants: ImportStates) {
        self.jobs.restore_grants(&mut self.cx, grants);
        self.bus.announce(&mut self.cx);
        shard_bridge::await_member_tick(&mut self.cx);
        if let Some(primary) = self.cx.table.me().primary {
            self.cx.replicate_from(primary, OldData::SameShard);
        }
    }

    fn on_connected(&mut self, node: NodeId, opened: Opened) {
        let Some(link) = self.bus.connected(&mut self.cx, node, opened) else { return };
        if self.wait.is_requested() {
            let fail = Body::Fail(self.cx.my_id());
            self.bus.send(&mut self.cx, link, fail);
        }
    }

    /// Handles the end of loading. `slots` are the slots that contain keys.
    fn on_loaded(&mut self, slots: &SlotSet) {
        self.cx.dataset.is_loaded = true;
        self.cx.dataset.had_keys = !slots.is_empty();
        self.cx.refresh_view();
        self.wait.on_loaded(&mut self.cx, &mut self.bus, slots);
        self.by_epoch.adopt_loaded(&mut self.cx, slots);
    }

    fn on_saved(&mut self, number: u64, is_done: bool) {
        match self.cx.end_save(number, is_done) {
            Some(Ok(())) => self.announce_claims(),
            Some(Err(dropped)) => {
                self.bridge.on_save_failed();
                grant::withdraw_grants(&mut self.cx, &mut self.jobs, &mut self.log, &dropped);
            }
            None => {}
        }
    }

    /// Asserts the invariants of all components.
    fn check(&self) {
        self.cx.check();
        self.bus.check(&self.cx);
        self.jobs.check(&self.cx);
        self.log.check(&self.cx, &self.bus);
        self.bridge.check(&self.cx);
        self.lease.check(&self.cx);
        self.manual.check(&self.cx);
        self.candidacy.check();
        assert_eq!(self.bus.is_silent(), self.wait.is_silent());
    }

    /// Records activity on an import connection, which delays the import's timeout.
    pub fn on_import_data(&mut self, client: u64, at: Millis) {
        self.jobs.on_import_data(&self.cx, client, at);
    }
}

#[cfg(test)]
impl Machine {
    pub(super) fn context(&mut self) -> &mut Context {
        &mut self.cx
    }

    pub(super) fn by_log(&self) -> (&ByLog, &Context) {
        (&self.log, &self.cx)
    }
}
