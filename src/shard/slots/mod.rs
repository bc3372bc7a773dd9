//! Slot ownership in the shard's log: the entries, and the state that they add up to.
//!
//! A leader appends a [`SlotEntry`] for each change, and every member applies the entries in log
//! order to its [`SlotState`]. The cluster state machine decides which entries to append.
//!
//! Slots move between two logs by a two-phase commit in which the target's log holds the decision:
//!
//! | step | source | target |
//! |---|---|---|
//! | 1 | `Release`: no primary of the source serves the slots | |
//! | 2 | | `Acquire` or `Abort`, whichever comes first in the log |
//! | 3 | `Finish` or `Reclaim` | |
//! | 4 | | `Forget`: the source has closed the transfer |

mod entry;
mod log;
mod state;
#[cfg(test)]
mod tests;
mod text;

pub use entry::{Acquisition, OpenSlot, Release, SlotEntry, SlotLogId, TransferId};
pub use log::{SlotLog, SlotStatus};
pub use state::{Decision, SlotState};
