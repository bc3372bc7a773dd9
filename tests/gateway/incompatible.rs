//! The record of requests that several shards refuse, on several shards and on one.

use support::formation::{add_replica, wait_for_full_sync};
use support::gateway::{self, client};
use support::shards::{SINGLE, directives, field, tool};
use support::{TestCluster, TestServer, Value, eventually};

use super::{number, on_all};

const SETTINGS: &[&str] = &[
    "--gateway-split-transactions",
    "yes",
    "--gateway-stepwise",
    "yes",
    "--cluster-databases",
    "4",
    "--maxmemory-policy",
    "allkeys-lru",
    "--min-replicas-to-ack",
    "0",
];

const LIBRARY: &str = "#!lua name=library
    redis.register_function('peek', function(keys, args) return redis.call('GET', args[1]) end)
    local function try(keys, args) redis.pcall('GET', args[1]) end
    redis.register_function{function_name = 'try', callback = try, flags = {'no-writes'}}
    redis.register_function('drop', function(keys, args) local _ = redis.pcall(unpack(args)) end)";

/// The requests of one connection, and the one entry that they cause: its command, call, reason and
/// keys. `;` separates requests, and `~` stands for a space within an argument.
const CASES: &[(&str, &str)] = &[
    ("GET a; MSET a 1 b 2; MGET a b; RENAMENX a {a}1; DBSIZE", ""),
    ("RENAMENX a b", "renamenx several-slots a b"),
    ("SUNIONSTORE a {a}1 b c", "sunionstore several-slots a b"),
    ("BLPOP a b 0.001", "blpop several-slots a b"),
    ("SET a 1; RENAME a b", ""),
    ("SET a 1; WATCH a; RENAME a b", "rename several-slots a b"),
    // Transactions.
    ("MULTI; SET a 1; MSET b 1 c 2; EXEC", ""),
    ("MULTI; SET a 1; SET b 1; PUBLISH news 1; SET c 1; EXEC", "multi publish several-slots a b"),
    ("MULTI; RENAME b c; RENAME a c; EXEC", "multi rename several-slots b c"),
    ("MULTI; DBSIZE; DBSIZE; EXEC", "multi dbsize all-shards"),
    ("MULTI; EVAL return~1 2 a b; EXEC", "multi eval several-slots a b"),
    ("WATCH a; MULTI; SET b 1; SET c 1; EXEC", "multi set several-slots a b"),
    ("WATCH a; WATCH b; MULTI; SET a 1; EXEC", "watch several-slots a b"),
    ("WATCH a; UNWATCH; WATCH b; MULTI; SET b 1; EXEC", ""),
    // Scripts.
    ("EVAL return~redis.call('GET',KEYS[2]) 2 a b", "eval several-slots a b"),
    ("EVAL return~redis.call('GET','{a}1') 1 a", ""),
    ("EVAL redis.call('GET','b')redis.call('GET','c') 1 a", "eval get undeclared-key a b"),
    ("EVAL_RO redis.call('GET','b') 0", "eval_ro get undeclared-key b"),
    ("MULTI; EVAL redis.call('GET','b') 1 a; EXEC", "eval get undeclared-key a b"),
    ("EVAL redis.call('DBSIZE') 1 a", "eval dbsize all-shards a"),
    ("EVAL redis.call('SORT',KEYS[1],'BY','w*') 1 a", "eval sort sort-pattern a"),
    ("EVAL #!lua~flags=no-cluster\nredis.call('GET','b') 1 a", "eval no-cluster a"),
    ("FCALL peek 1 a b", "fcall get undeclared-key a b"),
    ("FCALL peek 2 a c a", "fcall several-slots a c"),
    // Caught errors.
    ("EVAL redis.pcall('GET','b') 1 a", "eval get undeclared-key a b"),
    ("EVAL redis.call('GET','a')redis.pcall('DEL','b') 1 a", "eval del undeclared-key a b"),
    ("EVAL redis.call('GET','a')pcall(redis.call,'del','b') 1 a", "eval del undeclared-key a b"),
    ("EVAL local~try=redis.pcall~try('DEL','b')try('GET','c') 1 a", "eval del undeclared-key a b"),
    ("FCALL drop 1 a DEL b", "fcall del undeclared-key a b"),
    ("FCALL drop 1 a GETDEL b", "fcall getdel undeclared-key a b"),
    ("FCALL drop 1 a KEYS *", "fcall keys all-shards a"),
    ("FCALL drop 1 a GET b", "fcall get undeclared-key a b"),
    ("FCALL try 1 a b", "fcall get undeclared-key a b"),
    ("SADD {a}s b;EVAL pcall(redis.call,'DEL','b')return~redis.call('SSCAN','{a}s',0) 1 a", ""),
    (
        "EVAL if~redis.pcall('GET','b')then~redis.call('INCR','a')end 1 a",
        "eval get undeclared-key a b",
    ),
    ("EVAL pcall(redis.call,'GET','b') 1 a", "eval get undeclared-key a b"),
    ("EVAL xpcall(function()~redis.call('GET','b')~end,type) 1 a", "eval get undeclared-key a b"),
    ("EVAL redis.pcall('SORT_RO',KEYS[1],'BY','w*') 1 a", "eval sort_ro sort-pattern a"),
    ("EVAL redis.pcall('GET','b')error('other') 1 a", "eval get undeclared-key a b"),
    ("EVAL redis.pcall('GET','b')redis.call('GET','c') 1 a", "eval get undeclared-key a c"),
    // Deleting scripts.
    ("EVAL redis.call('DEL',KEYS[1],KEYS[2],'c') 2 a b", ""),
    ("WATCH a; EVAL redis.call('DEL','c') 1 a", "eval del undeclared-key a c"),
    // Other commands.
    ("SORT a BY {a}* GET #", ""),
    ("SORT a BY w* GET v*", "sort sort-pattern a"),
    ("SWAPDB 0 1", "swapdb database"),
    ("SELECT 3; SELECT 16; SELECT -1", ""),
    ("SELECT 4", "select database"),
];

fn entries(node: &TestServer) -> Vec<Value> {
    node.client().run("CLUSTER INCOMPATIBLE").field("requests").expect("a list").items()
}

fn text(entry: &Value, name: &str) -> String {
    entry.field(name).expect("a field").text()
}

fn summary(entry: &Value) -> String {
    let keys = entry.field("keys").expect("a list").items();
    let mut parts = Vec::from(["command", "call", "reason"].map(|name| text(entry, name)));
    parts.extend(keys.iter().map(Value::text));
    parts.retain(|part| !part.is_empty());
    parts.join(" ")
}

fn total(nodes: &[TestServer], name: &str) -> u64 {
    nodes.iter().map(|node| number(node, name)).sum()
}

/// Sends a case's requests to the last node's gateway, and compares what all nodes have recorded.
#[track_caller]
fn check_case(nodes: &[TestServer], requests: &str, expected: &str) {
    let mut client = client(nodes.last().expect("a node"));
    client.check("FLUSHALL => +OK");
    on_all(nodes, "CONFIG RESETSTAT");
    for request in requests.split("; ") {
        let args: Vec<_> = request.split(' ').map(|arg| arg.replace('~', " ")).collect();
        client.call(&args);
    }
    let recorded: Vec<_> = nodes.iter().flat_map(entries).map(|it| summary(&it)).collect();
    assert_eq!(recorded.join("; "), expected, "{requests}");
    let count = u64::from(!expected.is_empty());
    assert_eq!(total(nodes, "cluster_incompatible_ops"), count, "{requests}");
}

fn check_all_cases(nodes: &[TestServer]) {
    assert!(!client(&nodes[0]).call(&["FUNCTION", "LOAD", LIBRARY]).is_error());
    CASES.iter().for_each(|(requests, expected)| check_case(nodes, requests, expected));
}

/// A primary with all slots, and its replica.
fn single_shard() -> Vec<TestServer> {
    let start = || gateway::node(&directives(&[SETTINGS, SINGLE].concat()));
    let mut nodes = TestCluster::joined(vec![start()]).nodes;
    let replica = start();
    add_replica(&replica, &nodes[0]);
    wait_for_full_sync(&replica, &nodes[0]);
    eventually("the replica knows all slots", || field(&replica, "cluster_slots_ok") == "16384");
    nodes.push(replica);
    nodes
}

fn check(node: &TestServer, options: &str) -> String {
    let (is_done, output) = tool(format!("check {} {options}", node.address()).trim());
    assert!(is_done, "{output}");
    output
}

#[test]
fn several_shards_record_each_request_that_they_refuse_once() {
    let nodes = gateway::primaries(SETTINGS).nodes;
    check_all_cases(&nodes);
    assert_eq!(total(&nodes, "cluster_refused_ops"), 1);

    // The client gets the error, although the script has caught it.
    let expected = "eval get undeclared-key a b";
    check_case(&nodes, "EVAL return~redis.pcall('GET','b') 1 a", expected);
    check_case(&nodes, "EVAL error(select(2,pcall(redis.call,'GET','b'))) 1 a", expected);
    // The client is asked to load the script, which may be a deleting one.
    check_case(&nodes, &format!("EVALSHA {} 2 a b", "0".repeat(40)), "");
    nodes[0].client().check("RENAMENX a b => CROSSSLOT");
    assert_eq!(total(&nodes, "cluster_incompatible_ops"), 0, "an own port is not recorded");
}

#[test]
fn single_shard_records_the_same_requests_and_serves_them() {
    let nodes = single_shard();
    check_all_cases(&nodes);
    assert_eq!(total(&nodes, "cluster_refused_ops"), 0);

    on_all(&nodes, "CONFIG SET maxmemory-policy volatile-lru");
    check_case(&nodes, "SET a 1 EX 9000; RENAME a b", "");
    check_case(&nodes, "SET a 1; RENAME a b", "rename not-evictable a b");
    on_all(&nodes, "CONFIG SET gateway-stepwise no gateway-split-transactions no");
    check_case(&nodes, "SET a 1 EX 9000; RENAME a b", "rename several-slots a b");
    check_case(&nodes, "EVAL redis.call('DEL','c') 1 a", "eval del undeclared-key a c");
    check_case(&nodes, "MULTI; SET a 1; SET b 1; EXEC", "multi set several-slots a b");

    // Each request of this pipeline waits for the round of the one before it.
    on_all(&nodes, "CONFIG RESETSTAT");
    let mut client = client(&nodes[1]);
    super::send(&mut client, &"ECHO x\nCOPY a c REPLACE\n".repeat(3));
    client.check(&"=> x\n=> 1\n".repeat(3));
    let output = check(&nodes[0], "");
    assert!(output.contains("[NOTE] several shards would refuse 3 requests (CROSS"), "{output}");
    assert!(!output.contains("has refused") && !nodes[1].log().contains("refused because"));
}

#[test]
fn check_and_the_log_name_refusals_and_only_readers_of_all_keys_see_key_names() {
    const SCRIPT: &str = "return 1";
    const SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    let nodes = gateway::primaries(SETTINGS).nodes;
    on_all(&nodes, "ACL SETUSER app on >pw +@all ~*");
    on_all(&nodes, "ACL SETUSER narrow on >pw +@all ~app:*");
    on_all(&nodes, "ACL SETUSER viewer on >pw +info +cluster -cluster|incompatible");
    for node in &nodes {
        let mut client = client(node);
        client.check("AUTH app pw => +OK\nSELECT 2 => +OK");
        let function = ["FCALL", "forged\nline\x1b[2J", "2", "secret\"\n{a}", "secret{b}"];
        assert!(client.call(&function).is_error_of("CROSSSLOT"));
        for _ in 0..5 {
            let script = ["EVAL", SCRIPT, "2", "secret{a}", "secret{b}"];
            assert!(client.call(&script).is_error_of("CROSSSLOT"));
        }
    }

    let output = check(&nodes[0], "");
    for expected in [
        "[WARNING] sharding has refused 15 requests (CROSSSLOT)",
        &format!(r#"EVAL "{SHA}", by user "app" in database 2."#),
        r#"Example keys: "secret{a}", "secret{b}""#,
        r#"FCALL "forged\nline\x1b[2J""#,
        r#"Example keys: "secret\"\n{a}""#,
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    let output = check(&nodes[0], "--user narrow -a pw --json");
    assert!(output.contains("sharding-refusal") && output.contains(SHA), "{output}");
    assert!(!output.contains("secret{"), "{output}");
    let output = check(&nodes[0], "--user viewer -a pw");
    assert!(output.contains("sharding has refused 18 requests on"), "{output}");

    eventually("a refusal is logged", || nodes[0].log().contains("refused because of sharding"));
    let log = nodes[0].log();
    assert!(log.matches("refused because of sharding").count() < 6, "{log}");
    assert!(log.contains("CROSSSLOT") && !log.contains("secret{"), "{log}");
    assert!(!log.contains("\nline") && !log.contains("\x1b[2J"), "{log}");

    on_all(&nodes, "CONFIG RESETSTAT");
    assert!(!check(&nodes[0], "").contains("sharding"));
}
