//! The memory account: clients' buffers keep to the container's limit, on every path of a request.

use std::fs;

use support::shards::info_number;
use support::{Client, TestServer, Value, encode, eventually, gateway};
use tempfile::TempDir;

use super::MIB;

/// The room that an empty node gets below its limit.
const ROOM: u64 = 56 * MIB;
const VALUE_LEN: usize = 1_000_000;
/// Together, their values have twice the size of the room.
const CLIENTS: usize = 120;

/// Three primaries under one limit. The first has the keys with the tag `{b}`, and all channels.
struct Cache {
    nodes: Vec<TestServer>,
    cgroup: TempDir,
    limit: u64,
}

impl Cache {
    fn start() -> Cache {
        let cgroup = tempfile::tempdir().expect("a directory");
        let dir = cgroup.path().display().to_string();
        let directives =
            ["--cgroup-dir", &dir, "--worker-threads", "2", "--cluster-node-timeout", "15000"];
        let nodes = gateway::primaries(&directives).nodes;
        let limit = nodes[0].resident_bytes() + ROOM;
        fs::write(cgroup.path().join("memory.max"), limit.to_string()).expect("written");
        let mut client = gateway::client(&nodes[0]);
        for key in ["{b}value", "{a}value"] {
            assert!(client.call(&["SET", key, &value()]).is_ok());
        }
        for key in ["{a}small", "{b}small", "{c}small"] {
            assert!(client.call(&["SET", key, &value()[..16_000]]).is_ok());
        }
        assert_eq!(client.call(&["RPUSH", "{b}list", &value()]), Value::Int(1));
        for node in &nodes {
            eventually("it has the limit", || info_number(node, "cgroup_memory_limit") == limit);
            eventually("its budget is on", || info_number(node, "memory_budget_used") > 0);
        }
        Cache { nodes, cgroup, limit }
    }

    /// The first primary's own port, its gateway, and another node's gateway.
    fn ports(&self) -> [u16; 3] {
        [self.nodes[0].port(), gateway::port(&self.nodes[0]), gateway::port(&self.nodes[1])]
    }

    fn total(&self, field: &str) -> u64 {
        self.nodes.iter().map(|node| info_number(node, field)).sum()
    }

    fn expect_closure(&self, node: usize, rule: &str) {
        eventually(rule, || self.nodes[node].log().contains(&format!("rule={rule}")));
        assert!(info_number(&self.nodes[node], "memory_budget_closed_clients") > 0);
    }

    #[track_caller]
    fn check_peaks(&self, case: &str) {
        for (index, peak) in self.nodes.iter().map(TestServer::peak_resident_bytes).enumerate() {
            assert!(
                peak <= self.limit,
                "{case}: node {index} has reached {peak} of {}",
                self.limit
            );
        }
    }
}

/// A value in which a lost or repeated piece shows.
fn value() -> String {
    (0..VALUE_LEN / 1000).map(|piece| format!("{piece:1000}")).collect::<Vec<_>>().concat()
}

fn ok() -> Value {
    Value::Simple("OK".into())
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.as_bytes().to_vec())
}

fn connect(port: u16, count: usize) -> Vec<Client> {
    (0..count).map(|_| Client::connect(port)).collect()
}

/// Has all clients send `requests` and read `replies`, side by side.
fn exchange(clients: &mut [Client], requests: &[u8], replies: &[Value]) {
    std::thread::scope(|scope| {
        for client in clients {
            scope.spawn(move || {
                client.send(requests).expect("sent");
                replies.iter().for_each(|reply| assert!(client.read().expect("a reply") == *reply));
            });
        }
    });
}

/// The bytes that the kernel holds for the clients of a port.
fn unsent_in_sockets(port: u16) -> u64 {
    let table = fs::read_to_string("/proc/net/tcp").expect("the table of sockets");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[1].ends_with(&format!(":{port:04X}")))
        .map(|row| u64::from_str_radix(&row[4][..8], 16).expect("a length"))
        .sum()
}

#[test]
#[ignore = "slow"]
fn prompt_readers_of_large_replies_are_delayed_and_not_closed() {
    let cache = Cache::start();
    let piece = bulk(&value()[..16_000]);
    let value = bulk(&value());
    for (path, port) in cache.ports().into_iter().enumerate() {
        let other = if path == 0 { "{b}value" } else { "{a}value" };
        let small = if path == 0 { "{b}small" } else { "{c}small" };
        let many = [vec!["MGET"], ["{b}small", small].repeat(32)].concat();
        for (request, reply) in [
            (&many[..], Value::Array(vec![piece.clone(); 64])),
            (&["GET", "{b}value"], value.clone()),
            (&["LRANGE", "{b}list", "0", "-1"], Value::Array(vec![value.clone()])),
            (&["MGET", "{b}value", other], Value::Array(vec![value.clone(); 2])),
        ] {
            let mut clients = connect(port, CLIENTS);
            clients.iter_mut().for_each(|client| client.send(&encode(request)).expect("sent"));
            exchange(&mut clients, b"", &[reply]);
            cache.check_peaks(&format!("{request:?} on path {path}"));
        }
    }
}

#[test]
#[ignore = "slow"]
fn nodes_do_not_wait_for_each_others_room() {
    let cache = Cache::start();
    let pieces = |count| Value::Array(vec![bulk(&value()[..16_000]); count]);
    let mget = |keys: &[&str]| encode(&[vec!["MGET"], keys.repeat(64)].concat());
    let keys = ["{b}small", "{c}small", "{a}small"];
    let half = &value()[..VALUE_LEN / 2];
    for case in ["merged", "before writes", "pipelined", "split"] {
        // Each gateway's clients use both other nodes, in both orders.
        std::thread::scope(|scope| {
            for (at, node) in cache.nodes.iter().enumerate() {
                for order in [[1, 2], [2, 1]] {
                    let keys = order.map(|offset| keys[(at + offset) % keys.len()]);
                    let (requests, replies) = match case {
                        "merged" => (mget(&keys), vec![pieces(128)]),
                        "before writes" => {
                            let pair = [mget(&keys), encode(&["SET", "{b}written", "v"])].concat();
                            (pair.repeat(2), vec![pieces(128), ok(), pieces(128), ok()])
                        }
                        "pipelined" => (keys.map(|key| mget(&[key])).concat(), vec![pieces(64); 2]),
                        _ => (encode(&["MSET", keys[0], half, keys[1], half]), vec![ok()]),
                    };
                    // More pipelines than the quota has room for can form a cycle.
                    let count = if case == "pipelined" { CLIENTS / 16 } else { CLIENTS / 4 };
                    let mut clients = connect(gateway::port(node), count);
                    scope.spawn(move || exchange(&mut clients, &requests, &replies));
                }
            }
        });
        cache.check_peaks(case);
    }
}

#[test]
#[ignore = "slow"]
fn large_requests_and_transactions_wait_for_room() {
    let cache = Cache::start();
    let value = value();
    let piece = encode(&["SET", "{b}written", &value[..VALUE_LEN / 100]]);
    let transaction = [encode(&["MULTI"]), piece.repeat(100), encode(&["EXEC"])].concat();
    let queued = vec![Value::Simple("QUEUED".into()); 100];
    let executed = [vec![ok()], queued, vec![Value::Array(vec![ok(); 100])]].concat();
    let single = encode(&["SET", "{b}written", &value]);
    for (path, port) in cache.ports().into_iter().enumerate() {
        for (requests, replies) in [(&single, &[ok()][..]), (&transaction, &executed)] {
            cache.nodes[0].client().check("CLIENT PAUSE 300 WRITE => +OK");
            exchange(&mut connect(port, CLIENTS), requests, replies);
            cache.check_peaks(&format!("{} replies on path {path}", replies.len()));
        }
    }
}

#[test]
#[ignore = "slow"]
fn stalled_pipelines_leave_little_in_sockets_and_resume() {
    let cache = Cache::start();
    let replies = vec![bulk(&value()[..16_000]); 200];
    for port in cache.ports() {
        let mut clients = connect(port, 50);
        for client in &mut clients {
            client.send(&encode(&["GET", "{b}small"]).repeat(replies.len())).expect("sent");
        }
        let mut unsent = 0;
        eventually("the sockets are full", || {
            std::mem::replace(&mut unsent, unsent_in_sockets(port)) == unsent && unsent > 0
        });
        assert!(unsent < ROOM / 3, "{unsent}");
        Client::connect(port).check("STRLEN {b}small => 16000");
        exchange(&mut clients, b"", &replies);
    }
    cache.check_peaks("pipelines");
}

#[test]
#[ignore = "slow"]
fn client_may_send_a_whole_pipeline_before_it_reads() {
    let cache = Cache::start();
    let text = &value()[..10_000];
    // Neither the requests nor the replies fit into the sockets.
    let requests = encode(&["SET", "{b}small", text, "GET"]).repeat(1000);
    assert!(cache.nodes[0].client().call(&["SET", "{b}small", text]).is_ok());
    for port in cache.ports() {
        exchange(&mut connect(port, 1), &requests, &vec![bulk(text); 1000]);
    }
}

#[test]
#[ignore = "slow"]
fn stalled_readers_of_copies_delay_only_large_requests_and_are_closed() {
    let cache = Cache::start();
    let port = cache.ports()[0];
    let page = &value()[..200_000];
    let mut stalled = connect(port, CLIENTS / 2);
    cache.nodes[0].client().call(&["RPUSH", "{b}list", page]);
    // No deadline applies to these clients yet, so a request that waited for them would hang.
    stalled.iter_mut().for_each(|it| it.check("CLIENT NO-EVICT ON => +OK"));
    stalled.iter_mut().for_each(|it| it.send(b"LRANGE {b}list 0 -1\r\n").expect("sent"));
    eventually("requests wait", || cache.total("memory_budget_waiting_clients") > 0);
    for mut quiet in cache.ports().map(Client::connect) {
        assert!(quiet.run("GET {b}value") == bulk(&value()));
        assert!(quiet.run("LINDEX {b}list 1") == bulk(page));
        assert!(quiet.call(&["SET", "{b}page", page, "EX", "100"]).is_ok());
    }
    assert!(cache.total("memory_budget_waiting_clients") > 0, "it has not waited for them");
    assert_eq!(cache.total("memory_budget_closed_clients"), 0);

    stalled = connect(port, CLIENTS / 2);
    stalled.iter_mut().for_each(|it| it.send(b"LRANGE {b}list 0 -1\r\n").expect("sent"));
    cache.expect_closure(0, "stalled");
    assert!(Client::connect(port).run("LINDEX {b}list 0") == bulk(&value()));
    cache.check_peaks("stalled readers");
}

#[test]
#[ignore = "slow"]
fn scripts_run_once_and_lose_their_clients_without_room_for_the_replies() {
    let cache = Cache::start();
    let script = "redis.call('INCR', KEYS[1]) return redis.call('GET', KEYS[2])";
    let request = encode(&["EVAL", script, "2", "{b}runs", "{b}value"]);
    for port in cache.ports() {
        exchange(&mut connect(port, 10), &request, &[bulk(&value())]);
    }
    let mut stalled = connect(cache.ports()[0], CLIENTS);
    stalled.iter_mut().for_each(|client| client.send(&request).expect("sent"));
    cache.expect_closure(0, "no-room-for-reply");
    let runs = bulk(&(CLIENTS + 30).to_string());
    eventually("all have run", || cache.nodes[0].client().run("GET {b}runs") == runs);
    cache.check_peaks("scripts");
}

#[test]
#[ignore = "slow"]
fn merged_reads_run_one_at_a_time() {
    let cache = Cache::start();
    let mget = |pairs| encode(&[vec!["MGET"], ["{a}value", "{b}value"].repeat(pairs)].concat());
    let port = cache.ports()[2];
    exchange(&mut connect(port, 12), &mget(5), &[Value::Array(vec![bulk(&value()); 10])]);
    let pipeline = [mget(1), encode(&["STRLEN", "{b}small"])].concat().repeat(10);
    let replies = vec![[Value::Array(vec![bulk(&value()); 2]), Value::Int(16_000)]; 10].concat();
    exchange(&mut connect(port, 12), &pipeline, &replies);
    // A write keeps the reads before it from being repeated.
    let pipeline = [mget(1), encode(&["APPEND", "{b}small", ""])].concat().repeat(10);
    exchange(&mut connect(port, 20), &pipeline, &replies);
    cache.check_peaks("MGET");
}

#[test]
#[ignore = "slow"]
fn request_that_can_never_fit_gets_an_error_and_keeps_its_connection() {
    let cache = Cache::start();
    let value = value();
    let [own, home, remote] = cache.ports();
    let error = format!("limit of {} bytes", cache.limit);
    let aborted = "EXECABORT";
    let huge = encode(&["SET", "{b}small", &value.repeat(70)]);
    let in_multi = |body: &[u8]| [b"MULTI\r\nDEL {b}small\r\n", body, b"EXEC\r\n"].concat();
    let mget = |keys: &[&str]| encode(&[&["MGET"], keys].concat());
    let pages: Vec<_> = (0..20).map(|page| format!("page:{page}")).collect();
    let mut client = Client::connect(remote);
    pages.iter().for_each(|page| assert!(client.call(&["SET", page, &value]).is_ok()));
    let pages: Vec<_> = pages.iter().map(String::as_str).collect();
    let ranges = format!("MULTI\r\n{}EXEC\r\n", "LRANGE {b}list 0 -1\r\n".repeat(70)).into_bytes();
    let cases = [
        (own, huge.clone(), vec![&error[..]]),
        (remote, huge.clone(), vec![&error]),
        (own, in_multi(&huge), vec!["OK", "QUEUED", &error, aborted]),
        (home, in_multi(&huge), vec!["OK", "QUEUED", &error, aborted]),
        (own, ranges.clone(), [vec!["OK"], vec!["QUEUED"; 70], vec![&error]].concat()),
        (remote, ranges, [vec!["OK"], vec!["QUEUED"; 70], vec![&error]].concat()),
        (remote, mget(&["{a}value", "{b}value"].repeat(30)), vec![&error]),
        // The write keeps the gateway from measuring the read.
        (remote, [mget(&pages), b"SET {c}k v\r\n".to_vec()].concat(), vec![&error, "OK"]),
    ];
    std::thread::scope(|scope| {
        for (index, (port, requests, replies)) in cases.iter().enumerate() {
            scope.spawn(move || {
                let mut client = Client::connect(*port);
                client.send(requests).expect("sent");
                for expected in replies {
                    let reply = client.read().expect("a reply");
                    assert!(reply.text().contains(expected), "case {index}: {}", reply.text());
                }
                client.check("STRLEN {b}small => 16000");
            });
        }
    });
    assert_eq!(cache.total("memory_budget_closed_clients"), 0);
    assert_eq!(cache.total("memory_budget_refused_requests"), cases.len() as u64);
}

#[test]
#[ignore = "slow"]
fn keys_waits_for_the_memory_of_its_names_or_gets_an_error() {
    let cache = Cache::start();
    let port = cache.ports()[2];
    let fill = "local name = KEYS[1] .. string.rep('x', ARGV[2])
        for n = 1, ARGV[1] do redis.call('SET', name .. n, 1) end";
    let mut client = Client::connect(port);
    // The gateway's node has none of the names. The longer ones exceed its room within one page.
    for (start, count, len) in
        [("1{a}", "24000", "250"), ("1{b}", "9", "9"), ("2{b}", "30", "600000")]
    {
        assert!(client.call(&["EVAL", fill, "1", start, count, len]).is_null());
    }
    assert!(cache.nodes[1].client().run("CONFIG SET gateway-stepwise yes").is_ok());
    let script = "local names = redis.pcall('KEYS', ARGV[1]) redis.call('DEL', 'no') return #names";
    let error = format!("limit of {} bytes", cache.limit);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let reply = Client::connect(port).run("KEYS 1*");
                assert!(reply.is_error_of("OOM") || reply.items().len() == 24_009);
            });
        }
    });
    assert_eq!(client.run("KEYS 1*").items().len(), 24_009);
    assert_eq!(client.call(&["EVAL", script, "0", "1*"]), Value::Int(24_009));
    for request in [&["KEYS", "*"][..], &["EVAL", script, "0", "*"]] {
        let reply = client.call(request);
        assert!(reply.is_error_of("OOM") && reply.text().contains(&error), "{request:?}");
    }
    client.check("STRLEN {b}small => 16000");
    assert_eq!(cache.total("memory_budget_closed_clients"), 0);
    assert!(cache.nodes[1].peak_resident_bytes() <= cache.limit);
}

#[test]
#[ignore = "slow"]
fn transactions_that_only_read_wait_for_their_replies_memory() {
    let cache = Cache::start();
    let requests = b"MULTI\r\nLRANGE {b}list 0 -1\r\nEXEC\r\n";
    let executed = Value::Array(vec![Value::Array(vec![bulk(&value())])]);
    let replies = [ok(), Value::Simple("QUEUED".into()), executed];
    for port in cache.ports() {
        let mut clients = connect(port, CLIENTS);
        clients.iter_mut().for_each(|client| client.send(requests).expect("sent"));
        eventually("they wait", || cache.total("memory_budget_waiting_clients") > 0);
        Client::connect(port).check("MULTI => +OK\nSTRLEN {b}small => +QUEUED\nEXEC => 16000");
        exchange(&mut clients, b"", &replies);
    }
    cache.check_peaks("transactions");
}

#[test]
#[ignore = "slow"]
fn writers_to_a_hung_shard_make_room_for_other_large_writes() {
    let cache = Cache::start();
    let port = cache.ports()[2];
    let mut writers = connect(port, 15);
    writers.iter_mut().for_each(|writer| writer.check("STRLEN {b}small => 16000"));
    cache.nodes[0].pause();
    let request = &encode(&["SET", "{b}written", &value()]);
    std::thread::scope(|scope| {
        for writer in &mut writers {
            scope.spawn(move || drop(writer.send(request)));
        }
        cache.expect_closure(1, "shard-stalled");
        assert!(Client::connect(port).call(&["SET", "{c}written", &value()]).is_ok());
        cache.nodes[0].resume();
    });
    cache.check_peaks("hung shard");
}

#[test]
#[ignore = "slow"]
fn message_for_many_clients_is_stored_once() {
    let cache = Cache::start();
    let value = value();
    let mut publisher = cache.nodes[0].client();
    for port in cache.ports() {
        for (count, text) in [(1, &value[..]), (100, &value[..VALUE_LEN / 100])] {
            let channel = format!("{port}:{count}");
            let mut clients = connect(port, CLIENTS);
            clients.iter_mut().for_each(|client| drop(client.call(&["SUBSCRIBE", &channel])));
            for _ in 0..count {
                assert_eq!(
                    publisher.call(&["PUBLISH", &channel, text]),
                    Value::Int(CLIENTS as i64)
                );
            }
            let message = Value::Array(["message", &channel, text].map(bulk).into());
            exchange(&mut clients, b"", &vec![message; count]);
            cache.check_peaks(&channel);
        }
    }
    let mut readers = connect(cache.ports()[0], CLIENTS);
    readers.iter_mut().for_each(|it| it.send(b"XREAD BLOCK 0 STREAMS {b}s 0\r\n").expect("sent"));
    eventually("all wait", || cache.total("blocked_clients") == CLIENTS as u64);
    publisher.call(&["XADD", "{b}s", "1-1", "field", &value]);
    exchange(&mut readers, b"", &[publisher.run("XREAD STREAMS {b}s 0")]);
    cache.check_peaks("XREAD");
}

#[test]
#[ignore = "slow"]
fn monitors_that_stop_reading_are_closed() {
    let cache = Cache::start();
    let mut monitors = connect(cache.ports()[0], 20);
    monitors.iter_mut().for_each(|monitor| monitor.check("MONITOR => +OK"));
    let requests = encode(&["SET", "{b}written", &value()[..10_000]]).repeat(100);
    let mut writer = connect(cache.ports()[0], 1);
    (0..ROOM / MIB).for_each(|_| exchange(&mut writer, &requests, &vec![ok(); 100]));
    assert!(monitors.iter_mut().all(Client::is_closed_after_draining));
    cache.check_peaks("MONITOR");
}

#[test]
fn node_serves_and_says_why_it_is_slow_when_other_processes_have_the_room() {
    let cache = Cache::start();
    let write =
        |name, text: &str| fs::write(cache.cgroup.path().join(name), text).expect("written");
    write("memory.stat", "active_file 0\ninactive_file 0\nslab_reclaimable 0\n");
    write("memory.current", &cache.limit.to_string());
    for node in &cache.nodes {
        eventually("it says so", || node.log().contains("other processes in the cgroup"));
        assert!(info_number(node, "memory_budget_used_by_others") > ROOM / 2);
    }
    let value = value();
    for mut client in cache.ports().map(Client::connect) {
        client.check("SET {b}k v => +OK\nGET {b}k => \"v\"");
        assert!(client.call(&["SET", "{b}value", &value, "GET"]) == bulk(&value));
    }
}
