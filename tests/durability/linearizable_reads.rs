//! Confirmed replies in a real cluster.

use support::{encode, eventually};

use crate::cluster::{Cluster, ask, info};

#[test]
fn deposed_or_isolated_primary_reports_no_state() {
    let directives = ["--linearizable-reads", "yes", "--appendonly", "yes"];
    let mut cluster = Cluster::start(&directives);
    cluster.wait_until_guaranteed();
    ask(&cluster, &["SET", "k", "old"]);
    let at = cluster.primary().expect("the shard has a primary");
    let old = cluster.shard.remove(at);
    let mut client = old.client();
    let aof_size = || {
        old.client()
            .run("INFO persistence")
            .text()
            .lines()
            .find_map(|line| line.strip_prefix("aof_current_size:").map(str::to_owned))
    };
    eventually("reads leave the AOF as it is", || {
        let before = aof_size().expect("the AOF is on");
        (0..200).for_each(|_| assert_eq!(client.run("GET k").text(), "old"));
        aof_size() == Some(before)
    });

    cluster.shard.iter().for_each(|replica| replica.pause());
    assert!(client.run("CONFIG SET min-replicas-ack-timeout 50").is_ok());
    let (read, retry) = (client.run("GET k"), client.run("SETNX k other"));
    cluster.shard.iter().for_each(|replica| replica.resume());
    assert!(read.is_error_of("TRYAGAIN") && retry.is_error_of("NOACK"), "{read}, {retry}");
    cluster.shard.insert(at, old);
    cluster.wait_until_guaranteed();
    let old = cluster.shard.remove(at);

    old.pause();
    ask(&cluster, &["SET", "k", "new"]);
    // The old primary wakes up with these requests, and no node answers it.
    cluster.nodes().for_each(|node| node.pause());
    let requests = [
        encode(&["CONFIG", "SET", "min-replicas-ack-timeout", "100"]),
        encode(&["GET", "k"]),
        encode(&["SETNX", "k", "other"]),
    ];
    client.send(&requests.concat()).expect("the socket is open");
    old.resume();
    let replies: Vec<_> = (0..2).map(|_| client.read().expect("a reply")).collect();
    cluster.nodes().for_each(|node| node.resume());
    assert!(replies[1].is_error(), "{}", replies[1]);
    assert!(client.read().expect("a reply").is_error());

    eventually("the old primary is a replica", || info(&old, "master_link_status") == "up");
    let mut reader = old.client();
    assert!(reader.run("READONLY").is_ok());
    eventually("a replica serves reads", || reader.run("GET k").to_string().contains("new"));
    assert_eq!(ask(&cluster, &["GET", "k"]).text(), "new");
}
