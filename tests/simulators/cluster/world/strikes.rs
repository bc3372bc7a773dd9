//! The faults of [`Fault`] in a cluster, and clean shutdowns.

use protocols::base::Millis;
use protocols::cluster::Admin;
use protocols::cluster::admin::Failover;

use super::{Event, World};
use crate::shared::aim::Fault;
use crate::shared::{Deployment, pick, up_to};

/// The time for which a primary awaits the answers to its report of outdated replicas.
const REPORT_TIME: Millis = Millis(50);

impl World {
    /// A node, and the nodes that replicate with it or have a log of the same lineage.
    pub fn shard_of(&self, node: usize) -> Vec<usize> {
        let primary = |node| self.stored(node).upstream.unwrap_or(node);
        let lineage = |node| self.stored(node).data.lineage();
        let is_related = |other: &usize| {
            primary(*other) == primary(node)
                || lineage(node).is_some() && lineage(*other) == lineage(node)
        };
        (0..self.nodes.len()).filter(is_related).collect()
    }

    /// Whether this run lets a node lose its data now. Most runs keep each shard able to elect.
    pub(super) fn may_lose_data(&self, node: usize) -> bool {
        let is_intact = |other: &usize| *other == node || self.stored(*other).must_be_intact;
        self.faults.loses_quorums || self.shard_of(node).iter().all(is_intact)
    }

    pub fn strike(&mut self, node: usize, fault: Fault) {
        if !self.is_up(node) || self.faults.downtime_max == Millis::ZERO {
            return; // the faults have ended
        }
        self.note(format!("fault at node {node}: {fault:?}"));
        let span = up_to(&mut self.rng, self.faults.downtime_max);
        let mut shard = self.shard_of(node);
        shard.retain(|other| self.is_up(*other));
        let everyone: Vec<usize> = (0..self.nodes.len()).collect();
        match fault {
            Fault::Kill => self.kill_within_limits(node, span),
            Fault::Restart => self.shut_down_for(node, span),
            Fault::Pause => self.pause(node, span),
            Fault::Isolate => self.separate(&[node], &everyone, span),
            Fault::SplitShard => self.separate(&[node], &shard, span),
            Fault::IsolateShard => self.separate(&shard, &everyone, span),
            Fault::KillPeer => {
                let peer = self.stored(node).upstream.unwrap_or(pick(&mut self.rng, &shard));
                self.kill_within_limits(peer, span);
            }
            Fault::PowerCut | Fault::RestartShard => {
                let is_lossless = shard.iter().all(|it| !self.stored(*it).loses_data_in_crash());
                let cuts = fault == Fault::PowerCut && (is_lossless || self.faults.loses_quorums);
                self.aim.coverage.count(if cuts { "power cut" } else { "shard restart" });
                for node in shard {
                    let span = up_to(&mut self.rng, self.faults.downtime_max);
                    if cuts { self.crash_for(node, span) } else { self.shut_down_for(node, span) }
                }
            }
            Fault::DiskFailure => self.nodes[node].disk_fails_until = self.now + span,
            Fault::Failover => {
                let kind = [Failover::Ask, Failover::Force, Failover::Takeover];
                let node = pick(&mut self.rng, &shard);
                let kind = pick(&mut self.rng, &kind);
                // Nothing keeps an operator from forcing a node of 0.7.0 to serve.
                if self.is_awake(node) && !self.nodes[node].is_old {
                    drop(self.submit(node, &Admin::Failover(kind))); // a primary refuses
                }
            }
        }
    }

    fn kill_within_limits(&mut self, node: usize, span: Millis) {
        if !self.is_up(node) || self.rng.chance(self.faults.loses_machine) && self.retire(node) {
            return;
        }
        if !self.stored(node).loses_data_in_crash() || self.may_lose_data(node) {
            self.crash_for(node, span);
        } else {
            self.shut_down_for(node, span);
        }
    }

    /// Partitions `group` from the other nodes of `all` for `span`.
    fn separate(&mut self, group: &[usize], all: &[usize], span: Millis) {
        self.cut_off(group, all);
        self.schedule(span, Event::HealPartition);
    }

    /// Partitions `group` from the other nodes of `all`, until the network is healed.
    pub(super) fn cut_off(&mut self, group: &[usize], all: &[usize]) {
        for other in all.iter().filter(|other| !group.contains(other)) {
            group.iter().for_each(|node| self.network.cut_pair(*node, *other));
        }
    }

    /// Starts a clean shutdown. The node restarts `downtime` after it has exited.
    pub fn shut_down_for(&mut self, node: usize, downtime: Millis) {
        if self.stored(node).is_shutting_down {
            return;
        }
        self.store(node).begin_shutdown();
        self.reach(node, "shutdown started");
        let mut after = self.pause_left(node) + up_to(&mut self.rng, self.plane.timing.shutdown);
        let may_report =
            self.nodes[node].settings.deployment.gives_up_shards() && self.is_awake(node);
        if may_report && self.announce_last_write(node) {
            after = after.max(REPORT_TIME);
        }
        let incarnation = self.nodes[node].incarnation;
        self.schedule(after, Event::Exit { node, incarnation, downtime });
    }

    /// Lets a cache's primary announce its last write, if a replica lacks it or has no link.
    /// Returns whether it did.
    fn announce_last_write(&mut self, node: usize) -> bool {
        self.report_replication(node);
        if !self.is_up(node) {
            return false;
        }
        let last_write = self.stored(node).data.history(true).last_write;
        let stores = self.running().into_iter().map(|it| self.stored(it));
        let linked = stores
            .filter(|it| it.upstream == Some(node) && it.link.iter().any(|link| link.is_up()));
        let current: Vec<_> = linked.filter(|it| it.end() >= last_write).map(|it| it.me).collect();
        let now = self.local_now(node);
        let mut actions = Vec::new();
        let machine = self.nodes[node].machine.as_mut().expect("it runs");
        let is_announced = machine.announce_last_write(now, &current, &mut actions);
        if is_announced {
            self.note(format!("node {node} announces its last write"));
        }
        self.perform(node, actions);
        self.step_member(node);
        is_announced
    }

    pub(super) fn exit(&mut self, node: usize, downtime: Millis) {
        let hard_state = self.store(node).finish_shutdown();
        let now = self.local_now(node);
        let machine = self.nodes[node].machine.as_mut().expect("it runs");
        machine.on_member_stopped(now, hard_state);
        let text = machine.saved_text();
        self.nodes[node].disk.write(text, true);
        let must_be_intact = self.stored(node).must_be_intact;
        self.note(format!("node {node} has saved for its shutdown"));
        self.crash_for(node, downtime);
        self.store(node).must_be_intact = must_be_intact;
    }
}
