//! L1: the types for declaring commands and settings. They are plain data: their methods only
//! compute values from the fields.

pub mod argument;
pub mod command;
pub mod config;
pub mod error;
pub mod event;
pub mod flags;
pub mod properties;
pub mod route;

pub use argument::{Arg, ArgFlags, ArgKind};
pub use command::{
    Arity, Begin, CommandSpec, DatabaseUse, Deprecated, Find, Group, KeyFlags, KeySpec, Plan,
};
pub use error::{CmdError, CmdResult};
pub use event::Event;
pub use flags::{Categories, Channels, Flags};
pub use properties::Properties;
pub use route::{Merge, Route};
