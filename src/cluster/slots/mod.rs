//! Slot ownership: claims, config epochs, and the handling of lost slots.
//!
//! A primary claims its slots in every header, versioned by its config epoch. The higher epoch
//! wins, and an equal epoch never moves a slot. If two primaries have the same config epoch, the
//! one with the lower ID takes a new epoch.

pub mod moves;

use std::collections::BTreeSet;

use tracing::{info, warn};

use super::flags::NodeFlags;
use super::frame::{Body, Header};
use super::machine::Machine;
use super::migration::import_state::slots_of;
use super::node::Node;
use super::nodes_conf::ranges;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Slot, SlotSet};

/// How long a primary may take to remove the keys of slots that it has lost.
const REMOVAL_MAX: Millis = Millis::from_secs(10);

/// The most slot ranges that a log line lists.
const LOGGED_RANGES_MAX: usize = 8;

/// A slot set's first ranges as text, such as `0-5460,5463`.
pub(super) fn ranges_for_log(slots: &SlotSet) -> String {
    let ranges = ranges(slots);
    let show = |(first, last): &(Slot, Slot)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    let shown: Vec<String> = ranges.iter().take(LOGGED_RANGES_MAX).map(show).collect();
    shown.join(",") + if ranges.len() > shown.len() { ",..." } else { "" }
}

fn log_new_owner(owner: NodeId, epoch: ConfigEpoch, slots: &SlotSet) {
    let ranges = ranges_for_log(slots);
    info!(%owner, epoch = epoch.0, slots = slots.len(), %ranges, "slots changed owner");
}

impl Machine {
    /// Compares the sender's claims with the slot map. Applies the claims that win, and sends an
    /// UPDATE for those that are stale.
    pub(super) fn update_claims(&mut self, sender: NodeId, header: &Header) {
        self.record_slot_log_flag(sender, header);
        self.confirm_acquired(sender, header);
        let Some(node) = self.table.get(sender) else { return };
        if node.is_primary() {
            self.apply_claims(sender, header.config_epoch, &header.slots);
        } else {
            let primary = self.table.primary_of(node);
            // A primary that is up tells its replicas its config epoch itself.
            let missed_epoch =
                primary.has(NodeFlags::FAILING) && primary.config_epoch > header.config_epoch;
            if primary.slots == header.slots && !missed_epoch {
                return;
            }
        }
        self.correct_stale_claim(sender, header);
    }

    /// Sends an UPDATE about an owner that beats one of the sender's claims.
    ///
    /// A replica learns of its own primary's newer epoch last: with that epoch it could be elected
    /// while it still claims slots that have moved to other shards.
    pub(super) fn correct_stale_claim(&mut self, sender: NodeId, header: &Header) {
        let Some(node) = self.table.get(sender) else { return };
        if node.slots == header.slots {
            return;
        }
        let winners = header.slots.iter().filter_map(|slot| {
            let owner = self.table.owner(slot)?;
            let beaten = owner.id != sender
                && owner.config_epoch > header.config_epoch
                && !self.table.not_claimed.contains(slot);
            beaten.then_some(owner)
        });
        let Some(winner) = winners.min_by_key(|owner| Some(owner.id) == header.primary) else {
            return;
        };
        if winner.is_me() && self.persisted.has_pending_claim() {
            return;
        }
        let mut slots = winner.slots.without(&self.table.not_claimed);
        if winner.is_me() {
            slots = self.without_given(slots);
        }
        let update = Body::Update { config_epoch: winner.config_epoch, node: winner.id, slots };
        self.send_to(sender, update);
    }

    /// Applies the slot claims of another primary, made with the config epoch `epoch`.
    pub(super) fn apply_claims(&mut self, subject: NodeId, epoch: ConfigEpoch, claims: &SlotSet) {
        if subject == self.my_id() {
            return;
        }
        let (my_id, my_primary) = (self.my_id(), self.table.primary_of(self.table.me()).id);
        let Some(node) = self.table.get(subject) else { return };
        if node.slots == *claims && self.table.not_claimed.is_empty() {
            return; // nearly every heartbeat
        }
        // Each pair of nodes has two links, so a later frame may have overtaken this one.
        let is_stale = epoch < node.config_epoch;
        let is_same_shard = self.shares_shard(subject, my_primary);
        let given = self.given_to(subject, epoch);
        let mut lost = SlotSet::empty();
        let (mut moved, mut losers) = (SlotSet::empty(), BTreeSet::new());
        for slot in slots_to_examine(claims, &node.slots, &self.table.not_claimed) {
            let owner = self.table.owner(slot);
            let owner_id = owner.map(|owner| owner.id);
            if is_stale && owner.is_some() {
                continue;
            }
            if owner_id == Some(subject) {
                match claims.contains(slot) {
                    true => self.table.not_claimed.remove(slot),
                    false => self.table.not_claimed.insert(slot),
                }
                continue;
            }
            let free = owner.is_none()
                || self.table.not_claimed.contains(slot)
                || (owner_id == Some(my_id) && given.contains(slot));
            let wins = free || owner.is_some_and(|owner| owner.config_epoch < epoch);
            if !wins {
                continue;
            }
            if let Some(source) = self.table.importing.get_mut(&slot) {
                // The source has been replaced, so the slot's remaining keys come from the new
                // owner.
                *source = subject;
            }
            if owner_id == Some(my_primary) {
                lost.insert(slot);
            }
            let target = self.table.migrating.get(&slot).copied().filter(|_| is_same_shard);
            self.table.assign(slot, subject);
            self.table.migrating.extend(target.map(|target| (slot, target)));
            losers.extend(owner_id);
            moved.insert(slot);
        }
        self.record_failovers(subject, losers);
        if !moved.is_empty() {
            log_new_owner(subject, epoch, &moved);
            self.save_soon();
            self.pending.state = true;
        }
        self.settle_losses(subject, my_primary, claims, &lost);
        if !moved.is_empty() {
            self.close_settled_slots();
        }
    }

    /// Handles the primaries that lost slots to `winner`. For those in its shard, this is a
    /// failover.
    fn record_failovers(&mut self, winner: NodeId, mut losers: BTreeSet<NodeId>) {
        losers.retain(|loser| self.shares_shard(winner, *loser));
        for loser in losers {
            self.redirect_moves(loser, winner);
            self.transfer_lease_grant(loser, winner);
        }
    }

    /// Handles slots that this node's shard lost to `winner`. After the last slot, the primary and
    /// its replicas become replicas of `winner`. Otherwise the primary deletes the lost slots'
    /// keys. If the shard's log records its slots, only a failover changes a role here, and keys
    /// are deleted only once the log has given their slot up.
    fn settle_losses(
        &mut self,
        winner: NodeId,
        my_primary: NodeId,
        claims: &SlotSet,
        lost: &SlotSet,
    ) {
        let me = self.table.me();
        let emptied =
            !lost.is_empty() && self.table.get(my_primary).is_some_and(|node| node.slot_count == 0);
        let taken_over = claims.len() == lost.len();
        let follows = if self.keeps_slots_in_log() {
            !lost.is_empty() && self.is_failover(winner, my_primary)
        } else {
            emptied && (self.settings.allow_replica_migration || taken_over)
        };
        if follows && self.settings.can_replicate {
            self.become_replica_of(winner);
            return;
        }
        if me.is_primary() {
            lost.iter().for_each(|slot| self.pending.lost.insert(slot));
        } else if !lost.is_empty() {
            self.forget_old_losses();
            self.bridge.lost_lately.push((self.now, lost.clone()));
        }
    }

    /// Whether `winner`, which has taken slots from `loser`, has replaced it as the primary of its
    /// shard. The winner does not claim the slots that its log has released, so some may be left.
    fn is_failover(&self, winner: NodeId, loser: NodeId) -> bool {
        let Some((new, old)) = self.table.get(winner).zip(self.table.get(loser)) else {
            return false;
        };
        self.shares_shard(winner, loser)
            && (old.slot_count == 0 || new.config_epoch > old.config_epoch)
    }

    /// Drops the records of old slot losses. If the primary kept streaming for [`REMOVAL_MAX`]
    /// after a loss, this replica has received the deletion of the keys.
    fn forget_old_losses(&mut self) {
        let (now, age_max) = (self.now, REMOVAL_MAX + self.data_age);
        self.bridge.lost_lately.retain(|(at, _)| now.since(*at) <= age_max);
    }

    /// After a failover, deletes the keys of lost slots that the old primary may not have deleted
    /// yet.
    pub(super) fn inherit_losses(&mut self) {
        self.forget_old_losses();
        for (_, lost) in std::mem::take(&mut self.bridge.lost_lately) {
            lost.iter().for_each(|slot| self.pending.lost.insert(slot));
        }
    }

    /// Resolves a config epoch collision between two primaries: the one with the lower ID takes a
    /// new epoch.
    pub(super) fn resolve_collision(&mut self, sender: NodeId, header: &Header) {
        let me = self.table.me();
        let both = me.is_primary() && self.table.get(sender).is_some_and(Node::is_primary);
        if !both || header.config_epoch != me.config_epoch || me.id >= sender {
            return;
        }
        let epoch = self.current_epoch.next();
        warn!(node = %sender, epoch = epoch.0, "config epoch collision resolved");
        self.take_epoch(epoch);
    }

    /// Sets both the current epoch and this node's config epoch to `epoch`.
    pub(super) fn take_epoch(&mut self, epoch: Epoch) {
        self.defer_claims(false);
        self.raise_epoch(epoch);
        let me = self.table.me_mut();
        assert!(ConfigEpoch::from(epoch) >= me.config_epoch, "the config epoch never decreases");
        me.config_epoch = epoch.into();
    }

    /// Gives this node the highest config epoch, without consensus. `None` if it already has it.
    pub(super) fn bump_epoch(&mut self) -> Option<ConfigEpoch> {
        let mine = self.table.me().config_epoch;
        if mine != ConfigEpoch(0) && mine.0 == self.table.max_epoch(self.current_epoch) {
            return None;
        }
        let epoch = Epoch(self.table.max_epoch(self.current_epoch)).next();
        self.take_epoch(epoch);
        info!(epoch = epoch.0, "config epoch bumped without consensus");
        Some(epoch.into())
    }

    /// Handles loaded keys in slots that this primary does not own.
    ///
    /// - It takes an unowned slot.
    /// - It deletes the keys of a slot that it lost since startup, as it would have done after
    ///   loading.
    /// - It marks any other slot as IMPORTING from its owner, so that an operator can finish the
    ///   move.
    ///
    /// If the shard's log records its slots, the log decides about the keys instead.
    pub(super) fn adopt_loaded(&mut self, slots: &SlotSet) {
        let me = self.my_id();
        if !self.table.me().is_primary() || self.keeps_slots_in_log() {
            return;
        }
        let arriving = slots_of(&self.table.arriving);
        let lost = std::mem::take(&mut self.bridge.lost_before);
        for slot in slots.iter().filter(|slot| !arriving.contains(*slot)) {
            match self.table.owner_id(slot) {
                _ if self.table.importing.contains_key(&slot) => continue,
                Some(owner) if owner == me => continue,
                Some(_) if lost.contains(slot) => {
                    self.pending.lost.insert(slot);
                    continue;
                }
                None => {
                    warn!(slot = slot.number(), "keys in an unassigned slot: taking the slot");
                    self.table.assign(slot, me);
                }
                Some(owner) => {
                    let number = slot.number();
                    warn!(slot = number, %owner, "keys in another node's slot: set to importing");
                    self.table.importing.insert(slot, owner);
                }
            }
            self.save();
            self.pending.state = true;
        }
    }
}

/// The slots whose state a node's claims may change: those that it claims but does not own, owns
/// but does not claim, or claims while they are in `not_claimed`. O(2048).
fn slots_to_examine(claims: &SlotSet, owned: &SlotSet, not_claimed: &SlotSet) -> Vec<Slot> {
    let (claims, owned) = (claims.as_bytes(), owned.as_bytes());
    let mut looked_at = [0; SlotSet::BYTES];
    for (at, byte) in looked_at.iter_mut().enumerate() {
        *byte = (claims[at] ^ owned[at]) | (claims[at] & not_claimed.as_bytes()[at]);
    }
    SlotSet::from_bytes(&looked_at).iter().collect()
}
