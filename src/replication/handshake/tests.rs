use std::assert_matches;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::base::Rng;

/// A handshake with a simulated clock.
struct Fixture {
    machine: Handshake,
    now: Millis,
}

fn start(params: HandshakeParams) -> (Fixture, Vec<Action>) {
    let mut out = Vec::new();
    let params = HandshakeParams { timeout: Millis(60_000), ..params };
    let machine = Handshake::start(Millis(0), params, &mut out);
    (Fixture { machine, now: Millis(0) }, out)
}

impl Fixture {
    fn line(&mut self, line: &str) -> Vec<Action> {
        let mut out = Vec::new();
        self.machine.step(self.now, Input::Line(line.as_bytes()), &mut out);
        out
    }

    fn after(&mut self, millis: u64) -> Vec<Action> {
        self.now = Millis(self.now.0 + millis);
        let mut out = Vec::new();
        self.machine.step(self.now, Input::Tick, &mut out);
        out
    }

    /// Replies to every command before PSYNC, and returns the PSYNC command.
    fn until_psync(&mut self) -> String {
        self.line("+PONG");
        for _ in 0..10 {
            if let [Action::Send(bytes)] = self.line("+OK").as_slice() {
                return arguments(bytes);
            }
        }
        panic!("no PSYNC");
    }
}

/// The arguments of encoded commands, joined by spaces.
fn arguments(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).into_owned();
    let is_argument = |line: &&str| !line.starts_with(['*', '$']);
    text.lines().filter(is_argument).collect::<Vec<_>>().join(" ")
}

fn sent(actions: &[Action]) -> String {
    match actions {
        [Action::Send(bytes)] => arguments(bytes),
        other => panic!("{other:?}"),
    }
}

#[test]
fn new_replica_sends_replconf_and_requests_a_full_sync() {
    let (mut stage, first) = start(HandshakeParams { port: 7, ..HandshakeParams::default() });
    assert_eq!(sent(&first), "PING");
    let params = "REPLCONF listening-port 7 REPLCONF capa eof capa psync2 capa redpoll \
                    REPLCONF redpoll-types json,bloom REPLCONF version 9.0.0";
    assert_eq!(sent(&stage.line("+PONG")), params);
    assert_eq!(stage.line("-ERR unknown"), [], "a primary need not understand");
    assert_eq!(stage.line("+OK"), []);
    assert_eq!(stage.line("+OK"), []);
    assert_eq!(sent(&stage.line("+OK")), "PSYNC ? -1");
    assert_eq!(stage.line(""), [], "a keepalive");
    let id = ReplId::random(&mut Rng::from_seed(1));
    let expected = Action::FullSync { id: Some(id), offset: 77, is_legacy: false };
    assert_eq!(stage.line(&format!("+FULLRESYNC {id} 77")), [expected]);
}

#[test]
fn replica_authenticates_and_fails_when_refused() {
    let auth = Some((Some(b"me".to_vec()), b"secret".to_vec()));
    let ip = Some(b"10.0.0.1".to_vec());
    let (mut stage, _) = start(HandshakeParams { auth, ip, ..HandshakeParams::default() });
    let params = sent(&stage.line("-NOAUTH Authentication required."));
    assert!(params.starts_with("AUTH me secret REPLCONF listening-port 0"), "{params}");
    assert!(params.contains("ip-address 10.0.0.1"));
    let refusal = stage.line("-WRONGPASS no");
    assert_eq!(refusal, [Action::Fail(Failure::Auth("-WRONGPASS no".into()))]);
}

#[test]
fn primary_with_a_full_disk_is_alive() {
    let (mut stage, _) = start(HandshakeParams::default());
    assert!(sent(&stage.line("-MISCONF Errors writing")).starts_with("REPLCONF"));
}

#[test]
fn partial_resync_adopts_the_replication_id_of_the_reply() {
    let mut rng = Rng::from_seed(2);
    let id = ReplId::random(&mut rng);
    let new = ReplId::random(&mut rng);
    let history = Some((id, 41));
    for (answer, expected) in [
        ("+CONTINUE".to_owned(), Action::PartialResync { id: None }),
        (format!("+CONTINUE {new}"), Action::PartialResync { id: Some(new) }),
        (
            "+FULLRESYNC nonsense 5".to_owned(),
            Action::FullSync { id: None, offset: 5, is_legacy: false },
        ),
    ] {
        let (mut stage, _) =
            start(HandshakeParams { cached_position: history, ..HandshakeParams::default() });
        assert_eq!(stage.until_psync(), format!("PSYNC {id} 42"));
        assert_eq!(stage.line(&answer), [expected]);
    }
    let (mut stage, _) = start(HandshakeParams {
        cached_position: history,
        is_failover: true,
        ..HandshakeParams::default()
    });
    assert_eq!(stage.until_psync(), format!("PSYNC {id} 42 FAILOVER"));
}

#[test]
fn temporary_error_is_retried_and_unknown_psync_falls_back_to_sync() {
    for text in ["-NOMASTERLINK Can't SYNC", "-LOADING Redis is"] {
        let (mut stage, _) = start(HandshakeParams::default());
        stage.until_psync();
        assert_eq!(stage.line(text), [Action::Fail(Failure::TryLater(text.into()))]);
    }
    let (mut stage, _) = start(HandshakeParams::default());
    stage.until_psync();
    let expected = [
        Action::DiscardCachedId,
        Action::Send(b"SYNC\r\n".to_vec()),
        Action::FullSync { id: None, offset: 0, is_legacy: true },
    ];
    assert_eq!(stage.line("-ERR unknown command 'PSYNC'"), expected);
}

#[test]
fn timeout_is_shorter_before_psync_than_after() {
    let (mut stage, _) = start(HandshakeParams::default());
    assert_eq!(stage.after(5_000), []);
    assert_eq!(stage.after(1), [Action::Fail(Failure::Timeout)]);
    assert_eq!(stage.after(100_000), [], "it fails once");
    let (mut stage, _) = start(HandshakeParams::default());
    stage.until_psync();
    assert_eq!(stage.after(60_000), []);
    stage.line("");
    assert_eq!(stage.after(60_000), []);
    assert_eq!(stage.after(1), [Action::Fail(Failure::Timeout)]);
}

#[test]
fn an_error_to_ping_is_fatal() {
    let (mut stage, _) = start(HandshakeParams::default());
    let expected = Action::Fail(Failure::Ping("-ERR what".into()));
    assert_eq!(stage.line("-ERR what"), [expected]);
}

#[test]
fn offset_beyond_i64_is_ignored() {
    let id = ReplId::random(&mut Rng::from_seed(1));
    for (offset, known) in [(i64::MAX as u64, true), (1 << 63, false), (u64::MAX, false)] {
        let (mut stage, _) = start(HandshakeParams::default());
        stage.until_psync();
        let actions = stage.line(&format!("+FULLRESYNC {id} {offset}"));
        let [Action::FullSync { id: found, offset, .. }] = actions.as_slice() else {
            panic!("{actions:?}");
        };
        assert_eq!((found.is_some(), *offset > 0), (known, known));
    }
}

/// Reply lines that are valid at some stage, and some that are never valid.
const LINES: [&str; 16] = [
    "",
    "+PONG",
    "+OK",
    "-NOAUTH Authentication required.",
    "-ERR unknown command",
    "-LOADING",
    "-NOMASTERLINK",
    "+FULLRESYNC",
    "+FULLRESYNC x 1",
    "+FULLRESYNC aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 18446744073709551616",
    "+FULLRESYNC aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa -1",
    "+CONTINUE",
    "+CONTINUE aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa and more",
    "+CONTINUE \u{fffd}",
    "$100",
    "\u{0} \u{0}",
];

proptest! {
    #[test]
    fn handshake_ends_at_most_once_for_any_replies(
        lines in vec(prop_oneof![
            select(&LINES[..]).prop_map(|line| line.as_bytes().to_vec()),
            vec(any::<u8>(), 0..60),
        ], 0..30),
        has_history: bool,
        is_failover: bool,
    ) {
        let cached_position = has_history.then(|| (ReplId::random(&mut Rng::from_seed(1)), 7));
        let params = HandshakeParams { cached_position, is_failover, ..HandshakeParams::default() };
        let (mut stage, _) = start(params);
        let mut has_ended = false;
        for line in lines {
            let mut out = Vec::new();
            stage.machine.step(stage.now, Input::Line(&line), &mut out);
            prop_assert!(!has_ended || out.is_empty(), "{:?}", out);
            has_ended |= out.iter().any(|action| {
                use Action::{DiscardCachedId, Send};
                !matches!(action, Send(_) | DiscardCachedId)
            });
        }
    }
}

#[test]
fn a_cluster_replica_identifies_its_peer_before_psync() {
    let mine = "a".repeat(40);
    let other = "b".repeat(40);
    let replies = |auth: Option<Option<&str>>, lines: &[&str]| {
        let auth = auth.map(|user| (user.map(Vec::from), b"secret".to_vec()));
        let params = HandshakeParams { primary: mine.parse().ok(), auth, ..Default::default() };
        let (mut fixture, _) = start(params);
        fixture.line("+PONG");
        lines.iter().chain(&["+OK"; 4]).flat_map(|line| fixture.line(line)).collect::<Vec<_>>()
    };
    assert_eq!(sent(&replies(None, &["$40", &mine])), "PSYNC ? -1");
    assert_eq!(sent(&replies(Some(None), &["+OK", "$40", &mine])), "PSYNC ? -1");
    let refusal = Action::Fail(Failure::OtherNode(other.clone()));
    assert_eq!(replies(None, &["$40", &other]), [refusal]);
    let standalone = "-ERR This instance has cluster support disabled";
    assert_eq!(replies(None, &[standalone]), [Action::Fail(Failure::Standalone)]);
    for actions in [replies(None, &["-NOPERM"]), replies(Some(Some("user")), &["+OK"])] {
        assert_matches!(actions[..], [Action::ConfirmPrimary, Action::Send(_)], "{actions:?}");
    }
}
