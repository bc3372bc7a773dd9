//! The results of deleting scripts in steps: which keys they find, their batches and their order.

use support::gateway::client;
use support::{Client, TestServer, Value, encode, eventually};

use super::steps::{BY_NAME, cache, check_eval, eval};
use super::{on_all, wait_for};

/// Deletes what one page of SCAN finds, with one command, and returns its size.
const BY_ONE_SCAN: &str = "local keys = redis.call('SCAN', 0, 'MATCH', '*', 'COUNT', ARGV[1])[2]
    redis.call('DEL', unpack(keys))
    return #keys";
const PROTECTING: &str = "CONFIG SET maxmemory-policy volatile-lru";

fn fill(client: &mut Client, prefix: &str, count: usize) {
    let pairs: Vec<_> = (0..count).map(|number| format!("{prefix}{number} 1")).collect();
    client.check(&format!("MSET {} => +OK", pairs.join(" ")));
}

/// The number of calls of a command on all nodes.
fn calls(nodes: &[TestServer], command: &str) -> u64 {
    let start = format!("cmdstat_{command}:calls=");
    let on_node = |node: &TestServer| {
        let info = node.client().run("INFO commandstats").text();
        info.split_once(&start)?.1.split(',').next()?.parse::<u64>().ok()
    };
    nodes.iter().filter_map(on_node).sum()
}

#[test]
fn one_scan_examines_its_count_of_keys_on_all_shards_and_few_more() {
    let nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    fill(&mut client, "page:", 2000);
    assert_eq!(eval(&mut client, BY_ONE_SCAN, "0 2000"), Value::Int(2000));
    fill(&mut client, "page:", 6000);
    let found = eval(&mut client, BY_ONE_SCAN, "0 2500").int();
    assert!((2500..2700).contains(&found), "{found}");
}

/// Sends a request while a slot is moving. After the move, `check` reads its reply.
fn check_across_a_move(request: &[&str], check: impl FnOnce(&mut Client)) {
    let nodes = cache(&[]);
    on_all(&nodes, "CONFIG SET gateway-outage-timeout 0");
    let [source, target] = [&nodes[2], &nodes[0]];
    let [source_id, target_id] = [source, target].map(|it| it.client().run("CLUSTER MYID").text());
    let mut lister = client(&nodes[1]);
    lister.check("MSET {a}1 1 {a}2 2 b 3 => +OK");
    target.client().check(&format!("CLUSTER SETSLOT 15495 IMPORTING {source_id} => +OK"));
    source.client().check(&format!("CLUSTER SETSLOT 15495 MIGRATING {target_id} => +OK"));
    lister.send(&encode(request)).expect("sent");
    wait_for(&nodes[1], "gateway_waiting_clients", 1);
    let port = target.port().to_string();
    let migrate = ["MIGRATE", "127.0.0.1", &port, "", "0", "60000", "KEYS", "{a}1", "{a}2"];
    assert!(source.client().call(&migrate).is_ok());
    for node in [target, source] {
        node.client().check(&format!("CLUSTER SETSLOT 15495 NODE {target_id} => +OK"));
    }
    check(&mut lister);
}

#[test]
fn keys_finds_the_keys_of_a_slot_that_is_moving() {
    let script =
        "local keys = redis.call('KEYS', '*') redis.call('DEL', unpack(keys)) return #keys";
    check_across_a_move(&["EVAL", script, "0"], |lister| {
        lister.check("=> (integer) 3\nEXISTS {a}1 {a}2 b => (integer) 0");
    });
}

#[test]
fn keys_outside_a_script_finds_the_keys_of_a_slot_that_is_moving() {
    check_across_a_move(&["KEYS", "*"], |lister| {
        let mut names: Vec<_> =
            lister.read().expect("a reply").items().iter().map(Value::text).collect();
        names.sort();
        assert_eq!(names, ["b", "{a}1", "{a}2"]);
    });
}

#[test]
fn keys_needs_no_right_to_scan() {
    let nodes = cache(&[]);
    on_all(&nodes, "ACL SETUSER lister on nopass ~* +keys");
    let mut client = client(&nodes[0]);
    client.check("SET a 1 => +OK\nAUTH lister any => +OK\nKEYS * => [\"a\"]");
}

#[test]
fn only_calls_whose_replies_are_discarded_share_a_request() {
    let nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    let names: Vec<_> = (0..1001).map(|number| format!("{{a}}{number}")).collect();
    for (call, requests) in [
        ("redis.call('DEL', name)", 2),
        ("local call = redis.call if n then n = call('DEL', name) else call('DEL', name) end", 2),
        ("n = redis.call('DEL', name)", 1001),
    ] {
        fill(&mut client, "{a}", names.len());
        let before = calls(&nodes, "del");
        let script = format!("local n for _, name in ipairs(ARGV) do {call} end");
        check_eval(&mut client, &script, &format!("0 {}", names.join(" ")), "null");
        client.check("DBSIZE => (integer) 0");
        // A pause in the script's computation ends a batch too.
        let sent = calls(&nodes, "del") - before;
        assert!((requests..requests + 100).contains(&sent), "{call}: {sent}");
    }
    client.check("MSET a 1 b 2 c 3 => +OK");
    let sees_its_writes = "redis.call('DEL', 'a')\nreturn redis.call('DEL', 'a', 'b')";
    check_eval(&mut client, sees_its_writes, "0", "(integer) 1");
    check_eval(&mut client, "redis.call('ZREM', 'c', 'x') return 1", "0", "-WRONGTYPE");
    check_eval(&mut client, "redis.pcall('ZREM', 'c', 'x') return 1", "0", "(integer) 1");
    check_eval(&mut client, "redis.call('DEL', 'c') error('mine')", "0", "-NOACK Only a part");
    client.check("DBSIZE => (integer) 0");
}

#[test]
fn batch_of_a_user_with_selectors_is_allowed_like_its_calls() {
    let nodes = cache(&[]);
    on_all(&nodes, "ACL SETUSER app on >secret +eval (~a +del) (~b +del)");
    let [mut app, mut admin] = [(); 2].map(|()| client(&nodes[0]));
    admin.check("MSET a 1 b 2 => +OK");
    app.check("AUTH app secret => +OK");
    check_eval(
        &mut app,
        "for _, name in ipairs(ARGV) do redis.call('DEL', name) end",
        "0 a b",
        "null",
    );
    admin.check("DBSIZE => (integer) 0");
}

#[test]
fn entry_that_is_stored_during_a_flush_does_not_outlive_its_name() {
    let nodes = cache(&[]);
    on_all(&nodes, "CONFIG SET gateway-outage-timeout 0");
    for (policy, step) in [("allkeys-lru", "unlink"), ("volatile-lru", "exists")] {
        on_all(&nodes, &format!("CONFIG SET maxmemory-policy {policy}"));
        let [mut flusher, mut writer] = [(); 2].map(|()| client(&nodes[0]));
        writer.check("SET b old => +OK\nZADD a 0 b => 1");
        let before = calls(&nodes[..1], step);
        nodes[2].pause();
        flusher.send(&encode(&["EVAL", BY_NAME, "1", "b", "a"])).expect("sent");
        eventually("the flush has begun", || calls(&nodes[..1], step) > before);
        let expected = if step == "exists" { "old" } else { "null" };
        writer.check(&format!("GET b => {expected}\nSET b new => +OK"));
        nodes[2].resume();
        flusher.check("=> null\nEXISTS b a => (integer) 0");
    }
}

#[test]
fn flush_that_fails_keeps_the_names_of_the_entries_that_it_has_missed() {
    let mut nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    client.check("MSET a 1 c 1 => +OK\nZADD b 0 a 0 c => 2");
    nodes[2].kill();
    wait_for(&nodes[0], "gateway_links_out", 1);
    on_all(&nodes[..1], "CONFIG SET gateway-outage-timeout 1");
    for _ in 0..2 {
        check_eval(&mut client, BY_NAME, "2 c a b", "-NOACK");
        client.check("ZCARD b => 2");
        on_all(&nodes[..2], PROTECTING);
    }
}

#[test]
fn protected_key_is_never_deleted_twice() {
    let nodes = cache(&[]);
    on_all(&nodes, PROTECTING);
    let mut client = client(&nodes[0]);
    client.check("MSET a 1 c 1 => +OK\nSADD b a c => 2");
    let script = "redis.call('SREM', 'b', 'a') return redis.call('DEL', 'a')";
    check_eval(&mut client, script, "0", "(integer) 1");
    let script = "local n = redis.call('DEL', 'c') redis.pcall('SREM', 'b', 'c') return n";
    check_eval(&mut client, script, "0", "The rest got: CROSSSLOT The script uses the reply");
    client.check(r#"SMEMBERS b => ["c"]"#);
    assert_eq!(calls(&nodes, "del"), 2);
    nodes[0].client().check("CLUSTER INCOMPATIBLE => not-stepwise");
}

#[test]
fn script_with_braces_is_atomic_unless_it_leaves_its_slot() {
    let nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    let if_found =
        "if redis.call('DEL', KEYS[1]) == 1 then redis.call('ZREM', ARGV[1], KEYS[1]) end";
    for script in [BY_NAME, if_found] {
        for (index, evals) in [("{a}tag", 1), ("b", 0)] {
            client.check(&format!("SET {{a}}1 v => +OK\nZADD {index} 0 {{a}}1 => 1"));
            let before = calls(&nodes, "eval");
            check_eval(&mut client, script, &format!("1 {{a}}1 {index}"), "null");
            client.check("DBSIZE => (integer) 0");
            assert_eq!(calls(&nodes, "eval") - before, evals, "{script} with {index}");
        }
    }
    let if_missing = "if redis.call('DEL', KEYS[1]) == 0 then redis.pcall('DEL', 'b') end";
    check_eval(&mut client, if_missing, "1 {a}1", "-CROSSSLOT");
    let until_none =
        "while redis.call('SREM', KEYS[1], ARGV[1]) == 1 do redis.call('DEL', ARGV[1]) end";
    client.check("SADD {a}set {a}1 => 1\nSET {a}1 v => +OK");
    check_eval(&mut client, until_none, "1 {a}set {a}1", "null");
    client.check("DBSIZE => (integer) 0");
}

#[test]
fn script_or_function_that_catches_a_refused_deletion_fails() {
    let nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    client.check("SET b 1 => +OK\nSADD a b => 1");
    for body in [
        "local _ = redis.pcall('DEL', 'b')",
        "local try = redis.pcall try('UN' .. 'LINK', 'b') try('GET', 'c')",
        "local ok = pcall(redis.call, 'DEL', 'b') return ok and 1 or 0",
        "for _, name in ipairs(redis.pcall('KEYS', '*')) do redis.call('DEL', name) end",
        "local page = redis.call('SSCAN', 'a', 0) redis.pcall('DEL', page[2][1]) return page",
        "redis.pcall('DEL', 'b') return #redis.call('SSCAN', 'a', 0)",
        "redis.pcall('DEL', 'c') return redis.call('SSCAN', 'a', 0)",
        "redis.pcall('DEL', 'b') return redis.call('SSCAN', '{a}empty', 0)",
        "redis.pcall('DEL', 'b') return redis.call('SSCAN', 'a', 0, 'MATCH', 'none')",
        "redis.pcall('INCR', 'b') redis.pcall('DEL', 'b') return redis.call('SSCAN', 'a', 0)",
        "if redis.pcall('EXISTS', 'b') == 1 then redis.call('DEL', 'b') end",
        "if redis.pcall('EXISTS', 'b') == 1 then redis.call('D' .. 'EL', 'b') end",
        "if redis.pcall('EXISTS', 'b') == 1 then redis['call']('DEL', 'b') end",
        "if redis.pcall('EXISTS', 'b') == 1 then _G['redis']['call']('DEL', 'b') end",
        "if redis.pcall('EXISTS', 'b') == 1 then loadstring('redis.call(...)')('DEL', 'b') end",
    ] {
        // The first call keeps the script from running in steps.
        let body = format!("redis.call('TYPE', 'a') {body}");
        let library =
            format!("#!lua name=flush\nredis.register_function('f', function() {body} end)");
        assert!(!client.call(&["FUNCTION", "LOAD", "REPLACE", &library]).is_error());
        for request in [["FCALL", "f", "1", "a"], ["EVAL", &body, "1", "a"]] {
            let reply = client.call(&request);
            let is_refused = reply.is_error_of("CROSSSLOT") || reply.is_error_of("ERR The gateway");
            assert!(is_refused, "{} {body}: {reply}", request[0]);
        }
    }
}

/// The script has the shape of Symfony's.
#[test]
fn script_may_return_the_names_that_it_could_not_delete() {
    let nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    client.check("MSET b 1 {a}1 1 => +OK\nSADD a b {a}1 => 2");
    let script = "
        for _, name in ipairs(redis.call('SMEMBERS', KEYS[1])) do
            if pcall(redis.call, 'DEL', name) then redis.call('SREM', KEYS[1], name) end
        end
        redis.call('SUNIONSTORE', '{a}rest', KEYS[1])
        redis.call('DEL', KEYS[1])
        return redis.call('SSCAN', '{a}rest', '0', 'COUNT', 5000)";
    check_eval(&mut client, script, "1 a", r#"["0", ["b"]]"#);
    client.check("EXISTS {a}1 => (integer) 0\nHELLO 3 => proto\nSADD a b => 1");
    check_eval(&mut client, script, "1 a", r#"["0", ["b"]]"#);

    let prefixed = script.replace("'DEL', name", "'DEL', ARGV[1] .. name");
    for (length, is_error) in [(1024, false), (1025, true)] {
        client.check("SADD a b => 1");
        let reply = client.call(&["EVAL", &prefixed, "1", "a", &"p".repeat(length)]);
        assert_eq!(reply.is_error(), is_error, "a prefix of {length} bytes: {reply}");
    }

    // The node sends a long page, or a long name, in several pieces.
    for (count, length) in [(4_000, 20), (20_000, 20), (2, 100_000)] {
        let names: Vec<_> =
            (0..count).map(|it| format!("{{b}}{}{it}", "x".repeat(length))).collect();
        let words = ["SADD", "a"].into_iter().chain(names.iter().map(String::as_str));
        assert!(!client.call(&words.collect::<Vec<_>>()).is_error());
        let reply = client.call(&["EVAL", script, "1", "a"]);
        assert!(!reply.is_error(), "{count} names: {reply}");
    }
}
