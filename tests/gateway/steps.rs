//! `gateway-stepwise`: RENAME and deleting scripts across slots.

use support::formation::{add_replica, wait_for_full_sync};
use support::gateway::{self, client};
use support::shards::{SINGLE, directives, field};
use support::{Client, TestServer, Value, encode, eventually, set_node_timeout};

use super::{keyless, on_all, send, wait_for};

pub(super) const STEPWISE: &[&str] =
    &["--gateway-stepwise", "yes", "--maxmemory-policy", "allkeys-lru"];

/// Deletes the keys that match `ARGV[1]`, except those that contain a declared key. It keeps its
/// cursor as a number.
const BY_SCAN: &str = "redis.replicate_commands()
    local cursor, count = 0, 0
    repeat
        local page = redis.call('SCAN', cursor, 'MATCH', ARGV[1])
        cursor = tonumber(page[1])
        for _, name in ipairs(page[2]) do
            if not (KEYS[1] and name:find(KEYS[1], 1, true)) then
                count = count + redis.call('del', name)
            end
        end
    until cursor == 0
    return count";
/// Deletes the declared keys, and removes their names from the undeclared sorted set `ARGV[1]`.
pub(super) const BY_NAME: &str = "for _, name in ipairs(KEYS) do
        redis.call('UNLINK', name)
        redis.call('ZREM', ARGV[1], name)
    end";
/// Deletes the keys that match the declared pattern, with one command.
const BY_KEYS: &str = "return redis.call('del', unpack(redis.call('keys', KEYS[1])))";

pub(super) fn eval(client: &mut Client, script: &str, rest: &str) -> Value {
    let args: Vec<_> = ["EVAL", script].into_iter().chain(rest.split(' ')).collect();
    client.call(&args)
}

#[track_caller]
pub(super) fn check_eval(client: &mut Client, script: &str, rest: &str, expected: &str) {
    let reply = eval(client, script, rest).to_string();
    assert!(reply.contains(expected), "{script} with {rest} => {expected}, but got {reply}");
}

/// Three primaries with the keys `b`, `c` and `a`, of which none is ever marked as failing.
pub(super) fn cache(more: &[&str]) -> Vec<TestServer> {
    let nodes = gateway::primaries(&[keyless::CACHE, STEPWISE, more].concat()).nodes;
    set_node_timeout(3_600_000, &nodes);
    nodes
}

/// Adds a replica, whose gateway forwards every step.
pub(super) fn replica_of(primary: &TestServer) -> TestServer {
    let more = [&["--min-replicas-to-ack", "0"], STEPWISE];
    let replica = gateway::node(&directives(&more.concat()));
    add_replica(&replica, primary);
    wait_for_full_sync(&replica, primary);
    eventually("the replica knows all slots", || field(&replica, "cluster_slots_ok") == "16384");
    replica
}

/// Runs each kind of request on fresh data. Returns all replies, and the data that remains.
fn replay(client: &mut Client) -> Vec<Value> {
    client.check("FLUSHDB => +OK");
    for group in ["post", "page", "rate", "other"] {
        let pairs: Vec<_> = (0..40).map(|number| format!("{group}:{number} 1")).collect();
        client.check(&format!("MSET {} => +OK", pairs.join(" ")));
    }
    client.check("ZADD tag 0 page:1 0 page:2 0 page:3 0 page:4 => 4\nSADD set x y => 2");
    client.check("HSET old user 7 cart 8 => 2\nPEXPIREAT old 9999999999999 => 1");
    client.check("HPEXPIREAT old 8888888888888 FIELDS 1 cart => 1\nSET new replaced EX 99 => +OK");
    let scripts = [
        (BY_SCAN, "1 :3 post:*"),
        (BY_SCAN, "0 post:3?"),
        (BY_NAME, "2 page:1 page:2 tag"),
        (BY_NAME, "1 page:3 tag"),
        (BY_KEYS, "1 rate:*"),
        (BY_KEYS, "1 none:*"),
        ("return {redis.call('SREM', 'set', 'x'), redis.call('HDEL', 'old', 'none')}", "0"),
        ("return redis.call('SREM', 'tag', 'x')", "0"),
        ("return {redis.pcall('ZREM', 'set', 'x'), redis.pcall('SCAN', 'x'), false}", "0"),
        ("redis.setresp(3) return {map = {removed = redis.call('DEL', 'page:5', 'no')}}", "0"),
        ("redis.call('DEL', 'none') return redis.error_reply('MINE text')", "0"),
        (
            "redis.call('DEL', 'none') return os.clock() >= 0 and redis.acl_check_cmd('GET', 'a')",
            "0",
        ),
        ("redis.call('DEL', 'none') error('mine')", "0"),
        ("redis.call('DEL', ", "0"),
    ];
    let mut replies: Vec<_> = scripts.iter().map(|it| eval(client, it.0, it.1)).collect();
    let sha = client.call(&["SCRIPT", "LOAD", BY_KEYS]).text();
    let requests = format!(
        "EVALSHA {sha} 1 other:1*\nRENAME old new\nRENAME old new\nHGET new user\nPEXPIRETIME new
        HPEXPIRETIME new FIELDS 2 user cart\nRENAME tag moved\nZRANGE moved 0 -1\nTTL moved
        RENAME set new\nSMEMBERS new\nTTL new\nKEYS *"
    );
    send(client, &requests);
    replies.extend(requests.lines().map(|_| client.read().expect("a reply")));
    let mut keys = replies.pop().expect("the reply to KEYS").items();
    keys.sort();
    [replies, keys].concat()
}

#[test]
fn requests_in_steps_give_the_replies_and_data_of_one_server() {
    let nodes = gateway::primaries(STEPWISE).nodes;
    let replica = replica_of(&nodes[1]);
    let standalone = TestServer::start(&[]);
    for hello in ["HELLO 2 => proto", "HELLO 3 => proto"] {
        let [expected, on_primary, on_replica] =
            [standalone.client(), client(&nodes[0]), client(&replica)].map(|mut client| {
                client.check(hello);
                replay(&mut client)
            });
        assert_eq!(expected[..2], [Value::Int(29), Value::Int(10)]);
        assert_eq!(on_primary, expected);
        assert_eq!(on_replica, expected);
    }
}

#[test]
fn steps_run_in_the_selected_database() {
    let nodes = gateway::primaries(&[STEPWISE, &["--cluster-databases", "4"]].concat()).nodes;
    let [mut first, mut selected] = [(); 2].map(|()| client(&nodes[0]));
    first.check("MSET old 0 post:1 0 page:1 0 rate:1 0 => +OK");
    selected.check("SELECT 3 => +OK");
    let standalone = TestServer::start(&[]);
    assert_eq!(replay(&mut selected), replay(&mut standalone.client()));
    first.check("EXISTS old post:1 page:1 rate:1 => 4\nDBSIZE => (integer) 4");
}

#[test]
fn other_requests_keep_their_crossslot() {
    let nodes = gateway::primaries(STEPWISE).nodes;
    let mut client = client(&nodes[0]);
    client.check("MSET a 1 b 2 c 3 => +OK");
    let delete = "return redis.call('DEL', KEYS[1], 'b')";
    for script in [
        "return {redis.call('GET', KEYS[1]), redis.call('GET', 'b')}",
        "redis.call('SET', 'b', 0) redis.call('DEL', KEYS[1])",
        "redis.call('SMEMBERS', 'b') redis.call('DEL', KEYS[1])",
        "redis['ca' .. 'll']('GET', 'b') redis.call('DEL', KEYS[1])",
        "#!lua\nreturn redis.call('DEL', 'b')",
    ] {
        for keys in ["2 a b", "1 a"] {
            let reply = eval(&mut client, script, keys);
            assert!(reply.is_error_of("CROSSSLOT"), "{script} with {keys}: {reply}");
            assert!(!reply.to_string().contains("stepwise"), "{reply}");
        }
    }
    assert!(client.call(&["EVAL_RO", delete, "2", "a", "b"]).is_error_of("CROSSSLOT"));
    client.check("RENAMENX a d => -CROSSSLOT\nCOPY a d => -CROSSSLOT");
    client.check("MULTI => +OK\nRENAME a b => -CROSSSLOT\nEXEC => -EXECABORT");
    client.check("WATCH a => +OK\nRENAME a b => -CROSSSLOT");
    check_eval(&mut client, delete, "1 a", "-CROSSSLOT");
    client.check("UNWATCH => +OK\nEXISTS a b c => 3");
    check_eval(&mut client, delete, "1 a", "(integer) 2");
}

#[test]
fn errors_name_the_setting_where_it_would_help() {
    let nodes = gateway::primaries(&["--maxmemory-policy", "allkeys-lru"]).nodes;
    let mut client = client(&nodes[0]);
    let advice = "set gateway-stepwise yes";
    client.check(&format!("SET a 1 => +OK\nRENAME a b => {advice}"));
    for (script, rest) in [(BY_NAME, "2 a b c"), (BY_NAME, "1 d c"), (BY_SCAN, "0 *")] {
        check_eval(&mut client, script, rest, advice);
    }
    assert!(!client.run("RENAMENX a b").to_string().contains(advice));
    assert_eq!(eval(&mut client, "return redis.call('DEL', ARGV[1])", "1 a a"), Value::Int(1));
}

#[test]
fn durability_guarantee_allows_deleting_scripts() {
    let nodes = gateway::shards(2, STEPWISE).nodes;
    let mut client = client(&nodes[0]);
    client.check("MSET a 1 b 2 => +OK");
    check_eval(&mut client, BY_SCAN, "0 *", "(integer) 2");
}

#[test]
fn single_shard_runs_nothing_in_steps() {
    let nodes = gateway::shards(1, &[SINGLE, STEPWISE].concat()).nodes;
    let mut client = client(&nodes[1]);
    client.check("MSET a 1 b 2 => +OK");
    check_eval(&mut client, BY_SCAN, "0 *", "(integer) 2");
    nodes[0].client().check("INFO commandstats => cmdstat_eval:calls=1,");
}

#[test]
fn gateway_that_lacks_a_deleting_script_has_its_client_load_it() {
    let nodes = gateway::primaries(STEPWISE).nodes;
    let replica = replica_of(&nodes[1]);
    let script = "return redis.call('DEL', ARGV[1])";
    let mut other = client(&nodes[0]);
    let mut load = |script: &str| {
        nodes.iter().for_each(|node| _ = node.client().call(&["SCRIPT", "LOAD", script]));
        other.call(&["SCRIPT", "LOAD", script]).text()
    };
    let sha = load(script);
    let reading = load("return redis.call('EXISTS', KEYS[1])");
    let mut client = client(&replica);
    client.check(&format!(
        "MSET a 1 b 2 => +OK
        EVALSHA {reading} 1 a => (integer) 1
        EVALSHA {sha} 1 {{a}}1 {{a}}2 => -NOSCRIPT
        EVALSHA {sha} 2 a b b => -NOSCRIPT
        EVALSHA {sha} 1 a b => -NOSCRIPT
        EVALSHA {sha} 0 b => -NOSCRIPT
        SCRIPT EXISTS {sha} => [(integer) 0]"
    ));
    client.call(&["SCRIPT", "LOAD", script]);
    client.check(&format!("SCRIPT EXISTS {sha} => [(integer) 1]"));
    client.check(&format!("EVALSHA {sha} 1 a b => (integer) 1"));
    // A gateway without the setting has the primary run the script.
    replica.client().check("CONFIG SET gateway-stepwise no => +OK");
    client.check(&format!("EVALSHA {sha} 1 a a => (integer) 1"));
}

#[test]
fn steps_need_the_users_permissions() {
    let nodes = gateway::primaries(STEPWISE).nodes;
    on_all(&nodes, "ACL SETUSER app on >secret ~a ~b +@all -@dangerous");
    let mut client = client(&nodes[0]);
    client.check("MSET a 1 b 2 c 3 => +OK\nAUTH app secret => +OK");
    check_eval(&mut client, BY_KEYS, "1 a", "-ERR ACL failure in script");
    let script = "for _, name in ipairs(ARGV) do redis.call('DEL', name) end";
    check_eval(&mut client, script, "0 c b", "-ERR ACL failure in script");
    client.check(r#"MGET a b => ["1", "2"]"#);
    check_eval(&mut client, script, "0 b c", "-NOACK Only a part");
    nodes[0].client().check("ACL LOG 1 => lua");
    on_all(&nodes, "ACL SETUSER app +keys -scan allkeys");
    check_eval(&mut client, BY_KEYS, "1 a", "-NOPERM");
}

#[test]
fn failure_is_noack_once_a_step_has_had_an_effect() {
    let mut nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    client.check("EXISTS a c => (integer) 0");
    nodes[2].kill();
    wait_for(&nodes[0], "gateway_links_out", 1);
    on_all(&nodes[..1], "CONFIG SET gateway-outage-timeout 1");
    client.check("SET b 1 => +OK\nRENAME a b => -LOADING\nRENAME b a => -LOADING\nGET b => 1");
    let script = "for _, name in ipairs(KEYS) do local _ = redis.pcall('DEL', name) end";
    check_eval(&mut client, script, "3 c a b", "-NOACK This request has had no effect");
    let error = eval(&mut client, script, "2 b a").to_string();
    assert!(error.starts_with("-NOACK Only a part") && !error.contains("no effect"), "{error}");
}

#[test]
fn flush_that_waits_for_a_hung_shard_delays_no_other_client_and_outlasts_its_client() {
    let nodes = cache(&[]);
    let [mut flusher, mut other] = [(); 2].map(|()| client(&nodes[0]));
    flusher.check("MSET a 1 b 2 c 3 => +OK");
    nodes[2].pause();
    flusher.send(&encode(&["EVAL", BY_NAME, "3", "b", "a", "c", "{b}tag"])).expect("sent");
    send(&mut flusher, "SET b later");
    eventually("the flush has begun", || other.run("EXISTS b c").int() == 0);
    other.check("SET b 4 => +OK\nINCR c => 1\nRENAME c {b}c => +OK\nRENAME {b}c c => +OK");
    check_eval(&mut other, BY_NAME, "1 {b}none {b}tag", "null");
    other.check("GET b => 4");
    drop(flusher);
    nodes[2].resume();
    // The flush repeats its deletions at its end, so the key is missing for a moment.
    eventually("the next request has run", || {
        let value = other.run("GET b");
        !value.is_null() && value.text() == "later"
    });
    other.check("EXISTS a c => (integer) 0");
}

#[test]
fn endless_script_delays_no_other_client_and_ends_at_its_deadline() {
    let nodes = cache(&[]);
    let [mut computing, mut calling, mut other] = [(); 3].map(|()| client(&nodes[0]));
    other.check("MSET a 1 b 2 => +OK");
    let computes = "redis.call('DEL', 'a') while true do pcall(function() while 1 do end end) end";
    computing.send(&encode(&["EVAL", computes, "0"])).expect("sent");
    let calls = "while true do redis.pcall('DEL', '{b}none') end";
    calling.send(&encode(&["EVAL", calls, "0"])).expect("sent");
    eventually("the script has begun", || other.run("GET a").is_null());
    other.check("INCR b => 3\nINCR a => 1\nDBSIZE => 2");
    on_all(&nodes[..1], "CONFIG SET gateway-timeout 1");
    computing
        .check("=> -NOACK Only a part of the request has run. The rest got: ERR Script killed");
    calling.check("=> -ERR Script killed\nPING => PONG");
}

#[test]
fn worker_runs_64_scripts_and_ends_those_of_killed_clients() {
    let nodes = cache(&[]);
    let mut other = client(&nodes[0]);
    let script = "redis.call('DEL', ARGV[1]) return redis.call('DEL', 'a')";
    other.check("GET a => null");
    nodes[2].pause();
    let start = |number: usize| {
        let mut client = client(&nodes[0]);
        let key = format!("{{b}}{number}");
        client.check(&format!("SET {key} 1 => +OK"));
        client.send(&encode(&["EVAL", script, "0", &key])).expect("sent");
        client
    };
    let mut waiting: Vec<_> = (0..63).map(start).collect();
    let mut first = nodes[0].client();
    eventually("63 scripts wait", || first.run("DBSIZE").int() == 0);
    check_eval(&mut other, BY_NAME, "0 b", "null");
    waiting.push(start(63));
    eventually("64 scripts wait", || first.run("DBSIZE").int() == 0);
    check_eval(&mut other, BY_NAME, "0 b", "-BUSY");
    first.check("CLIENT KILL TYPE normal => (integer)");
    let mut other = client(&nodes[0]);
    eventually("a script can start", || !eval(&mut other, BY_NAME, "0 b").is_error());
    nodes[2].resume();
}

#[test]
fn large_replies_keep_to_the_limits() {
    let nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    let value = "v".repeat(1_500_000);
    // The script's interpreter cannot hold these names.
    for key in ["a", "b", "c"] {
        assert!(client.call(&["SET", &format!("{key}{value}"), "1"]).is_ok());
    }
    on_all(&nodes[..1], "CONFIG SET script-memory-max 2mb");
    check_eval(&mut client, BY_KEYS, "1 *", "script-memory-max");
    client.check("DBSIZE => (integer) 3");
    let script = "while true do redis.call('DEL', ARGV[1])\nredis.call('SREM', 'b', 1) end";
    let error = client.call(&["EVAL", script, "0", &value[..100_000]]).to_string();
    assert!(error.contains("the keys of its steps exceed script-memory-max"), "{error}");
}
