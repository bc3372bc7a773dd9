//! The driver of a handover at shutdown. `cluster/failover/handover.rs` decides.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Bus;
use crate::base::{Millis, NodeId, Slot};
use crate::cluster::handover::{Handover, Observation, ReplicaLink, Step};
use crate::engine::monotonic_millis;
use crate::replication::{Phase, Replica};
use crate::resp::encode_command;
use crate::server::process::side_thread;
use crate::state::Server;
use crate::state::conditions::Condition;

impl Bus {
    /// Whether this node is a primary that owns slots.
    pub(in crate::server) fn serves_slots(&self) -> bool {
        self.machine.table().me().is_voter() || Slot::all().any(|slot| self.view.is_mine(slot))
    }

    pub(in crate::server) fn set_shutting_down(&mut self, is_shutting_down: bool) {
        self.machine.set_shutting_down(is_shutting_down);
    }

    /// Performs the next step of a handover. Returns true when the handover is over.
    pub(in crate::server) fn hand_over(&mut self, handover: &mut Handover, now: Millis) -> bool {
        let Some(server) = self.server.clone() else { return true };
        let step = handover.step(now, &self.observe(&server));
        server.shutdown_at.store(handover.deadline().0, Ordering::Relaxed);
        match step {
            Step::Wait | Step::Done => {}
            Step::AskOnBus(replica) => {
                self.machine.request_handover(now, replica, &mut self.actions);
                self.perform();
            }
            Step::AskInStream(replica) => ask_in_stream(&server, replica),
        }
        step == Step::Done
    }

    /// On a cache's primary: announces its last write if a replica has no link, or has not
    /// acknowledged the offset `goal`. Returns whether it did.
    pub(in crate::server) fn announce_last_write(&mut self, now: Millis, goal: u64) -> bool {
        let Some(server) = self.server.clone() else { return false };
        let is_current = |it: &&Replica| it.phase == Phase::Online && it.acknowledged >= goal;
        let role = server.replication.lock();
        let current: Vec<NodeId> =
            role.replicas.values().filter(is_current).filter_map(|it| it.node).collect();
        drop(role);
        self.report_replication(monotonic_millis());
        let is_announced = self.machine.announce_last_write(now, &current, &mut self.actions);
        self.perform();
        is_announced
    }

    /// Whether all reachable nodes have answered the pings that this node had sent by that time.
    pub(in crate::server) fn have_peers_answered(&self, at: Millis) -> bool {
        self.machine.have_peers_answered(at)
    }

    fn observe(&self, server: &Server) -> Observation {
        let link = |replica: &Replica| ReplicaLink {
            node: replica.node,
            is_redpoll: replica.is_redpoll,
            is_online: replica.phase == Phase::Online,
            acknowledged: replica.acknowledged,
        };
        let moved = server.stats.errors().into_iter().find(|(code, _)| code == "MOVED");
        let stalling = server.autopilot.stalling_nodes.lock().clone();
        let role = server.replication.lock();
        let settings = server.settings();
        Observation {
            serves_slots: self.serves_slots(),
            expects_replica: settings.has_autopilot() && settings.autopilot_replicas > 0,
            is_linked: role.is_replica() && role.is_linked(),
            links: role.replicas.values().filter(|replica| !replica.rdb_only).map(link).collect(),
            stalling,
            redirects: moved.map_or(0, |(_, count)| count),
            ..self.machine.observe_handover()
        }
    }
}

/// Asks a Valkey replica for a manual failover.
fn ask_in_stream(server: &Arc<Server>, replica: NodeId) {
    let command = encode_command(&["CLUSTER", "FAILOVER", "REPLICAID", &replica.to_string()]);
    drop(side_thread::after_writes("shutdown", server, move |server| {
        // Under the exclusive lock, neither the role nor the pause of writes changes.
        if !server.conditions.load().intersects(Condition::WRITES_WAIT | Condition::REPLICA) {
            server.log.append_if_active(&command);
        }
    }));
}
