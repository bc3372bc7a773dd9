//! The safety checkers of the node majority.

use protocols::base::{Millis, SlotSet};
use protocols::cluster::state::State;

use super::Fleet;
use crate::cluster::checkers::serve_exclusively;

impl Fleet {
    /// Fails if two nodes could accept a write to one slot. A frozen process counts, because it may
    /// resume at any moment. A primary that has paused writes for a planned failover or a migration
    /// does not.
    pub(super) fn check_leases(&self) {
        let holders = Vec::from_iter(self.owners().into_iter().filter(|it| self.holds_lease(*it)));
        let claimed = |node: &usize| (*node, self.world.machine(*node).table().me().slots.clone());
        if serve_exclusively(&Vec::from_iter(holders.iter().map(claimed))).is_ok() {
            return;
        }
        let served = |(node, slots): (usize, SlotSet)| {
            let sim = &self.world.nodes[node];
            let view = sim.view.as_ref().expect("it holds a lease");
            let open = slots.without(&sim.paused_slots.all).without(&sim.paused_slots.writes);
            (node, open.iter().filter(|slot| view.is_mine(*slot)).collect())
        };
        let served = Vec::from_iter(holders.iter().map(claimed).map(served));
        if let Err(violation) = serve_exclusively(&served) {
            self.fail(&format!("two leases: {violation}"));
        }
    }

    fn holds_lease(&self, node: usize) -> bool {
        let sim = &self.world.nodes[node];
        let is_open = sim.view.as_ref().is_some_and(|it| it.state == State::Ok);
        let left = self.world.machine(node).lease().since(self.world.local_now(node));
        is_open && !sim.writes_paused && left > Millis::ZERO
    }

    /// Fails if a node replaces a primary although most primaries have not answered the poll, and
    /// one of those may serve behind a partition without the node majority rule.
    pub(super) fn check_node_majorities(&self, heir: usize, has_answered: impl Fn(usize) -> bool) {
        let world = &self.world;
        let voters = world.machine(heir).table().iter().filter(|it| it.is_voter());
        let voters = Vec::from_iter(voters.filter_map(|it| world.find(it.id)));
        let is_absent = |it: &&usize| !has_answered(**it) && !world.nodes[**it].is_retired;
        let absent = Vec::from_iter(voters.iter().filter(is_absent));
        let without_rule =
            absent.iter().find(|it| !world.nodes[***it].settings.deployment.needs_node_majority());
        if let Some(primary) = without_rule.filter(|_| 2 * absent.len() > voters.len()) {
            self.fail(&format!(
                "node {heir} takes over, although node {primary} lacks the node majority rule"
            ));
        }
    }
}
