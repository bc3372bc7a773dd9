//! The autopilot's safety checkers, which hold under any faults. They read the nodes' tables and
//! logs, and share no code with it.

use std::collections::BTreeSet;

use protocols::base::{NodeId, ReplId, Slot, SlotSet};
use protocols::cluster::autopilot::{State, Status, Step};
use protocols::shard::JointMembership;

use super::Fleet;
use crate::cluster::world::NODE_TIMEOUT;
use crate::cluster::world::data::KEYS;
use crate::shared::Deployment;
use crate::shared::store::Store;

/// The truth about a node at the moment at which it answered a poll.
#[derive(Clone)]
pub(super) struct Polled {
    node: usize,
    incarnation: u64,
    lineage: Option<u64>,
    key_slots: SlotSet,
}

/// What a node had when it was told to leave a shard with slots.
#[derive(Clone, Copy)]
pub(super) struct Departure {
    shard: Option<ReplId>,
    lineage: Option<u64>,
    has_keys: bool,
    /// Its primary and that process's incarnation, if it answered the poll with the same log.
    polled_primary: Option<(usize, u64)>,
    is_intact: bool,
}

/// The member lists in the most advanced of these logs, if the guarantee is on there.
pub(super) fn latest_lists<'a>(stores: &[&'a Store]) -> Option<&'a JointMembership> {
    let entries = stores.iter().filter_map(|it| Some((it.data.membership()?, it.end())));
    let (entry, _) = entries.max_by_key(|(entry, end)| (entry.term, *end))?;
    Some(&entry.lists).filter(|lists| !lists.is_off())
}

impl Fleet {
    pub fn fail(&self, what: &str) -> ! {
        let mut report = what.to_owned();
        for node in self.world.running() {
            let Status { me, others, local, is_migrating, .. } = self.status(node);
            let failing = others.iter().filter(|it| it.is_failing);
            let failing: Vec<_> = failing.filter_map(|it| self.world.find(it.id)).collect();
            let shard = self.world.machine(node).shard_report().map(|it| {
                let listed = it.listed.iter().filter_map(|id| self.world.find(*id));
                (it.problem_name(), listed.collect::<Vec<_>>())
            });
            report += &format!(
                "\n> {node} {} {} of {:?}, slots {}, keys {}, migrates {is_migrating}, knows {}, \
                 failing {failing:?}, {shard:?}, {:?}: {}",
                me.id,
                me.name(),
                me.primary.and_then(|id| self.world.find(id)),
                self.world.slot_count(node),
                local.has_keys,
                others.len(),
                local.verdict.state,
                local.verdict.reason()
            );
        }
        self.world.fail(&report)
    }

    pub(super) fn serves_slots(&self, node: usize) -> bool {
        let table = self.world.machine(node).table();
        table.primary_of(table.me()).slot_count > 0
    }

    /// Checks a step that a node is about to take. `polled` has the nodes that answered the poll
    /// that yielded the step.
    pub(super) fn check_step(&mut self, node: usize, step: &Step, polled: &[Polled]) {
        let table = self.world.machine(node).table();
        let store = self.world.stored(node);
        let has_setting = self.world.nodes[node].settings.deployment.gives_up_shards();
        if has_setting && matches!(step, Step::TakeOver | Step::GiveUp { .. }) {
            self.check_node_majorities(node, |other| polled.iter().any(|it| it.node == other));
        }
        match step {
            Step::Found if self.present().into_iter().any(|it| self.knows_slots(it)) => {
                self.fail(&format!("node {node} founds a second cluster"))
            }
            // Either there was no cluster, or all its disks are lost.
            Step::Found => {
                self.founded_at = self.world.now;
                self.world.plane.clients.history.forget();
            }
            Step::Forget(id) if self.is_unused_founder(*id) => {}
            Step::Forget(id) if table.get(*id).is_some_and(|it| it.slot_count > 0) => {
                self.fail(&format!("node {node} forgets an owner of slots"))
            }
            Step::Forget(id) => {
                let is_deposed = table.me().slot_count > 0 && !self.world.is_latest_leader(node);
                if !self.is_needed_member(*id) {
                    return;
                }
                match self.world.find(*id).filter(|it| is_deposed && self.is_acknowledging(*it)) {
                    // It cannot know that its successor has listed the node again. But the
                    // successor must keep the node.
                    Some(member) => self.expect_to_stay_member(member),
                    None => {
                        self.fail(&format!("node {node} forgets a member, and so shrinks a quorum"))
                    }
                }
            }
            Step::ForceLead if self.has_served() => {
                self.fail(&format!("node {node} leads without votes, although keys were served"))
            }
            Step::GiveUp { slots } => self.check_give_up(node, slots, polled),
            Step::Reset if self.is_needed_member(store.me) && store.must_be_intact => {
                self.fail(&format!("node {node} is reset, although a shard with slots needs it"))
            }
            Step::Reset if self.is_unused_founder(table.served_by()) => {}
            Step::Replicate(_) | Step::Leave | Step::Reset => {
                let is_source = |it: &&Polled| {
                    Some(it.node) == store.upstream && it.lineage == store.data.lineage()
                };
                self.instances[node].departure = self.serves_slots(node).then(|| Departure {
                    polled_primary: polled
                        .iter()
                        .find(is_source)
                        .map(|it| (it.node, it.incarnation)),
                    shard: table.me().shard,
                    lineage: store.data.lineage(),
                    has_keys: !store.data.keys.is_empty(),
                    is_intact: store.must_be_intact,
                });
            }
            _ => {}
        }
    }

    /// Whether a node is gone, was never known to have more than one slot, and has served no key.
    fn is_unused_founder(&self, id: NodeId) -> bool {
        let world = &self.world;
        let mut entries =
            world.running().into_iter().filter_map(|it| world.machine(it).table().get(id));
        world.find(id).is_some_and(|it| world.nodes[it].is_retired)
            && entries.all(|it| it.slot_count <= 1)
            && !self.has_served()
    }

    /// Whether the present cluster has acknowledged a request.
    fn has_served(&self) -> bool {
        self.world.plane.clients.unserved(self.founded_at).len() < usize::from(KEYS)
    }

    /// The slots of its own shard in which a node has keys.
    fn own_key_slots(&self, node: usize) -> SlotSet {
        let table = self.world.machine(node).table();
        self.world.key_slots(node).intersection(&table.primary_of(table.me()).slots)
    }

    pub(super) fn observe(&self, node: usize) -> Polled {
        Polled {
            node,
            incarnation: self.world.nodes[node].incarnation,
            lineage: self.world.stored(node).data.lineage(),
            key_slots: self.own_key_slots(node),
        }
    }

    /// Fails if a node had keys of these slots when it answered the poll. Only a node that a fault
    /// has kept from answering may have some.
    fn check_give_up(&mut self, heir: usize, slots: &[(u16, u16)], polled: &[Polled]) {
        let lost: SlotSet = slots.iter().flat_map(|it| it.0..=it.1).filter_map(Slot::new).collect();
        let has_keys = |slots: &SlotSet| !slots.intersection(&lost).is_empty();
        if let Some(holder) = polled.iter().find(|it| has_keys(&it.key_slots)) {
            self.fail(&format!("node {heir} gives up keys that node {} has", holder.node));
        }
        let is_covered =
            |node: &usize| !self.world.is_awake(*node) || polled.iter().any(|it| it.node == *node);
        if self.world.running().iter().all(is_covered) {
            self.count("give-up checked on every node that is awake");
        }
        self.count("give-up checked");
    }

    /// Whether the latest leader of a shard lists a member, and has too few without it.
    fn is_needed_member(&self, id: NodeId) -> bool {
        let needs = |lists: &JointMembership| {
            let members = lists.members();
            lists.starting().is_none()
                && members.contains(&id)
                && (members.len() <= self.smallest_shard || !lists.can_commit_without(&[id].into()))
        };
        let needs = |it| latest_lists(&[self.world.stored(it)]).is_some_and(needs);
        let leads = |it| self.world.is_latest_leader(it) && !self.leads_ended_log(it);
        self.owners().into_iter().any(|it| leads(it) && needs(it))
    }

    /// Whether a node runs, and replicates from the latest leader of its shard.
    fn is_acknowledging(&self, node: usize) -> bool {
        let store = self.world.stored(node);
        self.world.is_awake(node)
            && store.link.iter().any(|link| link.is_up())
            && store
                .upstream
                .is_some_and(|it| self.world.is_up(it) && self.world.is_latest_leader(it))
    }

    pub fn expect_to_stay_member(&mut self, node: usize) {
        self.wrongly_forgotten.push((node, self.world.now));
    }

    /// Checks that a leader keeps a member that only a deposed primary has forgotten, for as long
    /// as that member stays connected during the ban.
    pub(super) fn check_wrongly_forgotten(&mut self) {
        for (node, at) in std::mem::take(&mut self.wrongly_forgotten) {
            let world = &self.world;
            let store = self.world.stored(node);
            let Some(leader) = store.upstream.filter(|_| self.is_acknowledging(node)) else {
                continue;
            };
            if !world.stored(leader).member.lists(store.me) {
                self.fail(&format!("node {leader} drops the connected member {node}"));
            }
            if world.now.since(at) <= world.settings.blacklist_ttl + NODE_TIMEOUT {
                self.wrongly_forgotten.push((node, at));
            }
        }
    }

    /// Checks what is left of a shard at the moment at which a step takes a node out of it.
    pub(super) fn check_departure(&mut self, node: usize) {
        let Some(had) = self.instances[node].departure else { return };
        let world = &self.world;
        let has_left = |it| world.is_up(it) && world.machine(it).table().me().shard != had.shard;
        if !(world.is_up(node) && world.machine(node).is_departing()) {
            self.instances[node].departure = None;
        }
        if !has_left(node) {
            return;
        }
        // The leaving replica may have another shard ID than its leader, as after it was forgotten.
        let is_serving = |it| world.slot_count(it) > 0 || self.is_acknowledging(it);
        let stays = |it: &usize| !has_left(*it) || (*it != node && is_serving(*it));
        let rest = self.present().into_iter().filter(stays).map(|it| world.stored(it));
        let rest: Vec<_> = rest.filter(|it| it.data.lineage() == had.lineage).collect();
        // No step can foresee that the primary crashes after the poll.
        let has_crashed =
            had.polled_primary.is_some_and(|(it, process)| !world.is_alive(it, process));
        if had.has_keys && rest.is_empty() && !has_crashed {
            self.fail(&format!("node {node} leaves with the last copy of its keys"));
        }
        let Some(lists) = latest_lists(&rest).filter(|_| had.is_intact) else { return };
        let without: BTreeSet<_> =
            rest.iter().filter(|it| it.must_be_intact).map(|it| it.me).collect();
        let me = BTreeSet::from([world.id(node)]);
        let was_needed = lists.has_quorum(&(&without | &me)) && !lists.has_quorum(&without);
        if was_needed || !lists.can_commit_without(&me) {
            self.fail(&format!("node {node} leaves its shard without a quorum"));
        }
    }

    /// Checks that a replica which reports no problem has a link to the primary that it names. The
    /// planner counts such a replica as a copy of that primary's keys.
    pub fn check_status(&self, node: usize, status: &Status) {
        let store = self.world.stored(node);
        let named = status.me.primary.and_then(|id| self.world.find(id));
        let is_linked = store.upstream == named && store.link.iter().any(|link| link.is_up());
        if status.me.is_replica && status.local.link_problem.is_none() && !is_linked {
            self.fail(&format!("node {node} reports a link that it does not have"));
        }
    }

    /// Checks a coordinator's verdict against the status from which it has decided.
    pub fn check_verdict(&self, status: &Status, state: State) {
        if state == State::Ok && status.others.iter().any(|it| it.is_failing) {
            self.fail("the coordinator reports ok with a dead node in its table");
        }
    }
}
