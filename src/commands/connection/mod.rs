//! Connection commands, for the caller's connection and for others.

mod client;
mod describe;
mod filter;
mod others;
mod session;
pub mod tracking;

pub(crate) use describe::describe;
pub(super) use session::is_printable_token;

use super::Command;

pub const COMMANDS: &[&Command] = &[
    &session::PING,
    &session::ECHO,
    &session::AUTH,
    &session::HELLO,
    &session::SELECT,
    &session::RESET,
    &session::QUIT,
    &client::CLIENT,
    &client::CLIENT_CAPA,
    &client::CLIENT_GETNAME,
    &client::CLIENT_HELP,
    &client::CLIENT_ID,
    &client::CLIENT_INFO,
    &client::CLIENT_INTERNAL_ADDRESSES,
    &client::CLIENT_NO_EVICT,
    &client::CLIENT_NO_TOUCH,
    &client::CLIENT_REPLY,
    &client::CLIENT_SETINFO,
    &client::CLIENT_SETNAME,
    &tracking::CLIENT_CACHING,
    &tracking::CLIENT_GETREDIR,
    &tracking::CLIENT_TRACKING,
    &tracking::CLIENT_TRACKINGINFO,
    &others::CLIENT_KILL,
    &others::CLIENT_LIST,
    &others::CLIENT_PAUSE,
    &others::CLIENT_UNBLOCK,
    &others::CLIENT_UNPAUSE,
];

/// The subset that a process without keys, such as a sentinel, also accepts.
pub const WITHOUT_KEYS: &[&Command] = &[
    &session::PING,
    &session::AUTH,
    &session::HELLO,
    &client::CLIENT,
    &client::CLIENT_GETNAME,
    &client::CLIENT_HELP,
    &client::CLIENT_ID,
    &client::CLIENT_INFO,
    &client::CLIENT_NO_EVICT,
    &client::CLIENT_REPLY,
    &client::CLIENT_SETINFO,
    &client::CLIENT_SETNAME,
    &tracking::CLIENT_CACHING,
    &tracking::CLIENT_GETREDIR,
    &tracking::CLIENT_TRACKING,
    &tracking::CLIENT_TRACKINGINFO,
    &others::CLIENT_KILL,
    &others::CLIENT_LIST,
    &others::CLIENT_PAUSE,
    &others::CLIENT_UNBLOCK,
    &others::CLIENT_UNPAUSE,
];

#[cfg(test)]
mod tests;
