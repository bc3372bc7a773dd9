//! What Redis 8.8 and Valkey 9.1 have added to Lua.

use std::collections::BTreeSet;

use support::{Kind, TestServer, Value};

use crate::newer_servers::{check, servers, shown};

const BOTH: &[Kind] = &[Kind::Redis88, Kind::Valkey91];

/// Runs scripts, each with its reply.
#[track_caller]
fn check_scripts(peers: &[Kind], cases: &[(&str, &str)]) {
    for server in servers(peers, &[]) {
        let mut client = server.client();
        for (script, expected) in cases {
            let reply = shown(client.call(&["EVAL", script, "1", "k"]));
            assert_eq!(reply, *expected, "{:?}: {script}", server.kind());
        }
    }
}

#[test]
fn every_global_of_the_peers_exists() {
    const NAMES: &str = "local names = {} for name, value in pairs(_G) do
        names[#names + 1] = name
        if type(value) == 'table' then
            for field in pairs(value) do names[#names + 1] = name .. '.' .. field end
        end
    end return names";
    let names = |server: &TestServer| -> BTreeSet<String> {
        server.client().call(&["EVAL", NAMES, "0"]).items().iter().map(Value::text).collect()
    };
    let servers = servers(BOTH, &[]);
    let ours = names(&servers[0]);
    assert!(ours.contains("server.VALKEY_VERSION_NUM") && ours.contains("os.clock"));
    assert_eq!(ours.iter().filter(|name| name.starts_with("os.")).count(), 1);
    for peer in &servers[1..] {
        assert_eq!(&names(peer) - &ours, BTreeSet::new(), "{:?}", peer.kind());
    }
}

#[test]
fn the_clock_advances_during_a_script() {
    let spin = "local start = os.clock() while os.clock() - start < 0.02 do end return 1";
    let change = "return tostring(pcall(function() os.clock = 1 end))";
    check_scripts(BOTH, &[(spin, "1"), (change, "\"false\"")]);
}

#[test]
fn large_whole_numbers_are_integer_arguments() {
    check_scripts(
        BOTH,
        &[
            (
                "redis.call('INCRBY', 'k', 2^57) return redis.call('GET', 'k')",
                "\"144115188075855872\"",
            ),
            ("return redis.call('ECHO', 1e17 - 16)", "\"99999999999999984\""),
            ("return redis.call('ECHO', 1e17)", "\"100000000000000000\""),
            ("return redis.call('ECHO', -2^62)", "\"-4611686018427387904\""),
            ("return redis.call('ECHO', 2^62 + 1024)", "\"4611686018427389000\""),
            ("return redis.call('ECHO', 2^63)", "\"9223372036854776000\""),
            ("return redis.call('ECHO', 1e19)", "\"1e+19\""),
        ],
    );
}

#[test]
fn blocking_commands_reply_at_once() {
    check_scripts(
        BOTH,
        &[
            ("return redis.call('BLPOP', 'k', 0)", "(null bulk)"),
            ("return redis.call('BRPOPLPUSH', 'k', 'j', 0)", "(null bulk)"),
            ("return redis.call('BZPOPMIN', 'k', 0)", "(null bulk)"),
            ("return redis.call('XREAD', 'BLOCK', 0, 'STREAMS', 'k', '$')", "(null bulk)"),
            ("return redis.call('WAIT', 1, 0)", "0"),
            ("return redis.call('WAITAOF', 0, 1, 0)", "[0, 0]"),
            (
                "redis.call('RPUSH', 'k', 'a', 'b') return redis.call('BRPOP', 'k', 0)",
                r#"["k", "b"]"#,
            ),
            ("return redis.call('BLMOVE', 'k', 'j', 'LEFT', 'LEFT', 0)", "\"a\""),
            (
                "redis.call('ZADD', 'k', 1, 'm') return redis.call('BZPOPMAX', 'k', 0)",
                r#"["k", "m", "1"]"#,
            ),
        ],
    );
}

#[test]
fn cjson_can_keep_empty_arrays() {
    check_scripts(
        &[Kind::Redis88],
        &[
            ("return cjson.encode(cjson.decode('[[],{}]'))", "\"[{},{}]\""),
            (
                "local json = cjson.new() json.decode_array_with_array_mt(true)
                 return json.encode(json.decode('[[],{},[1]]'))",
                "\"[[],{},[1]]\"",
            ),
            (
                "local json = cjson.new() json.decode_array_with_array_mt(true)
                 local list = json.decode('[1,2]') list.name = 3
                 return {cjson.encode(list), list}",
                "[\"[1,2]\", [1, 2]]",
            ),
            ("return cjson.encode(setmetatable({}, {__is_cjson_array = true}))", "\"[]\""),
            ("return cjson.encode(setmetatable({}, {__is_cjson_array = false}))", "\"{}\""),
        ],
    );
}

#[test]
fn scripts_and_libraries_of_valkey_run() {
    const LIBRARY: &str = "#!lua name=shop
        local is_recent = server.VALKEY_VERSION_NUM >= 0x080000 and server.SERVER_NAME ~= ''
        server.register_function('put', function(keys)
            return server.call('SET', keys[1], is_recent and os.clock() >= 0 and 'new' or 'old')
        end)";
    let peers = &[Kind::Valkey91];
    check_scripts(peers, &[("#!LUA\nreturn {server.call('PING'), server == redis}", "[+PONG, 1]")]);
    let ours = TestServer::start(&[]);
    for server in servers(peers, &[]) {
        let mut client = server.client();
        assert_eq!(client.call(&["FUNCTION", "LOAD", LIBRARY]).text(), "shop");
        let Value::Bulk(dump) = client.run("FUNCTION DUMP") else { panic!("no payload") };
        let restored = ours.client().call(&[&b"FUNCTION"[..], b"RESTORE", &dump, b"FLUSH"]);
        assert!(restored.is_ok(), "{restored}");
        check(&mut ours.client(), "FCALL put 1 k => +OK\nGETDEL k => \"new\"");
    }
}
