use std::fs;
use std::process::Command;

use support::{Client, Kind, TestServer, Value, eventually, start_oracle};

use crate::scripts::{begin, reply, show, start};

const LIBRARY: &str = "#!lua name=lib
    redis.register_function('endless', function() while true do end end)
    redis.register_function('quick', function() return 1 end)";
const BUSY: &str =
    "-BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.";

fn stats(server: &TestServer) -> String {
    show(&server.client().run("FUNCTION STATS"))
}

#[test]
fn long_function_blocks_other_functions_but_not_scripts() {
    for workers in ["1", "2"] {
        let server = start(workers, &[]);
        let mut client = server.client();
        assert_eq!(show(&client.call(&["FUNCTION", "LOAD", LIBRARY])), "\"lib\"");
        let mut caller = begin(&server, &["FCALL", "endless", "1", "mine"]);
        eventually("the function is busy", || show(&client.run("GET mine")) == BUSY);
        for line in ["FCALL quick 0", "FUNCTION LIST", "FUNCTION FLUSH", "SET mine 1"] {
            assert_eq!(show(&client.run(line)), BUSY, "{line}");
        }
        assert_eq!(show(&client.call(&["EVAL", "return 1", "0"])), ":1");
        assert_eq!(show(&client.run("SET other 1")), "+OK");
        let info = stats(&server);
        assert!(info.contains("\"FCALL\", \"endless\", \"1\", \"mine\""), "{info}");
        assert!(show(&client.run("SCRIPT KILL")).starts_with("-BUSY"));
        assert_eq!(show(&client.run("FUNCTION KILL")), "+OK");
        assert!(reply(&mut caller).starts_with("-ERR Script killed by user"));
        assert_eq!(show(&client.run("FCALL quick 0")), ":1");
    }
}

const DESCRIBED_LIBRARY: &str = "#!lua name=told
    -- long enough to be compressed: long enough to be compressed: long enough to be compressed
    redis.register_function{function_name='one', callback=function() return 1 end,
        flags={'no-writes', 'allow-stale'}, description='says one'}
    redis.register_function('sum', function(keys, args) return args[1] + args[2] end)";

/// Checks that the server has the complete library [`DESCRIBED_LIBRARY`].
fn assert_has_library(client: &mut Client) {
    let list = client.run("FUNCTION LIST WITHCODE").items();
    let [library] = &list[..] else { panic!("one library: {list:?}") };
    assert_eq!(library.field("library_code").expect("a text").text(), DESCRIBED_LIBRARY);
    let functions = library.field("functions").expect("functions").items();
    let one = functions.iter().find(|it| it.field("name").expect("a name").text() == "one");
    let one = one.expect("it is there");
    assert_eq!(one.field("description").expect("a text").text(), "says one");
    assert_eq!(one.field("flags").expect("flags").items().len(), 2);
    assert_eq!(show(&client.run("FCALL sum 0 3 4")), ":7");
}

#[test]
fn payloads_of_functions_are_exchanged_with_redis() {
    let Some(redis) = start_oracle(&[]) else { return };
    let redpoll = TestServer::start(&[]);
    for (from, to) in [(&redis, &redpoll), (&redpoll, &redis)] {
        let (mut from, mut to) = (from.client(), to.client());
        from.run("FUNCTION FLUSH");
        to.run("FUNCTION FLUSH");
        from.call(&["FUNCTION", "LOAD", DESCRIBED_LIBRARY]);
        let Value::Bulk(payload) = from.run("FUNCTION DUMP") else { panic!("a payload") };
        let mut restore = |policy: &str| {
            let args: [&[u8]; 4] = [b"FUNCTION", b"RESTORE", &payload, policy.as_bytes()];
            show(&to.call(&args))
        };
        assert_eq!(restore("APPEND"), "+OK");
        assert_eq!(restore("APPEND"), "-ERR Library told already exists");
        assert_eq!(restore("REPLACE"), "+OK");
        assert_eq!(restore("FLUSH"), "+OK");
        assert_has_library(&mut to);
    }
}

#[test]
fn redis_cli_saves_only_the_functions() {
    let server = TestServer::start(&[]);
    let mut client = server.client();
    client.call(&["FUNCTION", "LOAD", DESCRIBED_LIBRARY]);
    client.run("SET key 1");
    let file = server.directory().join("functions.rdb");
    let port = server.port().to_string();
    let cli = Command::new("redis-cli").args(["-p", &port, "--functions-rdb"]).arg(&file).output();
    let output = cli.expect("redis-cli is installed");
    assert!(output.status.success(), "{output:?}");
    for kind in [Kind::Redis, Kind::Redpoll] {
        if kind == Kind::Redis && start_oracle(&[]).is_none() {
            continue;
        }
        let mut other = TestServer::stopped(kind, &[]);
        fs::copy(&file, other.directory().join("dump.rdb")).expect("a copy");
        other.restart();
        let mut client = other.client();
        assert_has_library(&mut client);
        assert_eq!(show(&client.run("DBSIZE")), ":0");
    }
}
