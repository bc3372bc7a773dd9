//! Nodes of a release without these types, as replicas and as targets of migrations.
//!
//! `REDPOLL_OLD_BIN` names that release's binary, which `scripts/check --deep upgrade` builds.

use support::shards::field;
use support::{Client, TestCluster, TestServer, eventually};

use super::servers::{contents, fill};

#[track_caller]
fn assert_refuses_creation(client: &mut Client) {
    for command in [
        "JSON.SET k $ 1",
        "JSON.MERGE k $ 1",
        "JSON.MSET k $ 1",
        "BF.ADD k a",
        "BF.RESERVE k 0.1 9",
    ] {
        let reply = client.run(command);
        assert!(
            reply.is_error() && reply.text().contains("upgrade it first"),
            "{command}: {reply:?}"
        );
    }
}

#[test]
fn primary_never_has_both_these_types_and_a_replica_that_lacks_them() {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let mut client = primary.client();
    client.check("JSON.SET k $ 1 => +OK");
    let payload = super::dump(&mut client, "k");
    let mut old = primary.client();
    old.check("REPLCONF listening-port 1 capa eof capa redpoll => +OK");
    assert!(old.run("PSYNC ? -1").text().starts_with("NOMASTERLINK "));
    client.check("DEL k => (integer) 1");
    assert!(old.run("PSYNC ? -1").text().starts_with("FULLRESYNC "));
    assert_refuses_creation(&mut client);
    assert!(client.call(&[&b"RESTORE"[..], b"k", b"0", &payload]).is_error());
    drop(old);
    eventually("its link has closed", || field(&primary, "connected_slaves") == "0");
    assert_refuses_creation(&mut client);
    let mut upgraded = primary.client();
    upgraded
        .check("REPLCONF listening-port 1 capa eof capa redpoll redpoll-types json,bloom => +OK");
    assert!(upgraded.run("PSYNC ? -1").text().starts_with("FULLRESYNC "));
    client.check("JSON.SET k $ 1 => +OK");
}

#[test]
#[ignore = "needs an earlier release"]
fn earlier_release_keeps_its_data_as_a_replica_and_gets_no_slot_with_these_types() {
    let Some(program) = support::old_binary() else { return };
    let downgrade = |node: &mut TestServer| {
        node.stop();
        node.set_program(&program);
        node.restart();
    };
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let mut replica = TestServer::start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    downgrade(&mut replica);
    let mut client = primary.client();
    client.check("SET plain 1 => +OK\nWAIT 1 0 => (integer) 1");
    assert_refuses_creation(&mut client);
    replica.client().check("REPLICAOF NO ONE => +OK");
    eventually("the replica counts as gone", || !client.run("JSON.SET k $ 1").is_error());
    replica.client().check(&format!("REPLICAOF 127.0.0.1 {} => +OK", primary.port()));
    eventually("it is refused", || replica.log().contains("upgrade the replica"));
    replica.client().check(r#"GET plain => "1""#);

    let mut cluster = TestCluster::start(2);
    downgrade(&mut cluster.nodes[1]);
    cluster.wait_until_up();
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut client = source.client();
    fill(&mut client);
    let expected = contents(source);
    let id = target.client().run("CLUSTER MYID").text();
    client.check(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {id} => +OK"));
    eventually("it has failed", || {
        client.run("CLUSTER GETSLOTMIGRATIONS").to_string().contains("failed")
    });
    target.client().check(&format!(
        "CLUSTER SETSLOT 3300 IMPORTING {} => +OK",
        client.run("CLUSTER MYID").text()
    ));
    for key in ["{b}small", "{b}grown"] {
        assert!(
            client.run(&format!("MIGRATE 127.0.0.1 {} {key} 0 9000", target.port())).is_error()
        );
    }
    assert_eq!(contents(source), expected);
}
