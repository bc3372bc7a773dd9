//! The requests of the differential test, with the previous release as the oracle.

use support::{Oracle, TestServer, expect_ok};

use crate::differential::metadata::expect_none;
use crate::differential::pair::Pair;
use crate::differential::scripts::{self, listed_scripts, random, scripting_commands};
use crate::differential::{Limits, SCRIPTS_ENOUGH, explore, number_of, report, stories, waiting};

/// Two clusters of one node each, which has all slots.
fn start_clusters(oracle: Oracle) -> Option<Pair> {
    let directives = ["--cluster-enabled", "yes"];
    let pair = Pair::of(oracle, oracle.start(&directives)?, TestServer::start(&directives));
    for node in [&pair.reference, &pair.subject] {
        expect_ok(node, "CLUSTER ADDSLOTSRANGE 0 16383");
        support::wait_until_up(&[node]);
    }
    Some(pair)
}

pub fn compare_generated(pair: &mut Pair, limits: Limits) -> u64 {
    let (scripts, findings) = explore(pair, number_of("REDPOLL_DIFF_SEED").unwrap_or(1), limits);
    assert!(findings.is_empty(), "{}", report(&findings));
    scripts
}

#[test]
#[ignore = "needs an earlier release"]
fn generated_scripts_have_equal_replies() {
    let Some(mut pair) = Pair::start_with(Oracle::Previous) else { return };
    let wanted = Limits::wanted();
    let limits = Limits { scripts: wanted.scripts.max(SCRIPTS_ENOUGH), ..wanted };
    let scripts = compare_generated(&mut pair, limits);
    let mut never = pair.coverage.never(&pair.names);
    // It needs the ID of an existing entry, so `requests.txt` has its valid calls.
    never.retain(|name| name != "xidmprecord");
    assert!(scripts < SCRIPTS_ENOUGH || never.is_empty(), "never accepted: {never:?}");
}

#[test]
#[ignore = "needs an earlier release"]
fn generated_scripts_have_equal_replies_in_clusters() {
    let Some(mut pair) = start_clusters(Oracle::Previous) else { return };
    compare_generated(&mut pair, Limits { in_cluster: true, ..Limits::wanted() });
}

#[test]
#[ignore = "needs an earlier release"]
fn commands_that_are_not_generated_have_equal_replies() {
    let requests = scripts::requests(include_str!("requests.txt"), Oracle::Previous);
    expect_none("standalone", &scripts::compare(Pair::start_with, Oracle::Previous, &requests));
    expect_none("cluster", &scripts::compare(start_clusters, Oracle::Previous, &requests));
}

#[test]
#[ignore = "needs an earlier release"]
fn scenarios_have_equal_replies() {
    support::run_alone();
    if support::previous_binary().is_some() {
        stories::compare(Oracle::Previous, &[Pair::start_with]);
    }
}

#[test]
#[ignore = "needs an earlier release"]
fn blocked_clients_get_equal_replies() {
    let Some(pair) = Pair::start_with(Oracle::Previous) else { return };
    waiting::compare(&pair, waiting::LISTS);
    waiting::compare(&pair, waiting::RUN_AGAIN);
}

#[test]
#[ignore = "needs an earlier release"]
fn lua_scripts_and_scripting_commands_have_equal_replies() {
    let mut lists = vec![random::scripts()];
    for dialect in [Oracle::Redis70, Oracle::Redis88] {
        lists.extend([listed_scripts(dialect), scripting_commands(dialect)]);
    }
    let compare = |list: &Vec<_>| scripts::compare(Pair::start_with, Oracle::Previous, list);
    expect_none("scripts", &Vec::from_iter(lists.iter().flat_map(compare)));
}

#[test]
#[ignore = "needs an earlier release"]
fn commands_called_from_scripts_have_equal_replies() {
    scripts::compare_calls(Pair::start_with(Oracle::Previous), 12);
}
