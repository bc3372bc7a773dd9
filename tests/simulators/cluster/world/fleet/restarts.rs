//! The checkers of a single shard's empty restart: the old logs commit nothing more, and the voters
//! never serve them again. The history checker finds an old value in any confirmed reply.

use std::collections::{BTreeMap, BTreeSet};

use protocols::base::NodeId;
use protocols::shard::Term;

use super::Fleet;
use crate::shared::Deployment;

/// The logs that an empty restart has ended.
#[derive(Clone)]
pub(super) struct Restart {
    voters: BTreeSet<NodeId>,
    /// For each lineage that had keys, the end of its longest log.
    ends: BTreeMap<Option<u64>, u64>,
}

impl Fleet {
    pub(super) fn record_restart(&mut self, candidate: usize, voters: &BTreeSet<NodeId>) {
        let mut ends = BTreeMap::new();
        let own = self.world.stored(candidate).data.lineage();
        for store in self.world.running().into_iter().map(|node| self.world.stored(node)) {
            if store.data.lineage() != own && store.data.membership().is_some() {
                let end = ends.entry(store.data.lineage()).or_default();
                *end = store.end().max(*end);
            }
        }
        if self.world.running().into_iter().any(|it| self.is_old_leader(it, &ends)) {
            self.count("restart while the old primary still leads");
        }
        self.restarts.push(Restart { voters: voters.clone(), ends });
        self.world.plane.clients.history.empty();
        // An old primary that is cut off may still serve reads.
        self.world.tally.losses_accepted += 1;
    }

    /// Fails if a vote for an empty restart costs a working shard its leader or its write quorum,
    /// although only one of its nodes lacks the keys.
    pub(super) fn check_discard(&self, node: usize, term: Term) {
        let world = &self.world;
        let is_linked = |it: &usize, leader: usize| {
            let store = world.stored(*it);
            store.upstream == Some(leader)
                && store.must_be_intact
                && store.link.iter().any(|link| link.is_up())
                && world.network.can_pass(*it, leader)
                && world.network.can_pass(leader, *it)
        };
        let leads = |it: &usize| {
            let own = world.stored(*it).member.leader_term();
            world.is_awake(*it) && own.is_some_and(|own| own.generation < term.generation)
        };
        for leader in world.running().into_iter().filter(leads) {
            let mut quorum = world.running();
            quorum.retain(|it| is_linked(it, leader));
            let needed = self.setup.acks as usize;
            let is_needed = node == leader || (quorum.contains(&node) && quorum.len() == needed);
            let members = world.machine(leader).shard_report().map(|it| it.listed.clone());
            let members = members.unwrap_or_default();
            let lacks_one = quorum.len() + 2 >= members.len()
                && members.iter().all(|id| world.find(*id).is_some_and(|it| world.is_awake(it)));
            if quorum.len() >= needed && is_needed && lacks_one {
                self.fail(&format!("node {node} discards the keys of a shard that takes writes"));
            }
        }
    }

    /// Whether a node still leads a log that an empty restart has ended.
    pub(super) fn leads_ended_log(&self, node: usize) -> bool {
        self.restarts.iter().any(|restart| self.is_old_leader(node, &restart.ends))
    }

    fn is_old_leader(&self, node: usize, ends: &BTreeMap<Option<u64>, u64>) -> bool {
        let store = self.world.stored(node);
        store.member.leader_term().is_some() && ends.contains_key(&store.data.lineage())
    }

    pub(super) fn check_restarts(&self) {
        for Restart { voters, ends } in &self.restarts {
            for node in self.world.running() {
                let store = self.world.stored(node);
                let Some(end) = ends.get(&store.data.lineage()) else { continue };
                if self.is_old_leader(node, ends) && store.is_durable(end + 1) {
                    self.fail(&format!("node {node} commits in a log from before the restart"));
                }
                let serves = || {
                    self.world.is_awake(node) && self.world.route(node, 0, false) == Some(Ok(()))
                };
                if voters.contains(&store.me) && serves() {
                    self.fail(&format!("node {node} serves keys from before the restart"));
                }
            }
        }
    }
}
