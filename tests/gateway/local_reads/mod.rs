//! Local reads on a replica's gateway, under read leases.

mod faults;
mod history;
mod traffic;
mod upgrade;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use support::gateway::{self, client};
use support::shards::{self, SINGLE};
use support::{Client, StopOnDrop, TestServer, Value, eventually, formation, wait_until_up};

use super::{fail_over, number, on_all, send, wait_for};

const LOCAL_READS: &[&str] = &["--gateway-local-reads", "yes", "--worker-threads", "1"];
/// Enough reads at once that a replica asks for a lease.
const BURST: u64 = 20;

/// A single shard, whose primary is the first node.
fn shard() -> Vec<TestServer> {
    gateway::shards(1, &[SINGLE, LOCAL_READS].concat()).nodes
}

fn local_reads(node: &TestServer) -> u64 {
    number(node, "gateway_local_reads")
}

fn holders(node: &TestServer) -> u64 {
    number(node, "gateway_lease_holders")
}

/// Sends a burst of one read to the node's gateway. Returns whether all of it ran locally.
#[track_caller]
fn is_local(node: &TestServer, client: &mut Client, read: &str, reply: &str) -> bool {
    let before = local_reads(node);
    send(client, &format!("{read}\n").repeat(BURST as usize));
    (0..BURST).for_each(|_| client.check(&format!("=> {reply}")));
    local_reads(node) == before + BURST
}

/// Reads until the node has a lease. A busy machine can end that lease at any time.
#[track_caller]
fn take_lease(node: &TestServer) {
    let mut client = client(node);
    eventually("reads are local", || is_local(node, &mut client, "GET absent", "null"));
}

#[test]
fn local_reads_show_every_acknowledged_write_before_and_after_a_failover() {
    let nodes = shard();
    let mut clients: Vec<_> = nodes.iter().map(client).collect();
    let mut count = 0;
    let mut write_and_read = |replica: usize| {
        eventually("reads of a written key are local", || {
            count += 1;
            let value = format!("\"{count}\"");
            // The reads before and after a write in one pipeline keep their places.
            let writer = &mut clients[count % 3];
            send(writer, &format!("EXISTS new:{count}\nMSET k {count} new:{count} 1\nGET k"));
            writer.check(&format!("=> (integer) 0\n=> +OK\n=> {value}"));
            let mut read = || is_local(&nodes[replica], &mut clients[replica], "GET k", &value);
            (0..10).any(|_| read())
        });
    };
    [1, 2, 1, 2].into_iter().for_each(&mut write_and_read);
    assert_eq!(local_reads(&nodes[0]), 0);
    fail_over(&nodes[1]);
    [0, 2].into_iter().for_each(write_and_read);
}

#[test]
fn reads_that_depend_on_the_primary_are_forwarded() {
    let nodes = shard();
    let [mut plain, mut watcher, mut cache] = [(); 3].map(|()| client(&nodes[1]));
    plain.check("SET k v EX 100000 => +OK\nSADD set a => 1\nHSET hash f v => 1");
    watcher.check("WATCH k => +OK");
    cache.check("HELLO 3 => proto\nCLIENT TRACKING on => +OK");
    eventually("a lease lasts from before these reads until after them", || {
        let had_lease = is_local(&nodes[1], &mut plain, "GET k", "v");
        let before = local_reads(&nodes[1]);
        plain.check("TTL k => integer\nTOUCH k => 1\nSRANDMEMBER set => a");
        plain.check("OBJECT ENCODING k => \"\nHKEYS hash => f\nHVALS hash => v");
        plain.check("MULTI => +OK\nGET k => +QUEUED\nEXEC => v");
        plain.check("EVAL_RO return(redis.call('get',KEYS[1])) 1 k => v");
        watcher.check("GET k => v");
        cache.check("GET k => v");
        assert_eq!(local_reads(&nodes[1]), before);
        had_lease && is_local(&nodes[1], &mut plain, "GET k", "v")
    });
}

#[test]
fn every_gateway_lists_the_elements_of_a_key_in_one_order() {
    let nodes = shard();
    let [mut primary, mut replica] = [0, 1].map(|at| client(&nodes[at]));
    let names: Vec<_> = (0..2000).map(|it| format!("name:{it}")).collect();
    let names = names.join(" ");
    primary.check(&format!("SADD set {names} => 2000\nHSET hash {names} => 1000"));
    primary.check("HSET small b 1 a 2 => 2\nHSET timed a 1 b 2 => 2\nSADD numbers 2 1 => 2");
    primary.check("HEXPIRE timed 9000 FIELDS 1 b => 1");
    let reads = ["SMEMBERS set", "HGETALL hash", "SINTER set", "SMEMBERS numbers", "HGETALL timed"];
    eventually("a lease lasts from before these reads until after them", || {
        let had_lease = is_local(&nodes[1], &mut replica, "SCARD set", "2000")
            && is_local(&nodes[1], &mut replica, "HLEN hash", "1000");
        let before = local_reads(&nodes[1]);
        for read in reads {
            assert!(replica.run(read) == primary.run(read), "{read}");
        }
        assert_eq!(local_reads(&nodes[1]), before);
        had_lease && is_local(&nodes[1], &mut replica, "HGETALL small", r#"["b", "1", "a", "2"]"#)
    });
}

#[test]
fn replica_of_a_primary_without_slots_forwards_its_reads() {
    let nodes = shard();
    let directives = [SINGLE, LOCAL_READS].concat();
    let [spare, follower] = [(); 2].map(|()| gateway::node(&shards::directives(&directives)));
    formation::meet(&spare, &nodes[0]);
    formation::add_replica(&follower, &spare);
    formation::wait_for_full_sync(&follower, &spare);
    wait_until_up(&Vec::from_iter(nodes.iter().chain([&spare, &follower])));
    let [mut member, mut surplus] = [&nodes[1], &follower].map(client);
    member.check("SET k v => +OK");
    let mut local_bursts = 0;
    eventually("the same reads have long been local on a replica of the shard", || {
        assert!(!is_local(&follower, &mut surplus, "GET k", "v"));
        local_bursts += u32::from(is_local(&nodes[1], &mut member, "GET k", "v"));
        local_bursts == 50
    });
}

#[test]
fn key_that_may_expire_during_the_lease_is_read_on_the_primary() {
    let nodes = shard();
    let mut client = client(&nodes[1]);
    eventually("a replica with a lease forwards a read of such a key", || {
        take_lease(&nodes[1]);
        // The second write announces that the first is settled.
        client.check("SET brief v PX 20 => +OK\nSET other v => +OK");
        let before = local_reads(&nodes[1]);
        let exists = !client.run("GET brief").is_null();
        assert!(!exists || local_reads(&nodes[1]) == before);
        exists && is_local(&nodes[1], &mut client, "GET absent", "null")
    });
}

#[test]
fn local_reads_keep_to_the_database_and_the_user_and_count_on_the_primary() {
    let nodes = shard();
    on_all(&nodes, "ACL SETUSER app on >secret ~k ~absent +@all");
    let mut app = client(&nodes[1]);
    app.check("SET k zero => +OK\nSELECT 3 => +OK\nMSET k three private 1 => +OK");
    app.check("AUTH app secret => +OK");
    let mut monitor = client(&nodes[2]);
    monitor.check("MONITOR => +OK");
    let mut bursts = 0;
    eventually("reads are local", || {
        bursts += 1;
        let is_local =
            is_local(&nodes[1], &mut app, "MGET k k absent", r#"["three", "three", (null"#);
        app.check("GET private => -NOPERM");
        is_local
    });
    let reads = bursts * BURST;
    wait_for(&nodes[0], "keyspace_hits", 2 * reads);
    wait_for(&nodes[0], "keyspace_misses", reads);
    assert_eq!(number(&nodes[1], "keyspace_hits") + number(&nodes[1], "keyspace_misses"), 0);
    let lines = std::iter::repeat_with(|| monitor.read().expect("a line").text());
    assert_eq!(lines.filter(|it| it.contains("MGET")).take(reads as usize).count() as u64, reads);
}

#[test]
fn commandstats_count_each_request_of_a_replicas_gateway_once() {
    let nodes = shard();
    on_all(&nodes, "ACL SETUSER app on >secret ~* +@all -del");
    let mut app = client(&nodes[1]);
    app.check("AUTH app secret => +OK\nSET k v => +OK\nDEL k => -NOPERM");
    let mut reads = 0;
    eventually("reads are local", || {
        reads += BURST;
        is_local(&nodes[1], &mut app, "GET k", "v")
    });
    let mut admin = client(&nodes[0]);
    let mut info = String::new();
    eventually("the replica has reported its reads", || {
        info = admin.run("INFO stats commandstats").text();
        let calls = info.lines().filter_map(|it| it.split_once(":calls=")?.1.split(',').next());
        let total: u64 = calls.map(|it| it.parse::<u64>().expect("a number")).sum();
        info.contains(&format!("cmdstat_get:calls={reads},"))
            && info.contains(&format!("total_commands_processed:{total}\r"))
    });
    let line = |name: &str| info.lines().find_map(|it| it.strip_prefix(name)).expect(name);
    assert!(line("cmdstat_get:").contains("rejected_calls=0,"), "{info}");
    assert!(line("cmdstat_del:").contains("rejected_calls=1,"), "{info}");
    assert!(line("cmdstat_set:").starts_with("calls=1,"), "{info}");
}

#[test]
fn nothing_reveals_a_write_while_a_hung_replica_holds_a_lease() {
    let nodes = shard();
    on_all(&nodes, "CONFIG SET notify-keyspace-events E$");
    let [mut writer, mut reader, mut listener, mut subscriber, mut cache, mut popper] =
        [(); 6].map(|()| client(&nodes[0]));
    listener.check("SUBSCRIBE __keyevent@0__:set => 1");
    subscriber.check("SUBSCRIBE news => 1");
    cache.check("HELLO 3 => proto\nCLIENT TRACKING on => +OK\nGET k => null");
    send(&mut popper, "BLPOP queue 0");
    wait_for(&nodes[0], "blocked_clients", 1);
    take_lease(&nodes[1]);
    nodes[1].pause();
    let holders = || holders(&nodes[0]);
    // This round trip also lets the primary answer the replica's last request.
    println!("{} holders before the write", holders());
    send(&mut writer, "MULTI\nSET k new\nLPUSH queue job\nPUBLISH news hello\nEXEC");
    let observers: [(&str, &mut (dyn FnMut() + Send)); 6] = [
        ("the reply", &mut || writer.check("=> +OK\n=> QUEUED\n=> QUEUED\n=> QUEUED\n=> [+OK")),
        ("a read", &mut || eventually("it is new", || reader.run("GET k") != Value::NullBulk)),
        ("a keyspace event", &mut || listener.check("=> \"k\"")),
        ("a message", &mut || subscriber.check("=> hello")),
        ("an invalidation", &mut || cache.check("=> invalidate")),
        ("a blocked client", &mut || popper.check("=> job")),
    ];
    thread::scope(|scope| {
        for (name, observe) in observers {
            scope.spawn(move || {
                observe();
                assert_eq!(holders(), 0, "{name} has revealed the write during the lease");
            });
        }
    });
    nodes[1].resume();
    client(&nodes[1]).check("GET k => new");
}

#[test]
fn messages_that_wait_for_a_holder_arrive_in_order_and_after_their_writes() {
    const TRANSACTIONS: usize = 100;
    /// With 100 KB each, these are more messages than a batch keeps.
    const IN_SCRIPT: usize = 25;
    let nodes = shard();
    let [mut writer, mut holder] = [client(&nodes[2]), client(&nodes[1])];
    // The second subscriber gets its messages over the cluster bus.
    let mut subscribers = [client(&nodes[0]), nodes[2].client()];
    subscribers.iter_mut().for_each(|it| it.check("SUBSCRIBE news => 1"));
    take_lease(&nodes[1]);
    let stop = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(stop);
        scope.spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                holder.check("GET absent => null");
            }
        });
        let listeners = subscribers.map(|mut subscriber| {
            let mut reader = client(&nodes[1]);
            scope.spawn(move || {
                for count in 1..=TRANSACTIONS + IN_SCRIPT {
                    subscriber.check(&format!("=> \"{count}:"));
                    if count <= TRANSACTIONS + 1 {
                        assert!(reader.run("STRLEN k").int() >= count as i64);
                    }
                }
            })
        });
        for count in 1..=TRANSACTIONS {
            send(&mut writer, &format!("MULTI\nPUBLISH news {count}:\nAPPEND k x\nEXEC"));
            writer.check("=> +OK\n=> QUEUED\n=> QUEUED\n=> [");
        }
        let script = format!(
            "local padding = string.rep(':', 100000) \
             for i = 1, {IN_SCRIPT} do \
                 redis.call('publish', 'news', ({TRANSACTIONS} + i) .. padding) \
             end \
             return redis.call('append', KEYS[1], 'x')"
        );
        assert!(!writer.call(&["EVAL", &script, "1", "k"]).is_error());
        listeners.into_iter().for_each(|it| it.join().expect("all messages"));
    });
}

#[test]
fn replica_exits_only_after_its_grant_has_expired() {
    let mut nodes = shard();
    take_lease(&nodes[1]);
    // This round trip lets the primary answer the replica's last request.
    println!("{} holders before the shutdown", holders(&nodes[0]));
    nodes[1].stop();
    assert_eq!(holders(&nodes[0]), 0);
}

#[test]
fn leases_end_without_reads_and_without_the_setting() {
    let nodes = shard();
    let have_ended = || nodes.iter().all(|it| holders(it) + number(it, "gateway_read_lease") == 0);
    take_lease(&nodes[1]);
    eventually("an idle shard has no lease", have_ended);
    take_lease(&nodes[1]);
    on_all(&nodes[..1], "CONFIG SET gateway-local-reads no");
    let mut client = client(&nodes[1]);
    eventually("the primary grants no more", || {
        !is_local(&nodes[1], &mut client, "GET absent", "null") && have_ended()
    });
    assert!((0..10).all(|_| !is_local(&nodes[1], &mut client, "GET absent", "null")));
}
