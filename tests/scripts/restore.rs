//! A refused change of the libraries changes nothing, and a low memory limit loses no library.

use support::{Client, TestServer, Value, eventually};

use crate::scripts::show;

/// A library that keeps 3 MB and counts its calls.
const LARGE: &str = "#!lua name=large
    local kept, calls = ('x'):rep(3000000), 0
    redis.register_function{function_name = 'count', flags = {'no-writes'},
        callback = function() calls = calls + 1 return #kept + calls end}";

fn library(name: &str, function: &str) -> String {
    format!("#!lua name={name}\nredis.register_function('{function}', function() return 1 end)")
}

fn load(client: &mut Client, code: &str) -> Value {
    client.call(&["FUNCTION", "LOAD", "REPLACE", code])
}

/// The payload of these libraries. None is left on the server.
fn payload(client: &mut Client, libraries: &[&str]) -> Vec<u8> {
    libraries.iter().for_each(|code| assert!(!load(client, code).is_error()));
    let Value::Bulk(payload) = client.run("FUNCTION DUMP") else { panic!("a payload") };
    assert!(client.run("FUNCTION FLUSH").is_ok());
    payload
}

fn restore(client: &mut Client, payload: &[u8], policy: &str) -> Value {
    client.call(&[b"FUNCTION".as_slice(), &b"RESTORE"[..], payload, policy.as_bytes()])
}

#[test]
fn refused_changes_leave_libraries_and_their_variables_as_they_are() {
    let server = TestServer::start(&[]);
    let client = &mut server.client();
    let too_large = LARGE.replace("large", "more").replace("count", "other");
    let first = library("first", "one");
    let colliding = library("second", "COUNT");
    let refused = [
        (payload(client, &[&first, LARGE]), &["APPEND"][..]),
        (payload(client, &[&first, &colliding]), &["APPEND", "REPLACE"]),
        (payload(client, &[&first, &too_large]), &["APPEND", "REPLACE", "FLUSH"]),
        (b"no payload".to_vec(), &["FLUSH"]),
    ];
    let failing = ["", "return +", "redis.missing()", "while true do end"];
    let failing = failing.map(|code| format!("#!lua name=large\n{code}"));
    assert!(!load(client, LARGE).is_error());
    let listed = client.run("FUNCTION LIST WITHCODE");
    let mut calls = 3_000_000;
    for limit in ["5mb", "1mb"] {
        assert!(client.call(&["CONFIG", "SET", "script-memory-max", limit]).is_ok());
        let mut check = |reply: Value, client: &mut Client| {
            assert!(reply.is_error(), "{reply}");
            assert_eq!(client.run("FUNCTION LIST WITHCODE"), listed, "after {reply}");
            calls += 1;
            assert_eq!(client.run("FCALL count 0"), Value::Int(calls), "after {reply}");
        };
        for (payload, policies) in &refused {
            policies.iter().for_each(|policy| check(restore(client, payload, policy), client));
        }
        for code in failing.iter().chain([&too_large, &colliding]) {
            check(load(client, code), client);
        }
        check(client.run("FUNCTION DELETE missing"), client);
    }
    assert!(client.run("FUNCTION DELETE large").is_ok());
    assert_eq!(show(&load(client, &first)), "\"first\"", "the memory is free again");
}

#[test]
fn restore_moves_a_function_between_the_libraries_that_it_replaces() {
    let server = TestServer::start(&[]);
    let client = &mut server.client();
    let swapped = payload(client, &[&library("a", "two"), &library("b", "one")]);
    for code in [library("a", "one"), library("b", "two")] {
        assert!(!load(client, &code).is_error());
    }
    assert_eq!(show(&restore(client, &swapped, "REPLACE")), "+OK");
    assert!(client.run("FUNCTION DELETE a").is_ok());
    assert_eq!(show(&client.run("FCALL one 0")), ":1");
    assert_eq!(show(&client.run("FCALL two 0")), "-ERR Function not found");
}

fn library_count(server: &TestServer) -> Option<usize> {
    let list = server.client().run("FUNCTION LIST");
    (!list.is_error()).then(|| list.items().len())
}

#[test]
fn libraries_beyond_the_limit_come_from_the_primary_and_from_files() {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let mut client = primary.client();
    assert!(!load(&mut client, LARGE).is_error());
    let follow = format!("REPLICAOF 127.0.0.1 {}", primary.port());
    let mut replicas = ["no", "yes"].map(|aof| {
        let replica = TestServer::start(&["--script-memory-max", "1mb", "--appendonly", aof]);
        assert!(replica.client().run(&follow).is_ok());
        eventually("the full sync brings the library", || library_count(&replica) == Some(1));
        replica
    });
    let second = LARGE.replace("large", "more").replace("count", "other");
    assert!(!load(&mut client, &second).is_error());
    for replica in &mut replicas {
        eventually("the stream brings the library", || library_count(replica) == Some(2));
        eventually("the snapshot is saved", || replica.client().run("SAVE").is_ok());
        eventually("no rewrite is pending", || {
            let info = replica.client().run("INFO persistence").text();
            info.contains("aof_rewrite_in_progress:0") && info.contains("aof_rewrite_scheduled:0")
        });
        replica.stop();
        replica.restart();
        eventually("the files bring both libraries", || library_count(replica) == Some(2));
        assert_eq!(replica.client().run("FCALL_RO other 0"), Value::Int(3_000_001));
    }
}
