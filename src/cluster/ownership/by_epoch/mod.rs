//! Slot ownership as in Redis: claims, config epochs, and the handling of lost slots.
//!
//! A primary claims its slots in every header, versioned by its config epoch. The higher epoch
//! wins, and an equal epoch never moves a slot. If two primaries have the same config epoch, the
//! one with the lower ID takes a new epoch.

pub mod open_slots;
pub mod roles;

use std::collections::BTreeSet;

use tracing::{info, warn};

use super::{KEY, ranges_for_log};
use crate::base::{ConfigEpoch, Millis, NodeId, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, Header, NodeFlags};
use crate::cluster::gossip::{Bus, lease_grant};
use crate::cluster::jobs::Jobs;
use crate::cluster::ownership::slot_map::{self, Announce, ClaimEpoch};
use crate::cluster::topology::{Node, slots_of};

/// How long a primary may take to remove the keys of slots that it has lost.
const REMOVAL_MAX: Millis = Millis::from_secs(10);

fn log_new_owner(owner: NodeId, epoch: ConfigEpoch, slots: &SlotSet) {
    let ranges = ranges_for_log(slots);
    info!(%owner, epoch = epoch.0, slots = slots.len(), %ranges, "slots changed owner");
}

/// The slots whose state a node's claims may change: those that it claims but does not own, owns
/// but does not claim, or claims while they are in `not_claimed`. Scans the bitmaps once.
fn slots_to_examine(claims: &SlotSet, owned: &SlotSet, not_claimed: &SlotSet) -> SlotSet {
    let claims = claims.as_bytes();
    let owned = owned.as_bytes();
    let mut looked_at = [0; SlotSet::BYTES];
    for (at, byte) in looked_at.iter_mut().enumerate() {
        *byte = (claims[at] ^ owned[at]) | (claims[at] & not_claimed.as_bytes()[at]);
    }
    SlotSet::from_bytes(&looked_at)
}

/// Gives slots to the node whose claim has won. Their key-by-key moves go on: the remaining keys of
/// an import come from the winner, and a winner in this node's shard inherits the exports.
fn record_winner(cx: &mut Context, slots: &SlotSet, winner: NodeId, is_same_shard: bool) {
    let open = cx.table.open_mut(KEY);
    for (_, source) in open.importing.iter_mut().filter(|(slot, _)| slots.contains(**slot)) {
        *source = winner;
    }
    let exports = open.migrating.iter().map(|(slot, target)| (*slot, *target));
    let inherited: Vec<_> =
        exports.filter(|(slot, _)| is_same_shard && slots.contains(*slot)).collect();
    slot_map::record_owner(cx, slots, Some(winner));
    cx.table.open_mut(KEY).migrating.extend(inherited);
}

/// The slots that this node's shard has lost, and whose keys may still be here.
#[derive(Clone, Debug, Default)]
pub struct ByEpoch {
    /// Slots that were lost before the dataset was loaded. Their keys are deleted after loading.
    lost_before: SlotSet,
    /// On a replica: slots that its primary recently lost, with the time of each loss.
    lost_lately: Vec<(Millis, SlotSet)>,
}

impl ByEpoch {
    /// Applies the slot claims of another primary, made with the config epoch `epoch`. Returns
    /// whether this node must become its replica.
    pub fn apply_claims(
        &mut self,
        cx: &mut Context,
        jobs: &Jobs,
        subject: NodeId,
        epoch: ConfigEpoch,
        claims: &SlotSet,
    ) -> bool {
        let my_id = cx.my_id();
        let my_primary = cx.table.primary_of(cx.table.me()).id;
        let Some(node) = cx.table.get(subject).filter(|it| !it.is_me()) else { return false };
        if node.slots == *claims && cx.table.not_claimed().is_empty() {
            return false; // nearly every heartbeat
        }
        // Each pair of nodes has two links, so a later frame may have overtaken this one.
        let is_stale = epoch < node.config_epoch;
        let is_same_shard = cx.table.shares_shard(subject, my_primary);
        let given = jobs.given_to(cx, subject, epoch);
        let mut lost = SlotSet::empty();
        let mut moved = SlotSet::empty();
        let mut losers = BTreeSet::new();
        let examined = slots_to_examine(claims, &node.slots, cx.table.not_claimed());
        for (owner_id, mut slots) in cx.table.by_owner(&examined) {
            if is_stale && owner_id.is_some() {
                continue;
            }
            if owner_id == Some(subject) {
                slot_map::record_claimed(cx, &slots.intersection(claims), true);
                slot_map::record_claimed(cx, &slots.without(claims), false);
                continue;
            }
            if owner_id.and_then(|id| cx.table.get(id)).is_some_and(|it| it.config_epoch >= epoch) {
                // Such an owner loses only the slots that it has given up.
                let given = if owner_id == Some(my_id) { given.clone() } else { SlotSet::empty() };
                slots = slots.intersection(&given.union(cx.table.not_claimed()));
            }
            if slots.is_empty() {
                continue;
            }
            record_winner(cx, &slots, subject, is_same_shard);
            losers.extend(owner_id);
            moved = moved.union(&slots);
            if owner_id == Some(my_primary) {
                lost = slots;
            }
        }
        if cx.settings.deployment.gives_up_shards() && moved == *claims {
            record_give_up(cx, subject, &losers);
        }
        record_failovers(cx, subject, losers);
        if !moved.is_empty() {
            log_new_owner(subject, epoch, &moved);
            cx.save_soon();
            cx.refresh_state();
        }
        let follows = self.settle_losses(cx, subject, my_primary, claims, &lost);
        if !follows && !moved.is_empty() {
            open_slots::close_settled_slots(cx, jobs);
        }
        follows
    }

    /// Handles slots that this node's shard lost to `winner`. After the last slot, the primary and
    /// its replicas become replicas of `winner`. Otherwise the primary deletes the lost slots'
    /// keys. If the shard's log records its slots, only a failover changes a role here, and keys
    /// are deleted only once the log has given their slot up. Returns whether the role changes.
    fn settle_losses(
        &mut self,
        cx: &mut Context,
        winner: NodeId,
        my_primary: NodeId,
        claims: &SlotSet,
        lost: &SlotSet,
    ) -> bool {
        let me = cx.table.me();
        let emptied =
            !lost.is_empty() && cx.table.get(my_primary).is_some_and(|node| node.slot_count == 0);
        // A promoted sibling may also claim slots that this node did not know were its shard's.
        let taken_over = claims.len() == lost.len() || is_failover(cx, winner, my_primary);
        let follows = if cx.keeps_slots_in_log() {
            !lost.is_empty() && is_failover(cx, winner, my_primary)
        } else {
            emptied && (cx.settings.allow_replica_migration || taken_over)
        };
        if follows {
            return true;
        }
        if me.is_primary() {
            cx.drop_keys(lost.iter());
        } else if !lost.is_empty() {
            self.expect_deletion(cx, lost.clone());
        }
        false
    }

    /// On a replica: records that its primary is about to delete the keys of these slots.
    pub fn expect_deletion(&mut self, cx: &Context, slots: SlotSet) {
        self.forget_old_losses(cx);
        self.lost_lately.push((cx.now, slots));
    }

    /// Drops the records of old slot losses. If the primary kept streaming for [`REMOVAL_MAX`]
    /// after a loss, this replica has received the deletion of the keys.
    fn forget_old_losses(&mut self, cx: &Context) {
        let now = cx.now;
        let age_max = Millis(REMOVAL_MAX.0.saturating_add(cx.dataset.age.0));
        self.lost_lately.retain(|(at, _)| now.since(*at) <= age_max);
    }

    /// After a failover, deletes the keys of lost slots that the old primary may not have deleted
    /// yet.
    pub fn inherit_losses(&mut self, cx: &mut Context) {
        self.forget_old_losses(cx);
        for (_, lost) in std::mem::take(&mut self.lost_lately) {
            cx.drop_keys(lost.iter());
        }
    }

    /// Handles loaded keys in slots that this primary does not own.
    ///
    /// - It takes an unowned slot.
    /// - It deletes the keys of a slot that it lost since startup, as it would have done after
    ///   loading.
    /// - It sets any other slot to IMPORTING from its owner, so that an operator can finish the
    ///   move.
    ///
    /// If the shard's log records its slots, the log decides about the keys instead.
    pub fn adopt_loaded(&mut self, cx: &mut Context, slots: &SlotSet) {
        let me = cx.my_id();
        if !cx.table.me().is_primary() || cx.keeps_slots_in_log() {
            return;
        }
        let arriving = slots_of(&cx.table.open().arriving);
        let lost = std::mem::take(&mut self.lost_before);
        let mut unowned = SlotSet::empty();
        for slot in slots.iter().filter(|slot| !arriving.contains(*slot)) {
            match cx.table.owner_id(slot) {
                _ if cx.table.open().importing.contains_key(&slot) => continue,
                Some(owner) if owner == me => continue,
                Some(_) if lost.contains(slot) => {
                    cx.drop_keys([slot]);
                    continue;
                }
                None => {
                    warn!(slot = slot.number(), "keys in an unassigned slot: taking the slot");
                    unowned.insert(slot);
                }
                Some(owner) => {
                    let number = slot.number();
                    warn!(slot = number, %owner, "keys in another node's slot: set to importing");
                    open_slots::set_importing(cx, slot, owner);
                }
            }
            cx.save();
            cx.refresh_state();
        }
        if !unowned.is_empty() {
            slot_map::claim(cx, &unowned, ClaimEpoch::Unchanged, Announce::Broadcast);
        }
    }

    /// Remembers the slots that are lost while the dataset loads.
    pub fn record_early_losses(&mut self, cx: &Context) {
        if !cx.dataset.is_loaded {
            self.lost_before = self.lost_before.union(cx.lost_slots());
        }
    }
}

/// Sends an UPDATE about an owner that beats one of the sender's claims.
///
/// If several owners qualify, the sender's own primary is reported last. With that primary's newer
/// epoch, a replica could be elected while it still claims slots that have moved to other shards.
pub fn correct_stale_claim(cx: &mut Context, bus: &mut Bus, sender: NodeId, header: &Header) {
    let Some(node) = cx.table.get(sender) else { return };
    if node.slots == header.slots {
        return;
    }
    let owners = cx.table.by_owner(&header.slots.without(cx.table.not_claimed()));
    let owners = owners.iter().filter_map(|(id, _)| cx.table.get((*id)?));
    let winners = owners.filter(|it| it.id != sender && it.config_epoch > header.config_epoch);
    let Some(winner) = winners.min_by_key(|owner| Some(owner.id) == header.primary) else {
        return;
    };
    if winner.is_me() && cx.persisted.has_pending_claim() {
        return;
    }
    let mut slots = winner.slots.without(cx.table.not_claimed());
    if winner.is_me() {
        slots = cx.without_given(slots);
    }
    let update = Body::Update { config_epoch: winner.config_epoch, node: winner.id, slots };
    bus.send_to(cx, sender, update);
}

/// Handles the primaries that lost slots to `winner`. For those in its shard, this is a
/// failover.
fn record_failovers(cx: &mut Context, winner: NodeId, mut losers: BTreeSet<NodeId>) {
    losers.retain(|loser| cx.table.shares_shard(winner, *loser));
    for loser in losers {
        open_slots::redirect_moves(cx, loser, winner);
        lease_grant::transfer_lease_grant(cx, loser, winner);
    }
}

/// Handles the first claim of a cache's primary. If it has displaced another primary, that one may
/// not know yet, so `heir` gets no lease before the other's has ended.
fn record_give_up(cx: &mut Context, heir: NodeId, losers: &BTreeSet<NodeId>) {
    for &loser in losers {
        if !cx.table.get(loser).is_some_and(Node::is_voter) {
            lease_grant::transfer_lease_grant(cx, loser, heir);
        }
    }
}

/// Whether `winner`, which has taken slots from `loser`, has replaced it as the primary of its
/// shard. The winner does not claim the slots that its log has released, so some may be left.
fn is_failover(cx: &Context, winner: NodeId, loser: NodeId) -> bool {
    let Some((new, old)) = cx.table.get(winner).zip(cx.table.get(loser)) else {
        return false;
    };
    cx.table.shares_shard(winner, loser)
        && (old.slot_count == 0 || new.config_epoch > old.config_epoch)
}

/// Resolves a config epoch collision between two primaries: the one with the lower ID takes a
/// new epoch. It waits for the end of a manual failover, because the new epoch would depose a
/// successor that has already taken writes.
pub fn resolve_collision(cx: &mut Context, sender: NodeId, header: &Header) {
    let me = cx.table.me();
    let both = me.is_primary() && cx.table.get(sender).is_some_and(Node::is_primary);
    if !both || header.config_epoch != me.config_epoch || me.id >= sender || cx.is_stepping_down() {
        return;
    }
    let epoch = cx.current_epoch().next();
    warn!(node = %sender, epoch = epoch.0, "config epoch collision resolved");
    slot_map::renew_claim(cx, ClaimEpoch::Given(epoch), Announce::WithNextPings);
}

/// Whether the header of a replica needs no correction of its primary's slots or config epoch.
pub fn agrees_on_primary(cx: &Context, replica: &Node, header: &Header) -> bool {
    let primary = cx.table.primary_of(replica);
    // A primary that is up tells its replicas its config epoch itself.
    let missed_epoch =
        primary.has(NodeFlags::FAILING) && primary.config_epoch > header.config_epoch;
    primary.slots == header.slots && !missed_epoch
}
