//! The driver of the shard member on a server outside cluster mode. The protocol is in `shard/`.
//!
//! Sentinels relay the member's messages: it puts them in an outbox, and the next sentinel request
//! collects them. The driver runs on the control thread. It persists the hard state before it sends
//! any message that depends on it.

mod file;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub(super) use self::file::{HardStateError, HardStateFile};
use super::bus::await_aof_sync;
use super::replication::{Order, Replicator};
use crate::base::{NodeId, Rng};
use crate::config::Settings;
use crate::engine::unix_millis;
use crate::resp::Value;
use crate::shard::{
    Action, Environment, HardState, Input, LeaderEligibility, Member, SentinelRequest, Sentinels,
    ShardMessage,
};
use crate::state::Server;
use crate::state::conditions::Condition;

/// How many shard messages wait for a sentinel at most.
const OUTBOX_MAX: usize = 512;

/// The shard member's driver: persists its hard state and exchanges its messages through sentinels.
pub(super) struct MemberDriver {
    server: Arc<Server>,
    replicator: Replicator,
    file: HardStateFile,
    sentinels: Sentinels,
    /// The latest message to each member, for the next sentinel to collect.
    outbox: BTreeMap<NodeId, ShardMessage>,
}

impl HardStateFile {
    /// Restores the member from its hard state.
    pub(super) fn member(&self) -> Member {
        Member::open(self.me, self.hard_state.clone(), Rng::from_entropy())
    }
}

impl MemberDriver {
    pub(super) fn new(
        server: &Arc<Server>,
        replicator: &Replicator,
        file: HardStateFile,
    ) -> MemberDriver {
        let (server, replicator) = (Arc::clone(server), replicator.clone());
        let (sentinels, outbox) = (Sentinels::default(), BTreeMap::new());
        let mut membership = MemberDriver { server, replicator, file, sentinels, outbox };
        membership.update_eligibility();
        membership
    }

    /// Runs the member's periodic work, if the durability guarantee is in use.
    pub(super) fn tick(&mut self) {
        let wanted = self.server.settings.load().min_replicas_to_ack;
        if wanted > 0 || self.file.hard_state.requires_quorum {
            self.step(None);
        }
    }

    /// Applies changed settings.
    pub(super) fn reconfigure(&mut self, before: &Settings, after: &Settings) {
        let wants = |settings: &Settings| settings.min_replicas_to_ack > 0;
        let moved = if before.dir == after.dir { Ok(()) } else { self.file.moved() };
        let settled = if wants(after) { self.file.ensure_exists() } else { Ok(()) };
        if let Err(error) = moved.and(settled) {
            tracing::error!(%error, "failed to save shard vote state");
        }
        let is_new = wants(after) != wants(before)
            || (before.replica_priority == 0) != (after.replica_priority == 0);
        if is_new && self.server.replication.is_replica() {
            self.replicator.order(Order::Reconnect); // its handshake has changed
        }
    }

    /// Handles a sentinel's request. The reply has the member's status and its pending messages.
    pub(super) fn serve(&mut self, request: SentinelRequest) -> Value {
        match request {
            SentinelRequest::Poll(visit) => {
                let requires_quorum = self.file.hard_state.requires_quorum;
                self.sentinels.on_poll(unix_millis(), visit, requires_quorum);
                self.step(None);
            }
            SentinelRequest::Campaign => self.step(Some(Input::Campaign { is_called: true })),
            SentinelRequest::Message { from, letter: message } => {
                self.step(Some(Input::Received { from, letter: message }))
            }
        }
        let answer = self.server.with_member(|member, _| member.status());
        let mut lines = vec![answer.expect("it is there").to_string()];
        let messages = std::mem::take(&mut self.outbox);
        lines.extend(messages.into_iter().map(|(to, message)| format!("{to} {message}")));
        Value::Array(lines.iter().map(|line| Value::bulk(line.as_bytes())).collect())
    }

    /// Forces this server to lead with the data that it has, accepting data loss.
    pub(super) fn give_up_data(&mut self) {
        self.step(Some(Input::ForceLead));
    }

    /// Persists the final hard state at shutdown.
    pub(super) fn stop(mut self) {
        if self.server.settings.load().appendonly {
            await_aof_sync(&self.server);
        }
        if let Some(hard_state) = self.server.with_member(|member, _| member.final_hard_state()) {
            self.save(&hard_state);
        }
    }

    /// Steps the member with a tick and then `input`, if any, and performs its actions.
    fn step(&mut self, input: Option<Input>) {
        let server = Arc::clone(&self.server);
        let (now, mut messages) = (unix_millis(), Vec::new());
        let (mut leads, mut unlinks) = (false, false);
        // Tick first, so that the member handles the input with current information.
        let mut inputs = VecDeque::from([None]);
        inputs.extend(input.map(Some));
        while let Some(input) = inputs.pop_front() {
            let unsaved = server.with_member(|member, end| {
                let mut actions = Vec::new();
                let input = input.unwrap_or_else(|| Input::Tick(self.environment()));
                member.step(now, end, input, &mut actions);
                for action in actions {
                    match action {
                        Action::Send { to, letter: message } => messages.push((to, message)),
                        Action::Write(record) => server.append_membership_entry(member, &record),
                        Action::Lead => leads = true,
                        Action::Unlink => unlinks = true,
                        Action::StartFailover => {} // the relaying sentinel runs the failover
                    }
                }
                (!member.is_persisted()).then(|| member.hard_state().clone())
            });
            if let Some(hard_state) = unsaved.flatten() {
                if !self.save(&hard_state) {
                    messages.clear();
                    break;
                }
                inputs.push_back(Some(Input::Persisted(hard_state)));
            }
        }
        if self.outbox.len() >= OUTBOX_MAX {
            self.outbox.clear(); // no sentinel collects them, and members repeat their requests
        }
        self.outbox.extend(messages);
        self.notify_replicator(leads, unlinks);
        self.update_eligibility();
    }

    fn notify_replicator(&self, leads: bool, unlinks: bool) {
        if let Some(shard) = self.server.shard.get() {
            shard.notify_persisted();
        }
        if unlinks {
            self.replicator.order(Order::Reconnect);
        }
        if leads {
            self.replicator.order(Order::Promote { done: None, waiting: None });
        }
    }

    fn save(&mut self, hard_state: &HardState) -> bool {
        let begins = hard_state.requires_quorum && !self.file.hard_state.requires_quorum;
        if begins && !self.server.replication.is_replica() {
            self.sentinels.on_guarantee_started();
        }
        self.file.save(hard_state)
    }

    fn environment(&self) -> Environment {
        let server = &self.server;
        let is_loading = server.conditions.load().contains(Condition::LOADING);
        let role = server.replication.lock();
        let (is_replica, is_linked) = (role.upstream.is_some(), role.is_linked());
        drop(role);
        let now = unix_millis();
        Environment {
            owns: !is_replica,
            is_replica,
            has_primary: is_replica && is_linked,
            is_ready: !is_loading,
            wanted: server.settings.load().min_replicas_to_ack as usize,
            peers: self.sentinels.members(now, self.file.me),
            non_members: Vec::new(),
            electable: Vec::new(),
            authority: self.sentinels.authority(now, &self.file.hard_state),
        }
    }

    /// Updates the condition under which a primary refuses commands, because it may lack
    /// acknowledged writes.
    fn update_eligibility(&mut self) {
        let server = &self.server;
        let lacks_words = server.with_member(|member, _| {
            member.hard_state().requires_quorum
                && member.eligibility() == LeaderEligibility::Ineligible
        });
        let has_forgotten = self.sentinels.know_of_lost_state(&self.file.hard_state);
        let is_missing =
            (has_forgotten || lacks_words == Some(true)) && !server.replication.is_replica();
        if server.conditions.load().contains(Condition::LEADERLESS) != is_missing {
            server.conditions.set(Condition::LEADERLESS, is_missing);
            match is_missing {
                true => tracing::warn!("primary refuses commands until it wins the shard vote"),
                false => tracing::info!(
                    "accepting commands again: won the shard vote or became a replica"
                ),
            }
        }
    }
}
