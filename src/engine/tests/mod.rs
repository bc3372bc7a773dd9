//! In-process tests of sessions: ordering, rejections, waiting and suppressed replies.

mod admission;
mod clock_steps;
mod fuzz;
mod inside;
mod logins;
mod pauses;
mod replica_reads;
pub(super) mod reservations;
mod scripts;
mod tables;
mod waits;

use std::assert_matches;

use super::testing::{Local, show};
use crate::base::{Millis, Rng};
use crate::config::Settings;
use crate::replication::Logging;
use crate::replication::role::{Input, LinkStatus};
use crate::resp::client::encode_command;
use crate::resp::{Limits, Value};
use crate::state::conditions::Condition;
use crate::state::control::ConfigRequest;
use crate::state::{Mail, Request};

fn simple(text: &'static str) -> Value {
    Value::Simple(text.into())
}

fn error(text: &str) -> Value {
    Value::Error(text.to_owned().into())
}

#[test]
fn small_payloads_are_restored_together_and_refused_one_by_one() {
    let mut local = Local::default();
    let mut payload = |value: Vec<u8>| {
        assert_eq!(local.run(&[&b"SET"[..], b"from", &value]), Value::ok());
        local.run(&["DUMP", "from"]).text().expect("a payload").to_vec()
    };
    let mut rng = Rng::from_seed(1);
    let (small, large) =
        (payload(b"v".to_vec()), payload((0..600).map(|_| rng.below(256) as u8).collect()));
    let restore = |key: &str, payload: &[u8]| {
        encode_command(&[&b"RESTORE"[..], key.as_bytes(), b"0", payload])
    };
    let all = [
        ("a", &small[..]),
        ("a", &small),
        ("b", b"junk"),
        ("c", &small),
        ("d", &large),
        ("e", &small),
    ];
    let bytes = all.map(|(key, payload)| restore(key, payload)).concat();
    local.session.feed(&bytes);
    local.session.requests.parse(&Limits::OF_DATASET, all.len()).expect("well formed");
    let stack = super::stage::Stack::Blocking;
    let batches = [(); 3].map(|()| super::batch::run(&mut local.session, &mut local.worker, stack));
    assert_eq!(batches, [4, 1, 1].map(Some));
    let refused: Vec<bool> = local.feed(b"").iter().map(|reply| reply.error().is_some()).collect();
    assert_eq!(refused, [false, true, true, false, false, false]);
}

#[test]
fn a_pipeline_is_answered_in_order_whatever_is_batched() {
    let mut local = Local::default();
    let replies = local.feed(
        b"SET a 1\r\nINCR a\r\nNOSUCH x\r\nGET\r\nDBSIZE\r\nGET a\r\nECHO end\r\n\
          CONFIG GET port\r\nINCR a\r\n",
    );
    assert_eq!(replies[0], Value::ok());
    assert_eq!(replies[1], Value::Int(2));
    assert_eq!(replies[2], error("ERR unknown command 'NOSUCH', with args beginning with: 'x' "));
    assert_eq!(replies[3], error("ERR wrong number of arguments for 'get' command"));
    assert_eq!(replies[4], Value::Int(1));
    assert_eq!(replies[5], Value::bulk(b"2"));
    assert_eq!(replies[6], Value::bulk(b"end"));
    assert_eq!(replies[8], Value::Int(3));
    assert_eq!(replies.len(), 9);
}

#[test]
fn migration_source_yields_after_a_few_hundred_elements() {
    let mut source = Local::default();
    let request = format!("RPUSH list{}\r\n", " element".repeat(100));
    assert_eq!(source.import(request.repeat(30).as_bytes()), super::Progress::Yielded);
    source.another(1).check("LLEN list => :400");
}

#[test]
fn requests_run_up_to_a_protocol_error_and_not_after_it() {
    let mut local = Local::default();
    let replies = local.feed(b"SET a 1\r\n*1\r\n!boo\r\nSET a 2\r\n");
    assert_eq!(replies, [Value::ok(), error("ERR Protocol error: expected '$', got '!'")]);
    assert!(local.is_closing());
}

#[test]
fn control_request_blocks_the_following_requests() {
    let mut local = Local::default();
    assert_eq!(local.feed(b"SET a 1\r\nCONFIG SET timeout 7\r\nGET a\r\n"), [Value::ok()]);
    let ask = local.control_requests.take().expect("posted");
    assert_matches!(ask.request, Request::Config(ConfigRequest::Set { .. }));
    let ticket = ask.from.expect("somebody waits").ticket;
    let late = Mail::Reply { ticket: ticket + 1, answer: Ok(Value::Int(0)) };
    assert_eq!(local.deliver(late), []);
    let answer = Mail::Reply { ticket, answer: Ok(Value::ok()) };
    assert_eq!(local.deliver(answer), [Value::ok(), Value::bulk(b"1")]);
}

#[test]
fn a_pause_of_writes_holds_back_writes_until_it_ends() {
    let mut local = Local::default();
    local.server.conditions.set(Condition::PAUSE_WRITES, true);
    assert_eq!(local.feed(b"GET a\r\nSET a 1\r\nGET a\r\n"), [Value::Null]);
    local.server.conditions.set(Condition::PAUSE_WRITES, false);
    assert_eq!(local.deliver(Mail::Wake), [Value::ok(), Value::bulk(b"1")]);
}

/// A manual failover compares offsets, and the shutdown snapshot must match the end of the log.
#[test]
fn nothing_expires_or_is_evicted_while_writes_wait() {
    for condition in [Condition::PAUSE_WRITES, Condition::MANUAL_FAILOVER, Condition::SHUTTING_DOWN]
    {
        let mut local = Local::default();
        local.server.log.set_logging(Logging::On);
        local.check("SET k v PX 10 => +OK");
        local.advance_clock(Millis(20));
        let end = local.server.log.end();
        local.server.conditions.set(condition, true);
        local.check("GET k => nil");
        local.check("DBSIZE => :1");
        assert_eq!(local.server.log.end(), end, "{condition:?}");
        local.server.conditions.set(condition, false);
        local.check("GET k => nil");
        local.check("DBSIZE => :0");
        assert!(local.server.log.end() > end);
    }
}

#[test]
fn nothing_that_expires_is_removed_while_writes_wait() {
    for waits in [Condition::MANUAL_FAILOVER, Condition::SHUTTING_DOWN] {
        let mut local = Local::default();
        local.check("SET a 1 PX 10 => +OK\nSET b 1 => +OK");
        local.advance_clock(Millis(20));
        local.server.conditions.set(waits, true);
        local.check("GET a => nil\nDBSIZE => :2");
        assert_eq!(local.feed(b"SET b 2\r\n"), []);
        local.server.conditions.set(waits, false);
        assert_eq!(local.deliver(Mail::Wake), [Value::ok()]);
        local.check("GET a => nil\nDBSIZE => :1");
    }
}

#[test]
fn replies_are_dropped_when_the_client_asked_for_it() {
    let mut local = Local::default();
    let skipped = local.feed(b"CLIENT REPLY SKIP\r\nPING\r\nECHO a\r\n");
    assert_eq!(skipped, [Value::bulk(b"a")]);
    let off = local.feed(b"CLIENT REPLY OFF\r\nPING\r\nNOSUCH\r\nCLIENT REPLY ON\r\nPING\r\n");
    assert_eq!(off, [Value::ok(), simple("PONG")]);
}

#[test]
fn a_browser_is_not_answered() {
    let mut local = Local::default();
    let replies = local.feed(b"SET a 1\r\nPOST / HTTP/1.1\r\nHost: x\r\n\r\nSET a 2\r\n");
    assert_eq!(replies, [Value::ok()]);
    assert!(local.is_closing());
}

#[test]
fn commands_are_refused_until_auth_succeeds() {
    let mut local = Local::default();
    local.require_password(b"secret");
    let replies = local.feed(b"GET a\r\nAUTH wrong\r\nAUTH secret\r\nGET a\r\n");
    assert_eq!(
        replies,
        [
            error("NOAUTH Authentication required."),
            error("WRONGPASS invalid username-password pair or user is disabled."),
            Value::ok(),
            Value::Null,
        ]
    );
}

#[test]
fn oom_refuses_only_commands_that_allocate() {
    let mut local = Local::default();
    assert_eq!(local.run(&["SET", "a", "1"]), Value::ok());
    local.server.conditions.set(Condition::OUT_OF_MEMORY, true);
    let refusal = "OOM command not allowed when used memory > 'maxmemory'.";
    assert_eq!(local.run(&["SET", "a", "2"]), error(refusal));
    assert_eq!(local.run(&["GET", "a"]), Value::bulk(b"1"));
    assert_eq!(local.run(&["DEL", "a"]), Value::Int(1));
}

/// A scan of all keys may lock any slot, even inside a transaction that already holds some.
#[test]
fn a_transaction_may_scan_all_keys() {
    Local::default().check(
        "
        SET k v => +OK
        MULTI => +OK
        SCAN 0 => +QUEUED
        KEYS * => +QUEUED
        RANDOMKEY => +QUEUED
        GET k => +QUEUED
        EXEC => [[\"0\" [\"k\"]] [\"k\"] \"k\" \"v\"]
        ",
    );
}

/// WAIT returns the number of replicas that have the connection's writes, once there are enough or
/// the timeout expires.
#[test]
fn wait_reports_how_many_replicas_acknowledged() {
    let mut local = Local::default();
    local.server.log.set_logging(Logging::On);
    local.check("WAIT 0 0 => :0\nSET k v => +OK");
    let end = local.server.log.end();
    assert!(end > 0);
    assert_eq!(local.feed(b"WAIT 1 0\r\n"), []);
    local.server.durability.acknowledged(7, end, 0);
    let replies = local.collect();
    assert_eq!(replies.iter().map(show).collect::<Vec<_>>(), [":1"]);
    local.check("WAITAOF 0 0 1 => [:0 :0]");
}

/// With `min-replicas-to-ack`, a write's reply is held until a replica has the write. The
/// connection runs no other request meanwhile.
#[test]
fn a_write_is_answered_when_replicas_have_it() {
    let settings = Settings { min_replicas_to_ack: 1, ..Settings::default() };
    let mut local = Local::with_settings(settings);
    local.server.log.set_logging(Logging::On);
    local.check("GET k => nil");
    local.feed(b"SET k v\r\nGET k\r\n");
    assert!(local.is_held());
    local.server.durability.acknowledged(1, local.server.log.end(), 0);
    let replies: Vec<String> = local.collect().iter().map(show).collect();
    assert_eq!(replies, ["+OK", "\"v\""]);
    assert!(!local.is_held());
}

/// A write that replicas do not acknowledge in time gets an error. Reads around it get their
/// replies.
#[test]
fn a_write_that_is_not_acknowledged_in_time_is_an_error() {
    let settings = Settings {
        min_replicas_to_ack: 1,
        min_replicas_ack_timeout: Some(Millis(1)),
        ..Settings::default()
    };
    let mut local = Local::with_settings(settings);
    local.server.log.set_logging(Logging::On);
    let mut replies = local.feed(b"GET k\r\nSET k v\r\nGET k\r\n");
    local.advance_clock(Millis(1));
    replies.extend(local.collect());
    let shown: Vec<String> = replies.iter().map(show).collect();
    let refused = "-NOACK The write was applied on the primary, but not acknowledged by \
                   min-replicas-to-ack replicas within min-replicas-ack-timeout";
    assert_eq!(shown, ["nil", refused, "\"v\""]);
}

/// INFO reports the progress of a full sync from the moment it is requested.
#[test]
fn pending_full_sync_has_unknown_length() {
    let mut local = Local::default();
    let nowhere =
        Input::ReplicateFrom { host: "nowhere".to_owned(), port: 1, end: 0, is_same_shard: false };
    let mut role = local.server.replication.lock();
    role.step(Millis(0), nowhere, &mut Vec::new());
    role.set_link(LinkStatus::Sync, Millis(0));
    drop(role);
    let info = show(&local.run(&["INFO", "replication"]));
    for line in ["total_bytes:-1", "read_bytes:0", "left_bytes:-1", "perc:-0.00"] {
        assert!(info.contains(&format!("master_sync_{line}\\r\\n")), "{info}");
    }
}
