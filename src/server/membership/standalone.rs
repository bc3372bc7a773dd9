//! The shard member of a server outside cluster mode. It runs on the control thread, and
//! `shard/relay.rs` has its wiring.

use std::sync::Arc;

use super::{HardStateFile, final_hard_state, finish_step};
use crate::base::NodeId;
use crate::config::Settings;
use crate::engine::unix_millis;
use crate::resp::Value;
use crate::server::replication::{Order, Replicator};
use crate::shard::{Advertised, Input, Relay, SentinelRequest, ServerStatus, Storage};
use crate::spec::CmdError;
use crate::state::Server;
use crate::state::conditions::Condition;
use crate::state::replication::shard::MemberHandle;

/// The connection between a standalone server, its shard member and the sentinels.
pub(in crate::server) struct StandaloneMember {
    server: Arc<Server>,
    replicator: Replicator,
    relay: Relay<HardStateFile>,
    advertised: Advertised,
}

impl StandaloneMember {
    pub(in crate::server) fn new(
        server: &Arc<Server>,
        replicator: &Replicator,
        file: HardStateFile,
    ) -> StandaloneMember {
        let server = Arc::clone(server);
        let replicator = replicator.clone();
        let advertised = Advertised::open(unix_millis(), file.me, file.saved());
        let relay = Relay::new(file.me, file);
        let mut standalone = StandaloneMember { server, replicator, relay, advertised };
        standalone.update_eligibility();
        standalone.update_advertised();
        standalone
    }

    /// Runs the member's periodic work, if the durability guarantee is in use.
    pub(in crate::server) fn tick(&mut self) {
        self.update_advertised();
        let wanted = self.server.settings.load().min_replicas_to_ack;
        if wanted > 0 || self.relay.storage.saved().requires_quorum {
            self.step(None);
        }
    }

    /// Applies changed settings.
    pub(in crate::server) fn reconfigure(&mut self, before: &Settings, after: &Settings) {
        let wants = |settings: &Settings| settings.min_replicas_to_ack > 0;
        let file = &mut self.relay.storage;
        let moved = if before.dir == after.dir { Ok(()) } else { file.moved() };
        // A server that closes its plain port is known by its TLS port from then on.
        let moved = if after.tls_port == 0 { moved } else { moved.and(file.rename(after)) };
        let created = if wants(after) { file.ensure_exists() } else { Ok(()) };
        if let Err(error) = moved.and(created) {
            tracing::error!(%error, "failed to save shard vote state");
        }
        if wants(before) && !wants(after) {
            self.step(None); // periodic ticks may end, so the member must learn of it now
        }
        let is_new = wants(after) != wants(before)
            || (before.replica_priority == 0) != (after.replica_priority == 0);
        if is_new && self.server.replication.is_replica() {
            self.replicator.order(Order::Reconnect); // its handshake has changed
        }
    }

    /// Handles a sentinel's request. The reply has the member's status and its pending messages.
    pub(in crate::server) fn serve(&mut self, request: SentinelRequest) -> Value {
        if let SentinelRequest::Poll(poll) = &request {
            self.advertised.on_poll(unix_millis(), poll, !self.server.replication.is_replica());
        }
        self.update_advertised();
        let input = self.relay.accept(unix_millis(), request);
        self.step(input);
        self.relay.reply(&mut member(&self.server))
    }

    /// Forces this server to lead with the data that it has, accepting data loss.
    pub(in crate::server) fn give_up_data(&mut self) {
        tracing::warn!(
            "GIVE-UP-DATA: forcing leadership without a quorum, acknowledged writes may be lost"
        );
        if self.server.replication.is_replica() {
            tracing::warn!("GIVE-UP-DATA does not promote a replica: run REPLICAOF NO ONE first");
        }
        self.step(Some(Input::ForceLead));
    }

    /// FAILOVER FORGET: declares that a member will not return.
    pub(in crate::server) fn forget(&mut self, id: NodeId) -> Result<Value, CmdError> {
        if id == self.relay.storage.me {
            return Err(CmdError::text("ERR A server cannot forget itself"));
        }
        if !member(&self.server).lists(id) {
            return Err(CmdError::text(
                "ERR Unknown member: see shard_members in INFO replication",
            ));
        }
        self.step(Some(Input::Forget(id)));
        match self.relay.storage.saved().group.lost.contains(&id) {
            true => Ok(Value::ok()),
            false => Err(CmdError::text("ERR Failed to save the shard vote state")),
        }
    }

    /// Persists the final hard state at shutdown.
    pub(in crate::server) fn stop(mut self) {
        if let Some(hard_state) = final_hard_state(&self.server) {
            self.relay.storage.save(&hard_state);
        }
    }

    fn step(&mut self, input: Option<Input>) {
        let mut member = member(&self.server);
        let changes = self.relay.step(unix_millis(), &mut member, || status(&self.server), input);
        finish_step(member, changes, |order| self.replicator.order(order));
        self.update_eligibility();
    }

    /// Publishes whether sentinels may advertise this server as the primary. The admission check
    /// for linearizable reads depends on that.
    fn update_advertised(&mut self) {
        let server = &self.server;
        let is_advertised = self.advertised.update(unix_millis(), !server.replication.is_replica())
            && server.settings.load().linearizable_reads;
        server.durability.set_advertised(is_advertised, || server.clients.next_id());
    }

    /// Updates the condition under which a primary refuses commands, because it may lack
    /// acknowledged writes.
    fn update_eligibility(&self) {
        let server = &self.server;
        let refuses =
            !self.relay.may_serve(&mut member(server)) && !server.replication.is_replica();
        if server.conditions.load().contains(Condition::LEADERLESS) != refuses {
            server.conditions.set(Condition::LEADERLESS, refuses);
            match refuses {
                true => tracing::warn!("primary refuses commands until it wins the shard vote"),
                false if server.replication.is_replica() => {
                    tracing::info!("accepting commands again: this node is now a replica");
                }
                false => tracing::info!("accepting commands again: this node may serve as primary"),
            }
        }
    }
}

fn member(server: &Server) -> MemberHandle<'_> {
    server.member().expect("a standalone server opens its member at startup")
}

fn status(server: &Server) -> ServerStatus {
    let is_ready = !server.conditions.load().contains(Condition::LOADING);
    let wanted = server.settings.load().min_replicas_to_ack as usize;
    let role = server.replication.lock();
    ServerStatus {
        is_replica: role.upstream.is_some(),
        is_linked: role.is_linked(),
        is_ready,
        wanted,
    }
}
