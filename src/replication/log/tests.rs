use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;

fn text(pieces: &[Bytes]) -> Vec<u8> {
    pieces.concat()
}

#[test]
fn select_is_written_once_per_change_of_database() {
    let log = Log::default();
    log.append_command(0, &[b"A"]);
    log.append_command(0, &[b"B"]);
    log.append_command(3, &[b"C"]);
    log.forget_db();
    log.append_command(3, &[b"D"]);
    let all = String::from_utf8(text(&log.read(0, usize::MAX).expect("all is kept")));
    let words: Vec<String> = all
        .expect("text")
        .lines()
        .filter(|line| line.starts_with(|c: char| c.is_ascii_alphanumeric()))
        .map(str::to_owned)
        .collect();
    let expected = ["SELECT", "0", "A", "B", "SELECT", "3", "C", "SELECT", "3", "D"];
    assert_eq!(words, expected);
}

#[test]
fn log_is_trimmed_except_for_bytes_that_readers_need() {
    let log = Log::default();
    let block = vec![b'x'; BLOCK_BYTES];
    let fill = |blocks: usize| {
        for _ in 0..blocks {
            log.append_stream(BytesMut::from(&block[..]), 0);
        }
    };
    log.set_backlog(BLOCK_BYTES as u64);
    let reader = log.reader(0).expect("the beginning");
    reader.allow(20 * BLOCK_BYTES as u64);
    fill(10);
    assert_eq!(log.first(), 0, "the reader is behind");
    reader.advance_to(log.end());
    fill(10);
    assert!(log.first() > 0);
    assert_eq!(log.read(0, 1), Err(Gap::Evicted));
    assert_eq!(log.read(log.end() + 1, 1), Err(Gap::Future));
    let lost = log.reader(log.end()).expect("the end");
    lost.allow(20 * BLOCK_BYTES as u64);
    let retained = lost.clone();
    fill(40);
    assert_eq!(log.read(lost.offset(), 1), Err(Gap::Evicted), "it was too slow");
    lost.advance_to(log.end());
    drop(lost);
    fill(10);
    assert!(log.read(retained.offset(), 1).is_ok(), "a clone retains the same bytes");
    let patient = log.aof_reader(log.end()).expect("the end");
    fill(60);
    assert!(log.read(patient.offset(), 1).is_ok(), "the AOF reader has no bound");
    drop(patient);
    fill(60);
    assert!(log.first() > log.end() - 40 * BLOCK_BYTES as u64);
}

#[test]
fn memory_beyond_the_backlog_includes_unused_capacity_and_is_released() {
    let log = Log::default();
    let reader = log.reader(0).expect("the beginning");
    for _ in 0..1000 {
        log.append_command(0, &[&[b'x'; 1000]]);
    }
    let (min, max) = log.memory_beyond_backlog().into_inner();
    assert!(min == max && min > log.beyond_backlog() * 6 / 5, "{min} {max}");
    log.release_unneeded();
    assert_eq!(log.memory_beyond_backlog(), min..=max, "the reader needs it");
    reader.advance_to(log.end());
    log.release_unneeded();
    assert_eq!(log.memory_beyond_backlog(), 0..=0);
}

#[test]
fn large_and_small_commands_of_a_journal_keep_their_order() {
    let log = Log::default();
    let expected = Log::default();
    let mut journal = Journal::default();
    [&log, &expected].iter().for_each(|log| log.set_backlog(1 << 30));
    for (db, size) in
        [10, OWN_BLOCK_MIN, OWN_BLOCK_MIN - 100, 3 * BLOCK_BYTES, 5].iter().enumerate()
    {
        let argument = vec![db as u8; *size];
        journal.add(db as u8, [&argument[..]].into_iter());
        journal.end_unit();
        expected.append_command(db as u8, &[&argument]);
    }
    log.append(&journal);
    let all = text(&expected.read(0, usize::MAX).expect("all is kept"));
    for offset in (0..all.len()).step_by(4099) {
        assert!(text(&log.read(offset as u64, usize::MAX).expect("all is kept")) == all[offset..]);
    }
}

#[test]
fn restart_wakes_waiting_readers() {
    struct Woken(AtomicBool);
    impl std::task::Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let log = Log::default();
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    log.append_stream(BytesMut::from("abc"), 0);
    assert!(!log.poll_beyond(3, &Waker::from(Arc::clone(&woken))));
    log.restart(1);
    assert!(woken.0.load(Ordering::SeqCst));
    assert_eq!((log.end(), log.restarts()), (1, 1));
}

proptest! {
    #[test]
    fn every_reader_gets_every_byte(
        sizes in proptest::collection::vec(0..BLOCK_BYTES * 2, 0..20),
        steps in proptest::collection::vec(1..BLOCK_BYTES, 1..20),
    ) {
        let log = Log::default();
        log.set_backlog(u64::MAX >> 1);
        let mut expected = Vec::new();
        for (index, size) in sizes.iter().enumerate() {
            let bytes = vec![index as u8; *size];
            log.append_stream(BytesMut::from(&bytes[..]), 0);
            expected.extend(bytes);
        }
        let mut had = Vec::new();
        let mut at = steps.iter().cycle();
        while had.len() < expected.len() {
            let step = *at.next().expect("it repeats");
            had.extend(text(&log.read(had.len() as u64, step).expect("all is kept")));
        }
        prop_assert_eq!(had, expected);
    }
}

#[test]
fn large_argument_is_released_once_only_the_backlog_needs_its_end() {
    let log = Log::default();
    log.set_backlog(1000);
    let reader = log.reader(0).expect("the beginning");
    let value =
        std::sync::Arc::new((0..4 * SHARED_MIN).map(|n| (n % 251) as u8).collect::<Vec<_>>());
    let mut request = crate::resp::OwnedRequest::from_args(["SET", "k"]);
    request.push_big(std::sync::Arc::clone(&value));
    let mut journal = Journal::default();
    journal.add_request(0, request.as_raw());
    journal.end_unit();
    log.append(&journal);
    drop((journal, request));
    let backlog = || log.read(log.end() - 1000, usize::MAX).expect("the backlog").concat();
    let before = backlog();
    log.release_unneeded();
    assert_eq!(std::sync::Arc::strong_count(&value), 2, "the reader needs all of it");
    reader.advance_to(log.end());
    log.release_unneeded();
    assert_eq!(std::sync::Arc::strong_count(&value), 1);
    assert_eq!((backlog(), log.first()), (before, log.end() - 1000));
    assert!(*log.memory_beyond_backlog().end() < 1000);
}
