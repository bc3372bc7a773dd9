//! Replication with the maximum of 256 databases, a count that does not fit in a `u8`.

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
