//! Scenarios on several connections, whose replies are compared between two servers.
//!
//! | line | action |
//! |---|---|
//! | `ann: GET k` | sends a command on the connection `ann`, and reads a reply |
//! | `ann:` | only reads a reply |
//! | `ann?` | reads the messages that arrive before the reply to a PING |
//! | `ann!` | checks whether the server closes the connection |
//! | `ann: close` | closes the connection |
//! | `sleep 0.1` | waits for a number of seconds |
//! | `outlive k` | waits for a key's expiry time, without deleting the key |
//!
//! A connection opens at its first line, and the argument `$ann` is its ID. Double quotes enclose
//! an argument. The prefix `[7.0]` or `[8.8]` limits a line to one oracle. `#` starts a comment.

mod barrier;
mod line;
mod player;
mod transcript;

pub use line::{Action, Line, parse};
pub use player::{Divert, play_concurrently, play_in_lockstep};
pub use transcript::Transcript;
