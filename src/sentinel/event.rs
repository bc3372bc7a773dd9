//! Sentinel events, which go to the server log, to subscribers and to notification scripts.

/// The severity of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The event is only logged.
    Debug,
    Verbose,
    Notice,
    /// The event is also passed to the group's notification script.
    Warning,
}

/// An event such as `+sdown`. It is published on the channel with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub level: Level,
    pub name: &'static str,
    pub text: String,
}
