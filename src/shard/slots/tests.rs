//! Tests of the slot state: the rules of a transfer within one log, and the text forms.

use std::assert_matches;

use super::*;
use crate::base::{ConfigEpoch, Slot, SlotSet};
use crate::shard::{LogState, RECORD_PREFIX, Term};

fn hex<T: std::str::FromStr>(digit: char) -> T {
    digit.to_string().repeat(40).parse().ok().expect("a hex digit")
}

fn slots(range: std::ops::Range<u16>) -> SlotSet {
    range.filter_map(Slot::new).collect()
}

fn slot(number: u16) -> Slot {
    Slot::new(number).expect("a slot")
}

fn term(number: u64) -> Term {
    Term::new(number, hex('a'))
}

/// A transfer from another log.
fn foreign(number: u64) -> TransferId {
    TransferId { source: hex('2'), term: term(1), number }
}

fn release(slots: SlotSet) -> Release {
    let job = Some(hex('7'));
    let target_log = Some(hex('2'));
    Release { job, slots, target: hex('b'), target_log, epoch: ConfigEpoch(3) }
}

fn acquisition(slots: SlotSet) -> Acquisition {
    Acquisition { job: Some(hex('7')), slots, source: hex('b'), epoch: ConfigEpoch(3) }
}

fn state_after(entries: &[SlotEntry]) -> SlotState {
    let mut state = SlotState { owned: slots(0..100), ..SlotState::new(hex('1'), hex('f')) };
    entries.iter().for_each(|entry| state.apply(entry));
    state
}

fn first_transfer() -> TransferId {
    state_after(&[]).next_transfer(term(1))
}

#[test]
fn released_slots_are_held_but_not_owned_until_the_transfer_is_closed() {
    let id = first_transfer();
    let released = SlotEntry::Release(id, release(slots(0..10)));
    let open = state_after(&[released.clone(), SlotEntry::Add(slots(0..10))]);
    assert_eq!((open.held(), &open.owned), (slots(0..100), &slots(10..100)));
    assert_eq!(open.lowest_open(term(2)), id);

    let finish = SlotEntry::Finish(id);
    let reclaim = SlotEntry::Reclaim(id);
    let finished = state_after(&[released.clone(), finish.clone(), reclaim.clone()]);
    assert_eq!((finished.held(), &finished.given_away), (slots(10..100), &slots(0..10)));
    assert!(finished.lowest_open(term(1)) > id);
    assert_eq!(state_after(&[released, reclaim, finish]).owned, slots(0..100));
}

#[test]
fn only_owned_slots_are_released() {
    let entry = SlotEntry::Release(first_transfer(), release(slots(99..101)));
    assert_eq!(state_after(&[entry]), state_after(&[]));
}

#[test]
fn first_decision_in_the_log_stands() {
    let acquire = SlotEntry::Acquire(foreign(1), acquisition(slots(100..110)));
    let abort = SlotEntry::Abort(foreign(1), hex('b'));
    assert_eq!(state_after(&[abort.clone(), acquire.clone()]).owned, slots(0..100));
    let acquired = state_after(&[acquire, abort]);
    assert_eq!(acquired.owned, slots(0..110));
    assert_matches!(acquired.decisions[&foreign(1)], Decision::Acquired(_));
}

#[test]
fn slots_are_not_acquired_while_their_earlier_transfer_is_open() {
    let state = state_after(&[
        SlotEntry::Release(first_transfer(), release(slots(0..10))),
        SlotEntry::Acquire(foreign(1), acquisition(slots(9..10))),
    ]);
    assert_eq!(state.owned, slots(10..100));
    assert_eq!(state.decisions[&foreign(1)], Decision::Aborted(hex('b')));
}

#[test]
fn forgotten_decision_is_not_made_again() {
    let state = state_after(&[
        SlotEntry::Abort(foreign(1), hex('b')),
        SlotEntry::Abort(foreign(2), hex('b')),
        SlotEntry::Forget(foreign(2)),
        SlotEntry::Forget(foreign(1)),
        SlotEntry::Acquire(foreign(1), acquisition(slots(100..110))),
    ]);
    assert_eq!(state.owned, slots(0..100));
    assert_eq!(state.decisions.keys().collect::<Vec<_>>(), [&foreign(2)]);
}

#[test]
fn returned_slot_keeps_keys_that_have_no_other_copy() {
    let by_key = Acquisition { job: None, ..acquisition(slots(200..201)) };
    let state = state_after(&[
        SlotEntry::AcquireUnconfirmed(acquisition(slots(100..110))),
        SlotEntry::AcquireUnconfirmed(by_key),
        SlotEntry::Confirm(slots(100..105)),
        SlotEntry::Return(slots(0..300)),
    ]);
    assert_eq!((state.owned, state.given_away), (slots(0..105), slots(105..110)));
    assert_eq!(state.open, [(slot(200), OpenSlot::Importing(hex('b')))].into());
}

#[test]
fn ticket_is_committed_only_in_the_term_of_its_entry() {
    let mut log = SlotLog::default();
    log.on_request(1, &SlotEntry::Barrier, Some((term(1), 10)));
    log.on_request(2, &SlotEntry::Barrier, Some((term(1), 20)));
    assert!(!log.commit(term(1), 9) && log.commit(term(1), 10));
    assert!(!log.commit(term(2), 30));
    log.on_request(3, &SlotEntry::Barrier, None);
    let status = log.status(None, None, false);
    assert_eq!((status.handled, status.committed), (3, 1));
}

#[test]
fn data_file_has_the_state_of_its_records() {
    let released = SlotEntry::Release(first_transfer(), release(slots(0..10)));
    let mut stored = LogState::default();
    for entry in [SlotEntry::State(Box::new(state_after(&[]))), released.clone()] {
        stored.apply(&format!("{RECORD_PREFIX}{entry}"));
    }
    assert_eq!(stored.slots, Some(state_after(&[released])));
    assert_eq!(stored.to_string().parse(), Ok(stored));
}

#[test]
fn entries_and_states_round_trip_and_damaged_texts_are_rejected() {
    let scattered = slots(300..302).union(&slots(16383..16384));
    let open =
        [(slot(1), OpenSlot::Migrating(hex('b'))), (slot(400), OpenSlot::Importing(hex('c')))];
    let entries = [
        SlotEntry::State(Box::new(SlotState { open: open.into(), ..state_after(&[]) })),
        SlotEntry::Add(scattered),
        SlotEntry::Remove(SlotSet::empty()),
        SlotEntry::GiveAway(slots(50..52)),
        SlotEntry::Import(slots(600..602)),
        SlotEntry::SetOpen(slot(2), Some(OpenSlot::Migrating(hex('b')))),
        SlotEntry::SetOpen(slot(2), None),
        SlotEntry::Release(first_transfer(), release(slots(5..9))),
        SlotEntry::Finish(foreign(9)),
        SlotEntry::Reclaim(foreign(9)),
        SlotEntry::Acquire(foreign(2), acquisition(slots(100..110))),
        SlotEntry::Abort(foreign(3), hex('b')),
        SlotEntry::Forget(foreign(2)),
        SlotEntry::AcquireUnconfirmed(acquisition(slots(500..510))),
        SlotEntry::Confirm(slots(500..501)),
        SlotEntry::Return(slots(501..502)),
        SlotEntry::Barrier,
    ];
    let mut log = SlotLog::default();
    for entry in &entries {
        assert_eq!(entry.to_string().parse().as_ref(), Ok(entry));
        assert!(format!("{entry} 1").parse::<SlotEntry>().is_err());
        log.apply(entry);
        let state = log.state().expect("the first entry begins the state").as_ref();
        assert_eq!(state.to_string().parse().as_ref(), Ok(state));
    }
    for bad in ["add", "add 5-4", "add 0-16384", "add 0-5,5-6", "open 1 é", "other"] {
        assert!(format!("slots {bad}").parse::<SlotEntry>().is_err(), "{bad}");
    }
}

#[test]
fn shard_id_of_a_target_outlasts_a_repeated_state_whose_text_omits_it() {
    let open = [(slot(1), OpenSlot::Migrating(hex('b')))].into();
    let state = SlotEntry::State(Box::new(SlotState { open, ..state_after(&[]) }));
    let hints = [hex('b'), hex('c')].map(|target| SlotEntry::TargetShard(target, hex('d')));
    let mut log = SlotLog::default();
    for entry in [&state, &hints[0], &hints[1], &state] {
        log.apply(&entry.to_string().parse().expect("an entry"));
    }
    let known = log.state().expect("a state");
    assert_eq!(known.target_shards, [(hex('b'), hex('d'))].into());
    assert_eq!(SlotEntry::State(Box::new(SlotState::clone(known))).to_string(), state.to_string());
}
