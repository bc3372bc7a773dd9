//! The reasons why a move does not open, and why one is aborted.

use serde::{Deserialize, Serialize};

use super::GATHERED_BYTES_MAX;

/// The reason for an abort. `Display` completes the phrase "the move failed, because".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Failure {
    #[error("the database was flushed")]
    Flushed,
    #[error("a primary has failed, restarted or lost slots")]
    Primaries,
    #[error("too few nodes answered in time")]
    TimedOut,
    #[error("the keys could not be copied, as the log of the home shard's primary explains")]
    Copy,
}

impl Failure {
    /// Each failure with its name in INFO.
    pub const NAMES: [(Failure, &str); 4] = [
        (Failure::Flushed, "flushed"),
        (Failure::Primaries, "primaries"),
        (Failure::TimedOut, "timed-out"),
        (Failure::Copy, "copy"),
    ];

    /// Whether an immediate attempt is likely to fail for the same reason.
    pub(super) fn may_recur(self) -> bool {
        self != Failure::Primaries
    }
}

/// The reason why a database is not placed as a request asks. `Display` follows the word "because".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it is declared spread")]
    Declared,
    #[error(
        "it was found to have more than {} MB, or a tenth of a shard's maxmemory",
        GATHERED_BYTES_MAX >> 20
    )]
    TooLarge,
    #[error("a cluster client has used it through a node's own port within ten minutes")]
    ClusterClients,
    #[error("the home shard lacks the room for it")]
    NoRoom,
    #[error("a primary or half of the nodes are unreachable, or a slot has no owner")]
    Unreachable,
    #[error("the node {0} is not known to run redpoll 0.8 or later")]
    OldNode(String),
    #[error("a slot is being migrated key by key")]
    OpenSlots,
    #[error("slots or another database are moving")]
    Busy,
    #[error("its latest move failed: {0}")]
    Failed(Failure),
}

impl Obstacle {
    /// What lets the database `db` become whole.
    #[must_use]
    pub fn remedy(&self, db: u8) -> String {
        let place = format!("redpoll cluster place NODE {db} whole");
        match self {
            Obstacle::Declared | Obstacle::TooLarge | Obstacle::ClusterClients => {
                format!("Give this application an unused database number, or run {place}")
            }
            Obstacle::NoRoom => {
                "Raise maxmemory, or the database's limit in maxmemory-databases".to_owned()
            }
            Obstacle::Unreachable => "Run redpoll cluster check".to_owned(),
            Obstacle::OldNode(_) => "Upgrade or remove that node".to_owned(),
            Obstacle::OpenSlots => "Let the migration end, or run redpoll cluster fix".to_owned(),
            Obstacle::Busy => "Try again".to_owned(),
            Obstacle::Failed(_) => format!("Try again later, or run {place}"),
        }
    }
}
