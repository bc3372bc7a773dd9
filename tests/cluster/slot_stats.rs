//! Per-slot statistics and commands: SLOT-STATS, CLUSTERSCAN and FLUSHSLOT.

use std::collections::BTreeMap;

use support::{ClusterClient, TestCluster, TestServer, Value, encode, eventually, expect_ok};

use crate::cluster::KEYS;

/// The metrics that SLOT-STATS reports for one slot.
fn slot_metrics(node: &TestServer, slot: usize) -> BTreeMap<String, i64> {
    let reported = node.client().run(&format!("CLUSTER SLOT-STATS SLOTSRANGE {slot} {slot}"));
    let [of_slot] = <[Value; 1]>::try_from(reported.items()).expect("one slot");
    let metrics = of_slot.items().remove(1).items();
    metrics.chunks(2).map(|pair| (pair[0].text(), pair[1].int())).collect()
}

#[test]
fn slot_stats_report_the_usage_of_a_slot() {
    let cluster = TestCluster::start(3);
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let slot = 12182; // the slot of `foo`
    let third = cluster.first_owner(slot);
    expect_ok(third, "SET foo bar");
    let mut client = third.client();
    for line in ["MULTI", "SET foo bar", "EXEC"] {
        assert!(!client.run(line).is_error_of("ERR"), "{line}");
    }
    let reported = slot_metrics(third, slot);
    // These are the byte counts that Valkey reports.
    assert_eq!(
        (reported["network-bytes-in"], reported["network-bytes-out"]),
        (31 + 60, 5 + 5 + 9 + 9)
    );
    assert!(reported["key-count"] == 1 && reported["memory-bytes"] > 0);
    assert!(
        first
            .client()
            .run(&format!("CLUSTER SLOT-STATS SLOTSRANGE {slot} {slot}"))
            .items()
            .is_empty()
    );

    for number in 0..5 {
        expect_ok(first, &format!("SET {{b}}{number} value"));
    }
    let order = |args: &str| -> Vec<Value> {
        let reported = first.client().run(&format!("CLUSTER SLOT-STATS ORDERBY {args}")).items();
        reported.into_iter().map(|of_slot| of_slot.items().remove(0)).collect()
    };
    assert_eq!(order("key-count LIMIT 2"), [Value::Int(3300), Value::Int(0)]);
    assert_eq!(order("network-bytes-in LIMIT 1"), [Value::Int(3300)]);
    assert_eq!(order("memory-bytes ASC LIMIT 2"), [Value::Int(0), Value::Int(1)]);
    for (args, refusal) in [
        ("SLOTSRANGE 5 4", "ERR Start slot number 5 is greater than end slot number 4"),
        ("SLOTSRANGE 5 16384", "ERR Invalid or out of range slot"),
        ("ORDERBY foo", "ERR Unrecognized sort metric for ORDERBY."),
        ("ORDERBY key-count ASC DESC", "ERR Multiple filters of the same type are disallowed."),
    ] {
        assert_eq!(first.client().run(&format!("CLUSTER SLOT-STATS {args}")).text(), refusal);
    }

    // The new owner counts from zero.
    expect_ok(second, "CLUSTER SETSLOT 3300 IMPORTING {id}".replace("{id}", &first.id()).as_str());
    expect_ok(second, "CLUSTER SETSLOT 3300 NODE {id}".replace("{id}", &second.id()).as_str());
    eventually("the second node owns the slot", || slot_metrics(second, 3300)["key-count"] == 0);
    assert_eq!(slot_metrics(second, 3300)["network-bytes-in"], 0);
}

#[test]
fn clusterscan_finds_the_keys_of_all_shards() {
    let cluster = TestCluster::start(3);
    let mut expected = Vec::new();
    for number in 0..40 {
        for (tag, slot) in KEYS {
            let key = format!("{{{tag}}}{number}");
            expect_ok(cluster.first_owner(slot), &format!("SET {key} value"));
            expected.push(key);
        }
    }
    expected.sort();
    let mut port = cluster.nodes[0].port();
    let mut cursor = "0".to_owned();
    let mut found = Vec::new();
    loop {
        // A cursor is valid on any connection.
        let mut client = ClusterClient::without_ask(port);
        let answer = client.call(&["CLUSTERSCAN", &cursor, "COUNT", "7"]);
        port = client.node.port();
        let [next, keys] = <[Value; 2]>::try_from(answer.items()).expect("cursor and keys");
        found.extend(keys.items().iter().map(Value::text));
        cursor = next.text();
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    assert_eq!(found, expected);

    let first = &cluster.nodes[0];
    let begin = first.client().run("CLUSTERSCAN 0 SLOT 3300").items().remove(0).text();
    let all = first.client().call(&["CLUSTERSCAN", &begin, "SLOT", "3300", "COUNT", "1000"]);
    let [end, keys] = <[Value; 2]>::try_from(all.items()).expect("cursor and keys");
    assert_eq!((end.text().as_str(), keys.items().len()), ("0", 40));
    let other = first.client().call(&["CLUSTERSCAN", &begin, "SLOT", "3301"]);
    assert_eq!(other.text(), "ERR Cursor slot mismatch with SLOT argument");

    expect_ok(first, "CLUSTER FLUSHSLOT 3300 ASYNC");
    assert_eq!(first.client().run("CLUSTER COUNTKEYSINSLOT 3300"), Value::Int(0));
    assert_eq!(first.client().run("DBSIZE"), Value::Int(0));
    assert_eq!(first.client().run("CLUSTER FLUSHSLOT 3300 SOON").text(), "ERR syntax error");
}

/// Slot commands are pipelined between key commands that hold the same slot's lock.
#[test]
fn slot_commands_run_between_commands_on_keys_of_that_slot() {
    let cluster = TestCluster::start(1);
    let mut client = cluster.nodes[0].client();
    let lines = [
        &["SET", "{b}1", "value"][..],
        &["CLUSTER", "COUNTKEYSINSLOT", "3300"],
        &["GET", "{b}1"],
        &["MULTI"],
        &["SET", "{b}2", "value"],
        &["CLUSTER", "COUNTKEYSINSLOT", "3300"],
        &["CLUSTER", "GETKEYSINSLOT", "3300", "1"],
        &["CLUSTER", "SETSLOT", "3300", "STABLE"],
        &["CLUSTER", "FLUSHSLOT", "3300"],
        &["EXEC"],
        &["DBSIZE"],
    ];
    let requests: Vec<u8> = lines.iter().flat_map(|line| encode(line)).collect();
    client.send(&requests).expect("sent");
    let answers: Vec<Value> = lines.iter().map(|_| client.read().expect("answered")).collect();
    assert_eq!(answers[1], Value::Int(1));
    let executed = answers[9].clone().items();
    assert_eq!(executed[1], Value::Int(2));
    assert_eq!(executed[2].clone().items().len(), 1);
    assert!(executed[3].is_ok() && executed[4].is_ok());
    assert_eq!(answers[10], Value::Int(0));
}
