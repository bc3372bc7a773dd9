//! Replication with the maximum of 256 databases, a count that does not fit in a `u8`.

use support::shards::{field, info_number};
use support::{TestServer, eventually};

const DIRECTIVES: [&str; 4] = ["--databases", "256", "--repl-diskless-sync-delay", "0"];

#[test]
fn a_full_sync_replaces_the_keys_of_all_256_databases() {
    let (primary, replica) = (TestServer::start(&DIRECTIVES), TestServer::start(&DIRECTIVES));
    let (mut writer, mut reader) = (primary.client(), replica.client());
    for (client, key) in [(&mut writer, "new"), (&mut reader, "old")] {
        assert!(client.run("SELECT 255").is_ok() && client.run(&format!("SET {key} 1")).is_ok());
    }
    assert!(reader.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())).is_ok());
    eventually("the replica is online", || {
        reader.run("INFO replication").text().contains("master_link_status:up")
    });
    let keys = reader.run("KEYS *").items();
    assert_eq!(keys.iter().map(|key| key.text()).collect::<Vec<_>>(), ["new"]);
    assert!(reader.run("INFO keyspace").text().contains("db255:keys=1,"));
}

/// A partial resync would apply the writes of the missing database to database 0.
#[test]
fn replica_that_restarts_without_the_selected_database_requests_a_full_sync() {
    let primary = TestServer::start(&DIRECTIVES);
    let port = primary.port().to_string();
    let follow = ["--replicaof", "127.0.0.1", &port];
    let mut replica = TestServer::start(&[&follow[..], &DIRECTIVES[..]].concat());
    eventually("the replica is online", || field(&replica, "master_link_status") == "up");
    primary.client().check("SELECT 255 => +OK\nSET a 1 => +OK\nDEL a => 1\nWAIT 1 0 => 1");
    replica.client().check("SAVE => +OK");
    replica.stop();
    replica.set_directives(&follow);
    replica.restart();
    eventually("the replica is back", || field(&replica, "master_link_status") == "up");
    assert_eq!(info_number(&primary, "sync_full"), 2);
}
