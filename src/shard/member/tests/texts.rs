//! Tests of the text forms: valid values round-trip, and malformed text is rejected.

use super::world::{clean_shutdown, entry, id, plain, position};
use crate::shard::{
    CleanShutdown, HardState, MemberStatus, Membership, MembershipEntry, MessageKind, Peer,
    SentinelPoll, SentinelRequest, ShardMessage, Term,
};

#[test]
fn entries_messages_and_hard_state_round_trip() {
    let term = Term::new(7, id(2));
    for entry in [entry(1, &[], None), entry(2, &[0, 1], None), entry(3, &[0, 1], Some(&[]))] {
        let text = entry.to_string();
        assert!(MembershipEntry::has_prefix(text.as_bytes()));
        assert_eq!(text.parse(), Ok(entry.clone()));
        let mark = clean_shutdown(entry);
        for mark in [CleanShutdown { replid: None, ..mark.clone() }, mark] {
            let hard_state = HardState {
                voted_term: Some(term),
                requires_quorum: true,
                clean_shutdown: Some(mark),
                ..HardState::default()
            };
            assert_eq!(hard_state.to_string().parse(), Ok(hard_state.clone()));
            assert!(!hard_state.to_string().contains(' '), "it is one token of nodes.conf");
        }
    }
    assert_eq!(HardState::default().to_string().parse(), Ok(HardState::default()));
    let messages = [
        MessageKind::RequestVote { term, position: position(3, 99), is_forced: true },
        MessageKind::VoteGranted { term },
        MessageKind::VoteRejected {
            term,
            voted_term: None,
            position: position(1, 0),
            is_intact: false,
        },
        MessageKind::VoteRejected {
            term,
            voted_term: Some(term),
            position: position(1, 0),
            is_intact: true,
        },
        MessageKind::TransferLeadership,
    ];
    for message in messages.map(plain) {
        assert_eq!(message.to_string().parse(), Ok(message));
    }
}

#[test]
fn sentinel_requests_and_replies_round_trip() {
    let term = Term::new(7, id(2));
    let peers = [false, true].map(|has_failed| Peer { id: id(3), has_failed });
    let poll = |members: &[Peer], voted_term| SentinelPoll {
        sentinel: id(1),
        sentinels: 3,
        all_require_votes: true,
        term: voted_term,
        members: members.to_vec(),
        version: if members.is_empty() { 2 } else { 1 },
    };
    let commands = [
        SentinelRequest::Poll(poll(&[], None)),
        SentinelRequest::Poll(poll(&peers, Some(term))),
        SentinelRequest::Campaign,
        SentinelRequest::Message { from: id(1), message: plain(MessageKind::VoteGranted { term }) },
    ];
    for request in commands {
        assert_eq!(request.to_string().parse(), Ok(request));
    }
    let list = Membership { members: [id(1), id(2)].into(), needed: 1 };
    let flags = [(true, false), (false, true)];
    for (list, (is_primary, may_lead)) in [Membership::default(), list].into_iter().zip(flags) {
        let (requires_quorum, is_intact) = (!is_primary, may_lead);
        let me = id(1);
        let status = MemberStatus {
            me,
            is_primary,
            requires_quorum,
            may_lead,
            is_intact,
            voted_term: Some(term),
            list,
        };
        assert_eq!(status.to_string().parse(), Ok(status));
    }
    let one = id(1);
    for wrong in ["", "visit", "stand up", "letter x take-over", &format!("visit {one} 1 2 - ")] {
        assert!(wrong.parse::<SentinelRequest>().is_err(), "{wrong}");
        assert!(wrong.parse::<MemberStatus>().is_err(), "{wrong}");
    }
}

#[test]
fn malformed_text_is_rejected() {
    let node = id(0).to_string();
    let terms =
        ["", "7", "7-", "-7", "x-", &format!("18446744073709551616-{node}"), &format!("1-{node}0")];
    for term in terms {
        assert!(term.parse::<Term>().is_err(), "{term}");
        assert!(format!("word {term}").parse::<ShardMessage>().is_err());
        assert!(format!("{term};bound").parse::<HardState>().is_err());
    }
    let known = format!("redpoll-shard/1-{node}");
    let lists = ["", "1:", "0", "x:", &format!("1:{node}"), &format!("0:{node}/0:/0:")];
    for list in lists {
        assert!(format!("{known}/{list}").parse::<MembershipEntry>().is_err(), "{list}");
    }
    for hard_state in ["-", "-;maybe", "-;free;x", "-;free;x@1;y", "-;free;;;"] {
        assert!(hard_state.parse::<HardState>().is_err(), "{hard_state}");
    }
    for message in ["", "stand", "no", "take-over now", "word - -"] {
        assert!(message.parse::<ShardMessage>().is_err(), "{message}");
    }
}
