//! S3-FIFO (Yang, Zhang, Qiu, Yue, Vigfusson: "FIFO queues are all you need for cache eviction",
//! SOSP 2023): an eviction policy with three FIFO queues instead of an LRU order.
//!
//! A new key enters the small queue, which holds a tenth of all keys. If the key has been used
//! twice when it reaches the end of that queue, it moves to the main queue. Otherwise it is
//! evicted, and its fingerprint stays in the ghost queue for a while. A key that returns within
//! that time enters the main queue directly. A key at the end of the main queue is reinserted once
//! for each use, up to three times. So keys that are used only once, as in a scan, never displace
//! keys that are reused.
//!
//! A use only increments a two-bit counter in the key's entry. The queues change only when keys are
//! added or evicted. An item may be stale, so the code that pops it checks that the key still
//! exists.

mod ghost;
mod queue;

use ghost::Ghost;
use queue::Fifo;

use super::keyspace::Place;

/// Eviction takes from the small queue while that has at least 1 / `SMALL_PART` of all items.
const SMALL_PART: usize = 10;
/// A key in the small queue moves to the main queue if it was used more often than this.
const PROMOTION_THRESHOLD: u32 = 1;

/// A key in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub hash: u64,
    pub place: Place,
    /// Distinguishes this item from earlier ones for the same key. The entry stores the same
    /// ticket.
    pub ticket: u32,
}

/// The queue an item was in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Queue {
    Small,
    Main,
}

/// The decision about a key at the end of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Evict,
    /// The key has been put into the main queue, and its use counter becomes this value.
    Keep(u32),
}

/// The small, main and ghost queues of S3-FIFO.
#[derive(Debug, Default)]
pub(super) struct S3Fifo {
    small: Fifo,
    main: Fifo,
    ghost: Ghost,
}

impl S3Fifo {
    pub(super) fn len(&self) -> usize {
        self.small.len() + self.main.len()
    }

    /// Adds a new key.
    pub(super) fn admit(&mut self, item: Item) {
        if self.ghost.take(item.hash) {
            self.main.push(item);
        } else {
            self.small.push(item);
        }
    }

    /// Adds a key that existed before the queues did.
    pub(super) fn adopt(&mut self, item: Item) {
        self.main.push(item);
    }

    /// Pops the next candidate. The caller then calls [`S3Fifo::judge`], unless the item is stale.
    pub(super) fn next(&mut self) -> Option<(Item, Queue)> {
        let is_small_full = self.small.len() * SMALL_PART >= self.len();
        if is_small_full && let Some(item) = self.small.pop() {
            return Some((item, Queue::Small));
        }
        let main = self.main.pop().map(|item| (item, Queue::Main));
        main.or_else(|| self.small.pop().map(|item| (item, Queue::Small)))
    }

    /// Decides whether to evict a popped key, whose use counter is `uses`.
    pub(super) fn judge(&mut self, item: Item, queue: Queue, uses: u32) -> Verdict {
        match queue {
            Queue::Small if uses > PROMOTION_THRESHOLD => {
                self.main.push(item);
                Verdict::Keep(0)
            }
            Queue::Small => {
                // The ghost queue is as long as the main queue may be.
                let remembered = self.len() * (SMALL_PART - 1) / SMALL_PART;
                self.ghost.add(item.hash, remembered);
                Verdict::Evict
            }
            Queue::Main if uses > 0 => {
                self.main.push(item);
                Verdict::Keep(uses - 1)
            }
            Queue::Main => Verdict::Evict,
        }
    }

    /// Pops the oldest item of a queue. If it is not stale, the caller reinserts it with
    /// [`S3Fifo::turn_back`].
    pub(super) fn turn(&mut self, queue: Queue) -> Option<Item> {
        self.queue(queue).pop()
    }

    pub(super) fn turn_back(&mut self, item: Item, queue: Queue) {
        self.queue(queue).push(item);
    }

    pub(super) fn queue_len(&self, queue: Queue) -> usize {
        match queue {
            Queue::Small => self.small.len(),
            Queue::Main => self.main.len(),
        }
    }

    fn queue(&mut self, queue: Queue) -> &mut Fifo {
        match queue {
            Queue::Small => &mut self.small,
            Queue::Main => &mut self.main,
        }
    }
}

#[cfg(test)]
mod tests;
