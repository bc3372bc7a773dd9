//! Confirmed replies, tested in-process. Each test plays the part of the replicas.

use std::sync::Arc;
use std::task::Waker;

use redpoll::base::Millis;
use redpoll::commands::{Registered, Table};
use redpoll::config::Settings;
use redpoll::engine::testing::{Local, show};
use redpoll::replication::Logging;
use redpoll::spec::{Arity, Categories, Flags};
use redpoll::state::Mail;
use redpoll::state::conditions::Condition;

const TIMEOUT: Millis = Millis(100);
const BARRIER: [&str; 2] = ["PING", "REPLCONF GETACK *"];

/// A primary whose guarantee is active.
fn primary(linearizable_reads: bool) -> Local {
    let local = Local::with_settings(Settings {
        min_replicas_to_ack: 1,
        min_replicas_ack_timeout: Some(TIMEOUT),
        linearizable_reads,
        save: Vec::new(),
        ..Settings::default()
    });
    local.server.log.set_logging(Logging::On);
    local.server.durability.begin_term();
    local.server.durability.set_can_confirm_reads(true);
    local
}

/// Sends commands, separated by `;`. Returns the replies, with errors cut to their codes.
fn send(local: &mut Local, commands: &str) -> Vec<String> {
    let lines: String = commands.split("; ").map(|command| format!("{command}\r\n")).collect();
    local.feed(lines.as_bytes()).iter().map(brief).collect()
}

fn brief(reply: &redpoll::resp::Value) -> String {
    let text = show(reply);
    if text.starts_with('-') { text.split(' ').take(1).collect() } else { text }
}

fn collect(local: &mut Local) -> Vec<String> {
    local.collect().iter().map(brief).collect()
}

fn commit(local: &mut Local, offset: u64) -> Vec<String> {
    local.server.durability.acknowledged(1, offset, 0);
    local.server.durability.commit(offset);
    collect(local)
}

fn commit_all(local: &mut Local) -> Vec<String> {
    let end = local.server.log.end();
    commit(local, end)
}

fn time_out(local: &mut Local) -> Vec<String> {
    local.advance_clock(TIMEOUT);
    collect(local)
}

/// Runs commands until they are committed.
fn prepare(local: &mut Local, commands: &str) {
    send(local, commands);
    while local.is_held() {
        commit_all(local);
    }
}

fn count_barriers(local: &Local) -> usize {
    local.log().iter().filter(|command| *command == "PING").count()
}

/// The shortest request for a command. It need not succeed: an error reports state too.
fn shortest_request(command: &Registered) -> String {
    let (Arity::Exact(count) | Arity::AtLeast(count)) = command.spec.arity;
    let mut args: Vec<&str> = command.spec.name.split('|').collect();
    args.resize(usize::from(count).max(args.len()), "x");
    args.join(" ")
}

/// The expectations come from the ACL categories, not from the command flags that the server uses.
#[test]
fn command_table_decides_which_replies_are_confirmed() {
    let mut counts = [0; 3];
    for command in Table::get().all() {
        let request = shortest_request(command);
        let is_script = ["eval", "fcall"].iter().any(|it| command.spec.name.starts_with(it));
        let is_read = command.categories.contains(Categories::READ)
            || (is_script && command.spec.name.ends_with("_ro"));
        let is_write = command.categories.contains(Categories::WRITE) || (is_script && !is_read);
        // Only a gateway sends these, and only without the guarantee.
        let is_step = command.flags.contains(Flags::NEEDS_PROOF) && command.has_keys;
        if is_step || (!is_write && !is_read && command.flags.contains(Flags::ADMIN)) {
            continue;
        }
        counts[usize::from(is_write) + 2 * usize::from(is_read && !is_write)] += 1;
        for linearizable_reads in [false, true] {
            let mut local = primary(linearizable_reads);
            if command.flags.contains(Flags::NEEDS_PROOF) {
                local.prove_secret();
            }
            let mut replies = send(&mut local, &request);
            replies.extend(time_out(&mut local));
            let expected = match (is_write, is_read && linearizable_reads) {
                (true, _) => Some("-NOACK"),
                (false, true) => Some("-TRYAGAIN"),
                (false, false) => None,
            };
            let refusal = replies.iter().find(|it| ["-NOACK", "-TRYAGAIN"].contains(&it.as_str()));
            assert_eq!(refusal.map(String::as_str), expected, "{request}: {replies:?}");
        }
    }
    assert!(counts.iter().all(|count| *count > 40), "{counts:?}");
}

/// Without the wait, a promoted replica could lack the state that the reply reported.
#[test]
fn reply_waits_until_the_state_that_it_reports_is_committed() {
    for (retry, reply) in [
        ("SADD s m", ":0"),
        ("SET s v NX", "nil"),
        ("INCR s", "-WRONGTYPE"),
        ("SISMEMBER s m", ":1"),
    ] {
        let mut local = primary(true);
        send(&mut local, "SADD s m");
        assert_eq!(time_out(&mut local), ["-NOACK"]);
        assert!(send(&mut local, retry).is_empty(), "{retry}");
        assert_eq!(commit_all(&mut local), [reply]);
    }
}

/// A deposed primary's log may be fully committed, but its next barrier never is.
#[test]
fn reply_waits_for_a_commit_beyond_the_end_of_the_log() {
    for (command, reply) in [("GET k", "\"old\""), ("SETNX k new", ":0")] {
        let mut local = primary(true);
        prepare(&mut local, "SET k old");
        let end = local.server.log.end();
        assert!(send(&mut local, command).is_empty());
        assert!(local.log().ends_with(&BARRIER.map(String::from)));
        assert!(commit(&mut local, end).is_empty(), "{command}");
        assert_eq!(commit(&mut local, end + 1), [reply]);
    }
}

#[test]
fn replies_are_not_confirmed_without_the_settings() {
    let mut local = Local::default();
    local.server.log.set_logging(Logging::On);
    assert_eq!(send(&mut local, "DEL k; GET k; BLPOP k x"), [":0", "nil", "-ERR"]);
    assert!(local.log().is_empty());
}

#[test]
fn pipeline_of_reads_shares_one_barrier() {
    let mut local = primary(true);
    // These commands fill several batches, and some of them run alone.
    let pipeline = format!("{}DEL k; PING", "GET k; SRANDMEMBER s 1000; ".repeat(300));
    assert!(send(&mut local, &pipeline).is_empty());
    assert_eq!(local.log(), BARRIER);
    assert_eq!(commit_all(&mut local).len(), 602);
}

#[test]
fn connections_of_a_worker_share_one_barrier() {
    let mut first = primary(true);
    let mut second = first.another(0);
    let server = Arc::clone(&first.server);
    let run_worker_task = || {
        server.durability.serve(0, Waker::noop()).inspect(|offset| server.request_ack(*offset));
    };
    run_worker_task();
    assert!(send(&mut first, "GET a").is_empty() && send(&mut second, "DEL b").is_empty());
    run_worker_task();
    assert_eq!(first.log(), BARRIER);
    commit_all(&mut first);
    run_worker_task();
    assert_eq!([collect(&mut first), collect(&mut second)], [["nil"], [":0"]]);
}

#[test]
fn write_in_the_pipeline_makes_a_barrier_unnecessary() {
    let mut local = primary(true);
    assert!(send(&mut local, "SRANDMEMBER s 1000; SET k v; GET k").is_empty());
    assert_eq!(count_barriers(&local), 0);
    assert_eq!(commit_all(&mut local), ["[]", "+OK", "\"v\""]);
}

#[test]
fn timeout_replaces_each_reply_of_a_pipeline_with_its_own_error() {
    let mut local = primary(true);
    send(&mut local, "GET k; PING; SRANDMEMBER s 1000; DEL k; NOSUCH; SET k v; ECHO e");
    let expected = ["-TRYAGAIN", "+PONG", "-TRYAGAIN", "-NOACK", "-ERR", "-NOACK", "\"e\""];
    assert_eq!(time_out(&mut local), expected);
    local.feed(b"GET k\r\n*x\r\n");
    assert_eq!(time_out(&mut local), ["-TRYAGAIN", "-ERR"], "the protocol error follows");
}

#[test]
fn read_before_a_blocked_or_paused_request_gets_its_reply() {
    let mut local = primary(true);
    assert!(send(&mut local, "GET k; BLPOP l 0").is_empty());
    assert_eq!(commit_all(&mut local), ["nil"]);
    let mut local = primary(true);
    local.server.conditions.set(Condition::PAUSE_WRITES, true);
    assert!(send(&mut local, "GET k; SET k v").is_empty());
    assert_eq!(commit_all(&mut local), ["nil"]);
    local.server.conditions.set(Condition::PAUSE_WRITES, false);
    local.deliver(Mail::Wake);
    assert_eq!(commit_all(&mut local), ["+OK"]);
}

#[test]
fn transactions_and_scripts_get_one_confirmation() {
    let no_writes = "EVAL \"#!lua flags=no-writes\\nreturn 1\" 0";
    let long = "EVAL \"for i = 1, 300000 do end return 1\" 0";
    for (commands, plain, linearizable) in [
        ("MULTI; DEL a; DEL b; EXEC", "-NOACK", "-NOACK"),
        ("MULTI; GET a; GET b; EXEC", "[nil nil]", "-TRYAGAIN"),
        ("MULTI; PING; EXEC", "[+PONG]", "[+PONG]"),
        ("MULTI; NOSUCH; EXEC", "-EXECABORT", "-EXECABORT"),
        ("EVAL \"return 1\" 0", "-NOACK", "-NOACK"),
        (long, "-NOACK", "-NOACK"),
        (no_writes, ":1", "-TRYAGAIN"),
        (&format!("MULTI; {no_writes}; EXEC"), "[:1]", "-TRYAGAIN"),
    ] {
        for (linearizable_reads, expected) in [(false, plain), (true, linearizable)] {
            let mut local = primary(linearizable_reads);
            let mut replies = send(&mut local, commands);
            let is_held = local.is_held();
            assert_eq!(count_barriers(&local), usize::from(is_held), "{commands}");
            replies.extend(time_out(&mut local));
            assert_eq!(replies.last().map(String::as_str), Some(expected), "{commands}");
        }
    }
}

#[test]
fn aborted_exec_is_confirmed() {
    let mut local = primary(false);
    assert_eq!(send(&mut local, "WATCH k"), ["+OK"]);
    send(&mut local.another(1), "SET k v");
    assert_eq!(send(&mut local, "MULTI; SET k w"), ["+OK", "+QUEUED"]);
    assert!(send(&mut local, "EXEC").is_empty());
    assert_eq!(commit_all(&mut local), ["nil"]);
}

#[test]
fn timeout_of_a_blocking_command_is_a_read() {
    for command in ["BLPOP l 0.1", "XREAD BLOCK 100 STREAMS s $"] {
        let mut local = primary(false);
        send(&mut local, command);
        assert_eq!(time_out(&mut local), ["nil"]);
        let mut local = primary(true);
        send(&mut local, command);
        assert!(time_out(&mut local).is_empty());
        assert_eq!(commit_all(&mut local), ["nil"]);
        send(&mut local, command);
        assert!(time_out(&mut local).is_empty());
        assert_eq!(time_out(&mut local), ["-TRYAGAIN"]);
    }
}

#[test]
fn served_stream_reader_is_confirmed() {
    let mut local = primary(true);
    send(&mut local, "XREAD BLOCK 0 STREAMS s $");
    send(&mut local.another(1), "XADD s 1 f v");
    assert!(collect(&mut local).is_empty());
    assert_eq!(time_out(&mut local), ["-TRYAGAIN"]);
}

#[test]
fn expired_key_is_deleted_in_the_log_before_it_is_reported_absent() {
    for read in ["GET k", "TTL k", "TYPE k", "OBJECT FREQ k", "SINTER k k", "MEMORY USAGE k"] {
        let mut local = primary(true);
        prepare(&mut local, "SET k v PX 10; SET other v");
        local.advance_clock(Millis(20));
        // A pause forbids the deletion, so only this key's reader waits for the pause to end.
        local.server.conditions.set(Condition::PAUSE_WRITES, true);
        send(&mut local, "GET other");
        assert_eq!(commit_all(&mut local), ["\"v\""]);
        assert!(send(&mut local, read).is_empty() && commit_all(&mut local).is_empty(), "{read}");
        local.server.conditions.set(Condition::PAUSE_WRITES, false);
        assert!(local.deliver(Mail::Wake).is_empty());
        assert!(local.log().iter().any(|it| it == "DEL k" || it == "UNLINK k"), "{read}");
        assert_eq!(commit_all(&mut local).len(), 1);
    }
}

#[test]
fn invalidation_follows_the_deferred_reply_and_survives_its_failure() {
    let mut local = primary(true);
    send(&mut local, "HELLO 3; CLIENT TRACKING ON");
    assert!(send(&mut local, "GET k").is_empty());
    send(&mut local.another(1), "SET k v");
    assert!(collect(&mut local).is_empty());
    assert_eq!(time_out(&mut local), ["-TRYAGAIN", "[\"invalidate\" [\"k\"]]"]);
    local.server.end_tenure();
    assert_eq!(collect(&mut local), ["[\"invalidate\" nil]"]);
}

#[test]
fn suppressed_replies_need_no_barrier() {
    let mut local = primary(true);
    let commands = "CLIENT REPLY SKIP; GET k; CLIENT REPLY OFF; DEL k; GET k; CLIENT REPLY ON";
    assert_eq!(send(&mut local, commands), ["+OK"]);
    assert!(local.log().is_empty());
}

#[test]
fn reads_fail_while_the_guarantee_is_not_active() {
    let mut local = primary(true);
    assert!(send(&mut local, "GET k").is_empty());
    // The end of the guarantee commits everything.
    local.server.durability.set_can_confirm_reads(false);
    assert_eq!(commit(&mut local, u64::MAX), ["-TRYAGAIN"]);
    assert_eq!(send(&mut local, "GET k; PING"), ["-TRYAGAIN", "+PONG"]);
    let mut local = Local::with_settings(Settings { linearizable_reads: true, ..<_>::default() });
    assert_eq!(send(&mut local, "SET k v; GET k"), ["+OK", "-TRYAGAIN"]);
}

#[test]
fn commits_after_a_demotion_confirm_nothing() {
    for (command, error) in [("GET k", "-TRYAGAIN"), ("DEL k", "-NOACK"), ("SET k v", "-NOACK")] {
        let mut local = primary(true);
        assert!(send(&mut local, command).is_empty());
        local.server.end_tenure();
        assert!(commit_all(&mut local).is_empty());
        assert_eq!(time_out(&mut local), [error]);
    }
}

#[test]
fn demoted_server_disconnects_readers_that_knew_it_as_primary() {
    let mut old = primary(true);
    old.server.end_tenure();
    old.server.conditions.set(Condition::REPLICA, true);
    old.server.log.set_logging(Logging::Off);
    assert_eq!(send(&mut old.another(1), "GET k"), ["nil"]);
    assert_eq!(send(&mut old, "PING; GET k"), ["+PONG", "-TRYAGAIN"]);
    assert!(old.is_closing());
}

#[test]
fn manual_failover_confirms_earlier_reads_and_postpones_later_ones() {
    let mut early = primary(true);
    let mut late = early.another(1);
    let server = Arc::clone(&early.server);
    server.durability.serve(0, Waker::noop());
    assert!(send(&mut early, "GET k").is_empty());
    server.conditions.set(Condition::MANUAL_FAILOVER, true);
    server.append_last_barrier();
    assert!(send(&mut late, "GET k").is_empty());
    commit_all(&mut early);
    server.durability.serve(0, Waker::noop()).inspect(|offset| server.request_ack(*offset));
    assert_eq!(collect(&mut early), ["nil"]);
    assert!(time_out(&mut late).is_empty());
    assert_eq!(late.log(), BARRIER);
}
