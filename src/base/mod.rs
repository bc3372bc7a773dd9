//! L0: basic types and utilities. This layer imports no other module of the crate.

mod bytes;
#[cfg(any(test, feature = "checked-allocator"))]
pub mod checked;
pub mod epoch;
pub mod error;
mod fixed;
pub mod float;
pub mod glob;
pub mod hash;
pub mod id;
pub mod longdouble;
mod no_room;
pub mod number;
mod padded;
mod places;
mod release;
pub mod rng;
#[cfg(test)]
pub mod seeds;
pub mod shared;
pub mod simd;
pub mod slot;
pub mod text;
pub mod time;
pub mod tokens;

pub use bytes::{copy_bytes, same_bytes};
pub use epoch::{ConfigEpoch, Epoch};
pub use hash::KeyHasher;
pub use id::{GroupId, JobId, NodeId, ReplId};
pub use longdouble::LongDouble;
pub use no_room::NoRoom;
pub use padded::CachePadded;
pub use places::{DatabaseSet, Places};
pub use release::Release;
pub use rng::Rng;
pub use shared::SharedMap;
pub use slot::{Slot, SlotSet};
pub use time::{ClockOffset, Millis};
