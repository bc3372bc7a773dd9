//! Tests of the findings that depend on where the nodes run, and on the rule in force.

use super::super::settings::Settings;
use super::super::status::{Named, Status};
use super::*;
use crate::tools::client::{FailureKind, Node, Silent, member};

const CACHE: &str = "autopilot-seeds=a autopilot-give-up-lost=yes min-replicas-to-ack=0 save= \
    autopilot-shards=3 autopilot-replicas=1";

/// A cache with further `settings`. Each word of `layout` is a shard, with its primary first, and
/// each letter is the host of one node. A node with `!` does not answer. The nodes after a `+` have
/// no shard with slots. `zone_of` gives a host's zone.
fn cluster(layout: &str, settings: &str, zone_of: fn(char) -> char) -> (Topology, Statuses) {
    let mut topology = Topology::default();
    let mut statuses = Statuses::new();
    for (slot, word) in layout.split(' ').enumerate() {
        let primary = topology.all_members().count() + 1;
        let slots = if word.starts_with('+') { String::new() } else { slot.to_string() };
        for (number, host) in (primary..).zip(word.trim_start_matches('+').chars()) {
            let role = match number == primary {
                true => format!("master - 0 0 1 connected {slots}"),
                false => format!("slave {primary:040} 0 0 1 connected"),
            };
            let line = format!("{number:040} h:{number}@1 myself,{role}");
            let me = member::parse(&line).expect("a line").remove(0);
            if host == '!' {
                topology.silent.push(Silent { seen: me, why: FailureKind::NoReply.because("") });
                continue;
            }
            let zone = zone_of(host);
            let own = format!("autopilot-host={host} availability-zone={zone}");
            statuses.insert(me.id, status(&format!("{CACHE} {own} {settings}")));
            topology.nodes.push(Node { me, others: Vec::new() });
        }
    }
    (topology, statuses)
}

fn status(settings: &str) -> Status {
    let pairs = settings.split_whitespace().map(|pair| pair.split_once('=').expect("a pair"));
    Status {
        info: Ok(Info::parse("autopilot_state:ok\r\nmaster_link_status:up")),
        settings: Ok(Settings::of(pairs)),
        users: Ok(Named::new()),
        functions: Ok(Named::new()),
        migrations: Ok(Vec::new()),
    }
}

fn findings(layout: &str, settings: &str) -> Vec<Finding> {
    let (topology, statuses) = cluster(layout, settings, |host| host);
    examine_all(&topology, &statuses)
}

/// The findings about zones and hosts, without their consequences.
fn risks(layout: &str, settings: &str, zone_of: fn(char) -> char) -> Vec<String> {
    let (topology, statuses) = cluster(layout, settings, zone_of);
    let found = examine_all(&topology, &statuses).into_iter().map(|finding| finding.what);
    let found = found.filter(|what| what.contains("zone") || what.contains("host"));
    found.map(|what| what.split(": ").next().expect("a part").replace('"', "")).collect()
}

/// The remedy for the silent node with this number.
fn remedy(layout: &str, settings: &str, node: usize) -> String {
    let is_about_it = |finding: &Finding| {
        finding.what.starts_with(&format!("h:{node}")) && finding.what.contains("does not answer")
    };
    findings(layout, settings).into_iter().find(is_about_it).expect("a finding").remedy.to_string()
}

#[test]
fn node_majority_makes_a_host_critical_only_with_half_of_the_nodes_or_all_primaries() {
    let risks = |layout, settings: &str| risks(layout, settings, |host| host);
    assert_eq!(risks("ab ac bc", ""), [""; 0]);
    assert_eq!(risks("ab ac bc ca", ""), [""; 0]);
    assert_eq!(risks("ab ac ba", ""), ["host a has 3 of the 6 running nodes"]);
    assert_eq!(risks("abc abc abc", ""), ["host a has all 3 primaries"]);
    for obstacle in ["appendonly=yes", "save=1", "autopilot-paused=yes"] {
        let found = risks("ab ac bc", obstacle);
        assert_eq!(found, ["host a has 2 of the 3 primaries"], "{obstacle}");
    }
}

#[test]
fn host_is_critical_for_a_cache_on_one_shard_with_more_nodes_than_a_write_needs_replicas() {
    let risks = |layout| risks(layout, "cluster-single-shard=yes min-replicas-to-ack=1", |it| it);
    assert_eq!(risks("abc"), [""; 0]);
    assert_eq!(risks("abb"), ["host b has 2 of the 3 running nodes"]);
}

#[test]
fn critical_host_is_reported_while_surplus_nodes_are_stopped() {
    assert_eq!(risks("ab ac ba +!!", "", |host| host), ["host a has 3 of the 6 running nodes"]);
}

#[test]
fn shard_is_reported_once_for_its_host_or_else_for_its_zone() {
    let on_host = ["h:1 and all its replicas are on host a"];
    assert_eq!(risks("aa bc cb", "", |host| host), on_host);
    assert_eq!(risks("aa bc cb", "", |_| 'z'), on_host);
    assert_eq!(risks("ab bc ca", "", |_| 'z'), [""; 0]);
    assert_eq!(risks("aa! bc cb", "", |_| 'z'), [""; 0]);
    assert_eq!(
        risks("ab bc ca", "", |host| if host == 'c' { 'y' } else { 'x' }),
        ["h:1 and all its replicas are in zone x", "zone x has 4 of the 6 running nodes"]
    );
}

#[test]
fn no_remedy_starts_the_surplus_nodes_of_a_cache() {
    for layout in ["ab bc ca +!!", "ab! bc! ca", "ab bc ca +!!!!!!", "ab bc c +a +!"] {
        let found = findings(layout, "");
        assert!(
            found.iter().any(|it| it.remedy.to_string().contains("will forget it")),
            "{layout}"
        );
        assert!(
            found.iter().all(|it| !it.remedy.to_string().contains("start")),
            "{layout}: {found:?}"
        );
    }
    assert!(remedy("ab bc c! +!", "", 7).contains("needs only some"));
    assert!(remedy("ab bc c!", "", 6).starts_with("start it"));
    assert!(remedy("ab bc ca +!", "autopilot-give-up-lost=no", 7).starts_with("start it"));
    assert!(remedy("ab bc ca +!", "autopilot-shards=4", 7).starts_with("start it"));
}

#[test]
fn operator_is_told_to_wait_only_if_the_cache_promotes_the_replica() {
    for (layout, settings, expected) in [
        ("!b bc c!", "", "wait"),
        ("!b !c bc", "", "wait"),
        ("!b !c bc cb", "", "wait"),
        ("!b !c bc", "autopilot-paused=yes", "--takeover"),
        ("!b !c b!", "", "--takeover"),
        ("!bc !bc !bc", "", "--takeover"),
        ("!! bc cb", "", "the autopilot gives it the slots"),
        ("!! bc cb +a", "", "without the keys"),
    ] {
        let remedy = remedy(layout, settings, 1);
        assert!(remedy.contains(expected), "{layout} {settings}: {remedy}");
    }
}

#[test]
fn operator_is_told_to_wait_before_the_peers_have_noticed_the_failure() {
    let (mut topology, statuses) = cluster("!b !c bc", "", |host| host);
    topology.nodes[0].others.push(topology.silent[0].seen.clone());
    assert!(topology.is_reached(topology.silent[0].seen.id));
    let mut found = examine_all(&topology, &statuses).into_iter();
    let remedy = found.find(|it| it.what.contains("does not answer")).expect("a finding").remedy;
    assert_eq!(remedy, Remedy::AwaitFailover);
}

#[test]
fn node_minority_is_reported_if_fewer_than_half_of_the_nodes_have_most_but_not_all_primaries() {
    let is_reported = |layout, settings| {
        findings(layout, settings).iter().any(|it| it.what.contains("needs half of them"))
    };
    assert!(is_reported("!! b! c!", ""));
    assert!(remedy("!! b! c!", "", 1).contains("--give-up-lost"));
    assert!(!is_reported("!! b! c!", "appendonly=yes"));
    assert!(!is_reported("!! bc c!", ""));
    assert!(!is_reported("a!! b!! c!!", ""));
}

const DURABLE: &str = "autopilot-seeds= autopilot-host= availability-zone= min-replicas-to-ack=";

/// A cluster with `min-replicas-to-ack`. Each shard lists all its nodes as members, and the first
/// also lists the nodes after a `+`, as it does a primary that it has replaced.
fn durable(layout: &str, acks: usize) -> (Topology, Statuses) {
    let (topology, mut statuses) = cluster(layout, &format!("{DURABLE}{acks}"), |host| host);
    let first = topology.all_members().filter(|it| !it.slots.is_empty()).map(|it| it.id).min();
    let shard_of = |node: &Member| {
        topology.primary_of(node.id).filter(|it| !it.slots.is_empty()).map(|it| it.id).or(first)
    };
    for me in topology.nodes.iter().map(|node| &node.me) {
        let members = topology.all_members().filter(|it| shard_of(it) == shard_of(me));
        let members: Vec<_> = members.map(|it| it.id.to_string()).collect();
        let fields = format!(
            "master_link_status:up shard_promise:kept shard_whole:1 shard_acks_needed:{acks} \
             shard_members:{}",
            members.join(",")
        );
        let status = statuses.get_mut(&me.id).expect("a status");
        status.info = Ok(Info::parse(&fields.replace(' ', "\n")));
    }
    (topology, statuses)
}

/// The kinds of the findings about the losses that the cluster would not survive.
fn weaknesses((topology, statuses): &(Topology, Statuses)) -> Vec<Kind> {
    let evidence = Evidence::new(topology, statuses);
    let found = redundancy::examine(&evidence).into_iter().chain(zones::examine(&evidence));
    found.map(|finding| finding.kind).collect()
}

fn without_settings((topology, mut statuses): (Topology, Statuses)) -> (Topology, Statuses) {
    for status in statuses.values_mut() {
        status.settings = Err(FailureKind::Denied.because("NOPERM"));
    }
    (topology, statuses)
}

#[test]
fn shards_with_their_own_votes_are_judged_by_their_members_with_or_without_settings() {
    for (layout, acks, expected) in [
        ("abc", 1, None),
        ("ab +!", 1, Some(Kind::NextLoss)),
        ("ab!", 1, Some(Kind::NextLoss)),
        ("ab", 1, Some(Kind::FewMembers)),
        ("abc abc", 1, None),
        ("ab abc +!", 1, Some(Kind::NextLoss)),
        ("abc abc ab", 1, Some(Kind::FewMembers)),
        ("abc", 2, Some(Kind::FewMembers)),
        ("abcd", 2, None),
        ("abcd +!", 2, None),
        ("abc! +!", 2, Some(Kind::NextLoss)),
        ("abcd!", 1, Some(Kind::NextLoss)),
    ] {
        let cluster = durable(layout, acks);
        assert_eq!(weaknesses(&cluster), Vec::from_iter(expected), "{layout} {acks}");
        let hardened = without_settings(cluster);
        assert_eq!(weaknesses(&hardened), Vec::from_iter(expected), "{layout} {acks}");
    }
}

#[test]
fn one_node_without_the_guarantee_leaves_a_single_shard_without_a_majority() {
    let (topology, mut statuses) = durable("abc", 1);
    statuses.insert(topology.nodes[2].me.id, status(""));
    let found = redundancy::examine(&Evidence::new(&topology, &statuses));
    assert_eq!(found[0].kind, Kind::FewShards);
    assert!(found[0].remedy.to_string().ends_with("min-replicas-to-ack on h:3"), "{found:?}");
}

#[test]
fn failover_is_not_checked_if_the_autopilot_may_be_that_of_a_cache() {
    let cache = |layout| without_settings(cluster(layout, "", |host| host));
    assert_eq!(weaknesses(&cache("ab bc")), [Kind::NotChecked]);
    let (topology, statuses) = cache("!b !c bc");
    let found = silent::examine(&Evidence::new(&topology, &statuses));
    assert_eq!(found[0].remedy, Remedy::TakeOverUnlessReplaced);

    let (topology, mut statuses) = cache("ab bc");
    statuses.values_mut().for_each(|status| status.info = Ok(Info::default()));
    assert_eq!(weaknesses(&(topology, statuses)), [Kind::FewShards]);
}

#[test]
fn cache_is_told_of_its_next_loss_only_if_too_few_nodes_would_be_left() {
    let is_told = |layout| findings(layout, "").iter().any(|it| it.kind == Kind::NextLoss);
    assert!(!is_told("ab b! c!"));
    assert!(is_told("a! b! c!"));
}

#[test]
fn replica_that_may_not_fail_over_is_no_successor() {
    let barred = |layout| {
        let (mut topology, statuses) = cluster(layout, "", |host| host);
        let replica = topology.nodes.iter_mut().find(|it| it.me.is_replica).expect("a replica");
        replica.me.may_fail_over = false;
        (topology, statuses)
    };
    assert_eq!(weaknesses(&barred("ab bc ca")), [Kind::NoReplica]);
    assert_eq!(weaknesses(&barred("abc bca cab")), []);
    let (topology, statuses) = barred("!b bc ca");
    assert_eq!(silent::examine(&Evidence::new(&topology, &statuses))[0].remedy, Remedy::Promote);
}

#[test]
fn forced_failover_is_allowed_if_the_shard_has_its_own_votes() {
    let is_allowed = |(topology, statuses): (Topology, Statuses)| {
        super::super::failover::check_majority(&topology, &statuses, &topology.silent[0].seen)
            .is_ok()
    };
    assert!(is_allowed(durable("!bc", 1)));
    assert!(is_allowed(durable("!bc abc", 1)));
    assert!(!is_allowed(durable("!b", 1)));
    assert!(!is_allowed(cluster("!bc", "autopilot-seeds=", |host| host)));
}

#[test]
fn stopped_primary_is_called_isolated_only_if_its_members_could_replace_it() {
    for (layout, state, expected) in
        [("a!!", "fail", true), ("a!!", "ok", false), ("ab!", "fail", false)]
    {
        let (topology, mut statuses) = durable(layout, 1);
        let status = statuses.get_mut(&topology.nodes[0].me.id).expect("a status");
        status.info = Ok(Info::parse(&format!("cluster_state:{state}")));
        let found = silent::examine(&Evidence::new(&topology, &statuses));
        let is_isolated = found.iter().any(|it| it.kind == Kind::IsolatedPrimary);
        assert_eq!(is_isolated, expected, "{layout} {state}");
    }
}
