//! Tests of the text forms: valid values round-trip, and malformed text is rejected.

use super::world::{id, rank, record, sealed};
use crate::shard::{Answer, Errand, Letter, List, Notes, Peer, Record, Sealed, Term, Visit};

#[test]
fn entries_messages_and_hard_state_round_trip() {
    let term = Term { number: 7, leader: id(2) };
    for record in [record(1, &[], None), record(2, &[0, 1], None), record(3, &[0, 1], Some(&[]))] {
        let text = record.to_string();
        assert!(Record::is_one(text.as_bytes()));
        assert_eq!(text.parse(), Ok(record.clone()));
        let sealed = sealed(record);
        for sealed in [Sealed { history: None, ..sealed.clone() }, sealed] {
            let notes = Notes { word: Some(term), is_bound: true, sealed: Some(sealed) };
            assert_eq!(notes.to_string().parse(), Ok(notes.clone()));
            assert!(!notes.to_string().contains(' '), "it is one token of nodes.conf");
        }
    }
    assert_eq!(Notes::default().to_string().parse(), Ok(Notes::default()));
    let messages = [
        Letter::Stand { term, rank: rank(3, 99), is_called: true },
        Letter::Word { term },
        Letter::No { term, word: None, rank: rank(1, 0), is_whole: false },
        Letter::No { term, word: Some(term), rank: rank(1, 0), is_whole: true },
        Letter::TakeOver,
    ];
    for letter in messages {
        assert_eq!(letter.to_string().parse(), Ok(letter));
    }
}

#[test]
fn sentinel_requests_and_replies_round_trip() {
    let term = Term { number: 7, leader: id(2) };
    let peers = [false, true].map(|has_failed| Peer { id: id(3), has_failed });
    let visit = |members: &[Peer], word| Visit {
        sentinel: id(1),
        sentinels: 3,
        all_require_votes: true,
        word,
        members: members.to_vec(),
    };
    let errands = [
        Errand::Visit(visit(&[], None)),
        Errand::Visit(visit(&peers, Some(term))),
        Errand::Stand,
        Errand::Letter { from: id(1), letter: Letter::Word { term } },
    ];
    for errand in errands {
        assert_eq!(errand.to_string().parse(), Ok(errand));
    }
    let list = List { members: [id(1), id(2)].into(), needed: 1 };
    let flags = [(true, false), (false, true)];
    for (list, (is_primary, may_lead)) in [List::default(), list].into_iter().zip(flags) {
        let (is_bound, is_whole) = (!is_primary, may_lead);
        let me = id(1);
        let answer =
            Answer { me, is_primary, is_bound, may_lead, is_whole, word: Some(term), list };
        assert_eq!(answer.to_string().parse(), Ok(answer));
    }
    let one = id(1);
    for wrong in ["", "visit", "stand up", "letter x take-over", &format!("visit {one} 1 2 - ")] {
        assert!(wrong.parse::<Errand>().is_err(), "{wrong}");
        assert!(wrong.parse::<Answer>().is_err(), "{wrong}");
    }
}

#[test]
fn malformed_text_is_rejected() {
    let node = id(0).to_string();
    let terms =
        ["", "7", "7-", "-7", "x-", &format!("18446744073709551616-{node}"), &format!("1-{node}0")];
    for term in terms {
        assert!(term.parse::<Term>().is_err(), "{term}");
        assert!(format!("word {term}").parse::<Letter>().is_err());
        assert!(format!("{term};bound").parse::<Notes>().is_err());
    }
    let known = format!("redpoll-shard/1-{node}");
    let lists = ["", "1:", "0", "x:", &format!("1:{node}"), &format!("0:{node}/0:/0:")];
    for list in lists {
        assert!(format!("{known}/{list}").parse::<Record>().is_err(), "{list}");
    }
    for notes in ["-", "-;maybe", "-;free;x", "-;free;x@1;y", "-;free;;;"] {
        assert!(notes.parse::<Notes>().is_err(), "{notes}");
    }
    for letter in ["", "stand", "no", "take-over now", "word - -"] {
        assert!(letter.parse::<Letter>().is_err(), "{letter}");
    }
}
