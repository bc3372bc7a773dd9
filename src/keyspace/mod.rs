//! L3: the keyspace: key storage, locking, expiry, eviction and snapshots.
//!
//! A database has 16384 slots, each a hash table behind its own lock. Commands access keys through
//! [`LockedSlots`], the locked slots of their batch. This module knows nothing of commands,
//! clients, replication or clocks. Time is an argument, and results that others must handle
//! (expired keys, garbage) are collected for the caller.

pub mod access;
mod accounting;
mod adaptive;
mod batch_lock;
mod cells;
pub mod compression;
mod compression_pass;
mod counts;
mod crowded;
mod database;
mod defrag;
mod document;
mod elements;
pub mod entry;
pub mod evict;
mod fifo;
mod hash;
mod hidden;
pub mod kept;
#[expect(clippy::module_inception, reason = "the type the directory is named after")]
pub mod keyspace;
pub mod lock;
pub mod lru;
mod mean_ttl;
mod occupancy;
mod pacer;
mod prepared;
mod queues;
mod read_ahead;
mod replace;
pub mod reservations;
pub mod samples;
pub mod scan;
mod schedule;
mod shape;
mod sizes;
pub mod slot_store;
mod slots;
pub mod snapshot;
pub mod string;
pub mod sweep;
pub mod table;

pub use access::{
    CollectionMut, Counters, Expiry, Garbage, Key, Lifetime, LockedSlots, SideEffect,
    SideEffectKind, UnlockedSlots, WrongType,
};
pub use accounting::MemoryAccounting;
pub use adaptive::{AdaptivePolicy, HitRatios};
pub use batch_lock::BatchLock;
pub use cells::Shrinker;
pub use compression_pass::{CompressionPass, CompressionStep};
pub use defrag::{DefragPass, DefragStep};
pub use document::Document;
pub use entry::{Entry, EntryMut, EntryRef};
pub use evict::{Criteria, Eviction, Evictor, Order, Sharing};
pub use hash::{COMPRESSED_FIELDS_MAX, HashBuffer, HashMut, StoredHash};
pub use keyspace::{Keyspace, Place};
pub use lock::{KeyspaceGuard, KeyspaceLock};
pub use lru::{Clock, LruMode};
pub use pacer::{Pacer, Progress};
pub use prepared::Prepared;
pub use reservations::{Precedence, Reservation, Reservations, Scope, Signal, Ticket, Work};
pub use scan::AllSlots;
pub use slot_store::SlotStore;
pub use snapshot::{Chunk, Encode, Preempted, SnapshotIter};
pub use string::{INLINE_MAX, NewStr, StrRef, TextBuffer};
pub use sweep::{Sweeper, Swept};
pub use table::{POSITION_BITS, Table};
