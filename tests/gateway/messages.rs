//! Pub/sub, keyspace events and invalidations from several shards.

use support::gateway::{self, client};

use super::{SLOT_A, move_slots};

#[test]
fn subscriber_gets_each_message_and_each_shards_events_once() {
    let cluster = gateway::primaries(&["--notify-keyspace-events", "E$"]);
    for (node, protocol) in cluster.nodes.iter().zip([2, 3, 2]) {
        let (mut reader, mut writer) = (client(node), client(&cluster.nodes[1]));
        reader.check(&format!("HELLO {protocol} => proto\nPSUBSCRIBE * => (integer) 1"));
        for key in ["a", "b", "c"] {
            writer.check(&format!("PUBLISH news about-{key} => 1"));
            reader.check(&format!(r#"=> ["pmessage", "*", "news", "about-{key}"]"#));
            writer.check(&format!("SET {key} 1 => +OK"));
            reader.check(&format!(r#"=> "__keyevent@0__:set", "{key}"]"#));
        }
        reader.check("PING here => here\nSSUBSCRIBE a => 1\nSSUBSCRIBE b => 2");
        assert_eq!(reader.run("GET a").is_error(), protocol == 2);
        writer.check("SPUBLISH a sharded => 1");
        reader.check(
            r#"=> ["smessage", "a", "sharded"]
            PUNSUBSCRIBE => ["punsubscribe", "*", (integer) 0]
            SUNSUBSCRIBE => (integer) 1]
            => (integer) 0]
            GET a => "1""#,
        );
    }
}

#[test]
fn tracking_covers_all_shards_and_moved_slots() {
    let cluster = gateway::primaries(&[]);
    let mut writer = client(&cluster.nodes[0]);
    writer.check("MSET a 1 b 1 c 1 => +OK\nCLIENT TRACKING on REDIRECT 1 => does not exist");
    for (mode, before) in [("", "PING"), ("BCAST", "PING"), ("OPTIN", "CLIENT CACHING yes")] {
        let mut reader = client(&cluster.nodes[1]);
        reader.check(&format!("HELLO 3 => proto\nCLIENT TRACKING on {mode} => +OK"));
        reader.check(&format!("{before} => +\nMGET a b c => 1"));
        for key in ["a", "b", "c"] {
            writer.check(&format!("SET {key} 1 => +OK"));
            reader.check(&format!(r#"=> ["invalidate", ["{key}"]]"#));
        }
    }
    let mut reader = client(&cluster.nodes[1]);
    let mut subscriber = client(&cluster.nodes[1]);
    reader.check("HELLO 3 => proto\nCLIENT TRACKING on => +OK\nGET {a}missing => (null)");
    subscriber.check("SSUBSCRIBE a => ssubscribe");
    move_slots(SLOT_A, &cluster.nodes[0], "atomic");
    reader.check(r#"=> ["invalidate", (null)]"#);
    assert!(subscriber.is_closed_after_draining());
}

#[test]
fn migration_raises_keyspace_events_only_on_the_nodes_own_ports() {
    let nodes = gateway::primaries(&["--notify-keyspace-events", "EAn"]).nodes;
    let mut writer = client(&nodes[1]);
    let mut listener = client(&nodes[1]);
    writer.check("SET a 1 EX 3600 => +OK\nRPUSH {a}list x => 1");
    listener.check("PSUBSCRIBE __keyevent@0__:* => 1");
    for (to, protocol) in [(0, "classic"), (2, "atomic")] {
        let mut own = nodes[to].client();
        own.check("PSUBSCRIBE __keyevent@0__:* => 1");
        move_slots(SLOT_A, &nodes[to], protocol);
        own.check("=> pmessage");
        writer.check("APPEND a x => (integer)");
        listener.check("=> :append");
    }
}

#[test]
fn shard_channels_of_several_slots_are_confirmed_in_order() {
    let nodes = gateway::primaries(&[]).nodes;
    let [mut reader, mut writer] = [(); 2].map(|()| client(&nodes[1]));
    reader.check(
        r#"SSUBSCRIBE a b a c {a}x => ["ssubscribe", "a", (integer) 1]
        => "b", (integer) 2]
        => "a", (integer) 2]
        => "c", (integer) 3]
        => "{a}x", (integer) 4]"#,
    );
    for channel in ["a", "b", "c"] {
        writer.check(&format!("SPUBLISH {channel} text => 1"));
        reader.check(&format!(r#"=> ["smessage", "{channel}", "text"]"#));
    }
    writer.check(r#"PUBSUB SHARDNUMSUB a b => ["a", (integer) 1, "b", (integer) 1]"#);
    reader.check(
        r#"SUNSUBSCRIBE b d a c => ["sunsubscribe", "b", (integer) 3]
        => "d", (integer) 3]
        => "a", (integer) 2]
        => "c", (integer) 1]
        UNSUBSCRIBE => "unsubscribe"
        PING => pong"#,
    );
}
