use std::assert_matches;
use std::collections::BTreeMap;

use super::costs;
use super::inspection::{InspectedNode, Inspection};
use super::plan::{Plan, plan};
use super::progress::{self, Ending, Progress};
use crate::base::{NodeId, Rng, Slot};
use crate::config::shape::Shape;
use crate::tools::client::{Address, FailureKind, Info};
use crate::tools::cluster::settings::Settings;

const DEFAULTS: &str = "autopilot-seeds=a cluster-databases=16 autopilot_state=ok \
    autopilot_shape_source=own maxmemory=1000 node_maxmemory_policy=allkeys-lru";
const CACHE: &str = "profile=cache autopilot-give-up-lost=yes";
const ONE: &str =
    "autopilot-shards=1 autopilot-replicas=2 cluster-single-shard=yes min-replicas-to-ack=1";
const THREE: &str =
    "autopilot-shards=3 autopilot-replicas=1 cluster-single-shard=no min-replicas-to-ack=0";
const DRAINING: &str = "autopilot-shards=1 autopilot-replicas=2 min-replicas-to-ack=1";
const RESIZED: &str = "autopilot_shape_source=shared";
const SHARED_ACKS: &str = "shared_settings=autopilot-shards,min-replicas-to-ack";

/// A node's settings and INFO fields, from `name=value` words of which the last one counts.
fn report(words: &[&str]) -> (Settings, Info) {
    let words = std::iter::once(&DEFAULTS).chain(words).flat_map(|it| it.split_whitespace());
    let pairs: BTreeMap<_, _> = words.filter_map(|word| word.split_once('=')).collect();
    let lines: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}:{value}")).collect();
    (Settings::of(pairs), Info::parse(&lines.join("\r\n")))
}

/// `nodes` equal nodes. The first `shards` have the slots, and the others are their replicas.
fn cluster(shards: usize, nodes: usize, words: &[&str]) -> Inspection {
    let mut rng = Rng::from_seed(1);
    let ids: Vec<NodeId> = (0..nodes).map(|_| NodeId::random(&mut rng)).collect();
    let node = |at: usize| {
        let (settings, info) = report(words);
        InspectedNode {
            id: ids[at],
            address: Address::new("host", 7000 + at as u16),
            primary: (at >= shards).then(|| ids[at % shards]),
            slots: if at < shards { Slot::COUNT / shards } else { 0 },
            has_slot_zero: at == 0,
            is_migrating: false,
            shape: settings.shape(),
            settings,
            info,
        }
    };
    Inspection { nodes: (0..nodes).map(node).collect(), ..Inspection::default() }
}

/// The inspection with another report from its last node.
fn with_last(mut inspection: Inspection, words: &[&str]) -> Inspection {
    let node = inspection.nodes.last_mut().expect("a node");
    (node.settings, node.info) = report(words);
    node.shape = node.settings.shape();
    inspection
}

fn with_silent(mut inspection: Inspection) -> Inspection {
    inspection.silent.push(("host:9".to_owned(), FailureKind::NoReply.because("refused")));
    inspection
}

#[track_caller]
fn planned(inspection: &Inspection, shards: u16, replicas: Option<u16>) -> Plan {
    plan(inspection, shards, replicas).expect("a plan")
}

/// Each stage as its shards, replicas, single shard and acks. Acks that stay in the files are in
/// parentheses, and a stage without an edit begins with "await".
#[track_caller]
fn stages(inspection: &Inspection, shards: u16, replicas: Option<u16>) -> Vec<String> {
    let stages = planned(inspection, shards, replicas).stages.into_iter().map(|stage| {
        let [shards, replicas, single, acks] = stage.shape.directives().map(|it| it.1);
        let acks = if stage.sets_acks { acks } else { format!("({acks})") };
        format!("{}{shards} {replicas} {single} {acks}", if stage.is_edit { "" } else { "await " })
    });
    stages.collect()
}

#[track_caller]
fn assert_refused(
    inspection: &Inspection,
    shards: u16,
    replicas: Option<u16>,
    code: u8,
    text: &str,
) {
    let error = plan(inspection, shards, replicas).expect_err("a refusal");
    assert!(error.to_string().contains(text) && error.exit_code() == code, "{error:?}");
}

fn costs_of(inspection: &Inspection, shards: u16, replicas: Option<u16>) -> String {
    costs::of(inspection, &planned(inspection, shards, replicas)).join("\n")
}

#[test]
fn cache_has_the_guarantee_only_on_one_shard() {
    let one = cluster(1, 9, &[CACHE, ONE]);
    assert_eq!(stages(&one, 3, None), ["3 1 no 0"]);
    assert_eq!(stages(&one, 3, Some(2)), ["3 2 no 0"]);
    assert_eq!(stages(&one, 1, Some(3)), ["1 3 yes 1"]);
    let three = cluster(3, 8, &[CACHE, THREE]);
    assert_eq!(stages(&three, 4, None), ["4 1 no (0)"]);
    assert_eq!(stages(&three, 1, None), ["1 2 no 1", "1 2 yes 1"]);
    let shrunk = cluster(1, 6, &[ONE, RESIZED, SHARED_ACKS]);
    assert_eq!(stages(&shrunk, 3, None), ["3 1 no 0"], "even without the profile");
    let own_acks = cluster(1, 9, &[CACHE, ONE, RESIZED, "min-replicas-to-ack=2"]);
    assert_eq!(stages(&own_acks, 3, None), ["3 1 no 0"], "whatever its acknowledgements");
    let reported = "deployment=single-shard-cache deployment_acks=1 deployment_gives_up_data=1";
    assert_eq!(stages(&cluster(1, 9, &[ONE, reported]), 3, None), ["3 1 no 0"], "INFO decides");
}

#[test]
fn durable_cluster_keeps_its_guarantee_and_replicas() {
    let one = cluster(1, 9, &[ONE]);
    assert_eq!(stages(&one, 2, None), ["2 2 no (1)"]);
    let three = cluster(3, 9, &[CACHE, DRAINING, "autopilot-shards=3"]);
    assert_eq!(stages(&three, 1, None), ["1 2 no (1)", "1 2 yes (1)"]);
    assert_eq!(stages(&cluster(1, 9, &[ONE, RESIZED]), 3, None), ["3 2 no (1)"]);
    let mixed = with_last(one, &[THREE]);
    assert_refused(&mixed, 3, None, 3, "host:7008 has min-replicas-to-ack 0");
}

#[test]
fn same_command_resumes_and_another_reverses() {
    let growing = with_silent(cluster(2, 5, &[CACHE, THREE, RESIZED, SHARED_ACKS]));
    assert_eq!(stages(&growing, 3, None), ["await 3 1 no 0"]);
    let shrinking = cluster(2, 6, &[CACHE, DRAINING, RESIZED, SHARED_ACKS]);
    assert_eq!(stages(&shrinking, 1, None), ["await 1 2 no 1", "1 2 yes 1"]);
    assert_eq!(stages(&shrinking, 3, None), ["3 1 no 0"]);
}

#[test]
fn present_shape_is_an_edit_only_if_a_node_wants_another() {
    let one = cluster(1, 4, &[CACHE, ONE]);
    assert_eq!(stages(&one, 1, None), ["await 1 2 yes 1"]);
    assert_eq!(stages(&with_last(one, &[CACHE, THREE]), 1, None), ["1 2 yes 1"]);
}

#[test]
fn shape_that_cannot_fail_over_or_lacks_nodes_is_refused() {
    let three = cluster(3, 7, &[CACHE, THREE]);
    assert_refused(&three, 2, None, 2, "use one shard, or at least three");
    assert_refused(&three, 1, Some(1), 2, "use --replicas 2 or more");
    assert_refused(&three, 4, None, 2, "has 7 nodes, and needs 8 for 4 shards with 1 replica");
    assert_refused(&cluster(1, 9, &[ONE]), 3, Some(1), 2, "use --replicas 2 or more");
    let bare = cluster(3, 3, &[CACHE, THREE, "autopilot-replicas=0"]);
    assert_refused(&bare, 1, None, 2, "first resize with --shards 3 --replicas 1");
}

#[test]
fn every_node_needs_a_working_autopilot() {
    let three = || cluster(3, 8, &[CACHE, THREE]);
    for (words, code, text) in [
        ("autopilot_state=", 2, "host:7007 has no autopilot"),
        ("autopilot_shape_source=fixed", 2, "helm upgrade"),
        ("autopilot-paused=yes", 3, "paused on host:7007"),
    ] {
        assert_refused(&with_last(three(), &[THREE, words]), 4, None, code, text);
    }
    assert_refused(&with_silent(three()), 4, None, 3, "host:9 does not answer");
    let mut headless = with_silent(three());
    headless.nodes.remove(0);
    assert_refused(&headless, 3, None, 3, "no node that answers has slot 0: host:9");
}

#[test]
fn blocked_autopilot_refuses_a_resize_but_not_a_reversal() {
    let blocked = [THREE, "autopilot_state=blocked autopilot_reason=disk"];
    assert_refused(&cluster(3, 8, &blocked), 4, None, 3, "blocked: disk");
    assert_eq!(stages(&cluster(4, 8, &blocked), 4, None), ["4 1 no (0)"]);
}

#[test]
fn data_that_does_not_fit_is_evicted_or_refused_by_the_policy() {
    let filled = |words: &str| cluster(3, 6, &[CACHE, THREE, "used_memory_startup=100", words]);
    assert!(!costs_of(&filled("used_memory_dataset=300"), 1, None).contains("evicts"));
    assert!(costs_of(&filled("used_memory_dataset=301"), 1, None).contains("evicts about 3 B"));
    for policy in ["noeviction", "volatile-lru"] {
        let holding = |bytes| format!("used_memory_dataset={bytes} node_maxmemory_policy={policy}");
        planned(&filled(&holding(300)), 1, None);
        assert_refused(&filled(&holding(301)), 1, None, 2, "has room for 900 B");
        planned(&filled(&format!("{} maxmemory=0", holding(301))), 1, None);
    }
}

fn queue(bytes: u64, limit: u64) -> String {
    format!("dbstat_db2=used_memory={bytes},limit={limit},policy=noeviction")
}

#[test]
fn protected_database_keeps_its_room() {
    let three = |bytes| cluster(3, 6, &[CACHE, THREE, &queue(bytes, 300)]);
    planned(&three(100), 1, None);
    assert_refused(&three(101), 1, None, 2, "database 2 has the policy noeviction, and would need");
    let mut four = cluster(4, 8, &[CACHE, THREE, "autopilot-shards=4", &queue(0, 300)]);
    four.nodes[1].info = report(&[&queue(250, 300)]).1;
    planned(&four, 3, None);
    let small = with_last(four, &[CACHE, THREE, &queue(0, 249)]);
    assert_refused(&small, 3, None, 2, "would need 250 B on a shard, but its limit on host:7007");
    let full = || cluster(1, 6, &[CACHE, ONE, &queue(320, 300)]);
    assert!(costs_of(&full(), 3, None).contains("Database 2 (noeviction) loses its guarantee"));
    assert_refused(&with_last(full(), &[CACHE, THREE]), 3, None, 2, "host:7005 would evict");
}

#[test]
fn every_node_must_serve_the_databases_that_have_keys() {
    let using = |db: &str| cluster(1, 9, &[ONE, "cluster-databases=4", db]);
    planned(&using("db3=keys=1"), 3, None);
    assert_refused(&using("db4=keys=1"), 3, None, 2, "raise cluster-databases to 5");
    planned(&using("db4=keys=1"), 1, Some(3));
}

#[test]
fn costs_name_only_what_the_change_gives_up() {
    let growth = costs_of(&cluster(1, 6, &[CACHE, ONE]), 3, None);
    for text in ["10922 slots", "within a slot", "can then undo", "No primary can", "overrides"] {
        assert!(growth.contains(text), "{text}: {growth}");
    }
    assert!(!growth.contains("loss of one node"));
    assert!(!costs_of(&cluster(1, 9, &[ONE]), 3, None).contains("undo"));
    let three = cluster(3, 8, &[CACHE, THREE, RESIZED]);
    let plain = "4096 slots move with their keys, while the cluster keeps serving.";
    assert_eq!(costs_of(&three, 4, None), plain);
    assert!(costs_of(&three, 1, None).contains("waits for a replica"));
    assert!(costs_of(&three, 3, Some(0)).starts_with("The loss of one node can then"));
}

#[test]
fn resize_is_done_when_all_nodes_agree_and_the_slots_have_moved() {
    let shape = Shape { shards: 3, replicas: 1, is_single_shard: false, acks: 0 };
    let three = || cluster(3, 6, &[THREE]);
    let mut done = three();
    done.nodes[0].info = Info::parse(
        "autopilot_state:ok\r\nautopilot_surplus:a:1 b:2\r\n\
         autopilot_risks:the loss of host a can stop the cache",
    );
    let risks = Some("the loss of host a can stop the cache".to_owned());
    let ending = Ending { surplus: vec!["a:1".to_owned(), "b:2".to_owned()], risks };
    assert_eq!(progress::of(&done, shape), Progress::Done(ending));
    for inspection in [
        with_silent(three()),
        with_last(three(), &[ONE]),
        with_last(three(), &[THREE, "autopilot_state=working"]),
        cluster(4, 8, &[THREE]),
    ] {
        assert_matches!(progress::of(&inspection, shape), Progress::Pending(_), "{inspection:?}");
    }
    assert_matches!(progress::of(&cluster(3, 6, &[ONE]), shape), Progress::Superseded(_));
}

#[test]
fn only_a_migration_counts_as_progress_without_a_change() {
    for is_migrating in [false, true] {
        let mut inspection = cluster(3, 6, &[THREE]);
        inspection.nodes[0].is_migrating = is_migrating;
        let before = progress::fingerprint(&inspection);
        inspection.at += 1;
        assert_eq!(progress::fingerprint(&inspection) != before, is_migrating);
    }
}
