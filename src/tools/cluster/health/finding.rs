//! A finding: a problem's kind, its description and its remedy. Code reads the kind and the remedy,
//! and never the description.

use serde::{Deserialize, Serialize};

use super::list;
use super::remedy::Remedy;
use crate::tools::client::{Failure, FailureKind};

/// The class of a problem. Programs read these names in JSON, so they must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    // Slots and keys.
    UncoveredSlots,
    SeveralOwners,
    DisputedOwner,
    OpenSlots,
    Migration,
    SlotConflict,
    SingleShardMismatch,
    StrayKeys,
    Databases,
    ShardingRefusal,
    Placement,
    // Nodes.
    SilentNode,
    BusLink,
    Stalling,
    Refusal,
    Memory,
    Persistence,
    #[default]
    NodeState,
    // Quorums that are missing.
    ClusterDown,
    NodeMinority,
    IsolatedPrimary,
    NoElectionQuorum,
    NoWriteQuorum,
    // Losses that the cluster would not survive.
    NoReplica,
    FewShards,
    FewMembers,
    NextLoss,
    FailureDomain,
    // Replication.
    ReplicationLink,
    ReplicationLag,
    Divergence,
    Guarantee,
    // Configuration.
    Drift,
    SharedConfiguration,
    AutopilotState,
    NotChecked,
}

impl Kind {
    pub(in crate::tools::cluster) fn warning(
        self,
        what: String,
        remedy: impl Into<Remedy>,
    ) -> Finding {
        Finding {
            kind: self,
            is_error: false,
            blocks_moves: false,
            what,
            remedy: remedy.into(),
            autopilot_remedy: None,
        }
    }

    pub(super) fn error(self, what: String, remedy: impl Into<Remedy>) -> Finding {
        Finding { is_error: true, ..self.warning(what, remedy) }
    }

    /// An error that also prevents slot moves.
    pub(super) fn blocker(self, what: String, remedy: impl Into<Remedy>) -> Finding {
        Finding { blocks_moves: true, ..self.error(what, remedy) }
    }
}

/// A problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(in crate::tools::cluster) struct Finding {
    pub kind: Kind,
    /// True for an error, which makes `check` exit with 3; false for a warning.
    #[serde(rename = "trouble")]
    pub is_error: bool,
    /// Whether slots must not be moved while the problem exists.
    #[serde(skip)]
    pub blocks_moves: bool,
    pub what: String,
    #[serde(rename = "mend")]
    pub remedy: Remedy,
    /// Replaces a remedy that the autopilot would undo.
    #[serde(skip)]
    pub autopilot_remedy: Option<&'static str>,
}

impl Finding {
    pub(super) fn under_autopilot(self, remedy: &'static str) -> Finding {
        Finding { autopilot_remedy: Some(remedy), ..self }
    }

    /// A warning that an aspect is unknown for some nodes, each given with the reason. Nodes that
    /// have not been asked yet are left out.
    pub(super) fn not_checked<'a>(
        aspect: &str,
        failures: impl IntoIterator<Item = (String, &'a Failure)>,
    ) -> Option<Finding> {
        let asked = failures.into_iter().filter(|(_, why)| why.kind != FailureKind::Pending);
        let failures: Vec<_> = asked.collect();
        let (first, why) = failures.first()?;
        let nodes = list(failures.iter().map(|(node, _)| node));
        let remedy = match why.kind {
            FailureKind::Denied => Remedy::UseOtherUser,
            _ => "check again when the nodes answer this command".into(),
        };
        let what = format!("{aspect} not checked on {nodes} ({first}: {why})");
        Some(Kind::NotChecked.warning(what, remedy))
    }
}
