//! Tests of the limits for unauthenticated clients. They apply when a request runs, however many
//! requests arrived in one read.

use std::sync::atomic::Ordering;

use crate::engine::testing::{Local, show};
use crate::resp::client::encode_command;

const LARGE: usize = 100_000;

fn local() -> Local {
    let mut local = Local::default();
    local.require_password(b"pw");
    local
}

/// Sends all of these at once; `L` is a large argument.
fn sent(local: &mut Local, lines: &[&str]) -> Vec<String> {
    let large = "x".repeat(LARGE);
    let arg = |arg| if arg == "L" { large.as_str() } else { arg };
    let requests = lines.iter().flat_map(|line| {
        let args: Vec<&str> = line.split(' ').map(arg).collect();
        encode_command(&args)
    });
    let replies = local.feed(&requests.collect::<Vec<u8>>());
    replies.iter().map(show).collect()
}

#[test]
fn large_requests_are_accepted_after_auth() {
    let many = format!("MSET {}", "a b ".repeat(20).trim_end());
    assert_eq!(sent(&mut local(), &["AUTH pw", "SET k L", &many]), ["+OK", "+OK", "+OK"]);
    let replies = sent(&mut local(), &["PING", "HELLO 3 AUTH default pw", &many, "SET k L"]);
    assert_eq!(replies[2..], ["+OK", "+OK"]);
}

#[test]
fn large_requests_are_refused_after_reset() {
    for (request, refusal) in [
        ("SET k L", "-ERR Protocol error: unauthenticated bulk length"),
        ("MGET a a a a a a a a a a", "-ERR Protocol error: unauthenticated multibulk length"),
    ] {
        let mut local = local();
        assert_eq!(sent(&mut local, &["AUTH pw"]), ["+OK"]);
        let replies = sent(&mut local, &["RESET", "GET k", request, "PING"]);
        assert_eq!(replies, ["+RESET", "-NOAUTH Authentication required.", refusal]);
        assert!(local.is_closing());
        let mut other = local.another(1);
        assert_eq!(sent(&mut other, &["AUTH pw", "RESET", "AUTH pw", request]).len(), 4);
    }
}

#[test]
fn unauthenticated_client_that_reads_no_replies_is_closed() {
    let mut local = local();
    local.client().shared.output_bytes.store(1 << 20, Ordering::Relaxed);
    assert!(sent(&mut local, &["PING"]).is_empty());
    let stats = &local.server.stats;
    assert_eq!(stats.client_output_buffer_limit_disconnections.load(Ordering::Relaxed), 1);
}

#[test]
fn no_request_without_a_login_takes_the_exclusive_lock() {
    let mut local = local();
    let server = std::sync::Arc::clone(&local.server);
    // A request that needs the exclusive lock would wait for this lane forever.
    let lane = server.keyspace.keyspace_lock().enter(1, false);
    let (done, finished) = std::sync::mpsc::channel();
    let commands = crate::commands::Table::get().all();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for command in commands.iter().filter(|it| it.subcommands.is_empty()) {
                let mut args: Vec<&str> = command.spec.name.split('|').collect();
                while !command.spec.arity.accepts(args.len()) {
                    args.push("0");
                }
                local.another(0).feed(&encode_command(&args));
                done.send(command.spec.name).expect("the test waits");
            }
            assert_eq!(sent(&mut local, &["GET k"]), ["-NOAUTH Authentication required."]);
        });
        let mut last = "none";
        let stall = loop {
            match finished.recv_timeout(std::time::Duration::from_secs(60)) {
                Ok(name) => last = name,
                Err(error) => break error,
            }
        };
        drop(lane);
        assert_eq!(stall, std::sync::mpsc::RecvTimeoutError::Disconnected, "the one after {last}");
    });
}
