//! The autopilot's decisions: from a poll of the nodes to the commands that an operator would
//! send. It only reads the cluster state machine. `docs/internals/autopilot.md` has the rules.
//!
//! | module | job |
//! |---|---|
//! | `status` | what a node reports, and the token that guards a command |
//! | `step` | the commands, and the state that the autopilot reports |
//! | `poll` | the answers of one round, and the clusters among them |
//! | `inventory` | sorts a cluster's nodes into shards, and into kept, surplus and lost ones |
//! | `reconcile`, `moves`, `primaries` | the coordinator's next step |
//! | `lost` | the steps of `autopilot-give-up-lost` |
//! | `pilot` | one node's rounds: founding, joining, reconnecting, and the timers |

mod inventory;
mod lost;
mod moves;
mod pilot;
mod poll;
mod primaries;
mod reconcile;
mod status;
mod step;

pub use pilot::{Pilot, Timeouts};
pub use poll::Poll;
pub use status::{Local, MemoryShortage, Shape, Status, Token};
pub use step::{Order, State, Step, Verdict};
