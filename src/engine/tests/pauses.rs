//! Tests of pauses: which commands wait, and which are still rejected at once.

use crate::base::Millis;
use crate::config::Settings;
use crate::config::table::EnableFor;
use crate::engine::testing::{Local, show};
use crate::engine::unix_millis;
use crate::resp::Value;
use crate::state::Mail;
use crate::state::conditions::Condition;

fn shown(replies: &[Value]) -> Vec<String> {
    replies.iter().map(show).collect()
}

fn set(local: &Local, condition: Condition, on: bool) {
    local.server.conditions.set(condition, on);
}

#[test]
fn invalid_commands_are_rejected_during_a_pause() {
    let mut local = Local::default();
    set(&local, Condition::PAUSE_WRITES, true);
    local.check(
        "
        SET k => -ERR wrong number of arguments for 'set' command
        CLIENT NOSUCH => -ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP.
        GET k => nil
        ",
    );
    set(&local, Condition::READ_ONLY, true);
    local.check("SET k v => -READONLY You can't write against a read only replica.");
    set(&local, Condition::READ_ONLY, false);
    // Eviction is paused too, so the memory check happens after the pause.
    set(&local, Condition::OUT_OF_MEMORY, true);
    assert!(local.feed(b"SET k v\r\n").is_empty());
    set(&local, Condition::OUT_OF_MEMORY, false);
    set(&local, Condition::PAUSE_WRITES, false);
    assert_eq!(shown(&local.deliver(Mail::Wake)), ["+OK"]);
}

/// After a process has been suspended, each worker detects the expired lease by itself.
#[test]
fn writes_wait_once_the_lease_has_expired() {
    let mut local = Local::default();
    let minute = Millis::from_secs(60);
    let now = unix_millis();
    local.server.conditions.set_lease(now + minute);
    local.check("SET k v => +OK");
    local.advance_clock(minute + minute);
    assert!(local.feed(b"SET k w\r\n").is_empty());
    local.another(1).check("GET k => \"v\"\nPUBLISH c m => :0\nEVAL_RO return 0 => nil");
    assert!(local.another(1).feed(b"EVAL return 0\r\n").is_empty(), "the script may write");
    local.server.conditions.set_lease(Millis::MAX);
    set(&local, Condition::LEASE_EXPIRED, false);
    assert_eq!(shown(&local.deliver(Mail::Wake)), ["+OK"]);
}

#[test]
fn commands_that_may_propagate_wait_during_a_write_pause() {
    for waits in [Condition::PAUSE_WRITES, Condition::MANUAL_FAILOVER] {
        for request in ["PUBLISH c m", "SPUBLISH c m", "PFCOUNT k"] {
            let mut local = Local::default();
            set(&local, waits, true);
            assert!(local.feed(format!("{request}\r\n").as_bytes()).is_empty(), "{request}");
            set(&local, waits, false);
            assert_eq!(shown(&local.deliver(Mail::Wake)), [":0"], "{request}");
            local.check(&format!("MULTI => +OK\n{request} => +QUEUED"));
            set(&local, waits, true);
            assert!(local.feed(b"EXEC\r\n").is_empty(), "{request} in a transaction");
            set(&local, waits, false);
            assert_eq!(shown(&local.deliver(Mail::Wake)), ["[:0]"], "{request}");
        }
    }
}

#[test]
fn a_transaction_that_writes_waits_with_all_that_was_queued() {
    let mut local = Local::default();
    let mut other = local.another(1);
    local.check("WATCH w => +OK\nMULTI => +OK\nSET k v => +QUEUED\nGET k => +QUEUED");
    set(&local, Condition::PAUSE_WRITES, true);
    assert!(local.feed(b"EXEC\r\nPING\r\n").is_empty());
    other.check("MULTI => +OK\nGET k => +QUEUED\nEXEC => [nil]");
    assert!(
        other.run(&["INFO", "clients"]).text().is_some_and(|text| {
            text.windows(20).any(|line| line == b"\r\nblocked_clients:1\r")
        })
    );
    set(&local, Condition::PAUSE_WRITES, false);
    assert_eq!(shown(&local.deliver(Mail::Wake)), ["[+OK \"v\"]", "+PONG"]);
    assert!(local.server.watches.is_empty());
}

/// EXEC repeats the admission checks, because the node may have become a replica or lost its
/// primary since the commands were queued.
#[test]
fn exec_rechecks_whether_stale_data_may_be_served() {
    for (condition, refusal) in [
        (
            Condition::STALE,
            "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
        ),
        (Condition::LOADING, "LOADING Redis is loading the dataset in memory"),
    ] {
        let mut local = Local::default();
        for commands in ["GET k => +QUEUED", "PUBLISH c m => +QUEUED\nGET k => +QUEUED"] {
            local.check("MULTI => +OK");
            local.check(commands);
            set(&local, condition, true);
            let refusal = format!("-EXECABORT Transaction discarded because of: {refusal}");
            assert_eq!(show(&local.run(&["EXEC"])), refusal);
            set(&local, condition, false);
        }
        set(&local, condition, true);
        local.check("MULTI => +OK\nPUBLISH c m => +QUEUED\nEXEC => [:0]\nMULTI => +OK\nEXEC => []");
    }
}

#[test]
fn key_that_expires_within_a_transaction_unblocks_no_client() {
    let settings = Settings { enable_debug_command: EnableFor::AllClients, ..Settings::default() };
    let mut local = Local::with_settings(settings);
    let mut worker = local.another(1);
    assert!(worker.feed(b"BRPOP jobs 0\r\n").is_empty());
    local.use_real_clock();
    local.check(
        "
        MULTI => +OK
        RPUSH jobs job => +QUEUED
        PEXPIRE jobs 2 => +QUEUED
        DEBUG SLEEP 0.01 => +QUEUED
        EXEC => [:1 :1 +OK]
        ",
    );
    assert!(worker.collect().is_empty());
    local.check("RPUSH jobs job => :1");
    assert_eq!(shown(&worker.collect()), ["[\"jobs\" \"job\"]"]);
}

#[test]
fn client_reply_on_gets_its_own_reply() {
    for unwanted in ["SKIP", "OFF"] {
        let mut local = Local::default();
        let sent = format!("CLIENT REPLY {unwanted}\r\nCLIENT REPLY ON\r\nPING\r\n");
        assert_eq!(shown(&local.feed(sent.as_bytes())), ["+OK", "+PONG"]);
    }
}
