//! The bus's calls to the shard member. `cluster/shard_bridge/` connects the two.

use super::Bus;
use crate::base::Rng;
use crate::engine::unix_millis;
use crate::server::membership::{final_hard_state, finish_step};
use crate::shard::Input;
use crate::state::SharedMember;

impl Bus {
    /// Restores this node's shard member from the hard state in `nodes.conf`.
    pub(in crate::server) fn member(&self) -> SharedMember {
        let hard_state = self.machine.shard_hard_state().clone();
        SharedMember::open(self.machine.my_id(), hard_state, Rng::from_entropy())
    }

    /// Ticks the member. Called periodically, and when it has new hard state to save.
    pub(in crate::server) fn tick_member(&mut self) {
        let Some(server) = &self.server else { return };
        let wanted = server.settings.load().min_replicas_to_ack as usize;
        let is_persisted = server.member().is_none_or(|member| member.is_persisted());
        if let Some(tick) = self.machine.member_tick(wanted, is_persisted) {
            self.for_member.push_back(tick);
            self.perform();
        }
    }

    /// At shutdown, passes the member's final hard state to the state machine for the last save.
    pub(super) fn save_final_hard_state(&mut self) {
        if let Some(hard_state) = self.server.as_deref().and_then(final_hard_state) {
            self.machine.on_member_stopped(unix_millis(), hard_state);
        }
    }

    /// Passes one input to the member.
    pub(super) fn step_member(&mut self, input: Input) {
        let Some(mut member) = self.server.as_ref().and_then(|it| it.member()) else { return };
        let changes =
            self.machine.drive_member(unix_millis(), &mut member, input, &mut self.actions);
        finish_step(member, changes, |order| self.order(order));
    }
}
