//! Multi-connection scenarios that run on redis-server and on redpoll. Both must reply the same.
//!
//! `support::scenario` describes their language. They run in lockstep, so none may block.
//! If `REDPOLL_PREVIOUS_BIN` is set, they are also compared with the previous release.

mod caching;
mod invalidation_order;
mod users;

use support::scenario::{Transcript, parse, play_in_lockstep};
use support::{Oracle, TestServer};

use crate::differential::known::Known;

/// Runs the scenarios on a new pair of servers with these directives, and compares the replies.
fn compare(directives: &[&str], stories: &[&str]) {
    compare_with(Oracle::newest(), directives, stories);
}

fn compare_with(oracle: Oracle, directives: &[&str], stories: &[&str]) {
    compare_only_with(oracle, directives, stories);
    if support::has_previous_binary() {
        compare_only_with(Oracle::Previous, directives, stories);
    }
}

fn compare_only_with(oracle: Oracle, directives: &[&str], stories: &[&str]) {
    let Some(reference) = oracle.start(directives) else { return };
    let subject = TestServer::start(directives);
    for story in stories {
        let [ours, theirs] =
            [&subject, &reference].map(|server| run_scenario(oracle, server, story));
        if let Some(difference) = ours.difference(&theirs) {
            panic!("{story}\ncompared with {oracle:?}, {difference}");
        }
    }
}

fn run_scenario(oracle: Oracle, server: &TestServer, story: &str) -> Transcript {
    let mut lines = parse(oracle, story);
    if oracle == Oracle::Previous {
        Known::of(oracle).remove_from(&mut lines);
    }
    play_in_lockstep(oracle, server.port(), &lines)
}
