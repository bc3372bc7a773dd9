//! Slot ownership: which node may claim a slot, and when the keys of a lost slot are deleted.
//!
//! [`by_epoch`] decides as Redis does, by config epochs. [`by_log`] lets the shard's log decide
//! while the durability guarantee is on. [`slot_map`] writes the results.

pub mod by_epoch;
pub mod by_log;
pub mod slot_map;

pub use self::by_epoch::ByEpoch;
pub use self::by_log::ByLog;
pub use self::by_log::commands::CommandReply;
use super::topology::nodes_conf::ranges;
use super::topology::writers::declare_writer;
use crate::base::{Slot, SlotSet};

declare_writer!(Ownership);

/// The most slot ranges that a log line lists.
const LOGGED_RANGES_MAX: usize = 8;

/// A slot set's first ranges as text, such as `0-5460,5463`.
pub fn ranges_for_log(slots: &SlotSet) -> String {
    let ranges = ranges(slots);
    let show = |(first, last): &(Slot, Slot)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    let shown: Vec<String> = ranges.iter().take(LOGGED_RANGES_MAX).map(show).collect();
    shown.join(",") + if ranges.len() > shown.len() { ",..." } else { "" }
}
