//! The only writer of the slot map and of the config epochs.
//!
//! This node gains a slot or a config epoch only through [`claim`], which keeps the claim from
//! peers and clients until it is on disk. The other functions record losses and other nodes'
//! claims. Those need not wait for the disk, because a restart that loses one contradicts no claim.

use tracing::info;

use crate::base::{ConfigEpoch, Epoch, NodeId, SlotSet};
pub use crate::cluster::context::Announce;
use crate::cluster::context::Context;
use crate::cluster::frame::Header;
use crate::cluster::topology::writers::declare_writer;

declare_writer!(SlotMap);

/// The margin of [`ClaimEpoch::Overriding`]. The other claimant may have known a higher epoch.
const EPOCHS_BEYOND: u64 = 64;

/// The config epoch in which this node makes a claim.
#[derive(Clone, Copy, Debug)]
pub enum ClaimEpoch {
    Unchanged,
    /// The highest known epoch, and above this one. A node that has such an epoch keeps it.
    Above(ConfigEpoch),
    /// A new highest epoch. A replica needs one, because it has no config epoch of its own.
    New,
    /// An epoch that also beats a claim which another node has saved but not announced.
    Overriding,
    /// The epoch of an election, a collision or an operator, unless this node's is higher.
    Given(Epoch),
}

impl ClaimEpoch {
    /// The highest known epoch, which is never 0.
    pub const HIGHEST: ClaimEpoch = ClaimEpoch::Above(ConfigEpoch(0));

    /// The epoch to take, or `None` if this node keeps its config epoch.
    pub fn resolve(self, cx: &Context) -> Option<Epoch> {
        let mine = cx.table.me().config_epoch;
        let highest = cx.table.max_epoch(cx.current_epoch());
        match self {
            ClaimEpoch::Unchanged => None,
            ClaimEpoch::Above(rival) if mine.0 == highest && mine > rival => None,
            ClaimEpoch::Above(rival) => Some(Epoch(highest.max(rival.0)).next()),
            ClaimEpoch::New => Some(Epoch(highest).next()),
            ClaimEpoch::Overriding => Some(Epoch(highest.saturating_add(EPOCHS_BEYOND))),
            ClaimEpoch::Given(epoch) => Some(epoch),
        }
    }
}

/// Claims `slots` in addition to this node's own. The node table changes at once. Until the change
/// is on disk, frames carry the previous claim, and the data plane does not serve the new slots.
pub fn claim(cx: &mut Context, slots: &SlotSet, epoch: ClaimEpoch, announce: Announce) {
    let me = cx.my_id();
    cx.defer_claim(slots, announce, KEY);
    if let Some(new) = epoch.resolve(cx) {
        if matches!(epoch, ClaimEpoch::Above(_)) {
            info!(epoch = new.0, "config epoch bumped without consensus");
        }
        cx.raise_epoch(new.max(cx.current_epoch()));
        cx.table.raise_config_epoch(me, new.into(), KEY);
    }
    if !slots.is_empty() {
        cx.table.set_owner(slots, Some(me), KEY);
        cx.refresh_state();
    }
}

/// Claims this node's slots again, as [`claim`] does.
pub fn renew_claim(cx: &mut Context, epoch: ClaimEpoch, announce: Announce) {
    claim(cx, &SlotSet::empty(), epoch, announce);
}

/// Records the owner of slots that this node does not gain.
pub fn record_owner(cx: &mut Context, slots: &SlotSet, owner: Option<NodeId>) {
    let is_gain = owner == Some(cx.my_id()) && !slots.without(&cx.table.me().slots).is_empty();
    assert!(!is_gain, "this node gains the slots {slots} without a claim");
    cx.table.set_owner(slots, owner, KEY);
}

/// Leaves the slots without an owner.
pub fn unassign(cx: &mut Context, slots: &SlotSet) {
    record_owner(cx, slots, None);
}

/// Records whether the slots' owners still claim them.
pub(super) fn record_claimed(cx: &mut Context, slots: &SlotSet, is_claimed: bool) {
    cx.table.set_claimed(slots, is_claimed, KEY);
}

/// Raises the config epoch of another node.
pub(super) fn record_config_epoch(cx: &mut Context, id: NodeId, epoch: ConfigEpoch) {
    assert_ne!(id, cx.my_id(), "this node takes a config epoch without a claim");
    cx.table.raise_config_epoch(id, epoch, KEY);
}

/// Records the epochs in the header of a known node's frame, whatever the frame's type.
pub fn record_epochs(cx: &mut Context, sender: NodeId, header: &Header) {
    let Some(node) = cx.table.joined(sender) else { return };
    if header.config_epoch > node.config_epoch && header.primary.is_none() && !node.is_me() {
        // Update the claims with the epoch: an UPDATE must never pair the new epoch with old
        // slots.
        let dropped = node.slots.without(&header.slots);
        record_claimed(cx, &dropped, false);
        record_config_epoch(cx, sender, header.config_epoch);
        cx.save_soon();
    }
    if header.current_epoch > cx.current_epoch() {
        cx.raise_epoch(header.current_epoch);
    }
}
