//! Persisted state: the rule that a node announces only what is already on its disk.
//!
//! Once a peer has seen an epoch, a vote or a slot claim, a restart must not lose it. Saves are
//! asynchronous, and only the messages that depend on a save wait for it:
//!
//! - Votes and vote requests are deferred until they are on disk.
//! - New slot claims are announced once they are on disk. Until then, frames carry the old claims,
//!   and commands for the new slots wait. After a failed save, those commands get an error.
//! - An epoch learned from a peer is not passed on until it is on disk. Its fsync starts within
//!   [`SYNC_PAUSE`].
//!
//! One save runs at a time. All changes made meanwhile go into the next save.
//!
//! The same rules let a node keep running when its disk fails: it announces its last persisted
//! state, and neither votes nor takes over.

use tracing::debug;

use super::Context;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Slot, SlotSet};
use crate::cluster::frame::NodeFlags;
use crate::cluster::io::Action;
use crate::cluster::topology::nodes_conf::Saved;
use crate::cluster::topology::writers::{Key, SlotMap};

/// How long the fsync of a change may be delayed if no message depends on it. Also the interval at
/// which a failed save is retried.
const SYNC_PAUSE: Millis = Millis(1000);
/// The minimum interval between saves without fsync. It batches the several steps in which an
/// operator's tool moves each slot.
const SAVE_PAUSE: Millis = Millis(20);

/// The role, slots and config epoch that this node announces in headers. A replica announces its
/// primary's slots and config epoch.
#[derive(Clone, Debug)]
pub struct Claim {
    pub config_epoch: ConfigEpoch,
    pub slots: SlotSet,
    pub primary: Option<NodeId>,
    pub flags: NodeFlags,
}

/// How a claim is announced once it is on disk. Of several pending claims, the highest applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Announce {
    WithNextPings,
    Broadcast,
    /// A broadcast that replaces another primary. On a replica, it also waits until replication has
    /// switched to the primary role, because redirected clients would get READONLY errors.
    Takeover,
}

/// A new slot claim that this node has not announced yet.
#[derive(Clone, Debug)]
struct PendingClaim {
    /// The previous claim, which frames carry meanwhile.
    previous: Claim,
    /// The number of the save that persists the new claim; `None` once that save is done.
    save: Option<u64>,
    /// The slots that the new claim adds.
    gained: SlotSet,
    /// A save has failed since the claim was made.
    has_failed: bool,
    /// Replication has not switched to the primary role yet. Invariant: only in a takeover.
    is_replica: bool,
    announce: Announce,
}

/// A save in progress.
#[derive(Clone, Debug)]
struct Save {
    sync: bool,
    epoch: Epoch,
    /// The actions that are released when the save succeeds.
    deferred: Vec<Action>,
}

/// Tracks what is on disk, the save in progress, and the messages and claims that wait for a save.
#[derive(Clone, Debug, Default)]
pub struct PersistedState {
    /// The highest epoch that has been fsynced. Invariant: at most the current epoch.
    durable: Epoch,
    in_progress: Option<Save>,
    /// The number of the latest save.
    latest: u64,
    /// The number of the latest save with fsync that has succeeded.
    synced: u64,
    /// When the latest save with fsync started, or when the latest failed save ended.
    tried_at: Millis,
    /// When the latest save of any kind began.
    began_at: Millis,
    /// A change needs an fsync, which may be delayed by [`SYNC_PAUSE`].
    needs_sync: bool,
    /// The actions that wait for the next save. Invariant: that save is scheduled with fsync.
    deferred: Vec<Action>,
    pending_claim: Option<PendingClaim>,
    /// The save that the reply to the latest admin command must wait for.
    awaited: Option<u64>,
    /// The admin command being run does not wait for its save.
    replies_at_once: bool,
}

impl PersistedState {
    /// Creates the state for a node that has just loaded `saved`.
    pub(super) fn open(saved: &Saved) -> PersistedState {
        PersistedState { durable: saved.current_epoch, ..PersistedState::default() }
    }

    pub fn rewind(&mut self, now: Millis) {
        self.tried_at = self.tried_at.min(now);
        self.began_at = self.began_at.min(now);
    }

    /// Resets the state after CLUSTER RESET HARD: the node has a new ID and has announced nothing.
    pub(super) fn reset(&mut self) {
        self.durable = Epoch(0);
        self.pending_claim = None;
        self.deferred.clear();
        if let Some(save) = &mut self.in_progress {
            save.epoch = Epoch(0);
            save.deferred.clear();
        }
    }

    /// Records that replication has switched to the primary role.
    pub fn on_promoted(&mut self) {
        self.pending_claim.iter_mut().for_each(|claim| claim.is_replica = false);
    }

    /// Lets the admin command being run reply before its save is done.
    pub fn reply_at_once(&mut self) {
        self.replies_at_once = true;
    }

    /// The save, if any, that the reply to the latest admin command must wait for.
    pub fn awaited(&self) -> Option<u64> {
        self.awaited
    }

    /// The number of the first save that has the changes made so far.
    pub fn next_save(&self) -> u64 {
        self.latest + 1
    }

    /// Whether the changes in the save with this number are durable.
    pub fn has_synced(&self, number: u64) -> bool {
        self.synced >= number
    }

    /// Whether this node has a new claim that it may not announce yet.
    pub fn has_pending_claim(&self) -> bool {
        self.pending_claim.is_some()
    }

    /// Discards the pending claim, because this node no longer owns the slots.
    pub fn discard_pending_claim(&mut self) {
        self.pending_claim = None;
    }

    /// Whether a failover's claim is pending. The data plane must not see the new slots until then.
    pub fn is_taking_over(&self) -> bool {
        self.pending_claim.as_ref().is_some_and(|claim| claim.announce == Announce::Takeover)
    }
}

impl Context {
    /// The current epoch as this node may announce it: at most the persisted one.
    pub fn announced_epoch(&self) -> Epoch {
        self.current_epoch.min(self.persisted.durable)
    }

    /// The claim that this node currently announces.
    pub fn announced_claim(&self) -> Claim {
        let me = self.table.me();
        if let Some(pending_claim) = &self.persisted.pending_claim {
            let mut claim = pending_claim.previous.clone();
            if claim.primary.is_none() {
                claim.slots = claim.slots.intersection(&me.slots); // a loss needs no save
            }
            return claim;
        }
        let primary = self.table.primary_of(me);
        Claim {
            config_epoch: primary.config_epoch,
            slots: self.without_given(primary.slots.clone()),
            primary: me.primary,
            flags: me.flags(),
        }
    }

    /// Defers a claim until it is on disk. Call this before the node table shows the claim.
    pub fn defer_claim(&mut self, slots: &SlotSet, announce: Announce, _: Key<SlotMap>) {
        let me = self.table.me();
        let mut claim = PendingClaim {
            previous: self.announced_claim(),
            save: Some(self.persisted.latest + 1),
            gained: slots.without(&me.slots),
            has_failed: false,
            is_replica: announce == Announce::Takeover && me.is_replica(),
            announce,
        };
        if let Some(earlier) = &self.persisted.pending_claim {
            claim.gained = claim.gained.union(&earlier.gained);
            claim.has_failed = earlier.has_failed;
            claim.is_replica |= earlier.is_replica;
            claim.announce = announce.max(earlier.announce);
        }
        self.persisted.pending_claim = Some(claim);
        self.save_durably();
    }

    /// Ends the pending claim's wait, if it is persisted and this node has the primary role.
    pub fn take_due_claim(&mut self) -> Option<Announce> {
        let is_due = |claim: &mut PendingClaim| claim.save.is_none() && !claim.is_replica;
        let claim = self.persisted.pending_claim.take_if(is_due)?;
        if claim.has_failed || claim.announce == Announce::Takeover {
            self.refresh_view();
        }
        Some(claim.announce)
    }

    /// The new slots whose commands wait for a save. A takeover withholds the whole view instead.
    pub fn slots_being_saved(&self) -> impl Iterator<Item = Slot> {
        self.gained_slots(|claim| !claim.has_failed && claim.announce != Announce::Takeover)
    }

    /// The new slots whose save has failed. Their commands get an error, because the wait for a
    /// working disk has no bound.
    pub fn unsaved_slots(&self) -> impl Iterator<Item = Slot> {
        self.gained_slots(|claim| claim.has_failed)
    }

    fn gained_slots(&self, applies: fn(&&PendingClaim) -> bool) -> impl Iterator<Item = Slot> {
        let claim = self.persisted.pending_claim.iter().filter(applies);
        let gained = claim.flat_map(|claim| claim.gained.iter());
        gained.filter(|slot| self.table.owner_id(*slot) == Some(self.my_id()))
    }

    /// Defers an action until the next save with fsync has succeeded.
    pub fn defer_until_saved(&mut self, frame: Action) {
        self.persisted.deferred.push(frame);
        self.pending.sync = true;
    }

    /// Starts a save if one is needed and none is in progress.
    pub fn save_what_changed(&mut self, out: &mut Vec<Action>) {
        let persisted = &mut self.persisted;
        persisted.needs_sync |= self.current_epoch > persisted.durable;
        if persisted.in_progress.is_some() {
            return;
        }
        let is_due = persisted.needs_sync && self.now.since(persisted.tried_at) >= SYNC_PAUSE;
        let sync = std::mem::take(&mut self.pending.sync) || is_due;
        let can_wait = self.now.since(persisted.began_at) < SAVE_PAUSE;
        if !sync && (can_wait || !self.pending.save) {
            return;
        }
        self.pending.save = false;
        persisted.began_at = self.now;
        if sync {
            persisted.needs_sync = false;
            persisted.tried_at = self.now;
        }
        persisted.latest += 1;
        let number = persisted.latest;
        let deferred = std::mem::take(&mut persisted.deferred);
        persisted.in_progress = Some(Save { sync, epoch: self.current_epoch, deferred });
        out.push(Action::Persist { number, sync });
    }

    /// Handles the end of the save in progress; `None` if `number` is not that save. The error has
    /// the actions that depended on a failed save, which are dropped.
    pub fn end_save(&mut self, number: u64, is_done: bool) -> Option<Result<(), Vec<Action>>> {
        let save = self.persisted.in_progress.take_if(|_| self.persisted.latest == number)?;
        if !is_done {
            debug!(
                deferred = save.deferred.len(),
                "nodes.conf save failed: dropping deferred messages"
            );
            self.persisted.needs_sync = true;
            self.persisted.tried_at = self.now;
            if let Some(claim) = &mut self.persisted.pending_claim {
                claim.has_failed = true;
                self.refresh_view();
            }
            return Some(Err(save.deferred));
        }
        if save.sync {
            self.persisted.durable = save.epoch;
            self.persisted.synced = number;
            let pending_claim = self.persisted.pending_claim.as_mut();
            if let Some(pending_claim) =
                pending_claim.filter(|it| it.save.is_some_and(|it| it <= number))
            {
                pending_claim.save = None;
            }
        }
        self.outbox.extend(save.deferred);
        Some(Ok(()))
    }

    /// Starts an admin command. Returns whether an fsync was already scheduled, which the caller
    /// passes to [`Context::end_command`].
    pub fn begin_command(&mut self) -> bool {
        std::mem::take(&mut self.pending.sync)
    }

    /// Records the save, if any, that the reply to the admin command just run must wait for.
    pub fn end_command(&mut self, needed_sync: bool) {
        let waits = !std::mem::take(&mut self.persisted.replies_at_once) && self.pending.sync;
        self.persisted.awaited = waits.then_some(self.persisted.latest + 1);
        self.pending.sync |= needed_sync;
    }

    pub(super) fn check_saves(&self) {
        let persisted = &self.persisted;
        assert!(persisted.durable <= self.current_epoch, "the disk is ahead of the epoch");
        assert!(persisted.deferred.is_empty() || self.pending.sync, "no save releases the actions");
        let awaits_role = persisted.pending_claim.as_ref().is_some_and(|claim| claim.is_replica);
        assert!(persisted.is_taking_over() || !awaits_role, "only a takeover waits");
    }

    /// Schedules a save for a change that should survive a power failure, but that no message
    /// depends on yet. The fsync may be delayed by [`SYNC_PAUSE`].
    pub fn save_soon(&mut self) {
        self.persisted.needs_sync = true;
        self.save();
    }
}
