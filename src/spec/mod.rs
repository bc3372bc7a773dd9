//! L1: what commands and settings are declared with. Plain data; no behaviour beyond what follows
//! from it.

pub mod argument;
pub mod command;
pub mod config;
pub mod error;
pub mod event;
pub mod flags;

pub use argument::{Arg, ArgFlags, ArgKind};
pub use command::{
    Arity, Begin, CommandSpec, DatabaseUse, Deprecated, Find, Group, KeyFlags, KeySpec, Plan,
};
pub use error::{CmdError, CmdResult};
pub use event::Event;
pub use flags::{Categories, Channels, Flags};
