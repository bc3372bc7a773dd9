//! The tool's errors and exit codes.

use std::io::{self, ErrorKind};

use super::address::Address;
use crate::base::error::with_causes;

/// Why a command of the tool failed.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("{node} cannot be reached")]
    Unreachable {
        node: Address,
        #[source]
        cause: io::Error,
    },
    #[error("{node} refused {command}: {answer}")]
    Refused { node: Address, command: String, answer: String },
    #[error("{node} sent an unexpected reply to {command}")]
    Strange { node: Address, command: String },
    #[error("{node}: the migration {}", outcome(.state, .why))]
    Migration { node: Address, state: String, why: String },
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
    Unhealthy(String),
    #[error("not confirmed, so nothing was changed; `--yes` answers all questions")]
    Declined,
    #[error("stopped: {0}")]
    Interrupted(String),
    /// A failure after some changes were made; see [`ToolError::after`].
    #[error("{}; {changes}", with_causes(.error.as_ref()).trim_end_matches('.'))]
    Partial { error: Box<ToolError>, changes: String },
}

/// The exit codes, which `redpoll cluster --help` lists.
pub const EXIT_CODES: &str = "\
Exit codes:
  0    done, or nothing to do
  1    a node refused something or could not be reached
  2    the command line is invalid, or does not fit the cluster's state
  3    the cluster is unhealthy: `check` found problems, or they block the command
  4    a question was not answered with yes
  130  stopped by Ctrl-C";

/// The end of a sentence about a migration that did not succeed.
fn outcome(state: &str, why: &str) -> String {
    let state = if state == CANCELLED { "was cancelled" } else { state };
    if why.is_empty() { state.to_owned() } else { format!("{state}: {why}") }
}

const CANCELLED: &str = "cancelled";

impl ToolError {
    /// The error for the address of a gateway, where a tool would see a false topology.
    pub fn gateway(address: &Address) -> ToolError {
        ToolError::Usage(format!(
            "{address} is a gateway, which hides the nodes: use a node's own port"
        ))
    }

    /// Adds what the command had changed before it failed, and how to continue.
    pub fn after(self, changes: impl Into<String>) -> ToolError {
        ToolError::Partial { error: Box::new(self), changes: changes.into() }
    }

    /// Whether a node sent an error reply that begins with `prefix`.
    pub fn is_reply(&self, prefix: &str) -> bool {
        matches!(self, ToolError::Refused { answer, .. } if answer.starts_with(prefix))
    }

    /// Whether a node has reached its `maxmemory`.
    pub fn is_out_of_memory(&self) -> bool {
        matches!(
            self,
            ToolError::Refused { answer: text, .. } | ToolError::Migration { why: text, .. }
                if text.contains("OOM")
        )
    }

    /// Whether an operator has cancelled a migration.
    pub fn is_cancelled(&self) -> bool {
        matches!(self, ToolError::Migration { state, .. } if state == CANCELLED)
    }

    /// Whether the user may not run the command, or the node does not have it.
    pub fn is_forbidden(&self) -> bool {
        self.is_reply("NOPERM") || self.is_reply("ERR unknown command")
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            ToolError::Usage(_) => 2,
            ToolError::Unhealthy(_) => 3,
            ToolError::Declined => 4,
            ToolError::Interrupted(_) => 130,
            ToolError::Partial { error, .. } => error.exit_code(),
            _ => 1,
        }
    }

    /// Advice for errors whose remedy is not obvious.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            ToolError::Refused { answer, .. } if answer.starts_with("NOAUTH") => {
                Some("give the password with -a, --askpass or the variable REDISCLI_AUTH")
            }
            ToolError::Refused { command, answer, .. }
                if command == "CLUSTER NODES" && answer.starts_with("ERR unknown command") =>
            {
                Some("this server is not a cluster node; it may be a sentinel")
            }
            ToolError::Partial { error, .. } => error.hint(),
            _ => None,
        }
    }

    /// The error's text without the node's address, for a sentence that already names the node.
    pub fn reason(&self) -> String {
        match self {
            ToolError::Unreachable { cause, .. } => cause.to_string(),
            ToolError::Refused { command, answer, .. } => format!("refused {command}: {answer}"),
            other => with_causes(other),
        }
    }

    pub fn is_timeout(&self) -> bool {
        matches!(self, ToolError::Unreachable { cause, .. } if cause.kind() == ErrorKind::TimedOut)
    }

    /// Whether a node closed an established connection.
    pub(super) fn is_closed(&self) -> bool {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        let ToolError::Unreachable { cause, .. } = self else { return false };
        matches!(cause.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
    }

    /// Whether the same command on keys may succeed later, on this node or another.
    pub fn is_temporary(&self) -> bool {
        const CODES: [&str; 8] = [
            "BUSY",
            "CLUSTERDOWN",
            "LOADING",
            "MASTERDOWN",
            "NOMASTERLINK",
            "NOREPLICAS",
            "READONLY",
            "TRYAGAIN",
        ];
        match self {
            ToolError::Unreachable { .. } => true,
            ToolError::Refused { answer, .. } => {
                answer.split(' ').next().is_some_and(|code| CODES.contains(&code))
            }
            _ => false,
        }
    }

    /// Whether the error is transient, as during a failover, so that a retry may succeed.
    pub fn is_transient(&self) -> bool {
        /// Substrings of transient error replies, such as those during a failover or a migration.
        const PASSING: [&str; 21] = [
            "LOADING",
            "CLUSTERDOWN",
            "NOREPLICAS",
            "NOACK",
            "config is not saved yet",
            "has not committed the change",
            "guarantee of this shard is still starting",
            "awaits the decision of its target",
            "has not released it",
            "replied with error: MOVED",
            "still deleting its old keys",
            "have the same shard ID",
            "awaits a failover or votes",
            "TRYAGAIN",
            "MASTERDOWN",
            "IOERR",
            "READONLY",
            "Please use SETSLOT only with masters",
            "I'm not the owner of hash slot",
            "Target node is not a master",
            "can only be used on primary nodes",
        ];
        /// Causes that would fail a migration again: the target's memory, login or commands.
        const LASTING: [&str; 7] = [
            "OOM",
            "Failed to AUTH",
            "NOAUTH",
            "NOPERM",
            "ERR unknown",
            "Failed to process command",
            "cannot keep up",
        ];
        match self {
            ToolError::Unreachable { .. } => true,
            ToolError::Refused { answer, .. } => PASSING.iter().any(|known| answer.contains(known)),
            // A migration fails in many ways when a node stalls, restarts or fails over. It leaves
            // the slots with the source, so it can be started again unless the cause lasts.
            ToolError::Migration { why, .. } => {
                !self.is_cancelled() && !LASTING.iter().any(|known| why.contains(known))
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Slot;
    use crate::cluster::migration::JobError;

    #[test]
    fn timeouts_of_setslot_are_retried_but_its_refusal_is_not() {
        let is_retried = |error: JobError| {
            let node = Address::new("h".to_owned(), 1);
            let command = "CLUSTER SETSLOT".to_owned();
            ToolError::Refused { node, command, answer: format!("ERR {error}") }.is_transient()
        };
        let timeouts = [JobError::NotSaved, JobError::NotCommitted, JobError::GuaranteeStarting];
        assert_eq!(timeouts.map(is_retried), [true; 3]);
        assert!(is_retried(JobError::StillDeleting(Slot::of(b"key"))));
        assert!(is_retried(JobError::NotReleased(Slot::of(b"key"))));
        assert!(is_retried(JobError::SameShardId));
        assert!(is_retried(JobError::NotLeader));
        assert!(!is_retried(JobError::SourceHasKeys(Slot::of(b"key"))));
    }

    #[test]
    fn migration_is_started_again_unless_its_cause_lasts() {
        let is_retried = |state: &str, why: &str| {
            let state = state.to_owned();
            let why = why.to_owned();
            ToolError::Migration { node: Address::new("h", 1), state, why }.is_transient()
        };
        for why in [
            "Timed out after too long with no interaction",
            "The target aborted the transfer",
            "The shard's log could not release the slots",
            "The target was granted the slots and did not take them",
            "Received error from target: ERR The target's shard cannot acknowledge writes",
        ] {
            assert!(is_retried("failed", why), "{why}");
        }
        assert!(!is_retried(CANCELLED, ""));
        assert!(!is_retried("failed", "Ran out of memory (OOM) during slot import"));
        assert!(!is_retried("failed", "Received error during handshake to target: NOAUTH"));
    }
}
