//! Multi-connection scenarios that run on redis-server and on redpoll. Both must reply the same.
//!
//! `support::scenario` describes their language. They run in lockstep, so none may block.

mod caching;
mod invalidation_order;
mod users;

use support::scenario::{Transcript, parse, play_in_lockstep};
use support::{Oracle, TestServer};

/// Runs the scenarios on a new pair of servers with these directives, and compares the replies.
fn compare(directives: &[&str], stories: &[&str]) {
    compare_with(Oracle::newest(), directives, stories);
}

fn compare_with(oracle: Oracle, directives: &[&str], stories: &[&str]) {
    let Some(reference) = oracle.start(directives) else { return };
    let subject = TestServer::start(directives);
    for story in stories {
        let [ours, theirs] =
            [&subject, &reference].map(|server| run_scenario(oracle, server, story));
        if let Some(difference) = ours.difference(&theirs) {
            panic!("{story}\n{difference}");
        }
    }
}

fn run_scenario(oracle: Oracle, server: &TestServer, story: &str) -> Transcript {
    play_in_lockstep(oracle, server.port(), &parse(oracle, story))
}
