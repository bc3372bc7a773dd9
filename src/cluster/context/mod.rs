//! The local node as every component sees it: clock, settings, node table and epochs, and the
//! effects of the current step.
//!
//! The state of a protocol is not here, but in its component. [`Standing`] has the few facts that
//! a component publishes to those below it.

mod dataset;
mod epochs;
mod saving;
mod standing;

use self::dataset::Dataset;
pub use self::saving::Announce;
use self::saving::PersistedState;
use self::standing::Standing;
pub use self::standing::StepDown;
use super::io::{Action, OldData, Order};
use super::settings::Settings;
use super::topology::NodeTable;
use super::topology::nodes_conf::Saved;
use crate::base::{Epoch, Millis, NodeId, Rng, Slot, SlotSet};
use crate::shard;

/// Work that the machine does at the end of the current step.
#[derive(Clone, Debug)]
struct Pending {
    save: bool,
    sync: bool,
    view: bool,
    state: bool,
    /// Slots this node has lost in this step.
    lost: SlotSet,
}

/// The argument through which a component reads the local node and causes effects.
#[derive(Clone, Debug)]
pub struct Context {
    pub now: Millis,
    pub settings: Settings,
    pub rng: Rng,
    pub table: NodeTable,
    pub dataset: Dataset,
    pub standing: Standing,
    pub persisted: PersistedState,
    /// Invariant: it decreases only by CLUSTER RESET HARD.
    current_epoch: Epoch,
    epoch_at_start: Epoch,
    /// Invariant: this node votes at most once per epoch.
    last_vote_epoch: Epoch,
    pending: Pending,
    /// Invariant: empty between steps.
    outbox: Vec<Action>,
}

impl Context {
    /// The first step saves the state and publishes a view.
    pub fn new(settings: Settings, saved: Saved, rng: Rng, now: Millis) -> Context {
        let lost = SlotSet::empty();
        Context {
            now,
            settings,
            rng,
            dataset: Dataset::at_start(saved.table.me().is_voter(), saved.lineage.clone()),
            standing: Standing::new(&saved.hard_state, saved.placement.clone()),
            persisted: PersistedState::open(&saved),
            table: saved.table,
            current_epoch: saved.current_epoch,
            epoch_at_start: saved.current_epoch,
            last_vote_epoch: saved.last_vote_epoch,
            pending: Pending { save: true, sync: true, view: true, state: true, lost },
            outbox: Vec::new(),
        }
    }

    pub fn my_id(&self) -> NodeId {
        self.table.my_id()
    }

    /// Schedules a save, without fsync, for a change that must survive a restart.
    pub fn save(&mut self) {
        self.pending.save = true;
        self.pending.view = true;
    }

    /// Schedules a save with fsync, for a change that must be durable before it is announced.
    pub fn save_durably(&mut self) {
        self.pending.sync = true;
        self.save();
    }

    pub fn order(&mut self, order: Order) {
        self.outbox.push(Action::Migration(order));
    }

    /// Asks the driver to replicate from the primary's current address.
    pub fn replicate_from(&mut self, primary: NodeId, old_data: OldData) {
        let Some(node) = self.table.get(primary) else { return };
        let (ip, port) = (
            node.gossip.address.ip.clone(),
            node.gossip.address.client_port(self.settings.tls_replication),
        );
        self.outbox.push(Action::ReplicateFrom { node: primary, ip, port, old_data });
    }

    pub fn emit(&mut self, action: Action) {
        self.outbox.push(action);
    }

    /// Schedules a save for a change that the view does not show.
    pub fn save_without_view(&mut self) {
        self.pending.save = true;
    }

    /// Schedules a save with fsync for a change that the view does not show.
    pub fn sync_without_view(&mut self) {
        self.pending.sync = true;
        self.save_without_view();
    }

    /// Schedules a new view for the end of this step.
    pub fn refresh_view(&mut self) {
        self.pending.view = true;
    }

    /// Schedules an update of the cluster state for the end of this step.
    pub fn refresh_state(&mut self) {
        self.pending.state = true;
    }

    /// Schedules the deletion of these slots' keys, which happens as soon as it is safe.
    pub fn drop_keys(&mut self, slots: impl IntoIterator<Item = Slot>) {
        self.pending.lost = self.pending.lost.union(&slots.into_iter().collect());
    }

    pub fn is_view_stale(&self) -> bool {
        self.pending.view
    }

    pub fn is_state_stale(&self) -> bool {
        self.pending.state
    }

    /// The slots whose keys await deletion.
    pub fn lost_slots(&self) -> &SlotSet {
        &self.pending.lost
    }

    pub fn take_lost_slots(&mut self) -> SlotSet {
        std::mem::take(&mut self.pending.lost)
    }

    /// Whether the cluster state must be recomputed now.
    pub fn take_stale_state(&mut self) -> bool {
        std::mem::take(&mut self.pending.state)
    }

    /// Whether a view must be published now. After a failover to this node, no view is published
    /// until the new slot claim may be announced.
    pub fn take_stale_view(&mut self) -> bool {
        !self.persisted.is_taking_over() && std::mem::take(&mut self.pending.view)
    }

    pub fn flush(&mut self, out: &mut Vec<Action>) {
        out.append(&mut self.outbox);
    }

    /// Asserts the invariants that hold between steps.
    pub fn check(&self) {
        assert!(self.outbox.is_empty(), "a step emits all its actions");
        self.check_saves();
        self.table.check_nodes();
    }

    /// Passes an input to the shard member, after this step's other actions.
    pub fn send_to_member(&mut self, input: shard::Input) {
        self.emit(Action::Member(input));
    }
}
