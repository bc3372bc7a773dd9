//! The driver of the shard member in cluster mode. It passes shard messages and cluster facts to
//! the member, and the member's output to the cluster state machine, which saves and sends it.

use std::time::{Duration, Instant};

use super::{Bus, Order};
use crate::base::Rng;
use crate::cluster::Input;
use crate::cluster::shard_bridge::MemberOutput;
use crate::config::table::Fsync;
use crate::engine::unix_millis;
use crate::replication::WritePosition;
use crate::shard::{self, Action, Member};
use crate::state::Server;

/// The time within which `appendfsync everysec` has made every earlier write durable.
const SYNCED_AFTER: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// At shutdown, retires the member and waits for the AOF to hold every acknowledged write. The node
/// restarts from the AOF, so it is intact only if that succeeds.
pub(in crate::server) fn await_aof_sync(server: &Server) {
    if server.with_member(|member, _| member.hard_state().requires_quorum) != Some(true) {
        return;
    }
    let history = server.replication.lock().identity.id;
    let end = server.with_member(|member, end| {
        member.begin_shutdown(history, end);
        end
    });
    let reach = WritePosition::in_log(end.unwrap_or_default());
    let is_synced = server.settings.load().appendfsync != Fsync::No;
    let until = Instant::now() + SYNCED_AFTER;
    while is_synced && !server.durability.is_on_disk(reach) && Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
    }
    if server.durability.is_on_disk(reach) {
        server.with_member(|member, _| member.on_aof_synced());
    }
}

/// The member's actions that run after its lock is released.
#[derive(Default)]
struct FollowUps {
    lead: bool,
    unlink: bool,
    seek: bool,
}

impl Bus {
    /// Creates this node's shard member from the saved hard state.
    pub(in crate::server) fn member(&self) -> Member {
        let hard_state = self.machine.shard_hard_state().clone();
        Member::open(self.machine.my_id(), hard_state, Rng::from_entropy())
    }

    /// Ticks the member. Called periodically, and when it has new hard state to save.
    pub(in crate::server) fn tick_member(&mut self) {
        let Some(server) = &self.server else { return };
        let wanted = server.settings.load().min_replicas_to_ack as usize;
        if wanted == 0 && !self.machine.shard_hard_state().requires_quorum {
            return;
        }
        let facts = shard::Environment { wanted, ..self.machine.shard_environment() };
        self.for_member.push_back(shard::Input::Tick(facts));
        self.perform()
    }

    /// At shutdown, passes the member's final hard state to the state machine for the last save.
    pub(super) fn save_final_hard_state(&mut self) {
        let Some(server) = &self.server else { return };
        if server.settings.load().appendonly {
            await_aof_sync(server);
        }
        if let Some(hard_state) = server.with_member(|member, _| member.final_hard_state()) {
            let output = MemberOutput { hard_state, ..MemberOutput::default() };
            self.machine.step(unix_millis(), Input::Member(Box::new(output)), &mut Vec::new());
        }
    }

    /// Passes one input to the member, and the member's output to the cluster state machine.
    pub(super) fn step_member(&mut self, input: shard::Input) {
        let Some(server) = self.server.clone() else { return };
        let (now, mut follow_ups) = (unix_millis(), FollowUps::default());
        let is_persisted = matches!(input, shard::Input::Persisted(_));
        let output = server.with_member(|member, end| {
            let (mut actions, mut messages) = (Vec::new(), Vec::new());
            member.step(now, end, input, &mut actions);
            for action in actions {
                match action {
                    Action::Send { to, letter: message } => messages.push((to, message)),
                    Action::Write(record) => server.append_membership_entry(member, &record),
                    Action::Lead => follow_ups.lead = true,
                    Action::Unlink => follow_ups.unlink = true,
                    Action::StartFailover => follow_ups.seek = true,
                }
            }
            let lacks = member.report().and_then(|report| report.waiting_for);
            let (hard_state, eligibility) = (member.hard_state().clone(), member.eligibility());
            MemberOutput {
                hard_state,
                is_persisted: member.is_persisted(),
                messages,
                eligibility,
                is_called: member.has_pending_transfer(),
                lacks,
            }
        });
        if is_persisted && let Some(shard) = server.shard.get() {
            shard.notify_persisted();
        }
        let Some(output) = output else { return };
        if follow_ups.unlink {
            self.order(Order::Reconnect);
        }
        // The member's view of the roles can be 100 ms old, so another node may own the slots now.
        if follow_ups.lead && self.machine.shard_environment().owns {
            self.order(Order::Promote { done: None, waiting: None });
        }
        self.machine.step(now, Input::Member(Box::new(output)), &mut self.actions);
        if follow_ups.seek {
            self.machine.step(now, Input::LeadershipTransfer, &mut self.actions);
        }
    }
}
