//! Memory that deleted or expired data must not leave behind.

use support::{Client, TestServer, eventually};

use super::{EAGER, MIB, each, info, ok};

fn usage(client: &mut Client, key: &str) -> i64 {
    client.call(&["MEMORY", "USAGE", key]).int()
}

#[test]
fn deleted_consumers_free_their_memory() {
    let server = TestServer::start(&[]);
    let mut client = server.client();
    ok(&mut client, "XADD {b} 1 f v");
    ok(&mut client, "XGROUP CREATE {b} g 0");
    each(&mut client, 5001, "redis.call('XGROUP', 'CREATECONSUMER', '{b}', 'g', i)");
    ok(&mut client, "XREADGROUP GROUP g 5000 STREAMS {b} >");
    let full = usage(&mut client, "{b}");
    let thin = "if i % 100 > 0 then redis.call('XGROUP', 'DELCONSUMER', '{b}', 'g', i) end";
    each(&mut client, 5001, thin);
    assert!(usage(&mut client, "{b}") < full / 50);
    assert_eq!(client.run("XGROUP DELCONSUMER {b} g 5000").int(), 1);
}

#[test]
fn idempotency_records_are_small_and_are_freed_without_a_command() {
    let server = TestServer::start(&[]);
    let mut client = server.client();
    let add = "redis.call('XADD', '{b}', 'MAXLEN', 3, 'IDMP', 'p'..i % 500, i, '*', 'f', 1)";
    each(&mut client, 2000, add);
    assert!(usage(&mut client, "{b}") < 500 * 350);
    ok(&mut client, "COPY {b} kept");
    let kept = usage(&mut client, "kept");
    ok(&mut client, "XCFGSET {b} IDMP-DURATION 1");
    each(&mut client, 2000, add);
    ok(&mut client, "COPY {b} copy");
    eventually("the expired records are freed", || {
        usage(&mut client, "{b}") < 10_000 && usage(&mut client, "copy") < 10_000
    });
    assert_eq!((client.run("XLEN copy").int(), usage(&mut client, "kept")), (3, kept));
}

#[test]
fn idle_worker_and_replication_threads_pin_no_slabs() {
    let servers = [(); 2].map(|()| TestServer::start(&["--repl-diskless-sync-delay", "0"]));
    let [mut primary, mut replica] = servers.each_ref().map(TestServer::client);
    ok(&mut replica, &format!("REPLICAOF 127.0.0.1 {}", servers[0].port()));
    eventually("the replica is connected", || {
        replica.run("INFO replication").text().contains("master_link_status:up")
    });
    // A slow script frees a block of each size class.
    let script = "for i = 1, 3e6 do end \
                  for i = 1, 2000, 4 do redis.call('SET', KEYS[1], ('x'):rep(i)) end";
    for _ in 0..4 {
        assert!(!primary.call(&["EVAL", script, "1", "key"]).is_error());
    }
    assert_eq!(primary.run("WAIT 1 0").int(), 1);
    for client in [&mut primary, &mut replica] {
        // A defragmentation pass makes threads flush their caches at their next tick.
        ok(client, EAGER);
        eventually("the slabs are freed", || info(client, "allocator_frag_bytes") < 3 * MIB);
    }
}

#[test]
fn expired_fields_are_counted() {
    let server = TestServer::start(&["--enable-debug-command", "yes"]);
    let mut client = server.client();
    ok(&mut client, "HSETEX swept PX 50 FIELDS 2 a 1 b 2");
    eventually("active expiry counts", || info(&mut client, "expired_subkeys") == 2);
    ok(&mut client, "DEBUG SET-ACTIVE-EXPIRE 0");
    ok(&mut client, "HSETEX read PX 50 FIELDS 3 a 1 b 2 c 3");
    eventually("a lookup removes the fields", || client.run("HLEN read").int() == 0);
    assert_eq!(info(&mut client, "expired_subkeys"), 5);
}
