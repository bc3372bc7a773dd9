//! Planned changes: failovers, shutdowns and slot migrations.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use support::gateway::{self, client};
use support::shards::{SINGLE, wait_until_guaranteed};
use support::{Client, StopOnDrop, Value, eventually};

use super::containment::next_after_invalidations;
use super::{SLOT_A, fail_over, move_slots, number, send, wait_for};

/// Pushes a counter to two lists of one slot. Each reply is a list's length, so it shows any gap,
/// repeat or reordering.
pub fn push_until(stop: &AtomicBool, mut client: Client, name: usize, pushed: &AtomicI64) {
    while !stop.load(Ordering::Relaxed) {
        let from = pushed.load(Ordering::Relaxed) + 1;
        let mut lines = String::new();
        for n in from..from + 20 {
            let plain = format!("RPUSH {{a}}{name} {n}\nLLEN {{a}}{name}");
            writeln!(lines, "{plain}\nMULTI\nRPUSH {{a}}-{name} {n}\nEXEC").expect("a string");
        }
        send(&mut client, &lines);
        for n in from..from + 20 {
            let replies = [(); 5].map(|()| client.read().expect("a reply").to_string()).join(" ");
            assert_eq!(replies, format!("(integer) {n} (integer) {n} +OK +QUEUED [(integer) {n}]"));
        }
        pushed.fetch_add(20, Ordering::Relaxed);
    }
}

/// Runs `changes` while the clients push. `changes` receives a function that waits until each
/// client has made progress.
fn under_writes(clients: [Client; 2], changes: impl FnOnce(&dyn Fn())) {
    let stop = &AtomicBool::new(false);
    let counts = &[(); 2].map(|()| AtomicI64::new(0));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(stop);
        let spawn = |(at, client)| scope.spawn(move || push_until(stop, client, at, &counts[at]));
        let writers: Vec<_> = clients.into_iter().enumerate().map(spawn).collect();
        let progress = || {
            for (writer, count) in writers.iter().zip(counts) {
                let before = count.load(Ordering::Relaxed);
                eventually("the writer proceeds", || {
                    assert!(!writer.is_finished(), "the writer has failed");
                    count.load(Ordering::Relaxed) > before
                });
            }
        };
        progress();
        changes(&progress);
        progress();
    });
}

#[test]
#[ignore = "slow"]
fn failovers_and_shutdowns_only_delay_a_pipeline() {
    let more = ["--linearizable-reads", "yes", "--shutdown-on-sigterm", "failover"];
    let mut nodes = gateway::shards(1, &[SINGLE, &more].concat()).nodes;
    under_writes([client(&nodes[0]), client(&nodes[1])], |progress| {
        for next in [1, 0, 2] {
            fail_over(&nodes[next]);
            progress();
            wait_until_guaranteed(&nodes);
        }
        nodes[2].stop();
    });
}

#[test]
#[ignore = "slow"]
fn migrations_only_delay_a_pipeline_and_a_blocked_client() {
    let nodes = gateway::primaries(&[]).nodes;
    let mut blocked = client(&nodes[1]);
    send(&mut blocked, "BRPOP {a}queue 0");
    wait_for(&nodes[2], "blocked_clients", 1);
    under_writes([client(&nodes[0]), client(&nodes[1])], |progress| {
        for (to, protocol) in [(0, "classic"), (1, "atomic"), (2, "classic"), (0, "atomic")] {
            move_slots(SLOT_A, &nodes[to], protocol);
            progress();
        }
    });
    client(&nodes[2]).check("LPUSH {a}queue job => 1");
    blocked.check("=> job");
}

#[test]
fn halt_keeps_the_order_in_a_half_moved_slot() {
    let nodes = gateway::primaries(&[]).nodes;
    let [target, _, source] = [0, 1, 2].map(|at| nodes[at].client().run("CLUSTER MYID").text());
    nodes[0].client().check(&format!("CLUSTER SETSLOT {SLOT_A} IMPORTING {source} => +OK"));
    let mut own = nodes[2].client();
    own.check(&format!("SET a 1 => +OK\nCLUSTER SETSLOT {SLOT_A} MIGRATING {target} => +OK"));
    // The source refuses the MGET, and then halts the session: it refuses the following SET too,
    // which would otherwise run before the MGET is retried.
    let mut waiting = client(&nodes[1]);
    send(&mut waiting, "SET {a}new 2\nMGET a {a}new\nSET a 3");
    waiting.check("=> +OK");
    wait_for(&nodes[1], "gateway_waiting_clients", 1);
    own.check(&format!("GET a => 1\nMIGRATE 127.0.0.1 {} a 0 60000 => +OK", nodes[0].port()));
    waiting.check("=> [\"1\", \"2\"]\n=> +OK\nGET a => 3");
    // The target flushes again after the source has.
    own.check("CLIENT PAUSE 3600000 WRITE => +OK");
    send(&mut waiting, "FLUSHALL");
    wait_for(&nodes[2], "blocked_clients", 1);
    let mut importing = nodes[0].client();
    eventually("the target has flushed", || importing.run("DBSIZE").int() == 0);
    importing.check("ASKING => +OK\nSET {a}late 1 => +OK");
    own.check("CLIENT UNPAUSE => +OK");
    waiting.check("=> +OK");
    importing.check("DBSIZE => 0");
}

#[test]
fn no_client_is_left_in_silence_by_a_failover() {
    let nodes = gateway::shards(1, &[SINGLE, &["--notify-keyspace-events", "EA"]].concat()).nodes;
    let mut writer = client(&nodes[2]);
    writer.check("SELECT 3 => +OK\nSET k v => +OK\nWAIT 2 0 => 2\nSET k w => +OK");
    // The clients use the gateways of the old primary, of the new one and of a replica.
    let each = |script: &str, last: &str| {
        [0, 1, 2].map(|at| {
            let mut client = client(&nodes[at]);
            client.check(&format!("SELECT 3 => +OK\n{script}"));
            send(&mut client, last);
            client
        })
    };
    let poppers = each("", "BRPOP queue other 0");
    let readers = each("", "XREAD BLOCK 0 STREAMS stream $");
    let watchers = each("WATCH k => +OK\nMULTI => +OK\nDEL k => +QUEUED", "");
    let closing = [each("SUBSCRIBE news => 1", ""), each("PSUBSCRIBE __key* => 1", "")];
    let trackers = each("HELLO 3 => proto\nCLIENT TRACKING on => +OK\nGET k => w", "");
    let leaving = each("", "BRPOP abandoned 0");
    wait_for(&nodes[0], "blocked_clients", 9);
    drop(leaving);
    wait_for(&nodes[0], "blocked_clients", 6);
    fail_over(&nodes[1]);
    writer.check("XADD stream 5-1 f v => 5-1\nLPUSH queue job job job => 3\nWAIT 2 0 => 1");
    // Only a new write ends that limit.
    writer.check("WAIT 2 0 => 1\nGET k => w\nWAIT 2 0 => 1");
    writer.check("LPUSH abandoned x => 1\nLLEN abandoned => 1\nWAIT 2 0 => 2");
    for (clients, script) in [(poppers, "=> job"), (readers, "=> 5-1"), (watchers, "EXEC => null")]
    {
        for mut client in clients {
            client.check(script);
            client.check("GET k => w");
        }
    }
    assert!(closing.into_iter().flatten().all(|mut client| client.is_closed_after_draining()));
    assert_eq!(number(&nodes[2], "gateway_closed_primary_changed"), 2);
    for mut tracker in trackers {
        tracker.check(r#"=> ["invalidate", (null)]"#);
        send(&mut tracker, "GET k");
        assert_eq!(next_after_invalidations(&mut tracker).text(), "w");
    }
}

#[test]
fn blocking_timeout_that_is_not_confirmed_is_retried() {
    let more = ["--linearizable-reads", "yes", "--gateway-timeout", "3600000"];
    let nodes = gateway::shards(1, &more).nodes;
    nodes[0].client().check("CONFIG SET min-replicas-ack-timeout 600 => +OK");
    nodes[1..].iter().for_each(support::TestServer::pause);
    let mut client = client(&nodes[0]);
    send(&mut client, "BLPOP queue 0.01");
    eventually("it is retried", || number(&nodes[0], "gateway_retries") > 0);
    nodes[1..].iter().for_each(support::TestServer::resume);
    client.check("=> (null array)");
}

#[test]
fn wait_that_a_failover_interrupts_reports_the_replicas_that_each_write_needed() {
    let nodes = gateway::shards(1, SINGLE).nodes;
    let mut clients = [client(&nodes[0]), client(&nodes[1])];
    nodes[2].pause();
    for client in &mut clients {
        client.check("SET k v => +OK");
        send(client, "WAIT 2 0");
    }
    wait_for(&nodes[0], "blocked_clients", 2);
    nodes[1].client().check("CLUSTER FAILOVER => +OK");
    eventually("it is demoted", || support::shards::field(&nodes[0], "role") == "slave");
    nodes[2].resume();
    clients.iter_mut().for_each(|client| client.check("=> (integer) 1\nGET k => v"));
}

#[test]
fn scan_finds_every_key_while_slots_move_and_gateways_alternate() {
    let nodes = gateway::primaries(&[]).nodes;
    let mut clients: Vec<_> = nodes.iter().map(client).collect();
    let keys: BTreeSet<_> = (0..300).flat_map(|n| [format!("{n}"), format!("{{a}}{n}")]).collect();
    let pairs = keys.iter().flat_map(|key| [key, "v"]);
    assert!(clients[0].call(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()).is_ok());
    let mut found = BTreeSet::new();
    let mut cursor = "0".to_owned();
    // Unvisited slots move to a visited node, and the slot of `a` moves twice while it is scanned.
    let mut moves = vec![(500, SLOT_A, 0, "atomic"), (400, SLOT_A, 1, "classic")];
    moves.push((150, "12000-13000", 0, "atomic"));
    for page in 0.. {
        let reply = clients[page % 3].call(&["SCAN", &cursor]).items();
        found.extend(reply[1].items().iter().map(Value::text));
        cursor = reply[0].text();
        assert!(cursor.parse::<u64>().is_ok_and(|it| it < 1 << 31));
        if cursor == "0" {
            break;
        }
        if let Some((_, range, to, protocol)) = moves.pop_if(|next| found.len() > next.0) {
            move_slots(range, &nodes[to], protocol);
        }
    }
    assert!(moves.is_empty());
    assert_eq!(found, keys);
}

#[test]
fn scan_of_a_collection_finds_every_element_across_a_failover() {
    const COUNT: usize = 2000;
    let nodes = gateway::shards(1, SINGLE).nodes;
    let mut client = client(&nodes[2]);
    let numbers: Vec<_> = (0..COUNT).map(|it| it.to_string()).collect();
    let pairs = numbers.iter().map(|it| format!("{it} {it}")).collect::<Vec<_>>().join(" ");
    client
        .check(&format!("SADD s {pairs} => 2000\nHSET h {pairs} => 2000\nZADD z {pairs} => 2000"));
    let mut scans =
        ["SSCAN s", "HSCAN h", "ZSCAN z"].map(|it| (it, "0".to_owned(), BTreeSet::new()));
    let mut next_page = |(scan, cursor, found): &mut (&str, String, BTreeSet<String>)| {
        let page = client.run(&format!("{scan} {cursor} COUNT {}", COUNT / 2)).items();
        *cursor = page[0].text();
        assert!(cursor.parse::<u64>().expect("a number") < 1 << 31);
        found.extend(page[1].items().iter().map(Value::text));
    };
    scans.iter_mut().for_each(&mut next_page);
    fail_over(&nodes[1]);
    for scan in &mut scans {
        assert_ne!(scan.1, "0");
        while scan.1 != "0" {
            next_page(scan);
        }
        assert_eq!(scan.2.len(), COUNT, "{}", scan.0);
    }
}
