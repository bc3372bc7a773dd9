//! A rolling upgrade from the previous release, and its rollback.
//!
//! `REDPOLL_PREVIOUS_BIN` names that release's binary, which `scripts/check --deep upgrade` builds.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use support::gateway::{self, client};
use support::shards::{field, wait_until_guaranteed};
use support::{StopOnDrop, TestServer, Value, binary, eventually};

use super::changes::push_until;

/// Restarts each node with `program`, while the clients of two other gateways write.
fn switch_all(nodes: &mut [TestServer], program: &str, pushed: &[AtomicI64; 2]) {
    for at in 0..nodes.len() {
        let stop = &AtomicBool::new(false);
        // One gateway has been switched last, and the other one will be next.
        let entries = [(at + nodes.len() - 1) % nodes.len(), (at + 1) % nodes.len()];
        let clients = entries.map(|entry| client(&nodes[entry]));
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(stop);
            let spawn =
                |(name, client)| scope.spawn(move || push_until(stop, client, name, &pushed[name]));
            let writers: Vec<_> = clients.into_iter().enumerate().map(spawn).collect();
            nodes[at].stop();
            nodes[at].set_program(program);
            nodes[at].restart();
            wait_until_guaranteed(nodes);
            let before = pushed.each_ref().map(|count| count.load(Ordering::Relaxed));
            eventually("the writers proceed", || {
                assert!(!writers.iter().any(|it| it.is_finished()), "a writer has failed");
                pushed.iter().zip(before).all(|(count, old)| count.load(Ordering::Relaxed) > old)
            });
        });
    }
}

#[test]
#[ignore = "needs an earlier release"]
fn rolling_upgrade_and_its_rollback_lose_no_request_of_a_gateway_client() {
    let Some(old) = support::previous_binary() else { return };
    let more =
        ["--shutdown-on-sigterm", "failover", "--appendonly", "yes", "--worker-threads", "1"];
    let mut nodes = gateway::shards(2, &more).nodes;
    let pushed = [(); 2].map(|()| AtomicI64::new(0));
    for program in [&old, &binary(), &old] {
        switch_all(&mut nodes, program, &pushed);
    }
    assert!(nodes.iter().all(|node| field(node, "cluster_state") == "ok"));
    println!("{pushed:?} values were pushed, each once and in order");
}

/// A scan that has `NAMES` to find, and gets each page from another gateway.
struct Scan {
    command: &'static str,
    cursor: u64,
    found: BTreeSet<String>,
    pages: usize,
}

const NAMES: usize = 6000;

impl Scan {
    fn new(command: &'static str) -> Scan {
        Scan { command, cursor: 0, found: BTreeSet::new(), pages: 0 }
    }

    /// Asks for at most so many pages. Returns whether the scan has ended, and checks its result.
    fn advance(&mut self, nodes: &[TestServer], pages: usize) -> bool {
        let mut clients: Vec<_> = nodes.iter().map(client).collect();
        for _ in 0..pages {
            let request = format!("{} {} MATCH *:* COUNT 150", self.command, self.cursor);
            let page = clients[self.pages % nodes.len()].run(&request).items();
            self.pages += 1;
            self.cursor = page[0].text().parse().expect("a number");
            self.found.extend(page[1].items().iter().map(Value::text));
            if self.cursor == 0 {
                assert_eq!(self.found.len(), NAMES, "{}", self.command);
                return true;
            }
        }
        false
    }
}

#[test]
#[ignore = "needs an earlier release"]
fn scans_miss_nothing_during_an_upgrade_and_its_rollback() {
    let Some(old) = support::previous_binary() else { return };
    let mut nodes = gateway::shards(2, &["--shutdown-on-sigterm", "failover"]).nodes;
    // Slot 0 has the tag `06S`. Its table is too large for round positions in release 0.7.0.
    let names = (0..NAMES).map(|it| format!("{}:{it}", ["{06S}", "{a}", "key"][it % 3]));
    let names: Vec<_> = names.collect();
    let mut writer = client(&nodes[0]);
    writer.check(&format!(
        "MSET {} 1 => +OK\nSADD set {} => 6000",
        names.join(" 1 "),
        names.join(" ")
    ));
    let commands = ["SCAN", "SSCAN set"];
    for program in [&old, &binary(), &old] {
        if program == &old {
            eventually("every gateway gives compact cursors", || {
                let cursor = |node| client(node).run("SCAN 0 COUNT 3000").items()[0].text();
                nodes.iter().all(|node| cursor(node).len() <= 10)
            });
        }
        for at in 0..nodes.len() {
            let mut scans = commands.map(Scan::new);
            scans.iter_mut().for_each(|scan| assert!(!scan.advance(&nodes, 33)));
            nodes[at].stop();
            nodes[at].set_program(program);
            nodes[at].restart();
            wait_until_guaranteed(&nodes);
            scans.iter_mut().for_each(|scan| assert!(scan.advance(&nodes, 500), "it ends"));
            for node in &nodes {
                assert_eq!(client(node).run("KEYS *:*").items().len(), NAMES);
            }
        }
    }
}
