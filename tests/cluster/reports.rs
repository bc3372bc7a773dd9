//! The CLUSTER subcommands that the workers answer from the published report.

use support::Kind::Redpoll;
use support::{TestCluster, encode};

#[test]
fn reply_is_never_older_than_an_acknowledged_change() {
    let cluster = TestCluster::unjoined(&[Redpoll]);
    let (mut writer, mut reader) = (cluster.nodes[0].client(), cluster.nodes[0].client());
    for count in 1..=20 {
        assert!(writer.run(&format!("CLUSTER ADDSLOTS {}", 2 * count)).is_ok());
        assert_eq!(reader.run("CLUSTER SLOTS").items().len(), count);
        let info = reader.run("CLUSTER INFO").text();
        assert!(info.contains(&format!("cluster_slots_assigned:{count}\r")), "{info}");
        let hostname = format!("host-{count}");
        assert!(writer.call(&["CONFIG", "SET", "cluster-announce-hostname", &hostname]).is_ok());
        for command in ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES"] {
            assert!(reader.run(command).to_string().contains(&hostname), "{command}");
        }
    }
    let pipeline = [encode(&["CLUSTER", "FLUSHSLOTS"]), encode(&["CLUSTER", "SLOTS"])];
    writer.send(&pipeline.concat()).expect("open");
    assert!(writer.read().expect("a reply").is_ok());
    assert_eq!(writer.read().expect("a reply").items(), []);

    for command in ["MULTI", "CLUSTER SLOTS", "CLUSTER ADDSLOTS 1", "CLUSTER SLOTS"] {
        writer.run(command);
    }
    let replies = writer.run("EXEC").items();
    assert_eq!((replies[0].items().len(), replies[2].items().len()), (0, 1));

    let id = reader.run("CLUSTER MYID");
    assert!(writer.run("CLUSTER RESET HARD").is_ok());
    assert_ne!(reader.run("CLUSTER MYID"), id);
}

#[test]
fn scripts_get_the_same_replies_as_clients() {
    let cluster = TestCluster::unjoined(&[Redpoll]);
    let mut client = cluster.nodes[0].client();
    // Enough ranges for a reply that is shared instead of copied.
    let slots: Vec<String> = (0..1024).map(|index| (2 * index).to_string()).collect();
    assert!(client.run(&format!("CLUSTER ADDSLOTS {}", slots.join(" "))).is_ok());
    for subcommand in ["SLOTS", "SHARDS", "NODES", "INFO", "MYID", "MYSHARDID"] {
        let reply =
            client.call(&["EVAL", "return redis.call('CLUSTER', ARGV[1])", "0", subcommand]);
        assert_eq!(reply, client.call(&["CLUSTER", subcommand]), "{subcommand}");
    }
}
