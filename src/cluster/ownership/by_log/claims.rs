//! Slot claims under the durability guarantee: the slot map follows the log.
//!
//! A leader stops claiming a slot as soon as its log does not have it. It claims a slot only after
//! a commit in its own term, so a deposed primary gains none. If another claim wins a slot that the
//! log owns, the leader stops serving the slot and keeps the keys. It claims the slot again if:
//!
//! - the claimant is an earlier primary of this shard, or
//! - the claim predates the transfer that brought the slot here, or
//! - the claimant stops claiming it, as any leader does if its log lacks the slot.
//!
//! Any other conflict waits for an operator, since two owners would outbid each other forever.

use std::collections::BTreeMap;

use tracing::{info, warn};

use super::handover::Purpose;
use super::{ByLog, Step, peers};
use crate::base::{ConfigEpoch, Millis, NodeId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::frame::{Header, NodeFlags};
use crate::cluster::gossip::Bus;
use crate::cluster::io::Stage;
use crate::cluster::jobs::Jobs;
use crate::cluster::ownership::KEY;
use crate::cluster::ownership::ranges_for_log;
use crate::cluster::ownership::slot_map::{self, Announce, ClaimEpoch};
use crate::cluster::topology::Node;
use crate::shard::slots::{Acquisition, Decision, OpenSlot, SlotEntry, SlotState};

/// How long an owned slot must have been unclaimed before the leader claims it again. A slot that
/// moves between two other shards can look unclaimed for a moment.
const UNCLAIMED_DELAY: Millis = Millis(1000);
/// The most MIGRATING or IMPORTING slots whose peer node is updated in the log per tick.
const UPDATES_PER_TICK: usize = 64;

/// The acquisitions among a log's decisions.
fn acquisitions(state: &SlotState) -> impl Iterator<Item = &Acquisition> {
    state.decisions.values().filter_map(|decision| match decision {
        Decision::Acquired(acquisition) => Some(acquisition),
        Decision::Aborted(_) => None,
    })
}

impl ByLog {
    /// Updates the slot map from the log, and starts to claim what is missing.
    pub(super) fn follow_ownership(&mut self, cx: &mut Context, bus: &mut Bus, jobs: &Jobs) {
        let Some(state) = &cx.slot_state().cloned() else { return };
        let stale = cx.table.me().slots.without(&state.owned).without(&state.released());
        if !stale.is_empty() {
            info!(slots = %ranges_for_log(&stale), "dropping claims that the shard's log lacks");
            slot_map::unassign(cx, &stale);
            cx.save_soon();
            cx.refresh_state();
            bus.send_pongs(cx, |_| true);
        }
        copy_open_slots(cx, state);
        let is_claiming =
            |step: &Step| matches!(step, Step::Claim | Step::Assign { .. } | Step::EndImport(_));
        if self.is_waiting_for(is_claiming) {
            return;
        }
        let missing = state.owned.without(&cx.table.me().slots);
        self.track_unclaimed(cx, &missing);
        let claimable = self.claimable(cx, jobs, state);
        let returned = to_return(cx, state, &missing);
        if !claimable.is_empty() {
            self.after_barrier(cx, Step::Claim);
        } else if !returned.is_empty() {
            warn!(slots = %ranges_for_log(&returned), "the source has kept or taken back slots");
            cx.drop_keys(returned.iter());
            self.append(cx, SlotEntry::Return(returned), []);
        } else {
            self.track_conflicts(cx, state, &missing);
        }
    }

    fn track_unclaimed(&mut self, cx: &Context, missing: &SlotSet) {
        let slots: SlotSet =
            missing.iter().filter(|it| cx.table.claimant_of(*it).is_none()).collect();
        let since = self.unclaimed.take().filter(|(known, _)| *known == slots);
        let since = since.map_or(cx.now, |(_, since)| since);
        self.unclaimed = (!slots.is_empty()).then_some((slots, since));
    }

    fn track_conflicts(&mut self, cx: &mut Context, state: &SlotState, missing: &SlotSet) {
        let mut conflicts = SlotSet::empty();
        for slot in missing.iter() {
            let Some(claimant) = cx.table.claimant_of(slot).map(|node| node.id) else { continue };
            conflicts.insert(slot);
            // A target without slots in its log ends a key-by-key migration by its claim alone.
            let is_target = matches!(state.open.get(&slot),
                Some(OpenSlot::Migrating(target)) if cx.table.is_in_shard_of(claimant, *target));
            let is_new = !self.conflicts.contains(slot);
            if is_new && is_target && self.has_slot_log(claimant) == Some(false) {
                self.count_keys(cx, slot, Purpose::GiveAway(claimant));
            }
        }
        let counted: SlotSet = self.counting.keys().copied().collect();
        let new = conflicts.without(&self.conflicts).without(&counted);
        if !new.is_empty() {
            warn!(slots = %ranges_for_log(&new), "another shard claims slots that this shard's log \
                owns: their keys are kept; CLUSTER SETSLOT NODE names the owner if it lasts");
        }
        self.conflicts = conflicts;
    }

    pub fn conflicts(&self) -> &SlotSet {
        &self.conflicts
    }

    /// The owned slots that the leader may claim without an operator.
    fn claimable(&self, cx: &Context, jobs: &Jobs, state: &SlotState) -> SlotSet {
        let missing = state.owned.without(&cx.table.me().slots);
        if missing.is_empty() {
            return missing;
        }
        let is_ours = |node: &Node| cx.table.shares_shard(node.id, cx.my_id());
        let mut slots: SlotSet =
            missing.iter().filter(|slot| cx.table.owner(*slot).is_some_and(is_ours)).collect();
        let unconfirmed = state.unconfirmed.iter().filter(|it| !is_declined(jobs, it));
        for acquisition in acquisitions(state).chain(unconfirmed) {
            let predates = |node: &Node| {
                node.config_epoch <= acquisition.epoch
                    && cx.table.is_in_shard_of(node.id, acquisition.source)
            };
            let acquired = acquisition.slots.intersection(&missing);
            let free = acquired.iter().filter(|it| cx.table.claimant_of(*it).is_none_or(predates));
            slots = slots.union(&free.collect());
        }
        if let Some((unclaimed, since)) = &self.unclaimed
            && cx.now.since(*since) >= UNCLAIMED_DELAY
        {
            let free = unclaimed.iter().filter(|slot| cx.table.claimant_of(*slot).is_none());
            slots = slots.union(&free.collect::<SlotSet>().intersection(&missing));
        }
        slots
    }

    /// Claims the owned slots that need no operator's decision. Call it after a commit. Slots
    /// gained by entries that are still uncommitted are left for a later commit.
    pub(super) fn claim_owned(&mut self, cx: &mut Context, jobs: &Jobs, state: &SlotState) {
        let claimable = self.claimable(cx, jobs, state);
        let slots = self.gains.iter().fold(claimable, |slots, (_, gain)| slots.without(gain));
        let epochs = acquisitions(state).chain(&state.unconfirmed).map(|it| it.epoch);
        // The source may have just raised its epoch, without announcing it to any other node.
        self.claim_above(cx, &slots, Some(epochs.max().unwrap_or_default()));
    }

    /// Assigns slots to this node in the slot map. With `bump`, its claim beats every known one.
    pub(super) fn claim_slots(&mut self, cx: &mut Context, slots: &SlotSet, bump: bool) {
        self.claim_above(cx, slots, bump.then_some(ConfigEpoch(0)));
    }

    fn claim_above(&mut self, cx: &mut Context, slots: &SlotSet, epoch: Option<ConfigEpoch>) {
        let slots = slots.without(&cx.table.me().slots);
        if slots.is_empty() {
            return;
        }
        let rivals = slots.iter().filter_map(|slot| cx.table.owner(slot));
        let rival = rivals.map(|node| node.config_epoch).max().unwrap_or_default();
        let epoch = epoch.map_or(ClaimEpoch::Unchanged, |it| ClaimEpoch::Above(it.max(rival)));
        slot_map::claim(cx, &slots, epoch, Announce::Broadcast);
        self.drained_to = None;
    }

    /// Gives slots that have left the log to their new owner in the slot map, and has their keys
    /// deleted.
    pub(super) fn hand_over(&mut self, cx: &mut Context, slots: &SlotSet, owner: Option<NodeId>) {
        let owner = owner.filter(|id| cx.table.get(*id).is_some_and(Node::is_primary));
        let mine = slots.intersection(&cx.table.me().slots);
        slot_map::record_owner(cx, &mine, owner);
        cx.drop_keys(slots.iter());
        cx.save_soon();
        cx.refresh_state();
        if let Some(owner) = owner.filter(|_| cx.table.me().slot_count == 0) {
            self.drained_to = Some(owner);
        }
    }

    /// Confirms acquired slots when a heartbeat shows that their source has stopped claiming them.
    pub fn confirm_acquired(&mut self, cx: &mut Context, sender: NodeId, header: &Header) {
        let is_open = cx.slot_state().is_some_and(|state| !state.unconfirmed.is_empty());
        let Some((_, state)) = self.leading(cx).filter(|_| is_open) else { return };
        let is_mine = header.primary == Some(cx.my_id());
        let is_settled = |acquisition: &&Acquisition| {
            cx.table.is_in_shard_of(sender, acquisition.source)
                && (is_mine || header.slots.intersection(&acquisition.slots).is_empty())
        };
        self.confirm(cx, state.unconfirmed.iter().filter(is_settled).collect());
    }

    fn confirm(&mut self, cx: &mut Context, acquisitions: Vec<&Acquisition>) {
        let all = acquisitions.iter().fold(SlotSet::empty(), |all, it| all.union(&it.slots));
        let slots = all.intersection(&cx.table.me().slots);
        if !slots.is_empty() && !cx.is_stepping_down() {
            self.append(cx, SlotEntry::Confirm(slots), []);
        }
    }

    pub(super) fn tick_ownership(&mut self, cx: &mut Context, bus: &Bus, state: &SlotState) {
        let is_gone = |it: &&Acquisition| cx.table.get(it.source).is_none();
        self.confirm(cx, state.unconfirmed.iter().filter(is_gone).collect());
        self.update_open_slots(cx, bus, state);
        self.record_target_shards(cx, state);
    }

    /// Records in the log that the other node of an open slot has been replaced, has been
    /// forgotten or has joined this shard.
    fn update_open_slots(&mut self, cx: &mut Context, bus: &Bus, state: &SlotState) {
        let update = |(slot, open): (&Slot, &OpenSlot)| {
            let (node, current) = match open {
                OpenSlot::Migrating(node) => {
                    (node, cx.table.open().migrating.get(slot).copied().map(OpenSlot::Migrating))
                }
                OpenSlot::Importing(node) => {
                    (node, cx.table.open().importing.get(slot).copied().map(OpenSlot::Importing))
                }
            };
            // A forgotten target's shard may still have keys, so its slot waits for an operator.
            let is_importing = matches!(open, OpenSlot::Importing(_));
            let is_gone = || {
                is_importing && bus.is_banned(*node) || cx.table.is_in_shard_of(*node, cx.my_id())
            };
            let is_due = current.map_or_else(is_gone, |it| it != *open);
            is_due.then_some(SlotEntry::SetOpen(*slot, current))
        };
        let entries: Vec<_> = state.open.iter().filter_map(update).take(UPDATES_PER_TICK).collect();
        for entry in entries {
            self.append(cx, entry, []);
        }
    }

    /// The primary of the shard that took the last slots, once this node may join it as
    /// `cluster-allow-replica-migration` asks.
    pub fn shard_to_join(&mut self, cx: &Context, jobs: &Jobs) -> Option<NodeId> {
        let (owner, state) = self.drained_to.zip(cx.slot_state())?;
        let is_busy = !self.waiting.is_empty() || jobs.running().next().is_some();
        if !state.is_drained() || self.is_needed_by_sources(cx) || is_busy {
            return None;
        }
        self.drained_to = None;
        let may_follow = cx.settings.allow_replica_migration;
        cx.table.shard_primary(owner).filter(|it| *it != cx.my_id() && may_follow)
    }
}

/// A node of another shard that claims one of the slots and has not failed.
pub(super) fn live_claimant(cx: &Context, slots: &SlotSet) -> Option<NodeId> {
    let is_live = |node: &&Node| {
        !cx.table.is_in_shard_of(node.id, cx.my_id()) && !node.has(NodeFlags::FAILING)
    };
    slots.iter().filter_map(|slot| cx.table.claimant_of(slot)).find(is_live).map(|node| node.id)
}

/// Sets the MIGRATING and IMPORTING states of the slot map to those of the log.
pub(super) fn copy_open_slots(cx: &mut Context, state: &SlotState) {
    let mine = cx.table.served_by();
    let mut migrating = BTreeMap::new();
    let mut importing = BTreeMap::new();
    let mut primaries = BTreeMap::new();
    for (slot, open) in &state.open {
        let (OpenSlot::Migrating(node) | OpenSlot::Importing(node)) = *open;
        let other = || peers::other_primary(cx, state, node).filter(|primary| *primary != mine);
        let primary = *primaries.entry(node).or_insert_with(other);
        let owner = cx.table.owner_id(*slot);
        let is_mine = owner == Some(mine);
        match open {
            OpenSlot::Migrating(_) if is_mine => migrating.extend(primary.map(|it| (*slot, it))),
            OpenSlot::Importing(_) => importing.extend(primary.or(owner).map(|it| (*slot, it))),
            OpenSlot::Migrating(_) => {}
        }
    }
    if (&migrating, &importing) != (&cx.table.open().migrating, &cx.table.open().importing) {
        let open = cx.table.open_mut(KEY);
        open.migrating = migrating;
        open.importing = importing;
        cx.save();
    }
}

/// Slots that the slot map gives to this node, but that it must not serve: the log does not own
/// them, or they are MIGRATING to a node that this node does not know yet. Clients get an error
/// for them, unless they are paused.
pub fn unserved_slots(cx: &Context, jobs: &Jobs) -> SlotSet {
    let Some(state) = cx.slot_state() else { return SlotSet::empty() };
    let served = state.owned.without(&slots_without_target(cx)).union(&jobs.paused_slots().all);
    cx.table.me().slots.without(&served)
}

/// This node's slots that are MIGRATING to a shard of which it knows no primary.
pub fn slots_without_target(cx: &Context) -> SlotSet {
    let is_hidden = |(slot, open): &(&Slot, &OpenSlot)| {
        matches!(open, OpenSlot::Migrating(_))
            && cx.table.me().slots.contains(**slot)
            && !cx.table.open().migrating.contains_key(*slot)
    };
    let open = cx.slot_state().into_iter().flat_map(|state| &state.open);
    open.filter(is_hidden).map(|(slot, _)| *slot).collect()
}

/// Whether this node has declined the slots of an import after their entry was appended.
fn is_declined(jobs: &Jobs, acquisition: &Acquisition) -> bool {
    let job = jobs.iter().find(|job| Some(job.id) == acquisition.job);
    job.is_some_and(|job| matches!(job.stage, Stage::TakingBack | Stage::Failed))
}

/// The slots among `missing` that must go back to their source: their acquisition is unconfirmed,
/// and the source's shard claims them.
fn to_return(cx: &Context, state: &SlotState, missing: &SlotSet) -> SlotSet {
    let mut slots = SlotSet::empty();
    for acquisition in &state.unconfirmed {
        let is_source = |node: &Node| cx.table.is_in_shard_of(node.id, acquisition.source);
        for slot in acquisition.slots.intersection(missing).iter() {
            if cx.table.claimant_of(slot).is_some_and(is_source) {
                slots.insert(slot);
            }
        }
    }
    slots
}
