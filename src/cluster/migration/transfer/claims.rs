//! Slot claims under the durability guarantee: the slot map follows the log.
//!
//! A leader stops claiming a slot as soon as its log does not have it. It claims a slot only after
//! a commit in its own term, so a deposed primary gains none. If another claim wins a slot that the
//! log owns, the leader stops serving the slot and keeps the keys. It claims the slot again if:
//!
//! - the claimant is an earlier primary of this shard, or
//! - the claim predates the transfer that brought the slot here, or
//! - the claimant stops claiming it, as a leader does whose log does not have it.
//!
//! Any other conflict waits for an operator, since two owners would outbid each other forever.

use std::collections::BTreeMap;

use tracing::{info, warn};

use super::Step;
use super::handover::Purpose;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Slot, SlotSet};
use crate::cluster::flags::NodeFlags;
use crate::cluster::frame::Header;
use crate::cluster::machine::Machine;
use crate::cluster::migration::Stage;
use crate::cluster::node::Node;
use crate::cluster::slots::ranges_for_log;
use crate::shard::slots::{Acquisition, Decision, OpenSlot, SlotEntry, SlotState};

/// How long an owned slot must have been unclaimed before the leader claims it again. A slot that
/// moves between two other shards can look unclaimed for a moment.
const UNCLAIMED_DELAY: Millis = Millis(1000);
/// The most open slots whose other node one tick updates in the log.
const UPDATES_PER_TICK: usize = 64;

impl Machine {
    /// The node that claims a slot in this node's slot map.
    fn claimant_of(&self, slot: Slot) -> Option<&Node> {
        self.table.owner(slot).filter(|_| !self.table.not_claimed.contains(slot))
    }

    /// A node of another shard that claims one of the slots and has not failed.
    pub(super) fn live_claimant(&self, slots: &SlotSet) -> Option<NodeId> {
        let is_live = |node: &&Node| {
            !self.is_in_shard_of(node.id, self.my_id()) && !node.has(NodeFlags::FAILING)
        };
        slots.iter().filter_map(|slot| self.claimant_of(slot)).find(is_live).map(|node| node.id)
    }

    /// Updates the slot map from the log, and starts to claim what is missing.
    pub(super) fn follow_ownership(&mut self, state: &SlotState) {
        let stale = self.table.me().slots.without(&state.owned).without(&state.released());
        if !stale.is_empty() {
            info!(slots = %ranges_for_log(&stale), "dropping claims that the shard's log lacks");
            stale.iter().for_each(|slot| self.table.unassign(slot));
            self.announce_dropped_claims();
        }
        self.copy_open_slots(state);
        let is_claiming =
            |step: &Step| matches!(step, Step::Claim | Step::Assign { .. } | Step::EndImport(_));
        if self.transfers.is_waiting_for(is_claiming) {
            return;
        }
        let missing = state.owned.without(&self.table.me().slots);
        self.track_unclaimed(&missing);
        let (claimable, returned) = (self.claimable(state), self.to_return(state, &missing));
        if !claimable.is_empty() {
            self.after_barrier(Step::Claim);
        } else if !returned.is_empty() {
            warn!(slots = %ranges_for_log(&returned), "the source has kept or taken back slots");
            self.pending.lost = self.pending.lost.union(&returned);
            self.append(SlotEntry::Return(returned), []);
        } else {
            self.track_conflicts(state, &missing);
        }
    }

    fn announce_dropped_claims(&mut self) {
        self.save_soon();
        self.pending.state = true;
        self.send_pongs(|_| true);
    }

    /// Sets the MIGRATING and IMPORTING states of the slot map to those of the log.
    pub(super) fn copy_open_slots(&mut self, state: &SlotState) {
        let mine = self.table.served_by();
        let (mut migrating, mut importing) = (BTreeMap::new(), BTreeMap::new());
        let mut primaries = BTreeMap::new();
        for (slot, open) in &state.open {
            let (OpenSlot::Migrating(node) | OpenSlot::Importing(node)) = *open;
            let other = || self.other_primary(state, node).filter(|primary| *primary != mine);
            let primary = *primaries.entry(node).or_insert_with(other);
            let owner = self.table.owner_id(*slot);
            let is_mine = owner == Some(mine);
            match open {
                OpenSlot::Migrating(_) if is_mine => {
                    migrating.extend(primary.map(|it| (*slot, it)))
                }
                OpenSlot::Importing(_) => importing.extend(primary.or(owner).map(|it| (*slot, it))),
                OpenSlot::Migrating(_) => {}
            }
        }
        if (&migrating, &importing) != (&self.table.migrating, &self.table.importing) {
            (self.table.migrating, self.table.importing) = (migrating, importing);
            self.save();
        }
    }

    /// Slots that the slot map gives to this node, but that it must not serve: the log does not own
    /// them, or they are MIGRATING to a node that this node does not know yet. Clients get an error
    /// for them, unless they are paused.
    pub(in crate::cluster) fn unserved_slots(&self) -> SlotSet {
        let Some(state) = self.slot_state() else { return SlotSet::empty() };
        let served = state.owned.without(&self.slots_without_target()).union(&self.jobs.paused.all);
        self.table.me().slots.without(&served)
    }

    /// This node's slots that are MIGRATING to a shard of which it knows no primary.
    #[must_use]
    pub fn slots_without_target(&self) -> SlotSet {
        let is_hidden = |(slot, open): &(&Slot, &OpenSlot)| {
            matches!(open, OpenSlot::Migrating(_))
                && self.table.me().slots.contains(**slot)
                && !self.table.migrating.contains_key(*slot)
        };
        let open = self.slot_state().into_iter().flat_map(|state| &state.open);
        open.filter(is_hidden).map(|(slot, _)| *slot).collect()
    }

    fn track_unclaimed(&mut self, missing: &SlotSet) {
        let slots: SlotSet = missing.iter().filter(|it| self.claimant_of(*it).is_none()).collect();
        let since = self.transfers.unclaimed.take().filter(|(known, _)| *known == slots);
        let since = since.map_or(self.now, |(_, since)| since);
        self.transfers.unclaimed = (!slots.is_empty()).then_some((slots, since));
    }

    fn track_conflicts(&mut self, state: &SlotState, missing: &SlotSet) {
        let mut conflicts = SlotSet::empty();
        for slot in missing.iter() {
            let Some(claimant) = self.claimant_of(slot).map(|node| node.id) else { continue };
            conflicts.insert(slot);
            // A target without slots in its log ends a key-by-key migration by its claim alone.
            let is_target = matches!(state.open.get(&slot),
                Some(OpenSlot::Migrating(target)) if self.is_in_shard_of(claimant, *target));
            let is_new = !self.transfers.conflicts.contains(slot);
            if is_new && is_target && self.has_slot_log(claimant) == Some(false) {
                self.count_keys(slot, Purpose::GiveAway(claimant));
            }
        }
        let counted: SlotSet = self.transfers.counting.keys().copied().collect();
        let new = conflicts.without(&self.transfers.conflicts).without(&counted);
        if !new.is_empty() {
            warn!(slots = %ranges_for_log(&new), "another shard claims slots that this shard's log \
                owns: their keys are kept; CLUSTER SETSLOT NODE names the owner if it lasts");
        }
        self.transfers.conflicts = conflicts;
    }

    /// The slots that this shard's log owns and another shard claims.
    #[must_use]
    pub fn slot_conflicts(&self) -> &SlotSet {
        &self.transfers.conflicts
    }

    /// Whether this node has declined the slots of an import after their entry was appended.
    fn is_declined(&self, acquisition: &Acquisition) -> bool {
        let job = self.jobs.iter().find(|job| Some(job.id) == acquisition.job);
        job.is_some_and(|job| matches!(job.stage, Stage::TakingBack | Stage::Failed))
    }

    /// The owned slots that the leader may claim without an operator.
    fn claimable(&self, state: &SlotState) -> SlotSet {
        let missing = state.owned.without(&self.table.me().slots);
        if missing.is_empty() {
            return missing;
        }
        let is_ours = |node: &Node| self.shares_shard(node.id, self.my_id());
        let mut slots: SlotSet =
            missing.iter().filter(|slot| self.table.owner(*slot).is_some_and(is_ours)).collect();
        let unconfirmed = state.unconfirmed.iter().filter(|it| !self.is_declined(it));
        for acquisition in acquisitions(state).chain(unconfirmed) {
            let predates = |node: &Node| {
                node.config_epoch <= acquisition.epoch
                    && self.is_in_shard_of(node.id, acquisition.source)
            };
            let acquired = acquisition.slots.intersection(&missing);
            let free = acquired.iter().filter(|it| self.claimant_of(*it).is_none_or(predates));
            slots = slots.union(&free.collect());
        }
        if let Some((unclaimed, since)) = &self.transfers.unclaimed
            && self.now.since(*since) >= UNCLAIMED_DELAY
        {
            let free = unclaimed.iter().filter(|slot| self.claimant_of(*slot).is_none());
            slots = slots.union(&free.collect::<SlotSet>().intersection(&missing));
        }
        slots
    }

    /// The unconfirmed slots among `missing` that their source claims.
    fn to_return(&self, state: &SlotState, missing: &SlotSet) -> SlotSet {
        let mut slots = SlotSet::empty();
        for acquisition in &state.unconfirmed {
            let is_source = |node: &Node| self.is_in_shard_of(node.id, acquisition.source);
            for slot in acquisition.slots.intersection(missing).iter() {
                if self.claimant_of(slot).is_some_and(is_source) {
                    slots.insert(slot);
                }
            }
        }
        slots
    }

    /// Claims the slots that are [claimable](Machine::claimable). Call it after a commit. The claim
    /// waits for a later commit if entries that gain slots have been appended since.
    pub(super) fn claim_owned(&mut self, state: &SlotState) {
        let slots = self.claimable(state).without(&self.transfers.uncommitted_gains());
        let epochs = acquisitions(state).chain(&state.unconfirmed).map(|it| it.epoch);
        if let Some(epoch) = epochs.max().filter(|_| !slots.is_empty()) {
            // The source may have just raised its epoch, without announcing it to any other node.
            self.raise_epoch(self.current_epoch.max(Epoch(epoch.0)));
            self.claim_above(&slots, Some(epoch));
        } else {
            self.claim_slots(&slots, true);
        }
    }

    /// Assigns slots to this node in the slot map. With `bump`, its claim beats every known one.
    pub(super) fn claim_slots(&mut self, slots: &SlotSet, bump: bool) {
        self.claim_above(slots, bump.then_some(ConfigEpoch(0)));
    }

    fn claim_above(&mut self, slots: &SlotSet, epoch: Option<ConfigEpoch>) {
        let (me, slots) = (self.my_id(), slots.without(&self.table.me().slots));
        if slots.is_empty() {
            return;
        }
        let rivals = slots.iter().filter_map(|slot| self.table.owner(slot));
        let rival = rivals.map(|node| node.config_epoch).max();
        self.defer_claims(true);
        slots.iter().for_each(|slot| self.table.assign(slot, me));
        if epoch.is_some()
            && self.bump_epoch().is_none()
            && Some(self.table.me().config_epoch) <= epoch.max(rival)
        {
            self.take_epoch(Epoch(self.table.max_epoch(self.current_epoch)).next());
        }
        (self.pending.state, self.transfers.drained_to) = (true, None);
    }

    /// Gives slots that have left the log to their new owner in the slot map, and has their keys
    /// deleted.
    pub(super) fn hand_over(&mut self, slots: &SlotSet, owner: Option<NodeId>) {
        let owner = owner.filter(|id| self.table.get(*id).is_some_and(Node::is_primary));
        let mine = slots.intersection(&self.table.me().slots);
        for slot in mine.iter() {
            match owner {
                Some(owner) => self.table.assign(slot, owner),
                None => self.table.unassign(slot),
            }
        }
        self.pending.lost = self.pending.lost.union(slots);
        self.save_soon();
        self.pending.state = true;
        if let Some(owner) = owner.filter(|_| self.table.me().slot_count == 0) {
            self.transfers.drained_to = Some(owner);
        }
    }

    /// Confirms acquired slots when a heartbeat shows that their source has stopped claiming them.
    pub(in crate::cluster) fn confirm_acquired(&mut self, sender: NodeId, header: &Header) {
        let is_open = self.slot_state().is_some_and(|state| !state.unconfirmed.is_empty());
        let Some((_, state)) = self.leading().filter(|_| is_open) else { return };
        let is_mine = header.primary == Some(self.my_id());
        let is_settled = |acquisition: &&Acquisition| {
            self.is_in_shard_of(sender, acquisition.source)
                && (is_mine || header.slots.intersection(&acquisition.slots).is_empty())
        };
        self.confirm(state.unconfirmed.iter().filter(is_settled).collect());
    }

    fn confirm(&mut self, acquisitions: Vec<&Acquisition>) {
        let all = acquisitions.iter().fold(SlotSet::empty(), |all, it| all.union(&it.slots));
        let slots = all.intersection(&self.table.me().slots);
        if !slots.is_empty() && self.manual.replica.is_none() {
            self.append(SlotEntry::Confirm(slots), []);
        }
    }

    pub(super) fn tick_ownership(&mut self, state: &SlotState) {
        let is_gone = |it: &&Acquisition| self.table.get(it.source).is_none();
        self.confirm(state.unconfirmed.iter().filter(is_gone).collect());
        self.update_open_slots(state);
        self.record_target_shards(state);
        self.follow_if_drained(state);
    }

    /// Records in the log that the other node of an open slot has been replaced, has been
    /// forgotten or has joined this shard.
    fn update_open_slots(&mut self, state: &SlotState) {
        let update = |(slot, open): (&Slot, &OpenSlot)| {
            let (node, current) = match open {
                OpenSlot::Migrating(node) => {
                    (node, self.table.migrating.get(slot).copied().map(OpenSlot::Migrating))
                }
                OpenSlot::Importing(node) => {
                    (node, self.table.importing.get(slot).copied().map(OpenSlot::Importing))
                }
            };
            // A forgotten target's shard may still have keys, so its slot waits for an operator.
            let is_importing = matches!(open, OpenSlot::Importing(_));
            let is_gone = || {
                is_importing && self.blacklist.contains_key(node)
                    || self.is_in_shard_of(*node, self.my_id())
            };
            let is_due = current.map_or_else(is_gone, |it| it != *open);
            is_due.then_some(SlotEntry::SetOpen(*slot, current))
        };
        let entries: Vec<_> = state.open.iter().filter_map(update).take(UPDATES_PER_TICK).collect();
        for entry in entries {
            self.append(entry, []);
        }
    }

    /// Joins the shard that took the last slots, as `cluster-allow-replica-migration` asks.
    fn follow_if_drained(&mut self, state: &SlotState) {
        let Some(owner) = self.transfers.drained_to else { return };
        let is_busy = !self.transfers.waiting.is_empty() || self.jobs.running().next().is_some();
        if !state.is_drained() || self.is_needed_by_sources() || is_busy {
            return;
        }
        self.transfers.drained_to = None;
        let may_follow = self.settings.allow_replica_migration && self.settings.can_replicate;
        if let Some(primary) = self.shard_primary(owner).filter(|it| *it != self.my_id())
            && may_follow
        {
            self.become_replica_of(primary);
        }
    }
}

/// The acquisitions among a log's decisions.
fn acquisitions(state: &SlotState) -> impl Iterator<Item = &Acquisition> {
    state.decisions.values().filter_map(|decision| match decision {
        Decision::Acquired(acquisition) => Some(acquisition),
        Decision::Aborted(_) => None,
    })
}
