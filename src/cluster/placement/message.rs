//! The bus messages with which the nodes agree on a placement. They may be late, duplicated or
//! lost.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::Placement;
use crate::base::NodeId;

/// A Paxos ballot. Round 0 belongs to the commit of a move's home.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    pub round: u64,
    pub node: NodeId,
}

/// An acceptor's state for the version that follows its placement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    pub promised: Ballot,
    pub accepted: Option<(Ballot, Placement)>,
}

/// What one node knows about a database. A proposer decides by it whether to open a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    pub bytes: u64,
    /// The part of `bytes` that eviction keeps.
    pub kept_bytes: u64,
    /// The further bytes that the database may take here. `None` if there is no limit.
    pub room: Option<u64>,
    pub kept_room: Option<u64>,
    /// 0 if the node has none.
    pub maxmemory: u64,
    /// An application has lately used its keys through this node's own port.
    pub has_cluster_clients: bool,
}

/// An acceptor's answer in the first phase.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Promise {
    pub accepted: Option<(Ballot, Placement)>,
    pub facts: Facts,
    pub is_migrating: bool,
    pub has_open_slots: bool,
}

/// `base` is the version whose successor is being chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    Chosen(Placement),
    /// The sender's header announces a new version.
    Saved,
    /// The promise is to have the facts about the database `db`.
    Prepare {
        base: u64,
        ballot: Ballot,
        db: u8,
    },
    Promise {
        base: u64,
        ballot: Ballot,
        promise: Promise,
    },
    Accept {
        base: u64,
        ballot: Ballot,
        value: Placement,
    },
    Accepted {
        base: u64,
        ballot: Ballot,
    },
    Rejected {
        base: u64,
        promised: Ballot,
    },
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for Box<Message> {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Box<Message>, serde_json::Error> {
        serde_json::from_str(text)
    }
}
