//! Tests of scripts in the engine: locking, propagation and visibility to other clients.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::base::Millis;
use crate::config::Settings;
use crate::engine::testing::{Local, show};
use crate::replication::Logging;
use crate::resp::{Value, encode_command};
use crate::spec::event::EventClass;

fn eval(local: &mut Local, script: &str, keys: &[&str], args: &[&str]) -> String {
    let count = keys.len().to_string();
    let argv = [&["EVAL", script, &count], keys, args].concat();
    show(&local.run(&argv))
}

/// The commands appended to the replication log since `from`, one per line. Advances `from`.
fn logged(local: &Local, from: &mut u64) -> Vec<String> {
    let bytes = local.server.log.read(*from, usize::MAX).expect("all is kept").concat();
    *from += bytes.len() as u64;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let commands = text.split('*').skip(1);
    let args = |command: &str| command.lines().skip(2).step_by(2).collect::<Vec<_>>().join(" ");
    commands.map(args).collect()
}

#[test]
fn script_writes_propagate_as_one_block() {
    let mut local = Local::default();
    let mut at = 0;
    local.server.log.set_logging(Logging::On);
    eval(&mut local, "redis.call('set', KEYS[1], 1)", &["a"], &[]);
    eval(
        &mut local,
        "redis.call('set', KEYS[1], 1) return redis.call('incr', KEYS[1])",
        &["a"],
        &[],
    );
    eval(&mut local, "return redis.call('get', KEYS[1])", &["a"], &[]);
    eval(&mut local, "redis.call('set', KEYS[1], 5) error('x')", &["a"], &[]);
    let script = "redis.set_repl(redis.REPL_NONE) redis.call('set', KEYS[1], 6)
        redis.set_repl(redis.REPL_ALL) redis.call('set', KEYS[1], 7)";
    eval(&mut local, script, &["a"], &[]);
    assert_eq!(
        logged(&local, &mut at),
        ["SELECT 0", "set a 1", "MULTI", "set a 1", "incr a", "EXEC", "set a 5", "set a 7"]
    );
}

#[test]
fn repl_none_writes_propagate_during_a_slot_migration() {
    let mut local = Local::default();
    let mut at = 0;
    local.server.log.set_logging(Logging::On);
    let script = "redis.set_repl(redis[ARGV[1]]) redis.call('set', KEYS[1], ARGV[1])";
    for audience in ["REPL_NONE", "REPL_AOF", "REPL_REPLICA"] {
        eval(&mut local, script, &["a"], &[audience]);
    }
    assert_eq!(logged(&local, &mut at), ["SELECT 0", "set a REPL_AOF", "set a REPL_REPLICA"]);
    local.server.exports.fetch_add(1, Ordering::AcqRel);
    eval(&mut local, script, &["a"], &["REPL_NONE"]);
    assert_eq!(logged(&local, &mut at), ["set a REPL_NONE"]);
}

#[test]
fn script_with_undeclared_keys_is_propagated_once() {
    let mut local = Local::default();
    let mut at = 0;
    local.server.log.set_logging(Logging::On);
    local.run(&["RPUSH", "list", "1", "2"]);
    local.run(&["SET", "count", "1", "PX", "100000"]);
    logged(&local, &mut at);
    let script = "local n = redis.call('incr', KEYS[1]) redis.call('del', KEYS[2])
        redis.call('set', KEYS[3], 'new') redis.call('rpush', 'other', n)
        return {n, redis.call('llen', 'other'), redis.call('pttl', KEYS[1]) > 0}";
    let keys = ["count", "list", "fresh"];
    assert_eq!(eval(&mut local, script, &keys, &[]), "[:2 :1 :1]");
    assert_eq!(
        logged(&local, &mut at),
        ["MULTI", "incr count", "del list", "set fresh new", "rpush other 2", "EXEC"]
    );
    assert_eq!(eval(&mut local, script, &keys, &[]), "[:3 :2 :1]");
    assert_eq!(logged(&local, &mut at).len(), 5);
}

#[test]
fn client_reply_skip_applies_to_a_script() {
    let mut local = Local::default();
    let requests = [
        encode_command(&["CLIENT", "REPLY", "SKIP"]),
        encode_command(&["EVAL", "return redis.call('incr', 'n')", "0"]),
        encode_command(&["GET", "n"]),
    ];
    let replies = local.feed(&requests.concat());
    assert_eq!(replies.iter().map(show).collect::<Vec<_>>(), ["\"1\""]);
}

#[test]
fn script_emits_each_notification_once_and_in_order() {
    let settings = Settings {
        notify_keyspace_events: EventClass::KEYEVENT | EventClass::STRING | EventClass::EXPIRED,
        save: Vec::new(),
        ..Settings::default()
    };
    let mut local = Local::with_settings(settings);
    let mut at = 0;
    local.server.log.set_logging(Logging::On);
    let mut listener = local.another(1);
    let mut monitor = local.another(2);
    listener.feed(b"PSUBSCRIBE *\r\n");
    monitor.feed(b"MONITOR\r\n");
    local.run(&["SET", "old", "1", "PX", "1"]);
    local.advance_clock(Millis(10));
    listener.collect();
    monitor.collect();
    logged(&local, &mut at);

    let script = "redis.call('get', KEYS[2]) redis.call('set', KEYS[1], 1)
        redis.call('publish', 'c', 'one')
        if ARGV[1] then redis.call('get', ARGV[1]) end
        return redis.call('publish', 'c', 'two')";
    let received = |listener: &mut Local| {
        let messages = listener.collect();
        let texts = messages.iter().map(|it| show(it).rsplit('"').nth(1).unwrap().to_owned());
        texts.collect::<Vec<_>>()
    };
    assert_eq!(eval(&mut local, script, &["k", "old"], &["undeclared"]), ":1");
    assert_eq!(received(&mut listener), ["old", "k", "one", "two"]);
    assert_eq!(monitor.collect().len(), 6, "EVAL and what it calls");
    let published = |lines: &[String]| lines.iter().filter(|it| it.starts_with("publish")).count();
    assert_eq!(published(&logged(&local, &mut at)), 2);

    let script = script.replace("return", "return 1 +");
    assert_eq!(eval(&mut local, &script, &["k", "old"], &[]), ":2");
    assert_eq!(received(&mut listener), ["k", "one", "two"]);
    let lines = logged(&local, &mut at);
    assert_eq!(lines, ["MULTI", "set k 1", "publish c one", "publish c two", "EXEC"]);
}

#[test]
fn scripts_run_inside_transactions() {
    let mut local = Local::default();
    local.check("MULTI => +OK\nSET a 5 => +QUEUED");
    let script = "return redis.call('incr', KEYS[1]) + redis.call('incr', 'b')";
    assert_eq!(eval(&mut local, script, &["a"], &[]), "+QUEUED");
    local.check("GET b => +QUEUED\nEXEC => [+OK :7 \"1\"]");
}

#[test]
fn select_in_a_script_does_not_affect_the_client() {
    let mut local = Local::default();
    let script = "redis.call('select', 3) redis.call('set', KEYS[1], 'three')";
    eval(&mut local, script, &["a"], &[]);
    local.check("GET a => nil\nSELECT 3 => +OK\nGET a => \"three\"");
}

#[test]
fn scripts_are_known_by_their_digest() {
    let mut local = Local::default();
    let sha = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    let upper = sha.to_uppercase();
    local.check(&format!("EVALSHA {sha} 0 => -NOSCRIPT No matching script. Please use EVAL."));
    assert_eq!(show(&local.run(&["SCRIPT", "LOAD", "return 1"])), format!("\"{sha}\""));
    local.check(&format!(
        "EVALSHA {upper} 0 => :1
         SCRIPT EXISTS {upper} x => [:1 :0]
         SCRIPT FLUSH => +OK
         SCRIPT EXISTS {sha} => [:0]
         EVALSHA {sha} 0 => -NOSCRIPT No matching script. Please use EVAL.
         SCRIPT KILL => -NOTBUSY No scripts in execution right now."
    ));
}

#[test]
fn errors_are_counted_once() {
    let mut local = Local::default();
    eval(&mut local, "return redis.call('incr', KEYS[1], 2)", &["a"], &[]);
    local.run(&["SET", "a", "x"]);
    eval(&mut local, "return redis.call('lpush', KEYS[1], 2)", &["a"], &[]);
    eval(&mut local, "redis.pcall('lpush', KEYS[1], 2) return 1", &["a"], &[]);
    eval(&mut local, "return {err = 'MINE x'}", &["a"], &[]);
    let (Value::Bulk(text) | Value::Verbatim { text, .. }) = local.run(&["INFO", "errorstats"])
    else {
        panic!("INFO is a text")
    };
    let text = String::from_utf8_lossy(&text).into_owned();
    for line in ["errorstat_ERR:count=1", "errorstat_WRONGTYPE:count=2", "errorstat_MINE:count=1"] {
        assert!(text.contains(line), "{line}: {text}");
    }
}

#[test]
fn scripts_end_when_their_time_is_over() {
    let settings = Settings::default();
    let settings = Settings { script_time_max: Millis(20), save: Vec::new(), ..settings };
    let mut local = Local::with_settings(settings);
    local.use_real_clock();
    let endless = "while true do pcall(function() while true do end end) end";
    let error = eval(&mut local, endless, &[], &[]);
    assert!(error.starts_with("-ERR Script killed because it has run"), "{error}");
    // A script that has written runs to completion.
    let script = "redis.call('set', KEYS[1], 1) local n = 0 for i = 1, 2e7 do n = i end return n";
    assert_eq!(eval(&mut local, script, &["a"], &[]), ":20000000");
}

#[test]
fn scripts_cannot_take_more_memory_than_they_may() {
    let settings = Settings { script_memory_max: 1 << 20, save: Vec::new(), ..Settings::default() };
    let mut local = Local::with_settings(settings);
    let greedy = "local t = {} for i = 1, 1e9 do t[i] = i end";
    let error = eval(&mut local, greedy, &[], &[]);
    assert!(error.contains("not enough memory: the script exceeds script-memory-max"), "{error}");
    assert_eq!(eval(&mut local, "return 1", &[], &[]), ":1");
}

#[test]
fn quick_script_locks_an_undeclared_key_within_a_shared_batch() {
    const SCRIPT: &str = "if ARGV[1] == 'roam' then redis.call('incr', KEYS[1])
        return redis.call('incr', 'other') end return redis.call('incr', KEYS[1])";
    let mut local = Local::default();
    let sha = local.run(&["SCRIPT", "LOAD", SCRIPT]).text().map(<[u8]>::to_vec).expect("a digest");
    let digest = <sha1::Sha1 as sha1::Digest>::digest(SCRIPT).into();
    let known = local.server.scripts.find(&digest, Millis(1)).expect("it was loaded");
    (0..16).for_each(|_| known.profile.record_duration(Duration::ZERO));
    assert!(known.profile.is_quick());
    let call = |key: &str, what: &str| {
        encode_command(&[&b"EVALSHA"[..], &sha, b"1", key.as_bytes(), what.as_bytes()])
    };
    let few = [call("a", ""), call("b", ""), call("a", "")].concat();
    let all = [few.clone(), call("a", "roam"), few, encode_command(&["GET", "a"])].concat();
    let replies: Vec<String> = local.feed(&all).iter().map(show).collect();
    assert_eq!(replies, [":1", ":1", ":2", ":1", ":4", ":2", ":5", "\"5\""]);
    assert!(known.profile.has_left_slots());
}
