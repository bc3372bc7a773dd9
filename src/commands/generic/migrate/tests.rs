use std::sync::Arc;

use parking_lot::Mutex;

use super::*;
use crate::base::Slot;
use crate::engine::testing::Local;
use crate::replication::Logging;
use crate::resp::Value;
use crate::state::Server;

/// A mock MIGRATE client that records its requests and returns preset replies.
#[derive(Debug, Default)]
struct MockClient {
    carried: Mutex<Vec<String>>,
    done: Vec<bool>,
    failure: Option<Failure>,
    /// The reply to INFO; `None` refuses it.
    info: Option<&'static str>,
}

impl MigrateClient for Arc<MockClient> {
    fn deliver(&self, to: MigrateTarget<'_>, requests: &[Vec<u8>]) -> MigrateOutcome {
        let mut carried = self.carried.lock();
        carried.push(format!("{} {} {:?}", to.db, to.timeout.0, to.auth.is_some()));
        carried.extend(requests.iter().map(|request| request.escape_ascii().to_string()));
        MigrateOutcome {
            done: self.done.clone(),
            failure: self.failure.clone(),
            unanswered: vec![],
        }
    }

    fn transfer(&self, _: &Server, to: MigrateTarget<'_>, batch: KeyBatch) -> MigrateOutcome {
        self.deliver(to, &batch.requests)
    }

    fn server_info(&self, _: MigrateTarget<'_>) -> Result<String, Failure> {
        self.info.map(str::to_owned).ok_or_else(|| Failure::Refused("NOPERM".to_owned()))
    }

    fn resolve_slot(&self, _: &Server, _: Slot) {}

    fn close_idle(&self) {}
}

fn with(mock: MockClient) -> (Local, Arc<MockClient>) {
    let mut local = Local::default();
    let mock = Arc::new(mock);
    local.server.migrate_client.set(Box::new(Arc::clone(&mock))).expect("none yet");
    assert_eq!(local.run(&["MSET", "a", "1", "b", "2"]), Value::ok());
    (local, mock)
}

fn run(local: &mut Local, line: &str) -> Value {
    let args: Vec<&str> = line.split(' ').map(|arg| arg.trim_matches('_')).collect();
    local.run(&args)
}

#[test]
fn only_restored_keys_are_deleted() {
    let failure = Some(Failure::Refused("ERR no".to_owned()));
    let (mut local, mock) =
        with(MockClient { done: vec![false, true], failure, ..MockClient::default() });
    let answer = run(&mut local, "MIGRATE h 1 _ 3 0 REPLACE AUTH keys KEYS a none b");
    assert_eq!(
        answer.error().expect("an error"),
        b"ERR Target instance replied with error: ERR no"
    );
    assert_eq!(run(&mut local, "EXISTS a"), Value::Int(1));
    assert_eq!(run(&mut local, "EXISTS b"), Value::Int(0));
    let carried = mock.carried.lock();
    assert_eq!(carried[0], "3 1000 true");
    assert!(carried[1].starts_with(r"*5\r\n$7\r\nRESTORE\r\n$1\r\na\r\n$1\r\n0\r\n"));
    assert!(carried[2].ends_with(r"$7\r\nREPLACE\r\n"));
    assert_eq!(carried.len(), 3);
}

#[test]
fn migrated_keys_propagate_as_one_deletion() {
    let (mut local, _) = with(MockClient { done: vec![true, true], ..MockClient::default() });
    local.server.log.set_logging(Logging::On);
    assert_eq!(run(&mut local, "MIGRATE h 1 _ 0 0 KEYS a none b"), Value::ok());
    assert_eq!(local.log(), ["SELECT 0", "DEL a b"]);
}

#[test]
fn copy_keeps_the_source_key() {
    let (mut local, mock) = with(MockClient { done: vec![true], ..MockClient::default() });
    assert_eq!(run(&mut local, "PEXPIRE a 5000"), Value::Int(1));
    assert_eq!(run(&mut local, "MIGRATE h 1 a 0 7 COPY"), Value::ok());
    assert_eq!(run(&mut local, "EXISTS a"), Value::Int(1));
    assert_eq!(run(&mut local, "MIGRATE h 1 a 0 7"), Value::ok());
    assert_eq!(run(&mut local, "EXISTS a"), Value::Int(0));
    let carried = mock.carried.lock();
    assert_eq!(carried[0], "0 7 false");
    assert!(carried[1].starts_with(r"*4\r\n$7\r\nRESTORE\r\n$1\r\na\r\n$4\r\n"), "a lifetime");
}

#[test]
fn invalid_requests_send_nothing() {
    let (mut local, mock) = with(MockClient::default());
    for (line, answer) in [
        ("MIGRATE h 1 none 0 1", "NOKEY"),
        ("MIGRATE h 1 _ 0 1 KEYS", "NOKEY"),
        ("MIGRATE h 1 none -5 -1", "NOKEY"),
        ("MIGRATE h 1 a 0 1 foo", "ERR syntax error"),
        ("MIGRATE h 1 a 0 1 AUTH", "ERR syntax error"),
        ("MIGRATE h 1 a 0 1 AUTH2 x", "ERR syntax error"),
        ("MIGRATE h 1 a x 1", "ERR value is not an integer or out of range"),
        ("MIGRATE h 1 a 0 x", "ERR value is not an integer or out of range"),
        (
            "MIGRATE h 1 a 0 1 KEYS b",
            "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
        ),
    ] {
        let got = run(&mut local, line);
        assert_eq!(got.text().or(got.error()), Some(answer.as_bytes()), "{line}");
    }
    assert!(mock.carried.lock().is_empty());
}

#[test]
fn ambiguous_stream_is_sent_in_the_form_that_the_target_reads() {
    let sent = |info, length| {
        let (mut local, mock) = with(MockClient { info, ..MockClient::default() });
        let value = "x".repeat(length);
        local.run(&["XADD", "s", "1-1", "f", value.as_str()]);
        run(&mut local, "MIGRATE h 1 _ 0 0 KEYS a s");
        mock.carried.lock().clone()
    };
    let old = sent(Some("redis_version:7.0.15"), 16_378);
    let new = sent(Some("redis_version:8.8.0"), 16_378);
    assert!(old[1] == new[1] && old[2] != new[2]);
    assert!(sent(None, 16_378).is_empty(), "the target's form is unknown");
    assert_eq!(sent(None, 16_377).len(), 3, "every server reads this stream");
}
