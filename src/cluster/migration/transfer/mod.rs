//! Slot ownership under the durability guarantee: the shard's log decides, and gossip only routes.
//!
//! [`crate::shard::slots`] has the entries and the state. This module decides which entries the
//! primary appends, and what it does when they are committed. It is idle while the log records no
//! slots.
//!
//! - [`source`], [`target`]: the two sides of an ownership transfer, with their [`message`]s.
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

mod claims;
mod commands;
mod handover;
pub mod message;
mod peers;
mod source;
mod target;
#[cfg(test)]
mod tests;
mod twins;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::commands::CommandReply;
use self::commands::Commands;
use self::handover::Purpose;
use self::message::TransferMessage;
use self::source::OpenTransfer;
use super::Job;
use crate::base::{JobId, Millis, NodeId, Slot, SlotSet};
use crate::cluster::Action;
use crate::cluster::machine::Machine;
use crate::cluster::nodes_conf::ranges;
use crate::shard::slots::{
    Acquisition, OpenSlot, Release, SlotEntry, SlotLogId, SlotState, SlotStatus, TransferId,
};
use crate::shard::{self, Term};

/// The most entries that may wait for their commit before messages of other nodes are dropped.
const WAITING_MAX: usize = 1024;

/// What the primary does once an entry is committed in the term in which it appended it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Grant the released slots to the target.
    Grant(TransferId, Option<JobId>),
    /// Ask the target for its decision.
    Ask(TransferId),
    /// Report the decision to this node of the source.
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
    /// Take a new shard ID, if a separate shard still has this one's.
    NewShardId,
    Send(NodeId, TransferMessage),
    /// Reply to the operator's command with this number.
    Reply(u64),
}

/// The state machine's knowledge of the slots in its shard's log, and its work in progress on them.
#[derive(Clone, Debug, Default)]
pub(in crate::cluster) struct Transfers {
    status: SlotStatus,
    /// The latest ticket, see [`shard::slots::SlotLog`].
    issued: u64,
    /// The steps that wait for a commit, each with the ticket of its entry.
    waiting: Vec<(u64, Step)>,
    /// The slots that uncommitted entries give to this shard, each with the entry's ticket.
    gains: Vec<(u64, SlotSet)>,
    open: BTreeMap<TransferId, OpenTransfer>,
    /// Paused slots whose keys the driver is counting.
    counting: BTreeMap<Slot, Purpose>,
    commands: Commands,
    /// For each node that has sent a frame: whether its shard keeps its slots in the log.
    peers: BTreeMap<NodeId, bool>,
    /// A primary that has had this shard's ID, and has been reachable, since that time.
    twin: Option<(NodeId, Millis)>,
    /// Owned slots that no node has claimed since that time.
    unclaimed: Option<(SlotSet, Millis)>,
    /// Owned slots that another shard claims, which wait for an operator.
    conflicts: SlotSet,
    /// The node that took the shard's last slots.
    drained_to: Option<NodeId>,
    /// Sources that may have released slots to this log and have not asked yet, and since when.
    askers: BTreeMap<NodeId, Millis>,
    /// When this node last reported a decision, or began to lead.
    decided_at: Millis,
    /// When the sources of the remaining decisions were last asked whether they still need them.
    pruned_at: Millis,
}

impl Transfers {
    pub(in crate::cluster) fn rewind(&mut self, now: Millis) {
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
    pub(super) fn paused(&self) -> impl Iterator<Item = Slot> {
        let released = self.open.values().filter_map(|open| open.paused.as_ref());
        self.counting.keys().copied().chain(released.flat_map(SlotSet::iter))
    }

    /// Whether the status includes every entry that was requested.
    fn is_current(&self) -> bool {
        self.status.handled == self.issued
    }

    fn uncommitted_gains(&self) -> SlotSet {
        self.gains.iter().fold(SlotSet::empty(), |all, (_, slots)| all.union(slots))
    }

    fn is_waiting_for(&self, is_wanted: impl Fn(&Step) -> bool) -> bool {
        self.waiting.iter().any(|(_, step)| is_wanted(step))
    }
}

impl Machine {
    /// The slot state at the end of this node's log, if the log records slots.
    #[must_use]
    pub fn slot_state(&self) -> Option<&Arc<SlotState>> {
        self.transfers.status.state.as_ref()
    }

    /// The term and the slot state, if this node may append slot entries.
    fn leading(&self) -> Option<(Term, Arc<SlotState>)> {
        let term = self.transfers.status.term.filter(|_| self.table.me().is_primary())?;
        Some((term, Arc::clone(self.slot_state()?)))
    }

    /// Whether this shard's log records its slots. A node that has just restarted knows that from
    /// its hard state, before it has loaded the log.
    pub(in crate::cluster) fn keeps_slots_in_log(&self) -> bool {
        self.slot_state().is_some() || self.shard_hard_state().group.active().is_some()
    }

    /// Whether this is a primary that cannot know which slots its shard owns, because it has
    /// restarted without its log and does not lead. The same holds while it ends its group: the
    /// log's slots count again if that end is never committed.
    pub(in crate::cluster::migration) fn lacks_slot_state(&self) -> bool {
        let is_unknown = self.slot_state().is_none()
            && self.bridge.output.leading.is_none_or(|leading| leading.group.is_none());
        is_unknown && self.table.me().is_primary() && self.keeps_slots_in_log()
    }

    /// Asks the member to append an entry. The `steps` follow in order, if it is committed.
    fn append(&mut self, entry: SlotEntry, steps: impl IntoIterator<Item = Step>) {
        let Some(term) = self.transfers.status.term else { return };
        self.transfers.issued += 1;
        let ticket = self.transfers.issued;
        self.transfers.waiting.extend(steps.into_iter().map(|step| (ticket, step)));
        match &entry {
            SlotEntry::Add(slots)
            | SlotEntry::Acquire(_, Acquisition { slots, .. })
            | SlotEntry::AcquireUnconfirmed(Acquisition { slots, .. }) => {
                self.transfers.gains.push((ticket, slots.clone()));
            }
            _ => {}
        }
        let entry = Box::new(entry);
        self.outbox.push(Action::Member(shard::Input::AppendSlots { term, ticket, entry }));
    }

    /// Performs `step` after a barrier, unless the same step is waiting already.
    fn after_barrier(&mut self, step: Step) {
        if !self.transfers.is_waiting_for(|waiting| *waiting == step) {
            self.append(SlotEntry::Barrier, [step]);
        }
    }

    /// Takes the member's status, and performs the steps whose entries are now committed.
    pub(in crate::cluster) fn on_slot_status(&mut self, status: SlotStatus) {
        let before = std::mem::replace(&mut self.transfers.status, status.clone());
        let address = |status: &SlotStatus| status.state.as_ref().map(Arc::as_ptr);
        let id = |status: &SlotStatus| status.state.as_ref().map(|state| state.id);
        let is_new_term = before.term != status.term;
        self.pending.view |= is_new_term || address(&before) != address(&status);
        if is_new_term {
            self.end_leadership();
        }
        if id(&before) != id(&status) {
            self.forget_releases();
            before.state.iter().for_each(|state| self.end_acquiring_imports(state));
            self.send_pongs(|_| true); // with the flag of `slot_log_flag`
        }
        if let Some((_, state)) = self.leading().filter(|_| is_new_term) {
            // The previous primary may have failed before it deleted these keys.
            self.pending.lost = self.pending.lost.union(&state.given_away);
        }
        self.transfers.gains.retain(|(ticket, _)| *ticket > status.committed);
        let is_due = |(ticket, _): &mut (u64, Step)| *ticket <= status.committed;
        let due: Vec<_> = self.transfers.waiting.extract_if(.., is_due).collect();
        for (_, step) in due {
            self.perform_step(step);
        }
    }

    /// Drops the slot state at once, because this node leaves its group and may delete its keys.
    pub(in crate::cluster) fn forget_slot_state(&mut self) {
        let status = self.transfers.status.clone();
        self.on_slot_status(SlotStatus { state: None, term: None, is_guaranteed: false, ..status });
    }

    /// Drops the work that belongs to one term. The next leader starts again from its log.
    fn end_leadership(&mut self) {
        let transfers = &mut self.transfers;
        transfers.waiting.clear();
        transfers.open.clear();
        transfers.gains.clear();
        (transfers.decided_at, transfers.twin) = (self.now, None);
        (transfers.unclaimed, transfers.conflicts) = (None, SlotSet::empty());
        transfers.commands.fail_uncommitted();
    }

    fn perform_step(&mut self, step: Step) {
        let Some((_, state)) = self.leading() else { return };
        match step {
            Step::Grant(id, job) => self.grant_released(&state, id, job),
            Step::Ask(id) => self.ask_for_decision(&state, id),
            Step::Answer(node, id) => self.report_decision(&state, node, id),
            Step::EndImport(job) => self.end_import(&state, job),
            Step::Claim => self.claim_owned(&state),
            Step::Assign { slots, bump } => {
                self.claim_slots(&slots.intersection(&state.owned), bump)
            }
            Step::Announce => self.send_pongs(|_| true),
            Step::NewShardId => self.take_new_shard_id(),
            Step::Send(node, message) => self.send_transfer_message(node, message),
            Step::Reply(number) => self.transfers.commands.on_committed(number),
        }
    }

    /// Brings the jobs and the slot map in line with the log. Must be called before a change of
    /// either is published to the data plane.
    pub(in crate::cluster) fn follow_slot_log(&mut self) {
        // A replica that was away has missed the SETSLOT commands that closed its open slots.
        if let Some(state) = self.slot_state().filter(|_| self.table.me().is_replica()).cloned() {
            self.copy_open_slots(&state);
        }
        if self.transfers.status.term.is_none() || !self.transfers.is_current() {
            return;
        }
        match self.leading() {
            Some((_, state)) => {
                self.track_releases(&state);
                self.follow_ownership(&state);
            }
            None => self.begin_slot_log(),
        }
    }

    /// Puts the slots into the log, once the slot map is settled.
    fn begin_slot_log(&mut self) {
        let is_moving = self.jobs.running().any(|job| job.stage.is_granted());
        let me = self.table.me();
        if is_moving || !me.is_primary() || self.persisted.has_pending_claim() {
            return;
        }
        let Some(group) = self.bridge.output.active_group else { return };
        let migrating = self.table.migrating.iter().map(|(at, to)| (*at, OpenSlot::Migrating(*to)));
        let importing = self.table.importing.iter().map(|(at, of)| (*at, OpenSlot::Importing(*of)));
        let (owned, open) = (me.slots.clone(), migrating.chain(importing).collect());
        tracing::info!(slots = owned.len(), "slot ownership is now recorded in the shard's log");
        let id = SlotLogId::random(&mut self.rng);
        self.append(
            SlotEntry::State(Box::new(SlotState { owned, open, ..SlotState::new(id, group) })),
            [],
        );
    }

    /// Periodic work: timeouts and retries. It appends nothing during a manual failover, in which
    /// the replica waits for a fixed offset.
    pub(super) fn tick_transfers(&mut self) {
        self.transfers.peers.retain(|id, _| self.table.get(*id).is_some());
        if self.manual.replica.is_some() {
            return;
        }
        self.follow_slot_log();
        let Some((_, state)) = self.leading().filter(|_| self.transfers.is_current()) else {
            return;
        };
        self.tick_releases(&state);
        self.tick_decisions(&state);
        self.tick_ownership(&state);
        self.tick_twin();
    }

    /// Handles a message from the primary of another shard. The sender repeats what matters.
    pub(in crate::cluster) fn on_transfer_message(
        &mut self,
        from: NodeId,
        message: TransferMessage,
    ) {
        let is_busy = self.manual.replica.is_some() || self.transfers.waiting.len() >= WAITING_MAX;
        let Some((term, state)) = self.leading().filter(|_| !is_busy) else { return };
        match message {
            TransferMessage::Ask { id, target } if target == state.id => {
                self.on_question(&state, from, id);
            }
            TransferMessage::Decided { id, target, is_acquired } if id.source == state.id => {
                self.on_decision((term, &state), (from, target), id, is_acquired);
            }
            TransferMessage::AskClosed { source } if source == state.id => {
                let lowest = state.lowest_open(term);
                self.after_barrier(Step::Send(from, TransferMessage::Closed { lowest }));
            }
            TransferMessage::Closed { lowest } => self.on_closed(&state, lowest),
            TransferMessage::Request { slot, target } => {
                self.on_slot_request(&state, slot, (from, target));
            }
            TransferMessage::Grant { id, target, slot, epoch } if target == state.id => {
                self.on_slot_grant(from, id, slot, epoch);
            }
            TransferMessage::Unowned { slot } => self.on_slot_unowned(from, slot),
            TransferMessage::NotEmpty { slot } => self.on_slot_not_empty(from, slot),
            _ => {} // meant for another shard
        }
    }

    /// The slots whose keys no command or background task may delete as foreign.
    pub(in crate::cluster) fn held_slots(&self) -> SlotSet {
        self.slot_state().map(|state| state.held()).unwrap_or_default()
    }

    /// The fields of CLUSTER INFO for slots that wait for a target or an operator, if any.
    pub(in crate::cluster) fn transfer_info(&self) -> String {
        let show = |slots: &SlotSet| {
            let range = |(first, last): (Slot, Slot)| format!("{first}-{last}");
            ranges(slots).into_iter().map(range).collect::<Vec<_>>().join("+")
        };
        let mut text = String::new();
        if let Some((_, state)) = self.leading().filter(|(_, state)| !state.releases.is_empty()) {
            let release = |it: &Release| format!("{}={}", it.target, show(&it.slots));
            let releases: Vec<String> = state.releases.values().map(release).collect();
            text += &format!("cluster_slots_released:{}\r\n", releases.join(","));
        }
        if !self.transfers.conflicts.is_empty() {
            text += &format!("cluster_slots_in_conflict:{}\r\n", show(&self.transfers.conflicts));
        }
        let without_target = self.slots_without_target();
        if !without_target.is_empty() {
            text += &format!("cluster_slots_without_target:{}\r\n", show(&without_target));
        }
        text
    }

    /// Removes and returns the lost slots whose keys may be deleted now. A primary that needs shard
    /// votes waits until it leads, because only then is its log the shard's.
    pub(in crate::cluster) fn take_deletable_slots(&mut self) -> SlotSet {
        let is_unsure = self.table.me().is_primary()
            && self.keeps_slots_in_log()
            && self.bridge.output.leading.is_none();
        // The data plane must first see a view in which this node is the primary.
        let is_early = self.keeps_slots_in_log() && self.persisted.is_taking_over();
        if is_unsure || is_early || !self.transfers.is_current() {
            return SlotSet::empty();
        }
        std::mem::take(&mut self.pending.lost).without(&self.held_slots())
    }
}

impl Job {
    /// Whether this is an export that only the decision in the target's log can end.
    pub(super) fn awaits_decision(&self) -> bool {
        !self.is_import() && self.transfer.is_some() && self.target_log.is_some()
    }
}
