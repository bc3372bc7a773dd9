//! Slot ownership under the durability guarantee: the shard's log decides, and gossip only routes.
//!
//! [`crate::shard::slots`] has the entries and the state. This module decides which entries the
//! primary appends, and what it does when they are committed. It is idle while the log records no
//! slots.
//!
//! - [`source`], [`target`]: the two sides of an ownership transfer.
//! - [`claims`]: how the slot map follows the log, and conflicts between the two.
//! - [`commands`]: ADDSLOTS, DELSLOTS and SETSLOT, which reply after a commit.
//! - [`handover`]: the source's side of the final SETSLOT NODE of a key-by-key migration.
//! - [`twins`]: separate shards that have the same shard ID.
//!
//! # Invariants
//! - A primary serves a slot only if both the slot map and the end of its log say that it may. A
//!   write there is acknowledged only after the entry that gave it the slot.
//! - No message reports an entry before that entry is committed.
//! - Keys are deleted only from slots that the log does not hold.

pub mod claims;
pub mod commands;
mod handover;
mod peers;
mod source;
pub mod target;
#[cfg(test)]
mod tests;
pub mod twins;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::commands::Commands;
use self::handover::Purpose;
use self::source::OpenTransfer;
use super::KEY;
use crate::base::{JobId, Millis, NodeId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::frame::TransferMessage;
use crate::cluster::gossip::Bus;
use crate::cluster::io::Stage;
use crate::cluster::jobs::Jobs;
use crate::cluster::topology::nodes_conf::{join_ranges, ranges};
use crate::shard::slots::{
    Acquisition, OpenSlot, Release, SlotEntry, SlotLogId, SlotState, SlotStatus, TransferId,
};
use crate::shard::{self, Term};

/// What the primary does once an entry is committed in the term in which it appended it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Grant the released slots to the target.
    Grant(TransferId, Option<JobId>),
    /// Ask the target for its decision.
    Ask(TransferId),
    /// Report the decision to the given node of the source shard.
    Answer(NodeId, TransferId),
    /// Claim the slots of this import, and end it.
    EndImport(JobId),
    /// Claim the owned slots that may be claimed without an operator.
    Claim,
    /// Claim slots that an operator has assigned; with `bump`, in a new config epoch.
    Assign {
        slots: SlotSet,
        bump: bool,
    },
    /// Send this node's claims to all nodes.
    Announce,
    /// Take a new shard ID, if a separate shard still has the same one.
    NewShardId,
    Send(NodeId, TransferMessage),
    /// Reply to the operator's command with this number.
    Reply(u64),
}

/// The state machine's knowledge of the slots in its shard's log, and its work in progress on them.
#[derive(Clone, Debug, Default)]
pub struct ByLog {
    /// The member's latest status. Invariant: [`Context::slot_state`] returns its slot state.
    status: SlotStatus,
    /// The *ticket* (sequence number) of the latest entry that the member was asked to append, see
    /// [`shard::slots::SlotLog`].
    issued: u64,
    /// The steps that wait for a commit, each with the ticket of its entry. Invariant: the tickets
    /// ascend and are at most `issued`, and steps wait only on a leader.
    waiting: Vec<(u64, Step)>,
    /// The slots that uncommitted entries give to this shard, each with the entry's ticket.
    gains: Vec<(u64, SlotSet)>,
    open: BTreeMap<TransferId, OpenTransfer>,
    /// Paused slots whose keys the driver is counting.
    counting: BTreeMap<Slot, Purpose>,
    commands: Commands,
    /// For each node that has sent a heartbeat: whether its shard keeps its slots in the log.
    peers: BTreeMap<NodeId, bool>,
    /// Another reachable primary with this shard's ID, and when it was detected.
    twin: Option<(NodeId, Millis)>,
    /// Owned slots that no node claims, and since when.
    unclaimed: Option<(SlotSet, Millis)>,
    /// Owned slots that another shard claims, which wait for an operator.
    conflicts: SlotSet,
    /// The node that took the shard's last slots.
    drained_to: Option<NodeId>,
    /// Sources that may have released slots to this log and have not yet asked for its decision,
    /// and since when.
    askers: BTreeMap<NodeId, Millis>,
    /// When this node last reported a decision, or began to lead.
    decided_at: Millis,
    /// When the sources of the remaining decisions were last asked whether they still need them.
    pruned_at: Millis,
}

impl ByLog {
    pub fn rewind(&mut self, now: Millis) {
        let unclaimed = self.unclaimed.as_mut().map(|(_, since)| since);
        let twin = self.twin.as_mut().map(|(_, since)| since);
        let times = [&mut self.pruned_at, &mut self.decided_at].into_iter().chain(unclaimed);
        for time in times.chain(twin).chain(self.askers.values_mut()) {
            *time = (*time).min(now);
        }
        self.open.values_mut().for_each(|open| open.rewind(now));
        self.commands.rewind(now);
    }

    /// The slots that are paused while their keys are counted, or until the target has decided.
    pub fn paused(&self) -> impl Iterator<Item = Slot> {
        let released = self.open.values().filter_map(|open| open.paused.as_ref());
        self.counting.keys().copied().chain(released.flat_map(SlotSet::iter))
    }

    /// Whether the status includes every entry that was requested.
    fn is_current(&self) -> bool {
        self.status.handled == self.issued
    }

    fn is_waiting_for(&self, is_wanted: impl Fn(&Step) -> bool) -> bool {
        self.waiting.iter().any(|(_, step)| is_wanted(step))
    }

    /// The term and the slot state, if this node may append slot entries.
    fn leading(&self, cx: &Context) -> Option<(Term, Arc<SlotState>)> {
        let term = self.status.term.filter(|_| cx.table.me().is_primary())?;
        Some((term, Arc::clone(cx.slot_state()?)))
    }

    /// Asks the member to append an entry. The `steps` follow in order, if it is committed.
    fn append(
        &mut self,
        cx: &mut Context,
        entry: SlotEntry,
        steps: impl IntoIterator<Item = Step>,
    ) {
        let Some(term) = self.status.term else { return };
        self.issued += 1;
        let ticket = self.issued;
        self.waiting.extend(steps.into_iter().map(|step| (ticket, step)));
        match &entry {
            SlotEntry::Add(slots)
            | SlotEntry::Acquire(_, Acquisition { slots, .. })
            | SlotEntry::AcquireUnconfirmed(Acquisition { slots, .. }) => {
                self.gains.push((ticket, slots.clone()));
            }
            _ => {}
        }
        let entry = Box::new(entry);
        cx.send_to_member(shard::Input::AppendSlots { term, ticket, entry });
    }

    /// Performs `step` once a barrier (a no-op entry) commits, unless the same step is waiting
    /// already.
    fn after_barrier(&mut self, cx: &mut Context, step: Step) {
        if !self.is_waiting_for(|waiting| *waiting == step) {
            self.append(cx, SlotEntry::Barrier, [step]);
        }
    }

    /// Takes the member's status, and performs the steps whose entries are now committed.
    pub fn on_status(
        &mut self,
        cx: &mut Context,
        bus: &mut Bus,
        jobs: &mut Jobs,
        status: SlotStatus,
    ) {
        let before = std::mem::replace(&mut self.status, status.clone());
        cx.standing.set_slot_state(status.state.clone(), KEY);
        let address = |status: &SlotStatus| status.state.as_ref().map(Arc::as_ptr);
        let id = |status: &SlotStatus| status.state.as_ref().map(|state| state.id);
        let is_new_term = before.term != status.term;
        if is_new_term || address(&before) != address(&status) {
            cx.refresh_view();
        }
        if is_new_term {
            self.end_leadership(cx);
        }
        if id(&before) != id(&status) {
            // The log no longer has its transfers, so gossip and timeouts decide about the exports.
            self.open.clear();
            jobs.detach_from_log(cx);
            // Resolve the imports that await a commit from the previous slot state, because a
            // source may already know that state's decisions.
            if let Some(state) = before.state.filter(|_| cx.table.me().is_primary()) {
                for id in jobs.ids(|job| job.stage == Stage::Acquiring) {
                    self.end_import(cx, jobs, &state, id);
                }
            }
            bus.send_pongs(cx, |_| true); // with the new SLOT_LOG flag
        }
        if let Some((_, state)) = self.leading(cx).filter(|_| is_new_term) {
            // The previous primary may have failed before it deleted these keys.
            cx.drop_keys(state.given_away.iter());
        }
        self.gains.retain(|(ticket, _)| *ticket > status.committed);
        let is_due = |(ticket, _): &mut (u64, Step)| *ticket <= status.committed;
        let due: Vec<_> = self.waiting.extract_if(.., is_due).collect();
        for (_, step) in due {
            self.perform_step(cx, bus, jobs, step);
        }
    }

    /// Drops the slot state at once, because this node leaves its group and may delete its keys.
    pub fn forget_slot_state(&mut self, cx: &mut Context, bus: &mut Bus, jobs: &mut Jobs) {
        let status = self.status.clone();
        let status = SlotStatus { state: None, term: None, is_guaranteed: false, ..status };
        self.on_status(cx, bus, jobs, status);
    }

    /// Drops the work that belongs to one term. The next leader starts again from its log.
    fn end_leadership(&mut self, cx: &Context) {
        self.waiting.clear();
        self.open.clear();
        self.gains.clear();
        self.decided_at = cx.now;
        self.twin = None;
        self.unclaimed = None;
        self.conflicts = SlotSet::empty();
        self.commands.fail_uncommitted();
    }

    fn perform_step(&mut self, cx: &mut Context, bus: &mut Bus, jobs: &mut Jobs, step: Step) {
        let Some((_, state)) = self.leading(cx) else { return };
        match step {
            Step::Grant(id, job) => self.grant_released(cx, jobs, &state, id, job),
            Step::Ask(id) => self.ask_for_decision(cx, id),
            Step::Answer(node, id) => self.report_decision(cx, node, id),
            Step::EndImport(job) => self.end_import(cx, jobs, &state, job),
            Step::Claim => self.claim_owned(cx, jobs, &state),
            Step::Assign { slots, bump } => {
                self.claim_slots(cx, &slots.intersection(&state.owned), bump)
            }
            Step::Announce => bus.send_pongs(cx, |_| true),
            Step::NewShardId => self.take_new_shard_id(cx, bus),
            Step::Send(node, message) => peers::send_message(cx, node, message),
            Step::Reply(number) => self.commands.on_committed(number),
        }
    }

    /// Brings the jobs and the slot map in line with the log. Must be called before a change of
    /// either is published to the data plane.
    pub fn follow(&mut self, cx: &mut Context, bus: &mut Bus, jobs: &mut Jobs) {
        // A replica that was away has missed the SETSLOT commands that closed its open slots.
        if let Some(state) = cx.slot_state().filter(|_| cx.table.me().is_replica()).cloned() {
            claims::copy_open_slots(cx, &state);
        }
        if self.status.term.is_none() || !self.is_current() {
            return;
        }
        match self.leading(cx) {
            Some((_, state)) => {
                self.track_releases(cx, jobs, &state);
                self.follow_ownership(cx, bus, jobs);
            }
            None => self.begin_slot_log(cx, jobs),
        }
    }

    /// Puts the slots into the log, once the slot map is settled.
    fn begin_slot_log(&mut self, cx: &mut Context, jobs: &Jobs) {
        let is_moving = jobs.running().any(|job| job.stage.is_granted());
        let me = cx.table.me();
        if is_moving || !me.is_primary() || cx.persisted.has_pending_claim() {
            return;
        }
        let Some(group) = cx.member().active_group else { return };
        let migrating =
            cx.table.open().migrating.iter().map(|(at, to)| (*at, OpenSlot::Migrating(*to)));
        let importing =
            cx.table.open().importing.iter().map(|(at, of)| (*at, OpenSlot::Importing(*of)));
        let owned = me.slots.clone();
        let open = migrating.chain(importing).collect();
        tracing::info!(slots = owned.len(), "slot ownership is now recorded in the shard's log");
        let id = SlotLogId::random(&mut cx.rng);
        let state = SlotState { owned, open, ..SlotState::new(id, group) };
        self.append(cx, SlotEntry::State(Box::new(state)), []);
    }

    /// Periodic work: timeouts and retries. It appends nothing during a manual failover, in which
    /// the replica waits for a fixed offset. Returns whether this node leads and may append.
    pub fn tick(&mut self, cx: &mut Context, bus: &mut Bus, jobs: &mut Jobs) -> bool {
        self.peers.retain(|id, _| cx.table.get(*id).is_some());
        if cx.is_stepping_down() {
            return false;
        }
        self.follow(cx, bus, jobs);
        let Some((_, state)) = self.leading(cx).filter(|_| self.is_current()) else {
            return false;
        };
        self.tick_releases(cx, jobs, &state);
        self.tick_decisions(cx, jobs, &state);
        self.tick_ownership(cx, bus, &state);
        true
    }

    /// The fields of CLUSTER INFO for slots that wait for a target or an operator, if any.
    pub fn info(&self, cx: &Context) -> String {
        let show = |slots: &SlotSet| join_ranges(&ranges(slots), "+");
        let mut text = String::new();
        if let Some((_, state)) = self.leading(cx).filter(|(_, state)| !state.releases.is_empty()) {
            let release = |it: &Release| format!("{}={}", it.target, show(&it.slots));
            let releases: Vec<String> = state.releases.values().map(release).collect();
            text += &format!("cluster_slots_released:{}\r\n", releases.join(","));
        }
        if !self.conflicts.is_empty() {
            text += &format!("cluster_slots_in_conflict:{}\r\n", show(&self.conflicts));
        }
        let without_target = claims::slots_without_target(cx);
        if !without_target.is_empty() {
            text += &format!("cluster_slots_without_target:{}\r\n", show(&without_target));
        }
        text
    }

    /// Removes and returns the lost slots whose keys may be deleted now. A primary that needs shard
    /// votes waits until it leads, because only then is its log the shard's.
    pub fn take_deletable_slots(&self, cx: &mut Context) -> SlotSet {
        let is_unsure =
            cx.table.me().is_primary() && cx.keeps_slots_in_log() && cx.member().leading.is_none();
        // The data plane must first see a view in which this node is the primary.
        let is_early = cx.keeps_slots_in_log() && cx.persisted.is_taking_over();
        if is_unsure || is_early || !self.is_current() {
            return SlotSet::empty();
        }
        cx.take_lost_slots().without(&held_slots(cx))
    }

    /// Whether a slot may leave or join this shard only through its log.
    pub fn decides(&self, cx: &Context) -> bool {
        self.status.state.is_some() || lacks_slot_state(cx)
    }

    /// Asserts the invariants.
    pub fn check(&self, cx: &Context, bus: &Bus) {
        assert!(!bus.is_silent() || self.leading(cx).is_none(), "a leader has loaded its data");
        let published = cx.slot_state().map(Arc::as_ptr);
        assert_eq!(published, self.status.state.as_ref().map(Arc::as_ptr));
        let tickets = self.waiting.iter().map(|(ticket, _)| *ticket);
        assert!(tickets.chain([self.issued]).is_sorted(), "tickets ascend");
        assert!(self.waiting.is_empty() || self.status.term.is_some(), "no term");
    }
}

/// Whether this is a primary that cannot know which slots its shard owns, because it has restarted
/// without its log and does not lead. The same holds while the entry that ends the guarantee is
/// uncommitted: if it never commits, the log decides about the slots again.
fn lacks_slot_state(cx: &Context) -> bool {
    let is_unknown = cx.slot_state().is_none()
        && cx.member().leading.is_none_or(|leading| leading.group.is_none());
    is_unknown && cx.table.me().is_primary() && cx.keeps_slots_in_log()
}

/// The slots whose keys no command or background task may delete as foreign.
pub fn held_slots(cx: &Context) -> SlotSet {
    cx.slot_state().map(|state| state.held()).unwrap_or_default()
}
