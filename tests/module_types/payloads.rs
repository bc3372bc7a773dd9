//! The recorded DUMP payloads and snapshots of Redis and Valkey.

use serde_json::Value as Json;
use support::{Client, Kind, TestServer, call_pipelined};

use super::{lines, list, unhex};

fn dumps() -> impl Iterator<Item = Json> {
    lines(include_str!("recorded/dumps.jsonl"))
}

fn key(dump: &Json) -> &str {
    dump["key"].as_str().expect("a key")
}

/// The numbers below `count` for which the filter has the item with this prefix.
fn present(client: &mut Client, key: &str, prefix: &str, count: u64) -> Vec<u64> {
    let items: Vec<_> = (0..count).map(|number| format!("{prefix}:{number}")).collect();
    let requests: Vec<_> =
        items.iter().map(|it| vec![&b"BF.EXISTS"[..], key.as_bytes(), it.as_bytes()]).collect();
    let replies = call_pipelined(client, &requests);
    (0..count).zip(replies).filter(|(_, reply)| reply.int() == 1).map(|it| it.0).collect()
}

#[track_caller]
fn assert_has_content(client: &mut Client, dump: &Json) {
    let key = key(dump);
    if let Some(text) = dump["text"].as_str() {
        return assert_eq!(client.call(&["JSON.GET", key]).text(), text, "{key}");
    }
    assert_eq!(client.call(&["BF.CARD", key]).int(), dump["card"], "{key}");
    let added = dump["added"].as_u64().expect("a count");
    assert_eq!(present(client, key, "item", added).len() as u64, added, "{key}");
    assert_eq!(Json::from(present(client, key, "other", 2000)), dump["false_positives"], "{key}");
}

#[test]
fn payloads_are_restored_with_their_contents_or_refused_by_name() {
    let server = TestServer::start(&[]);
    let mut client = server.client();
    for dump in dumps() {
        let name = key(&dump).as_bytes();
        let reply = client.call(&[b"RESTORE", name, b"0", &unhex(&dump["dump"]), b"REPLACE"]);
        match dump["type"].as_str() {
            Some(refused) => {
                assert!(reply.text().contains(&format!("type {refused},")), "{reply:?}")
            }
            None => assert_has_content(&mut client, &dump),
        }
    }
}

#[test]
fn snapshots_load_and_are_saved_again() {
    for file in ["redis-8.8-json.rdb", "valkey-9.1-json.rdb", "redis-8.8-bloom.rdb"] {
        let mut server = TestServer::stopped(Kind::Redpoll, &["--enable-debug-command", "yes"]);
        let source = format!("{}/tests/module_types/recorded/{file}", env!("CARGO_MANIFEST_DIR"));
        std::fs::copy(source, server.directory().join("dump.rdb")).expect("the file");
        server.restart();
        let mut client = server.client();
        let recorded: Vec<_> = dumps().filter(|dump| dump["file"] == file).collect();
        support::eventually("it has loaded", || !client.run("DBSIZE").is_error());
        for _ in 0..2 {
            assert_eq!(client.run("DBSIZE").int(), recorded.len() as i64 + 1, "and one string");
            recorded.iter().for_each(|dump| assert_has_content(&mut client, dump));
            client.check("DEBUG RELOAD => +OK");
        }
    }
}

#[test]
fn filters_that_are_built_here_or_from_chunks_equal_the_recorded_ones() {
    let server = TestServer::start(&["--rdbcompression", "no"]);
    let mut client = server.client();
    for dump in dumps().filter(|dump| dump.get("scandump").is_some()) {
        client.check("FLUSHALL => +OK");
        client.call(&[&b"RESTORE"[..], b"recorded", b"0", &unhex(&dump["dump"])]);
        let options = list(&dump["reserve"]).iter().filter_map(Json::as_str);
        client.call(&["BF.RESERVE", "built"].into_iter().chain(options).collect::<Vec<_>>());
        for number in 0..dump["added"].as_u64().expect("a count") {
            client.run(&format!("BF.ADD built item:{number}"));
        }
        for pair in list(&dump["scandump"]).iter().filter(|pair| pair[0] != 0) {
            let cursor = pair[0].to_string();
            client.call(&[&b"BF.LOADCHUNK"[..], b"loaded", cursor.as_bytes(), &unhex(&pair[1])]);
        }
        let [recorded, built, loaded] =
            ["recorded", "built", "loaded"].map(|it| client.call(&["DUMP", it]));
        assert!(built == recorded && loaded == recorded, "{}", key(&dump));
    }
}

#[test]
fn payloads_are_written_as_the_other_servers_write_them() {
    let server = TestServer::start(&[]);
    let mut client = server.client();
    let is_plain =
        |dump: &Json| key(dump) == "bloom:nonscaling" || dump["text"] == "[1,2.5,\"x\",null]";
    for dump in dumps().filter(is_plain).filter(|dump| dump["file"] != "redis-8.8-json.rdb") {
        let payload = unhex(&dump["dump"]);
        client.call(&[&b"RESTORE"[..], b"k", b"0", &payload, b"REPLACE"]);
        let written = super::dump(&mut client, "k");
        let value_len = payload.len() - 10;
        assert_eq!(written[..value_len + 2], [&payload[..value_len], &[10, 0]].concat());
    }
}
