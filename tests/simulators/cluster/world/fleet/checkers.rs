//! The autopilot's checkers. They read the nodes' tables and logs, and share no code with it.

use std::collections::BTreeSet;

use protocols::base::{Millis, NodeId, ReplId, Slot};
use protocols::cluster::autopilot::{State, Status, Step};
use protocols::shard::JointMembership;

use super::{Fleet, Hazards};
use crate::cluster::world::NODE_TIMEOUT;
use crate::shared::store::{Store, has_lost_quorum};
use crate::shared::{Deployment, POLL, Timing};

/// The time within which a healed fleet must have its shape.
const SETTLES_WITHIN: Millis = Millis::from_secs(90);
/// A fleet that has lost a shard must be `blocked` for this long.
const BLOCKED_FOR: Millis = Millis::from_secs(5);

/// The time after which an operator attends to a fleet that is `blocked` without a loss.
const OPERATOR_AFTER: Millis = Millis::from_secs(40);

/// The longest time from the start of a poll to the step that it yields.
const STEP_AGE_MAX: Millis = Millis::from_secs(10);

/// What a node had when it was told to leave a shard with slots.
#[derive(Clone, Copy)]
pub(super) struct Departure {
    shard: Option<ReplId>,
    lineage: Option<u64>,
    has_keys: bool,
    /// Another node had a copy when it answered the poll. No step can foresee that copy's loss.
    had_polled_copy: bool,
    is_intact: bool,
}

/// The member lists in the most advanced of these logs, if the guarantee is on there.
fn latest_lists<'a>(stores: &[&'a Store]) -> Option<&'a JointMembership> {
    let entries = stores.iter().filter_map(|it| Some((it.data.membership()?, it.end())));
    let (entry, _) = entries.max_by_key(|(entry, end)| (entry.term, *end))?;
    Some(&entry.lists).filter(|lists| !lists.is_off())
}

/// The safety checks, which must hold under any faults.
impl Fleet {
    pub(super) fn fail(&self, what: &str) -> ! {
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
                local.verdict.reason
            );
        }
        self.world.fail(&report)
    }

    fn serves_slots(&self, node: usize) -> bool {
        let table = self.world.machine(node).table();
        table.primary_of(table.me()).slot_count > 0
    }

    /// Whether `node` knows an owner of slots, other than a `founder` that has lost its own.
    fn knows_rival(&self, node: usize, founder: usize) -> bool {
        let is_rival = |id| id != self.world.id(founder) || self.knows_slots(founder);
        self.world.nodes[node].view.as_ref().is_some_and(|view| {
            Slot::all().filter_map(|slot| view.owner(slot)).any(|it| is_rival(view.node(it).id))
        })
    }

    /// Checks a step that a node is about to take. `polled` has the lineages of the other nodes'
    /// logs, as they were when those nodes answered the poll that yielded the step.
    pub(super) fn check_step(&mut self, node: usize, step: &Step, polled: &[Option<u64>]) {
        let table = self.world.machine(node).table();
        let store = self.world.stored(node);
        match step {
            Step::Found if self.present().into_iter().any(|it| self.knows_rival(it, node)) => {
                self.fail(&format!("node {node} founds a second cluster"))
            }
            // Either there was no cluster, or all its disks are lost.
            Step::Found => self.world.plane.clients.history.forget(),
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
                    Some(member) => self.wrongly_forgotten.push((member, self.world.now)),
                    None => {
                        self.fail(&format!("node {node} forgets a member, and so shrinks a quorum"))
                    }
                }
            }
            Step::GiveUp { slots } => {
                let is_lost =
                    |slot: Slot| slots.iter().any(|it| (it.0..=it.1).contains(&slot.number()));
                let has_keys = |it: &usize| {
                    let table = self.world.machine(*it).table();
                    let own =
                        self.world.key_slots(*it).intersection(&table.primary_of(table.me()).slots);
                    own.iter().any(is_lost)
                };
                let reached =
                    self.world.running().into_iter().filter(|it| self.is_steady_peer(node, *it));
                if let Some(holder) = reached.into_iter().find(has_keys) {
                    self.fail(&format!("node {node} gives up keys that node {holder} has"));
                }
            }
            Step::Replicate(_) | Step::Leave => {
                self.hosts[node].departure = self.serves_slots(node).then(|| Departure {
                    had_polled_copy: polled.contains(&store.data.lineage()),
                    shard: table.me().shard,
                    lineage: store.data.lineage(),
                    has_keys: !store.data.keys.is_empty(),
                    is_intact: store.must_be_intact,
                });
            }
            _ => {}
        }
    }

    /// Whether a node has been reachable from `from` for longer than a poll and its step may take.
    fn is_steady_peer(&self, from: usize, node: usize) -> bool {
        let world = &self.world;
        let since = self.hosts[node].driver.started.max(world.nodes[node].paused_until);
        world.faults.downtime_max == Millis::ZERO
            && world.now.since(since.max(self.healed_at)) > STEP_AGE_MAX
            && world.can_pass(from, node)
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
        self.owners().into_iter().any(|it| self.world.is_latest_leader(it) && needs(it))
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
        let Some(had) = self.hosts[node].departure else { return };
        let world = &self.world;
        let has_left = |it| world.is_up(it) && world.machine(it).table().me().shard != had.shard;
        if !(world.is_up(node) && world.machine(node).is_departing()) {
            self.hosts[node].departure = None;
        }
        if !has_left(node) {
            return;
        }
        // A replica that was forgotten for a while may not have learned its primary's shard ID.
        let stays = |it: &usize| !has_left(*it) || (*it != node && world.slot_count(*it) > 0);
        let rest = self.present().into_iter().filter(stays).map(|it| world.stored(it));
        let rest: Vec<_> = rest.filter(|it| it.data.lineage() == had.lineage).collect();
        if had.has_keys && rest.is_empty() && !had.had_polled_copy {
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

    /// Checks a coordinator's verdict against the status from which it has decided.
    pub fn check_verdict(&self, status: &Status, state: State) {
        if state == State::Ok && status.others.iter().any(|it| it.is_failing) {
            self.fail("the coordinator reports ok with a dead node in its table");
        }
    }
}

/// The progress checks, which apply after the faults have ended.
impl Fleet {
    /// Ends the faults. Returns true once the fleet has its shape, and false if it has lost a shard
    /// and says so.
    pub fn settle(&mut self) -> bool {
        self.world.heal();
        self.hazards = Hazards::default();
        self.world.plane.timing = Timing::QUICK;
        let healed_at = self.world.now;
        let mut unblocked_at = self.world.now;
        self.healed_at = healed_at;
        while let Some(flaw) = self.flaw() {
            let loss = self.is_blocked().then(|| self.loss()).flatten();
            match loss {
                Some(loss) if self.world.now.since(unblocked_at) > BLOCKED_FOR => {
                    self.world.note(format!("fleet: blocked, {loss}"));
                    self.count(&format!("blocked, {loss}"));
                    return false;
                }
                Some(_) => {}
                None if self.world.now.since(healed_at) > OPERATOR_AFTER
                    && self.lacks_empty_node() =>
                {
                    self.count("empty node started");
                    self.add();
                }
                None if self.is_blocked() && self.world.now.since(healed_at) > OPERATOR_AFTER => {
                    unblocked_at = self.world.now;
                    self.delete_stray_keys();
                }
                None => unblocked_at = self.world.now,
            }
            if self.world.now.since(healed_at) > SETTLES_WITHIN {
                let verdict = self.coordinator.map(|it| it.0).filter(|it| self.world.is_up(*it));
                let verdict = verdict.map(|it| self.status(it).local.verdict.reason);
                self.fail(&format!("no progress: {flaw}; loss: {:?}; {verdict:?}", self.loss()));
            }
            self.run(Millis(200));
        }
        self.smallest_shard = self.shape.shard_size();
        true
    }

    /// Fills a primary's disk. Fails unless a replica takes over and all nodes report the disk.
    pub fn check_full_disk(&mut self, primary: usize) {
        self.set_disk_full(primary, true);
        let since = self.world.now;
        while self.owners().contains(&primary) || !self.is_blocked() {
            if self.world.now.since(since) > SETTLES_WITHIN {
                self.fail("a primary with a full disk stays, or the nodes do not report the disk");
            }
            self.run(Millis(200));
        }
        self.set_disk_full(primary, false);
    }

    /// Whether some choice of a kept node in each shard would put fewer primaries into the fullest
    /// zone.
    fn could_spread(&self, kept: &[usize]) -> bool {
        let zone = |node: usize| self.hosts[node].name % self.setup.zones;
        let fullest = |zones: &[usize]| {
            zones.iter().map(|one| zones.iter().filter(|other| *other == one).count()).max()
        };
        let mut choices = vec![Vec::new()];
        for owner in self.owners() {
            let mut nodes = self.world.replicas_of(owner);
            nodes.retain(|node| kept.contains(node));
            nodes.push(owner);
            let extend = |start: &Vec<usize>| -> Vec<Vec<usize>> {
                nodes.iter().map(|node| [&start[..], &[zone(*node)]].concat()).collect()
            };
            choices = choices.iter().flat_map(extend).collect();
        }
        let present = fullest(&Vec::from_iter(self.owners().into_iter().map(zone)));
        choices.iter().any(|zones| fullest(zones) < present)
    }

    fn reports(&self, node: usize, state: State) -> bool {
        let host = &self.hosts[node];
        host.driver.verdict(host.shape).is_some_and(|it| it.state == state)
    }

    /// Whether a cache has lost a shard while it shrinks, so that its other shards need all nodes.
    fn lacks_empty_node(&self) -> bool {
        let world = &self.world;
        let owners = self.owners();
        let sizes =
            owners.iter().map(|it| self.shape.shard_size().min(1 + world.replicas_of(*it).len()));
        self.setup.is_cache()
            && owners.iter().map(|it| world.slot_count(*it)).sum::<usize>() < Slot::COUNT
            && sizes.sum::<usize>() == self.present().len()
    }

    fn is_blocked(&self) -> bool {
        self.present()
            .into_iter()
            .all(|it| self.world.is_up(it) && self.reports(it, State::Blocked))
    }

    /// How the cluster differs from its desired shape, if it does.
    fn flaw(&self) -> Option<&'static str> {
        let world = &self.world;
        let nodes = self.present();
        let owners = self.owners();
        let kept = &nodes[..self.shape.nodes().min(nodes.len())];
        let share = Slot::COUNT / usize::from(self.shape.shards);
        let is_complete = |owner: &usize| {
            let replicas = world.replicas_of(*owner).into_iter().filter(|it| kept.contains(it));
            kept.contains(owner) && replicas.count() == usize::from(self.shape.replicas)
        };
        let is_connected = |node: &usize| {
            let ip_of = |id| world.find(id).map(|it| &world.nodes[it].ip);
            let mut others = self.status(*node).others.into_iter();
            others.all(|it| it.is_connected && !it.is_failing && ip_of(it.id) == Some(&it.ip))
        };
        let functions = |node| self.status(node).local.functions;
        let is_weak = |node: &usize| match world.stored(*node) {
            store if self.setup.acks > 0 => store.problem().is_some(),
            store => store.upstream.is_some() && !store.link.iter().any(|link| link.is_up()),
        };
        Some(if !world.knows_all() || !world.agree() || !nodes.iter().all(is_connected) {
            "the tables differ, or have a lost node"
        } else if owners.len() != usize::from(self.shape.shards) || !owners.iter().all(is_complete)
        {
            "the shards have the wrong nodes"
        } else if owners.iter().map(|it| world.slot_count(*it)).sum::<usize>() != Slot::COUNT
            || owners.iter().any(|it| world.slot_count(*it).abs_diff(share) * 50 > share)
        {
            "the slots are uneven"
        } else if nodes.iter().filter(|it| self.serves_slots(**it)).any(is_weak) {
            "a shard is not healthy"
        } else if self.could_spread(kept) {
            "the primaries are not spread over the zones"
        } else if owners.iter().any(|it| functions(*it) != functions(owners[0])) {
            "a shard lacks the functions"
        } else if !self.commands.is_empty() || !owners.iter().all(|it| world.takes_writes(*it)) {
            "a command is on its way, or a primary does not serve"
        } else if nodes.iter().any(|it| world.stored(*it).is_shutting_down) {
            "a node shuts down"
        } else if nodes.iter().any(|it| world.machine(*it).is_in_manual_failover()) {
            "a manual failover is running"
        } else if !nodes.iter().all(|node| self.hosts[*node].driver.is_asleep()) {
            "a poll from before may be open"
        } else if !nodes.iter().all(|node| self.reports(*node, State::Ok)) {
            "a node does not report ok"
        } else {
            return None;
        })
    }

    /// What the faults have destroyed, if the manual lets the cluster wait for an operator.
    pub fn loss(&self) -> Option<&'static str> {
        if self.setup.is_cache() {
            return self.has_lost_majority().then_some("most primaries lost, and not replaced");
        }
        let world = &self.world;
        let gone = (0..world.nodes.len()).filter(|it| world.nodes[*it].is_retired);
        let gone: BTreeSet<NodeId> = gone.map(|it| world.stored(it).me).collect();
        let tables = world.running().into_iter().map(|it| world.machine(it).table());
        let voters = tables.flat_map(|it| it.iter()).filter(|it| it.slot_count > 0);
        let voters: BTreeSet<NodeId> = voters.map(|it| it.id).collect();
        // A shard whose log has slots, or must decide a transfer, counts like one that claims them.
        let logs = || (0..world.nodes.len()).filter_map(|it| world.stored(it).member.slot_state());
        let is_awaited =
            |id| logs().flat_map(|it| it.releases.values()).any(|it| it.target_log == Some(id));
        let has_slots = |node: &usize| {
            let log = world.stored(*node).member.slot_state();
            voters.contains(&world.stored(*node).me)
                || log.is_some_and(|it| !it.is_drained() || is_awaited(it.id))
        };
        let cannot_elect = |node: usize| {
            let shard = world.shard_of(node).into_iter().filter(|it| world.is_up(*it));
            let mut shard: Vec<_> = shard.map(|it| world.stored(it)).collect();
            // The other members may have ended the group, and begun another on the same log.
            let group = |store: &Store| store.member.final_hard_state().group.active();
            let own = group(world.stored(node));
            shard.retain(|store| own.zip(group(store)).is_none_or(|(own, other)| own == other));
            let awaits_lost_candidate = |store: &&Store| {
                let vote = store.member.final_hard_state().voted_term;
                let logged = store.data.membership().map_or(0, |it| it.term.generation);
                vote.is_some_and(|it| it.generation > logged && gone.contains(&it.leader))
            };
            world.stored(node).member.requires_quorum()
                && (has_lost_quorum(&shard) || shard.iter().all(awaits_lost_candidate))
        };
        let loss = (0..world.nodes.len()).filter(has_slots).find_map(|node| {
            let own = world.stored(node);
            let shard = world.shard_of(node).into_iter().filter(|it| world.is_up(*it));
            let shard: Vec<_> = shard.map(|it| world.stored(it)).collect();
            let is_orphaned = gone.contains(&own.me) && voters.contains(&own.me);
            let lacks_majority = 2 * (&voters & &gone).len() >= voters.len();
            match latest_lists(&shard) {
                _ if shard.iter().all(|it| it.data.lineage() != own.data.lineage()) => {
                    (is_orphaned || self.setup.acks > 0).then_some("all copies lost")
                }
                Some(lists) if !lists.can_commit_without(&gone) => Some("write quorum lost"),
                _ if self.setup.acks > 0 && has_lost_quorum(&shard) => Some("election quorum lost"),
                None if is_orphaned && lacks_majority => Some("most primaries lost"),
                _ => None,
            }
        });
        loss.or(world
            .running()
            .into_iter()
            .any(cannot_elect)
            .then_some("empty shard's quorum lost"))
    }

    /// Whether a node knows of no majority of primaries that run or have a namesake. A partition
    /// looks the same, so even a cache waits for an operator.
    fn has_lost_majority(&self) -> bool {
        let world = &self.world;
        // A node may be lost before any other has learned its latest address.
        let is_address_known = |old: usize| {
            let entry = |node| world.machine(node).table().get(world.stored(old).me);
            let mut entries = world.running().into_iter().filter_map(entry);
            entries.any(|it| it.gossip.address.ip == world.nodes[old].ip)
        };
        let is_namesake = |old: usize, new: usize| match self.setup.has_hostnames {
            _ if old == new => true,
            true => self.hosts[old].name == self.hosts[new].name,
            false => world.nodes[old].ip == world.nodes[new].ip && is_address_known(old),
        };
        let is_present = |id| {
            let old = world.find(id);
            world.running().into_iter().any(|new| old.is_some_and(|old| is_namesake(old, new)))
        };
        world.running().into_iter().any(|node| {
            let voters = || world.machine(node).table().iter().filter(|it| it.slot_count > 0);
            voters().any(|it| !is_present(it.id))
                && 2 * voters().filter(|it| is_present(it.id)).count() <= voters().count()
        })
    }

    /// Fails if a node sends a command in its next rounds, or if a key is not served.
    pub fn check_rest(&mut self) {
        let sent = self.sent;
        let since = self.world.now;
        self.world.plane.clients.rate = 1.0;
        self.hosts.iter_mut().for_each(|host| host.driver.rounds = 0);
        while self.present().into_iter().any(|node| self.hosts[node].driver.rounds < 3)
            || !self.world.plane.clients.unserved(since).is_empty()
        {
            self.hosts.iter_mut().for_each(|host| host.driver.wake());
            self.run(Millis(30 * POLL.0));
            if self.sent > sent {
                self.fail("a cluster in its desired shape gets a command");
            }
            if self.world.now.since(since) > Millis::from_secs(10) {
                self.fail("a cluster in its desired shape does not serve all keys");
            }
        }
    }
}
