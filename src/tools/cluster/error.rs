//! What can go wrong, in words that name the node, and the exit code of each.

use std::io;

use super::address::Address;

/// Why a command of the tool did not do what it was asked for.
#[derive(Debug, thiserror::Error)]
pub(super) enum ToolError {
    #[error("{node} cannot be reached")]
    Unreachable {
        node: Address,
        #[source]
        cause: io::Error,
    },
    #[error("{node} refused {command}: {answer}")]
    Refused { node: Address, command: String, answer: String },
    #[error("{node} answered {command} with what no Redis node answers")]
    Strange { node: Address, command: String },
    #[error("{node}: the migration {}", outcome(.state, .why))]
    Migration { node: Address, state: String, why: String },
    #[error("timed out after {seconds} seconds waiting for {what}")]
    TooSlow { what: String, seconds: u64 },
    #[error("timed out waiting for {what}, after {seconds} seconds without progress: {reason}")]
    Stalled { what: String, seconds: u64, reason: String },
    #[error("could not {what}")]
    File {
        what: String,
        #[source]
        cause: io::Error,
    },
    #[error("{0}")]
    Failed(String),
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Unsound(String),
    #[error("not confirmed, so nothing was changed; `--yes` answers all questions")]
    Declined,
    #[error("stopped: {0}")]
    Interrupted(String),
}

/// The exit codes, which `redpoll cluster --help` lists.
pub(super) const EXIT_CODES: &str = "\
Exit codes:
  0    done, or nothing to do
  1    a node refused something or could not be reached
  2    the command line makes no sense
  3    the cluster is not sound: `check` found troubles, or they are in the way
  4    a question was not answered with yes
  130  stopped by Ctrl-C";

/// What has become of a migration, in a sentence.
fn outcome(state: &str, why: &str) -> String {
    let state = if state == CANCELLED { "was cancelled" } else { state };
    if why.is_empty() { state.to_owned() } else { format!("{state}: {why}") }
}

const CANCELLED: &str = "cancelled";

impl ToolError {
    /// Whether somebody has stopped a migration on purpose.
    pub(super) fn is_cancelled(&self) -> bool {
        matches!(self, ToolError::Migration { state, .. } if state == CANCELLED)
    }

    pub(super) fn exit_code(&self) -> u8 {
        match self {
            ToolError::Usage(_) => 2,
            ToolError::Unsound(_) => 3,
            ToolError::Declined => 4,
            ToolError::Interrupted(_) => 130,
            _ => 1,
        }
    }

    /// What helps, where that is not plain.
    pub(super) fn hint(&self) -> Option<&'static str> {
        match self {
            ToolError::Refused { answer, .. } if answer.starts_with("NOAUTH") => {
                Some("-a gives the password, or the variable REDISCLI_AUTH")
            }
            _ => None,
        }
    }

    /// Whether the node may have gone, or be someone else by now: asking again may help.
    pub(super) fn may_pass(&self) -> bool {
        /// What nodes say while roles change, or a replica is slow.
        const PASSING: [&str; 10] = [
            "LOADING",
            "CLUSTERDOWN",
            "NOREPLICAS",
            "TRYAGAIN",
            "MASTERDOWN",
            "IOERR",
            "READONLY",
            "Please use SETSLOT only with masters",
            "I'm not the owner of hash slot",
            "Target node is not a master",
        ];
        match self {
            ToolError::Unreachable { .. } => true,
            ToolError::Refused { answer, .. } => PASSING.iter().any(|known| answer.contains(known)),
            // One end has a successor, or was started again: it can be begun anew.
            ToolError::Migration { why, .. } => {
                let why = why.to_lowercase();
                ["failover", "connection lost", "no longer owned", "restarted", "unable to connect"]
                    .iter()
                    .any(|known| why.contains(known))
            }
            _ => false,
        }
    }
}
