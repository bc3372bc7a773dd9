//! A simulator of clients that send large requests, and tests of portions and of the queue.

use std::sync::Arc;
use std::task::{Wake, Waker};

use super::queue::{UNUSED_MAX, UNUSED_MAX_IF_EXHAUSTED};
use super::*;
use crate::base::Rng;
use crate::resp::{BIG_ARG, Batch, Limits, Parser};

const MB: usize = 1 << 20;
const CAPACITY: usize = 32 * MB;
const REQUEST_MAX: usize = 4 * MB;
const READ: usize = 16 * 1024;

#[derive(Default)]
struct Sleep(AtomicBool);

impl Wake for Sleep {
    fn wake(self: Arc<Self>) {
        self.0.store(false, Relaxed);
    }
}

/// A connection that runs only when it is woken, so that a lost wake-up stops it.
struct Sender<'a> {
    id: u64,
    admission: Admission<'a>,
    sleep: Arc<Sleep>,
    size: usize,
    /// It sends one value, rather than a transaction of unknown size.
    announces: bool,
    /// The client stops for good after this many bytes.
    stops_at: usize,
    collected: usize,
    charged: usize,
}

impl Sender<'_> {
    fn holding(&self) -> Holding {
        let is_known = self.announces && self.collected > 0;
        let missing = if is_known { self.size - self.collected } else { 0 };
        let value = if self.announces { self.collected } else { self.collected.min(READ) };
        Holding { total: self.collected, collected: self.collected, value, missing }
    }

    fn is_done(&self) -> bool {
        self.size == 0 || self.collected >= self.stops_at
    }

    fn read(&mut self, now: Millis, balance: Balance) {
        let held = self.holding();
        if !self.admission.covers(held) {
            let waker = Waker::from(Arc::clone(&self.sleep));
            if !self.admission.ask(Purpose::Collect, held, balance, (now, self.id), &waker) {
                return self.sleep.0.store(true, Relaxed);
            }
            self.admission.reserve(held);
        }
        self.collected += READ;
        if self.collected >= self.size {
            (self.collected, self.size) = (0, 0);
        }
        if self.collected >= self.stops_at {
            self.admission.cancel_reservation();
        }
        self.charged = self.collected + self.admission.follow(self.holding(), false);
    }
}

#[test]
fn all_requests_finish_within_the_capacity_beside_clients_that_stop() {
    for seed in 0..8 {
        let mut rng = Rng::from_seed(seed);
        let queue = Mutex::new(Queue::with_backoff());
        let mut senders: Vec<_> = (0..60)
            .map(|id| Sender {
                id,
                admission: Admission::new(&queue),
                sleep: Arc::default(),
                size: 1 + rng.index(REQUEST_MAX),
                announces: rng.below(7) < seed,
                stops_at: if id % 10 == 0 { MB / 2 } else { usize::MAX },
                collected: 0,
                charged: 0,
            })
            .collect();
        let mut balance = Balance { capacity: CAPACITY, charged: 0, clients: 60 };
        let mut now = Millis::ZERO;
        while !senders.iter().all(Sender::is_done) {
            assert!(now < Millis(20_000), "seed {seed}: requests wait for ever");
            for sender in &mut senders {
                if !sender.is_done() && !sender.sleep.0.load(Relaxed) {
                    let others = balance.charged - sender.charged;
                    sender.read(now, balance);
                    balance.charged = others + sender.charged;
                    assert!(balance.charged <= CAPACITY + REQUEST_MAX, "seed {seed}");
                }
            }
            now = now + Millis(1);
            queue.lock().tick(now, balance);
        }
        assert_eq!(queue.lock().waiting(), 0);
    }
}

#[test]
fn unused_overdraft_passes_to_the_newest_ticket_and_then_to_the_oldest() {
    for (charged, wait) in [(24 * MB - 1, UNUSED_MAX), (24 * MB, UNUSED_MAX_IF_EXHAUSTED)] {
        let balance = Balance { capacity: CAPACITY, charged, clients: 3 };
        let mut queue = Queue::with_backoff();
        let enter =
            |queue: &mut Queue| [5, 3, 2].map(|at| queue.enter((Millis(at), 0), Waker::noop()));
        assert_eq!(enter(&mut queue), [true, false, false]);
        queue.tick(Millis(1), balance);
        queue.tick(wait, balance);
        assert_eq!(queue.waiting(), 2);
        queue.tick(wait + Millis(1), balance);
        assert_eq!(enter(&mut queue), [false, true, false]);
        queue.tick(wait + wait, balance);
        queue.tick(wait + wait + wait, balance);
        assert_eq!(enter(&mut queue), [false, false, true]);
    }
}

/// The highest charge while 300 replies of a megabyte are freed oldest first, one per `interval`.
fn peak_with_slow_readers(mut queue: Queue, interval: u64) -> usize {
    let mut waiting: Vec<_> = (0..300).map(|id| (Millis::ZERO, id)).collect();
    for &ticket in &waiting {
        queue.enter(ticket, Waker::noop());
    }
    let mut admitted = std::collections::VecDeque::new();
    let mut peak = 0;
    for now in (0..400 * interval).step_by(interval as usize / 50) {
        admitted.extend(waiting.extract_if(.., |ticket| queue.may_overdraw(*ticket)));
        let charged = admitted.len() * MB;
        peak = peak.max(charged);
        queue.tick(Millis(now), Balance { capacity: CAPACITY, charged, clients: 300 });
        if let Some(ticket) = admitted.pop_front_if(|_| now % interval == 0) {
            queue.leave(ticket);
        }
    }
    assert!(waiting.is_empty());
    peak
}

#[test]
fn lapses_slow_down_to_the_rate_at_which_memory_is_freed() {
    for interval in [500, 2000, 20_000] {
        assert!(peak_with_slow_readers(Queue::with_backoff(), interval) <= CAPACITY, "{interval}");
    }
    assert!(peak_with_slow_readers(Queue::new(UNUSED_MAX_IF_EXHAUSTED), 2000) > CAPACITY);
}

#[test]
fn portions_leave_room_for_a_thousand_stalled_readers() {
    for capacity in [CAPACITY, 1024 * MB] {
        let mut balance = Balance { capacity, charged: 0, clients: 1000 };
        assert_eq!(balance.portion(), capacity / PORTIONS);
        (0..1000).for_each(|_| balance.charged += 3 * balance.portion());
        assert!(balance.charged < capacity, "{balance:?}");
    }
    assert_eq!(Balance { capacity: 1, charged: usize::MAX, clients: 0 }.portion(), PORTION_MIN);
}

/// Whether the connection is admitted while another one overdraws.
fn skips_queue(purpose: Purpose, held: Holding, charged: usize) -> bool {
    let balance = Balance { capacity: CAPACITY, charged, clients: 300 };
    Admission::new(&busy_queue()).ask(purpose, held, balance, (Millis(1), 1), Waker::noop())
}

fn busy_queue() -> Mutex<Queue> {
    let mut queue = Queue::with_backoff();
    assert!(queue.enter((Millis::ZERO, 0), Waker::noop()));
    Mutex::new(queue)
}

#[test]
fn modest_values_skip_the_queue_and_leave_an_eighth_of_the_capacity() {
    let value = |missing| Holding { total: READ, collected: READ, value: READ, missing };
    assert!(skips_queue(Purpose::Collect, value(200_000), 24 * MB));
    assert!(!skips_queue(Purpose::Collect, value(300_000), 24 * MB));
    assert!(!skips_queue(Purpose::Run, value(200_000), 24 * MB));
    let mut charged = 24 * MB;
    while skips_queue(Purpose::Collect, value(50_000), charged) {
        charged += 50_000;
        assert!(charged <= 28 * MB);
    }
}

/// Whether a connection reads all of `input`, in pieces of `read` bytes, while another one
/// overdraws. It counts its data `copies` times, as a gateway does.
fn is_read_without_queueing(input: &[u8], read: usize, copies: usize) -> bool {
    let queue = busy_queue();
    let mut admission = Admission::new(&queue);
    let balance = Balance { capacity: CAPACITY, charged: 17 * MB, clients: 300 };
    let mut parser = Parser::new();
    let mut batch = Batch::default();
    input.chunks(read).all(|piece| {
        let held = Holding {
            total: parser.resident(),
            collected: copies * parser.collected(),
            value: copies * parser.value_bytes(),
            missing: copies * parser.missing(),
        };
        admission.follow(held, false);
        if !admission.covers(held) {
            if !admission.ask(Purpose::Collect, held, balance, (Millis(1), 1), Waker::noop()) {
                return false;
            }
            admission.reserve(held);
        }
        parser.feed(piece);
        parser.parse(&Limits::default(), usize::MAX, &mut batch).expect("valid requests");
        parser.consume(&mut batch);
        true
    })
}

#[test]
fn pipelines_of_single_values_skip_the_queue_at_any_size_and_read_boundary() {
    let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
    for len in (1000..100_000).step_by(3000).chain([BIG_ARG - 1, BIG_ARG]) {
        let pair = bulk("key") + &bulk(&"v".repeat(len));
        let set = format!("*5\r\n{}{pair}{}{}", bulk("SET"), bulk("EX"), bulk("60"));
        let pairs = 2 + 100_000 / len;
        let mset = format!("*{}\r\n{}{}", 1 + 2 * pairs, bulk("MSET"), pair.repeat(pairs));
        let pipeline = set.repeat(30);
        for copies in [1, 2] {
            // With the last size, each read ends one byte earlier in its request.
            for read in [1448, READ, set.len() - 1] {
                let is_read = is_read_without_queueing(pipeline.as_bytes(), read, copies);
                assert!(is_read, "values of {len}, reads of {read}, {copies} copies");
            }
            let input = set.clone() + &mset;
            assert!(!is_read_without_queueing(input.as_bytes(), READ, copies), "MSET of {len}");
        }
    }
}
