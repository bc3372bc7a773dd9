//! Active expiry on a live server, where several threads sweep at the same time.

use support::{TestServer, digest, eventually};

use super::{MIB, WRITERS, info_field, write};

#[test]
fn concurrent_sweeps_expire_every_key_once_and_reach_the_replica() {
    let primary = TestServer::start(&["--worker-threads", "4"]);
    let port = primary.port();
    let replica = TestServer::start(&["--replicaof", "127.0.0.1", &port.to_string()]);
    let mut client = primary.client();
    let mut on_replica = replica.client();
    assert!(client.run("SET stays value EX 9999").is_ok());
    eventually("the replica is in sync", || {
        on_replica.run("DBSIZE").to_string() == client.run("DBSIZE").to_string()
    });
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || write(port, writer, 10 * MIB, &["PX", "5"]));
        }
    });
    eventually("the keys expire", || client.run("DBSIZE").int() == 1);
    let stats = client.run("INFO commandstats").text();
    let calls = stats.split_once("cmdstat_set:calls=").and_then(|(_, rest)| rest.split_once(','));
    let written: u64 = calls.and_then(|(calls, _)| calls.parse().ok()).expect("SET was called");
    eventually("each key is counted once", || {
        info_field(&mut client, "stats", "expired_keys") == written - 1
    });
    assert!(info_field(&mut client, "stats", "expire_cycle_cpu_milliseconds") > 0);
    eventually("the replica follows", || on_replica.run("DBSIZE").int() == 1);
    assert_eq!(digest(&mut on_replica), digest(&mut client));
    assert_eq!(info_field(&mut on_replica, "stats", "expired_keys"), 0);
}
