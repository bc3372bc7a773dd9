//! The releases of redpoll, as nodes announce them to each other.
//!
//! A node uses a new cursor, frame or request only once all nodes know it. Each fallback names its
//! release with a constant of [`Release`], so one search finds what a later release can delete.

/// A release without its patch number, because a patch changes nothing between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    pub major: u16,
    pub minor: u16,
}

impl Release {
    /// The oldest release that may run beside this one. It announces no release, so this also
    /// stands for Redis and Valkey.
    pub const V0_7: Release = Release { major: 0, minor: 7 };
    pub const CURRENT: Release = Release { major: 0, minor: 8 };
}

impl std::fmt::Display for Release {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}
