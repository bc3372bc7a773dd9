//! Reasons why an export connection ends, with Valkey's messages where it has them.

use std::io;

use super::change_stream::ChangeStreamError;
use crate::cluster::migration::ExportEvent;

/// The reason why an export connection ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    /// The state machine stopped the export.
    #[error("The export was stopped")]
    Stopped,
    #[error("Unable to connect to target node: {0}")]
    Unreachable(io::Error),
    #[error("Failed to AUTH to target node: {0}")]
    AuthFailed(String),
    #[error("Received error during handshake to target: {0}")]
    EstablishRejected(String),
    #[error("Received error from target: {0}")]
    Refused(String),
    #[error(
        "Connection lost to target. Check CLUSTER GETSLOTMIGRATIONS on the target node for more \
         information."
    )]
    Broken(#[from] io::Error),
    #[error("Failed to perform snapshot")]
    SnapshotFailed,
    #[error("Failed to start a thread: {0}")]
    NoThread(io::Error),
    #[error("The target cannot keep up with the writes to the slots")]
    Behind,
    #[error(transparent)]
    ChangeStream(#[from] ChangeStreamError),
}

impl End {
    /// The event to report to the state machine, if any.
    pub(super) fn into_event(self) -> Option<ExportEvent> {
        match self {
            End::Stopped => None,
            End::Refused(_) => Some(ExportEvent::Refused(self.to_string())),
            end => Some(ExportEvent::Lost(end.to_string())),
        }
    }
}
