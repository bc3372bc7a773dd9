//! ADDSLOTS, DELSLOTS, FLUSHSLOTS and SETSLOT on a primary that keeps its slots in the log. Each
//! replies once its entry is committed and a new claim is announced.

use std::collections::BTreeMap;

use super::handover::Purpose;
use super::{ByLog, Step, peers, twins};
use crate::base::{ConfigEpoch, Millis, NodeId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::error::{AdminError, JobError};
use crate::cluster::frame::TransferMessage;
use crate::cluster::ownership::KEY;
use crate::cluster::ownership::by_log;
use crate::cluster::topology::Change;
use crate::shard::slots::{Acquisition, OpenSlot, SlotEntry, TransferId};

/// A command's timeout is the node timeout, clamped to these bounds.
const TIMEOUT_MIN: Millis = Millis::from_secs(3);
const TIMEOUT_MAX: Millis = Millis::from_secs(10);
/// The interval at which a target repeats its request for a slot.
const REQUEST_INTERVAL: Millis = Millis(200);

/// The deferred reply to the command with this number: `OK`, or an error.
pub type CommandReply = (u64, Result<(), AdminError>);

/// The node that was last asked for a slot, and when.
type Asked = Option<(NodeId, Millis)>;

/// What a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// The commit of its entry.
    Commit,
    /// The announcement of this node's claim.
    Claim,
    /// SETSLOT IMPORTING: the start of the guarantee.
    Guarantee { slot: Slot, source: NodeId },
    /// SETSLOT NODE at the target: an answer from the slot's owner.
    Source { slot: Slot, asked: Asked },
    /// SETSLOT NODE at the source: the slot's departure from the log.
    Departure { slot: Slot, to: NodeId },
}

/// The commands whose replies are deferred.
#[derive(Clone, Debug, Default)]
pub(super) struct Commands {
    /// Each command by number, with the time at which it began.
    waiting: BTreeMap<u64, (Wait, Millis)>,
    latest: u64,
    /// The number of the command just run, if its reply is deferred.
    awaited: Option<u64>,
    replies: Vec<CommandReply>,
}

impl Commands {
    pub(super) fn rewind(&mut self, now: Millis) {
        self.waiting.values_mut().for_each(|(_, since)| *since = (*since).min(now));
    }

    fn set(&mut self, number: u64, wait: Wait) {
        self.waiting.entry(number).and_modify(|(current, _)| *current = wait);
    }

    fn reply(&mut self, number: u64, reply: Result<(), AdminError>) {
        if self.waiting.remove(&number).is_some() {
            self.replies.push((number, reply));
        }
    }

    fn numbers(&self, is_wanted: impl Fn(Wait) -> bool) -> Vec<u64> {
        self.waiting.iter().filter(|(_, (wait, _))| is_wanted(*wait)).map(|(n, _)| *n).collect()
    }

    pub(super) fn on_committed(&mut self, number: u64) {
        self.set(number, Wait::Claim);
    }

    /// Fails the commands whose entries this node can no longer commit.
    pub(super) fn fail_uncommitted(&mut self) {
        for number in self.numbers(|wait| wait == Wait::Commit) {
            self.reply(number, Err(JobError::NotCommitted.into()));
        }
    }

    /// The commands that have asked `node` for a slot.
    fn requests(&self, wanted: Slot, node: NodeId) -> Vec<u64> {
        self.numbers(|wait| {
            matches!(wait, Wait::Source { slot, asked: Some((to, _)) }
                if (slot, to) == (wanted, node))
        })
    }
}

fn timed_out(wait: Wait, is_alone: bool) -> JobError {
    match wait {
        Wait::Commit | Wait::Departure { .. } => JobError::NotCommitted,
        Wait::Claim => JobError::NotSaved,
        Wait::Guarantee { .. } if is_alone => JobError::NoMemberReplica,
        Wait::Guarantee { .. } => JobError::GuaranteeStarting,
        Wait::Source { slot, .. } => JobError::NotReleased(slot),
    }
}

impl ByLog {
    pub fn awaited_command(&mut self) -> Option<u64> {
        self.commands.awaited.take()
    }

    pub fn take_command_replies(&mut self) -> Vec<CommandReply> {
        std::mem::take(&mut self.commands.replies)
    }

    fn defer_reply(&mut self, cx: &Context, wait: Wait) -> u64 {
        let commands = &mut self.commands;
        commands.latest += 1;
        commands.waiting.insert(commands.latest, (wait, cx.now));
        *commands.awaited.insert(commands.latest)
    }

    /// Appends an entry for the command being run, which replies after the commit and `step`.
    pub(super) fn reply_after_commit(
        &mut self,
        cx: &mut Context,
        entry: SlotEntry,
        step: Option<Step>,
    ) {
        let number = self.defer_reply(cx, Wait::Commit);
        self.append_for(cx, &[number], entry, step.as_slice());
    }

    fn append_for(&mut self, cx: &mut Context, numbers: &[u64], entry: SlotEntry, steps: &[Step]) {
        numbers.iter().for_each(|number| self.commands.set(*number, Wait::Commit));
        let replies = numbers.iter().copied().map(Step::Reply);
        self.append(cx, entry, steps.iter().cloned().chain(replies));
    }

    /// Whether a command that concerns these slots must go through the log.
    ///
    /// # Errors
    /// If it must, but cannot now.
    fn is_for_log(&self, cx: &Context, slots: &SlotSet) -> Result<bool, JobError> {
        let Some(state) = cx.slot_state().filter(|_| cx.table.me().is_primary()) else {
            return if by_log::lacks_slot_state(cx) { Err(JobError::NotLeader) } else { Ok(false) };
        };
        if let Some(slot) = slots.intersection(&state.released()).iter().next() {
            return Err(JobError::TransferOpen(slot));
        }
        let may_append = self.leading(cx).is_some() && !cx.is_stepping_down();
        if may_append { Ok(true) } else { Err(JobError::NotLeader) }
    }

    /// ADDSLOTS. Returns false if the log does not record slots.
    pub fn add_slots(&mut self, cx: &mut Context, slots: &SlotSet) -> Result<bool, JobError> {
        let is_for_log = self.is_for_log(cx, slots)?;
        if is_for_log {
            let assign = Step::Assign { slots: slots.clone(), bump: false };
            self.reply_after_commit(cx, SlotEntry::Add(slots.clone()), Some(assign));
        }
        Ok(is_for_log)
    }

    /// DELSLOTS and FLUSHSLOTS: removes those of the slots that the log owns.
    pub fn remove_slots(&mut self, cx: &mut Context, slots: &SlotSet) -> Result<(), JobError> {
        let Some(state) = cx.slot_state() else {
            let mine = slots.intersection(&cx.table.me().slots);
            return if mine.is_empty() { Ok(()) } else { self.is_for_log(cx, &mine).map(drop) };
        };
        let slots = slots.intersection(&state.owned.union(&state.released()));
        if !slots.is_empty() && self.is_for_log(cx, &slots)? {
            self.reply_after_commit(cx, SlotEntry::Remove(slots), None);
        }
        Ok(())
    }

    /// SETSLOT. Returns false if the command changes only the slot map.
    pub fn set_slot(
        &mut self,
        cx: &mut Context,
        slot: Slot,
        change: Change,
        is_empty: bool,
    ) -> Result<bool, JobError> {
        let me = cx.my_id();
        let slots = SlotSet::from_iter([slot]);
        let state = cx.slot_state();
        let is_owned = state.is_some_and(|state| state.owned.contains(slot));
        let is_released = state.is_some_and(|state| state.released().contains(slot));
        // Keys that this shard has given up must not reappear among the imported ones.
        let has_old_keys = !is_empty && state.is_some_and(|state| state.given_away.contains(slot));
        let open = match change {
            Change::Import(node) | Change::Migrate(node) if twins::is_twin(cx, node) => {
                return Err(JobError::SameShardId);
            }
            Change::Import(source) if state.is_none() && !self.may_import_from(cx, source) => {
                self.defer_reply(cx, Wait::Guarantee { slot, source });
                return Ok(true);
            }
            Change::Give(_)
                if by_log::lacks_slot_state(cx) && cx.table.me().slots.contains(slot) =>
            {
                return Err(JobError::NotLeader);
            }
            Change::Give(to) if to != me => {
                let is_ours = is_owned || is_released;
                if is_ours {
                    self.defer_reply(cx, Wait::Departure { slot, to });
                }
                return Ok(is_ours);
            }
            _ if !self.is_for_log(cx, &slots)? => return Ok(false),
            Change::Import(_) if is_owned => return Err(JobError::OwnedInLog(slot)),
            Change::Import(_) | Change::Give(_) if has_old_keys => {
                cx.drop_keys([slot]);
                return Err(JobError::StillDeleting(slot));
            }
            Change::Give(_) if !is_owned => {
                self.defer_reply(cx, Wait::Source { slot, asked: None });
                return Ok(true);
            }
            Change::Give(_) => {
                // The operator settles a conflict, or ends a migration that has moved no key away.
                let entry =
                    if is_empty { SlotEntry::SetOpen(slot, None) } else { SlotEntry::Barrier };
                self.reply_after_commit(cx, entry, Some(Step::Assign { slots, bump: true }));
                return Ok(true);
            }
            Change::Migrate(target) => Some(OpenSlot::Migrating(target)),
            Change::Import(source) => Some(OpenSlot::Importing(source)),
            Change::Close => None,
        };
        self.reply_after_commit(cx, SlotEntry::SetOpen(slot, open), None);
        Ok(true)
    }

    /// Advances the commands that wait for something other than a commit. Called in every step.
    pub fn advance_commands(&mut self, cx: &mut Context) {
        if self.commands.waiting.is_empty() {
            return;
        }
        let timeout = cx.settings.node_timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX);
        for (number, (wait, since)) in self.commands.waiting.clone() {
            let may_append = self.is_current() && !cx.is_stepping_down();
            let leading = self.leading(cx).filter(|_| may_append);
            match (wait, leading) {
                (Wait::Claim, _) if !cx.persisted.has_pending_claim() => {
                    self.commands.reply(number, Ok(()));
                }
                _ if cx.now.since(since) > timeout => {
                    let error =
                        timed_out(wait, cx.slot_state().is_none() && self.may_take_slots(cx));
                    self.commands.reply(number, Err(error.into()));
                }
                (Wait::Guarantee { slot, source }, Some(_)) => {
                    let entry = SlotEntry::SetOpen(slot, Some(OpenSlot::Importing(source)));
                    self.append_for(cx, &[number], entry, &[]);
                }
                (Wait::Guarantee { slot, source }, None)
                    if cx.slot_state().is_none() && self.may_import_from(cx, source) =>
                {
                    cx.table.open_mut(KEY).importing.insert(slot, source);
                    cx.save();
                    self.commands.reply(number, Ok(()));
                }
                (Wait::Source { slot, asked }, Some(_)) => {
                    self.obtain_slot(cx, number, slot, asked)
                }
                (Wait::Departure { slot, to }, Some(_)) => {
                    self.surrender_slot(cx, number, slot, to)
                }
                _ => {}
            }
        }
    }

    /// SETSLOT NODE at the target. An owner that keeps its slots in the log must release the slot,
    /// even if it has failed: its successor may still have keys there.
    fn obtain_slot(&mut self, cx: &mut Context, number: u64, slot: Slot, asked: Asked) {
        let Some(state) = cx.slot_state() else { return };
        let slots = SlotSet::from_iter([slot]);
        let bump = state.open.contains_key(&slot);
        let assign = &[Step::Assign { slots: slots.clone(), bump }];
        // A slot has no owner in the slot map for a moment when its shard fails over.
        let named = || cx.table.get(*cx.table.open().importing.get(&slot)?);
        let owner = cx.table.owner(slot).or_else(named).filter(|_| !state.owned.contains(slot));
        let Some((source, epoch)) = owner.map(|node| (node.id, node.config_epoch)) else {
            // Add the slot only if the log owns it, or it is neither being imported nor requested.
            // Otherwise wait, because its owner may be unknown only briefly.
            if state.owned.contains(slot) || !bump && asked.is_none() {
                self.append_for(cx, &[number], SlotEntry::Add(slots), assign);
            }
            return;
        };
        match self.has_slot_log(source) {
            Some(false) if bump => {
                let acquisition = Acquisition { job: None, slots, source, epoch };
                self.append_for(cx, &[number], SlotEntry::AcquireUnconfirmed(acquisition), assign);
            }
            Some(false) => self.append_for(cx, &[number], SlotEntry::Add(slots), assign),
            Some(true) if asked.is_none_or(|(_, at)| cx.now.since(at) >= REQUEST_INTERVAL) => {
                let asked = Some((source, cx.now));
                self.commands.set(number, Wait::Source { slot, asked });
                let request = TransferMessage::Request { slot, target: state.id };
                peers::send_message(cx, source, request);
            }
            Some(true) | None => {}
        }
    }

    /// SETSLOT NODE at the source. If another shard claims the slot already, the operator has
    /// settled that conflict, and the keys here are deleted.
    fn surrender_slot(&mut self, cx: &mut Context, number: u64, slot: Slot, to: NodeId) {
        let Some(state) = cx.slot_state() else { return };
        if state.released().contains(slot) || self.counting.contains_key(&slot) {
            return;
        }
        if !state.owned.contains(slot) {
            self.append_for(cx, &[number], SlotEntry::Barrier, &[]);
        } else if cx.table.owner_id(slot).is_some_and(|owner| owner == to) {
            self.give_away(cx, slot, to);
        } else {
            self.count_keys(cx, slot, Purpose::GiveAway(to));
        }
    }

    pub(super) fn on_slot_has_keys(&mut self, full: Slot) {
        let commands = &mut self.commands;
        let is_concerned = |wait| matches!(wait, Wait::Departure { slot, .. } if slot == full);
        for number in commands.numbers(is_concerned) {
            commands.reply(number, Err(AdminError::SlotHasKeys(full)));
        }
    }

    /// Takes a slot that its source has released, if a command still waits for it.
    pub(super) fn on_slot_grant(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        id: TransferId,
        slot: Slot,
        epoch: ConfigEpoch,
    ) {
        let Some((_, state)) = self.leading(cx) else { return };
        let numbers = self.commands.requests(slot, from);
        if numbers.is_empty() || !cx.is_plausible_epoch(epoch.0) {
            return self.on_question(cx, from, id);
        }
        let slots = SlotSet::from_iter([slot]);
        let acquisition = Acquisition { job: None, slots, source: from, epoch };
        // The commands ask again if an earlier `Abort` has decided the transfer.
        let is_undecided = state.is_undecided(id) && self.is_current();
        let numbers = if is_undecided { &numbers[..] } else { &[] };
        let steps = &[Step::Claim, Step::Answer(from, id)];
        self.append_for(cx, numbers, SlotEntry::Acquire(id, acquisition), steps);
    }

    /// Takes a slot that its source has given away.
    pub(super) fn on_slot_unowned(&mut self, cx: &mut Context, from: NodeId, slot: Slot) {
        let numbers = self.commands.requests(slot, from);
        if !numbers.is_empty() && cx.table.owner_id(slot).is_none_or(|owner| owner == from) {
            let slots = SlotSet::from_iter([slot]);
            let assign = &[Step::Assign { slots: slots.clone(), bump: true }];
            self.append_for(cx, &numbers, SlotEntry::Add(slots), assign);
        }
    }

    pub(super) fn on_slot_not_empty(&mut self, from: NodeId, slot: Slot) {
        for number in self.commands.requests(slot, from) {
            self.commands.reply(number, Err(JobError::SourceHasKeys(slot).into()));
        }
    }
}
