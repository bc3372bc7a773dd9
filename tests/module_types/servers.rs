//! Both types in files, replicas, migrations, backups and the gateway.

use std::assert_matches;

use support::shards::{field, info_number, tool};
use support::{Client, TestCluster, TestServer, Value, eventually, gateway, start_oracle};

/// Creates a document of each form and a filter of several layers, all in slot 3300.
fn fill(client: &mut Client) {
    let records: Vec<_> =
        (0..400).map(|id| format!(r#"{{"id":{id},"name":"{}"}}"#, "n".repeat(70))).collect();
    client.call(&[
        "JSON.SET",
        "{b}large",
        "$",
        &format!(r#"{{"records":[{}]}}"#, records.join(",")),
    ]);
    client.check(
        r#"JSON.SET {b}small $ [1.5,true] => +OK
           JSON.NUMINCRBY {b}large $.records[7].id 1 => "[8]"
           EXPIRE {b}small 1000 => (integer) 1
           BF.RESERVE {b}filter 0.001 50000 EXPANSION 1 => +OK
           BF.INSERT {b}grown CAPACITY 1 ITEMS a b c d => (integer) 1]"#,
    );
}

/// The values of the keys of [`fill`].
fn contents(server: &TestServer) -> [Value; 4] {
    ["JSON.GET {b}large", "JSON.GET {b}small", "DUMP {b}filter", "DUMP {b}grown"].map(|command| {
        let reply = server.client().run(command);
        assert_matches!(reply, Value::Bulk(_), "{command}: {reply}");
        reply
    })
}

fn edit(client: &mut Client) {
    client.check(
        "JSON.ARRAPPEND {b}large .records 1 2 => (integer) 402
         JSON.DEL {b}large $.records[?(@.id<3)] => (integer) 3
         BF.MADD {b}grown e f g h => [(integer) 1, (integer) 1, (integer) 1, (integer) 1]
         BF.ADD {b}filter x => (integer) 1",
    );
}

#[test]
fn values_survive_each_kind_of_file() {
    for preamble in ["yes", "no"] {
        let mut server = TestServer::start(&[
            "--appendonly",
            "yes",
            "--aof-use-rdb-preamble",
            preamble,
            "--enable-debug-command",
            "yes",
        ]);
        let mut client = server.client();
        fill(&mut client);
        let rewrites = info_number(&server, "aof_rewrites");
        client.run("BGREWRITEAOF");
        eventually("the AOF is rewritten", || {
            info_number(&server, "aof_rewrites") > rewrites
                && info_number(&server, "aof_rewrite_in_progress") == 0
        });
        edit(&mut client);
        let expected = contents(&server);
        server.stop();
        server.restart();
        eventually("it has loaded", || info_number(&server, "loading") == 0);
        assert_eq!(contents(&server), expected);
        server.client().check("DEBUG RELOAD => +OK");
        assert_eq!(contents(&server), expected);
    }
}

#[test]
fn replica_gets_the_values_and_their_edits_in_one_full_sync() {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let mut client = primary.client();
    fill(&mut client);
    let port = primary.port().to_string();
    let replica =
        TestServer::start(&["--replicaof", "127.0.0.1", &port, "--value-compression", "yes"]);
    eventually("it is in sync", || field(&replica, "master_link_status") == "up");
    edit(&mut client);
    client.check(
        "BF.INSERT full CAPACITY 1 NONSCALING ITEMS a => [(integer) 1]
         BF.ADD full b => -ERR non scaling filter is full
         JSON.CLEAR {b}small $[*] => (integer) 1
         WAIT 1 0 => (integer) 1",
    );
    assert_eq!(contents(&replica), contents(&primary));
    assert_eq!(info_number(&primary, "sync_full"), 1);
}

#[test]
#[ignore = "slow"]
fn values_move_by_both_migrations_and_by_a_backup_and_an_import() {
    let cluster = TestCluster::start(2);
    let nodes = &cluster.nodes;
    let entry = &cluster.addresses()[0];
    fill(&mut nodes[0].client());
    let expected = contents(&nodes[0]);
    let id = nodes[1].client().run("CLUSTER MYID").text();
    nodes[0].client().check(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {id} => +OK"));
    eventually("the slot has moved", || !nodes[1].client().run("EXISTS b").is_error());
    assert_eq!(contents(&nodes[1]), expected);

    let directory = tempfile::tempdir().expect("a directory");
    let backup = directory.path().join("backup").display().to_string();
    let [restored, imported] = [(); 2].map(|()| TestCluster::start(1));
    for line in [
        format!("backup {entry} {backup}"),
        format!("restore {} {backup} --yes", restored.addresses()[0]),
        format!("import {} --from {entry} --yes", imported.addresses()[0]),
    ] {
        let (is_ok, output) = tool(&line);
        assert!(is_ok, "{line}: {output}");
    }
    assert_eq!(contents(&restored.nodes[0]), expected);
    assert_eq!(contents(&imported.nodes[0]), expected);

    let alone = TestServer::start(&[]);
    let mut client = nodes[1].client();
    let port = alone.port();
    for key in ["{b}large", "{b}small", "{b}filter", "{b}grown"] {
        client.check(&format!("MIGRATE 127.0.0.1 {port} {key} 0 9000 => +OK"));
    }
    assert_eq!(contents(&alone), expected);
}

#[test]
fn gateway_splits_requests_with_keys_of_several_shards() {
    let cluster = gateway::primaries(&[]);
    gateway::client(&cluster.nodes[0]).check(
        r#"JSON.MSET a $ [1] b $ [2] c $ [3] => +OK
           JSON.MGET c missing a b $[0] => ["[3]", (null bulk), "[1]", "[2]"]
           JSON.DEBUG MEMORY a => (integer) 3
           BF.MADD d x x => [(integer) 1, (integer) 0]"#,
    );
}

#[test]
fn documents_are_compressed_and_release_their_dictionary() {
    let server = TestServer::start(&["--value-compression", "yes"]);
    let mut client = server.client();
    let names: Vec<_> = (0..30).map(|it| format!(r#""field {}":true"#, it * 7919)).collect();
    let text = |id: u64| format!(r#"{{"id":{id},{}}}"#, names.join(","));
    let mut id = 0;
    eventually("a document is compressed", || {
        for _ in 0..200 {
            id += 1;
            client.call(&["JSON.SET", "k", "$", &text(id)]);
        }
        info_number(&server, "compressed_values") == 1
    });
    client.check("COPY k copy => (integer) 1\nJSON.SET k $.id 0 => +OK");
    assert_eq!(info_number(&server, "compressed_values"), 2);
    assert_eq!(
        [client.run("JSON.GET k").text(), client.run("JSON.GET copy").text()],
        [text(0), text(id)]
    );
    assert!(client.run("MEMORY USAGE k").int() < text(0).len() as i64 / 3);
    client.check("JSON.SET k $ 1 => +OK\nDEL copy => (integer) 1");
    assert_eq!(info_number(&server, "compressed_values"), 0);
}

#[test]
fn modules_are_listed_and_their_lines_are_accepted() {
    let server = TestServer::start(&[
        "--loadmodule",
        "/opt/rejson.so",
        "--loadmodule",
        "/opt/redisbloom.so",
        "ERROR_RATE",
        "0.1",
    ]);
    support::eventually("it is logged", || server.log().contains("ignoring `loadmodule`"));
    let mut client = server.client();
    let info = client.run("INFO modules").text();
    assert!(
        info.contains("module:name=ReJSON,ver=80800,") && info.contains("module:name=bf,"),
        "{info}"
    );
    client.check(
        r#"MODULE LIST => [["name", "ReJSON", "ver", (integer) 80800, "path", "", "args", []], [
           MODULE LIST => ], ["name", "bf", "ver", (integer) 80800, "path", "", "args", []]]
           ACL SETUSER u on nopass ~* +@all -@json => +OK
           ACL DRYRUN u BF.ADD k a => +OK"#,
    );
    client.check("ACL SETUSER v on nopass ~* +@bloom => +OK\nACL DRYRUN v BF.ADD k a => +OK");
    assert!(client.run("ACL DRYRUN u JSON.GET k").text().contains("json.get"));
}

#[test]
fn acl_categories_follow_those_of_redis() {
    let Some(oracle) = start_oracle(&[]) else { return };
    let server = TestServer::start(&[]);
    let [mut expected, found] = [&oracle, &server].map(|it| it.client().run("ACL CAT").items());
    expected.extend(["json", "bloom"].map(|name| Value::Bulk(name.into())));
    assert_eq!(found, expected);
}

#[test]
fn filter_must_fit_next_to_one_that_was_just_created() {
    let server = TestServer::start(&["--maxmemory", "64mb"]);
    server.client().check("BF.RESERVE a 0.01 28000000 => +OK\nBF.RESERVE b 0.01 28000000 => -OOM");
}

#[test]
fn merge_is_limited_by_the_size_of_its_result() {
    let server = TestServer::start(&["--proto-max-bulk-len", "1mb"]);
    let mut client = server.client();
    // A document with this one member is exactly at the limit.
    let text = format!(r#""{}""#, "x".repeat((1 << 20) - r#"{"a":""}"#.len()));
    let document = format!(r#"{{"a":{text}}}"#);
    let mut merge = |path: &str, patch: &str| client.call(&["JSON.MERGE", "k", path, patch]);
    assert!(merge("$", &document).is_ok());
    assert!(merge("$.a", &text).is_ok());
    assert!(merge("$", &document).is_ok());
    assert!(merge("$", r#"{"b":1}"#).is_error());
    assert!(merge("$", r#"{"b":1,"a":null}"#).is_ok());
}
