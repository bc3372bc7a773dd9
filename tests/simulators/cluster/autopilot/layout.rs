//! The planner on constructed layouts: shards on one host, spreading, warnings and stalling nodes.

use std::collections::{BTreeMap, BTreeSet};

use protocols::base::{Millis, Rng, Slot};
use protocols::cluster::autopilot::{Decision, Order, Pilot, State, Status, Step, Timeouts};

use super::planning::{nodes, poll_of};

const TIMEOUTS: Timeouts =
    Timeouts { replace_after: Millis::from_secs(3600), node_timeout: Millis(2000) };

/// A cache whose nodes take each step at once.
struct Cache {
    nodes: Vec<Status>,
    pilot: Pilot,
}

impl Cache {
    /// Each word is a shard with its primary first, and each letter is the host of one node.
    fn new(layout: &str) -> Cache {
        let shards: Vec<_> = layout.split(' ').collect();
        let mut nodes = nodes(shards.len() as u16, shards[0].len() as u16 - 1);
        for (number, shard) in nodes.chunks_mut(shards[0].len()).enumerate() {
            let bound = |number: usize| (Slot::COUNT * number / shards.len()) as u16;
            shard[0].me.slots = vec![(bound(number), bound(number + 1) - 1)];
            let primary = shard[0].me.id;
            for (node, host) in shard.iter_mut().zip(shards[number].chars()) {
                node.me.is_replica = node.me.id != primary;
                node.me.primary = node.me.is_replica.then_some(primary);
                node.local.host = host.to_string().replace('-', "");
                node.local.uptime = u64::MAX;
                node.local.gives_up_lost = true;
                node.local.has_node_majority = true;
            }
        }
        Cache { nodes, pilot: Pilot::default() }
    }

    fn with(mut self, change: impl Fn(&mut Status)) -> Cache {
        self.nodes.iter_mut().for_each(change);
        self
    }

    /// Puts the hosts into `zones` zones in turn.
    fn in_zones(self, zones: u8) -> Cache {
        self.with(|node| {
            node.me.zone = ((node.local.host.as_bytes()[0] - b'a') % zones).to_string()
        })
    }

    fn stalling(self, hosts: &str) -> Cache {
        self.with(|node| node.local.is_stalling = hosts.contains(&node.local.host))
    }

    /// A round of the coordinator.
    fn round(&mut self, now: u64) -> Decision {
        let me = self.nodes.iter().find_map(Status::coordinator).expect("an owner of slot 0").id;
        self.pilot.decide(Millis(now), me, &poll_of(&self.nodes), TIMEOUTS)
    }

    /// The first round of the node at `index`.
    fn round_of(&self, index: usize) -> Decision {
        Pilot::default().decide(Millis(1), self.nodes[index].me.id, &poll_of(&self.nodes), TIMEOUTS)
    }

    fn take(&mut self, Order { to, step, .. }: Order) {
        let at = self.nodes.iter().position(|node| node.me.id == to).expect("a node");
        match step {
            Step::Replicate(primary) => self.nodes[at].me.primary = Some(primary),
            Step::Failover => {
                let old = self.nodes[at].me.primary.expect("a replica");
                let mut slots = Vec::new();
                for node in self.nodes.iter_mut().map(|it| &mut it.me) {
                    if node.primary.unwrap_or(node.id) == old {
                        slots.append(&mut node.slots);
                        node.is_replica = node.id != to;
                        node.primary = node.is_replica.then_some(to);
                    }
                }
                self.nodes[at].me.slots = slots;
            }
            step => panic!("unexpected {step:?}"),
        }
    }

    /// Takes steps until two rounds have had none, and returns their number.
    fn settle(&mut self) -> usize {
        let (mut steps, mut idle, mut now) = (0, 0, 0);
        while idle < 2 {
            now += 400_000;
            idle += 1;
            if let Some(order) = self.round(now).order {
                self.take(order);
                (steps, idle) = (steps + 1, 0);
                assert!(steps < 20, "the steps do not end");
            }
        }
        assert_eq!(self.round(now).verdict.state, State::Ok);
        steps
    }

    /// The hosts of each shard's nodes, with the primary's first.
    fn shards(&self) -> Vec<Vec<&str>> {
        let primaries = self.nodes.iter().filter(|node| !node.me.is_replica);
        let hosts = |primary: &Status| -> Vec<&str> {
            let is_member = |it: &&Status| it.me.primary.unwrap_or(it.me.id) == primary.me.id;
            let mut members: Vec<_> = self.nodes.iter().filter(is_member).collect();
            members.sort_by_key(|it| it.me.is_replica);
            members.into_iter().map(|it| it.local.host.as_str()).collect()
        };
        primaries.map(hosts).collect()
    }
}

/// How often the most frequent of these hosts occurs.
fn fullest<'a>(hosts: impl Iterator<Item = &'a str>) -> usize {
    let mut counts = BTreeMap::new();
    hosts.for_each(|host| *counts.entry(host).or_insert(0) += 1);
    counts.into_values().max().expect("a host")
}

/// The fewest primaries on the fullest host that any choice of primaries gives.
fn best_spread(shards: &[Vec<&str>]) -> usize {
    let choices = shards.iter().fold(vec![Vec::new()], |starts: Vec<Vec<&str>>, shard| {
        starts
            .iter()
            .flat_map(|start| shard.iter().map(|it| [&start[..], &[*it]].concat()))
            .collect()
    });
    choices.into_iter().map(|hosts| fullest(hosts.into_iter())).min().expect("a choice")
}

#[test]
fn no_shard_stays_on_one_host_if_another_layout_is_possible() {
    let mut rng = Rng::from_seed(1);
    let mut repaired = 0;
    for _ in 0..600 {
        let (shards, size) = [(3, 2), (3, 2), (4, 2), (3, 3)][rng.index(4)];
        let hosts = 2 + rng.index(4);
        let mut word =
            || String::from_iter((0..size).map(|_| char::from(b'a' + rng.index(hosts) as u8)));
        let layout = Vec::from_iter((0..shards).map(|_| word())).join(" ");
        let zones = 1 + rng.index(3) as u8;
        let mut cache = Cache::new(&layout).in_zones(zones);
        let confined = |cache: &Cache| {
            cache.shards().iter().filter(|it| it.iter().all(|host| *host == it[0])).count()
        };
        let before = confined(&cache);
        cache.settle();
        let after = cache.shards();
        let case = format!("{layout} in {zones} zones became {after:?}");
        // Each shard needs a node outside the fullest host.
        let elsewhere = shards * size - fullest(after.iter().flatten().copied());
        assert_eq!(confined(&cache), shards.saturating_sub(elsewhere), "{case}");
        assert!(after.iter().all(|shard| shard.len() == size), "{case}");
        if BTreeSet::from_iter(cache.nodes.iter().map(|it| &it.me.zone)).len() < 3 {
            assert_eq!(fullest(after.iter().map(|it| it[0])), best_spread(&after), "{case}");
        }
        repaired += before - confined(&cache);
    }
    assert!(repaired > 100, "{repaired}");
}

#[test]
fn new_cluster_in_one_zone_needs_no_repair_on_three_equal_hosts() {
    for layout in ["aa bb cc", "ab ab cc", "ab ca bc", "cb ba ac", "ac cb ab"] {
        let mut cache = Cache::new(layout).in_zones(1).with(|node| {
            (node.me.is_replica, node.me.primary, node.me.slots) = (false, None, Vec::new());
        });
        cache.nodes[0].me.slots = vec![(0, 0)];
        for now in 0..3 {
            let order = cache.round(now).order.expect("a step");
            cache.nodes.iter_mut().for_each(|it| it.me.is_replica |= it.me.id == order.to);
            cache.take(order);
        }
        let shards = cache.shards();
        assert!(shards.iter().all(|it| it.len() == 2 && it[0] != it[1]), "{layout}: {shards:?}");
        assert_eq!(fullest(shards.iter().map(|it| it[0])), 1, "{layout}: {shards:?}");
    }
}

/// Asserts the state in which the coordinator waits for `wait` milliseconds before its first step.
#[track_caller]
fn assert_waits(mut cache: Cache, state: State, wait: u64) -> Cache {
    for now in [0, wait - 1] {
        let decision = cache.round(now);
        assert_eq!((decision.verdict.state, decision.order), (state, None), "at {now}");
    }
    let order = cache.round(wait).order.expect("a step");
    cache.take(order);
    cache
}

#[test]
fn shard_gives_its_replica_away_only_after_half_a_minute_without_restarts() {
    assert_waits(Cache::new("aa bc cb"), State::Working, 30_000);
    let mut restarted = Cache::new("aa bc cb");
    restarted.nodes[5].local.uptime = 29_999;
    assert_eq!((restarted.round(0).order, restarted.round(60_000).order), (None, None));
}

#[test]
fn replica_goes_to_a_shard_whose_primary_is_in_another_zone() {
    let cache = assert_waits(Cache::new("aa cb bc").in_zones(2), State::Working, 30_000);
    assert_eq!(cache.shards(), [vec!["a"], vec!["c", "b"], vec!["b", "a", "c"]]);
}

#[test]
fn shards_with_the_guarantee_or_unknown_hosts_keep_their_replicas() {
    assert_eq!(Cache::new("-- -- --").settle(), 0);
    assert_eq!(Cache::new("aa b- c-").settle(), 0);
    let mut durable = Cache::new("aaa bcd cdb");
    let ids: BTreeSet<_> = durable.nodes.iter().map(|it| it.me.id).collect();
    durable = durable.with(|node| {
        node.local.gives_up_lost = false;
        node.membership.get_or_insert_default().members.clone_from(&ids);
    });
    assert_eq!(durable.settle(), 0);
    let reason = durable.round(0).verdict.reason();
    assert!(reason.ends_with("(but node-0 and all its replicas are on host a)"), "{reason}");
}

#[test]
fn spreading_waits_five_minutes_if_a_takeover_could_replace_any_host() {
    assert_waits(Cache::new("ab ac bc").in_zones(3), State::Ok, 300_000);
    assert_waits(Cache::new("ab ac bc").in_zones(1), State::Ok, 300_000);
    // Host a has all primaries, or half of the nodes, or a node lacks the node majority rule.
    assert_waits(Cache::new("ab ac ad"), State::Working, 8000);
    assert_waits(Cache::new("ab ac ba"), State::Working, 8000);
    let mut mixed = Cache::new("ab ac bc");
    mixed.nodes[5].local.has_node_majority = false;
    assert_waits(mixed, State::Working, 8000);
}

#[test]
fn only_the_first_failover_of_a_series_waits_five_minutes() {
    let mut cache = assert_waits(Cache::new("ab ac ab ac bc cb"), State::Ok, 300_000);
    assert_eq!(cache.round(300_001).order, None);
    assert!(cache.round(308_001).order.is_some());
}

#[test]
fn critical_host_is_named_in_every_state_and_on_every_node() {
    let warning = "the loss of host a can stop the cache";
    let lacks_majority = |node: &mut Status| node.local.has_node_majority = false;
    let mut cache = Cache::new("ab ac bc").with(lacks_majority);
    cache.nodes[5].local.link_problem = Some("it is not in sync".to_owned());
    let verdict = cache.round(0).verdict;
    assert_eq!(verdict.state, State::Working);
    assert!(verdict.reason().ends_with(&format!("(meanwhile, {warning})")), "{}", verdict.reason());
    cache.nodes[0].local.verdict = verdict.clone();
    assert_eq!(cache.round_of(3).verdict.reason(), verdict.reason());
    cache.nodes[0].local.verdict.state = State::Ok;
    let own = cache.round_of(5).verdict.reason();
    assert!(own.starts_with("this node does not have") && own.contains(warning), "{own}");

    let mut cache = Cache::new("ab ac bc").with(lacks_majority);
    cache.nodes[5].me.is_failing = true;
    let verdict = cache.round(0).verdict;
    assert!(verdict.state == State::Waiting && verdict.reason().contains(warning), "{verdict:?}");
}

#[test]
fn with_the_node_majority_a_host_is_critical_with_half_of_the_nodes_or_all_primaries() {
    for (layout, is_named) in
        [("ab ac bc", false), ("ab ca ba", true), ("ab ac ab bc cb", false), ("ab ac ad", true)]
    {
        let reason = Cache::new(layout).round(0).verdict.reason();
        assert_eq!(reason.contains("loss of host a can stop"), is_named, "{layout}: {reason}");
    }
    assert!(Cache::new("abc abc abc").round(0).verdict.reason().contains("loss of host a"));
}

#[test]
fn host_that_is_critical_without_the_surplus_nodes_is_named_before_they_stop() {
    for (layout, is_named) in [("ab ba ab cd", true), ("ab bc ca dd", false)] {
        let shrink = |node: &mut Status| node.local.shape.iter_mut().for_each(|it| it.shards = 3);
        let reason = Cache::new(layout).with(shrink).round(0).verdict.reason();
        let warning = "without the surplus nodes, the loss of host a or host b can stop the cache";
        assert_eq!(reason.contains(warning), is_named, "{layout}: {reason}");
    }
}

#[test]
fn stalling_primary_promotes_its_steady_replica_and_gets_no_primary_back() {
    let mut cache = Cache::new("ab bc ca").stalling("b");
    let decision = cache.round_of(2);
    assert!(decision.steps_aside && cache.round_of(1).steps_aside);
    assert!(!cache.round_of(0).steps_aside && cache.round_of(1).order.is_none());
    let order = decision.order.expect("a step");
    assert_eq!((order.to, &order.step), (cache.nodes[3].me.id, &Step::Failover));
    cache.take(order);
    assert_eq!(cache.settle(), 0);
    assert_eq!(cache.stalling("").settle(), 1);
}

#[test]
fn stalling_primary_keeps_its_slots_without_a_steady_replica_in_sync() {
    let confined = Cache::new("ac bb ca").stalling("b").round_of(2);
    assert!(confined.steps_aside && confined.order.is_none());
    let mut cache = Cache::new("ab bc ca").stalling("b");
    cache.nodes[3].local.link_problem = Some("it is not in sync".to_owned());
    assert_eq!(cache.round_of(2).order, None);
}

#[test]
fn node_steps_aside_only_while_most_nodes_are_steady() {
    let acts = |cache: Cache| {
        let decision = cache.round_of(2);
        assert_eq!(decision.steps_aside, decision.order.is_some());
        decision.steps_aside
    };
    let cache = || Cache::new("ab bc da").stalling("b");
    assert!(acts(cache()));
    assert!(!acts(cache().stalling("bd")), "half of the nodes stall");
    assert!(!acts(cache().with(|node| node.local.is_paused = node.local.host == "d")));
    assert!(!acts(cache().with(|node| node.me.is_failing = node.local.host == "d")));
}
