//! The state of a simulated node.

use protocols::base::{Millis, NodeId, Rng};
use protocols::config::shared::Version;
use protocols::shard::read_leases::{Holders, Lease, WriteOffsets};

use super::clients::Output;
use super::clock::Clock;
use super::log::{EntryId, KEYS, Log, Nodes};

/// The number of nodes. Three to five of them are members.
pub const NODES: usize = 5;

pub fn node_id(node: usize) -> NodeId {
    format!("{:040x}", node + 1).parse().expect("an ID")
}

pub struct Node {
    pub clock: Clock,
    pub paused_until: u64,
    pub started_at: u64,
    /// It runs a release without read leases.
    pub is_older_release: bool,
    /// The version of its shared configuration.
    pub users: Version,
    pub term: u64,
    pub role: Role,
    pub log: Log,
    pub leases: Leases,
    pub held: Vec<Output>,
}

pub enum Role {
    Alone,
    Candidate { votes: Nodes },
    Replica { primary: usize, link: u64, is_streaming: bool },
    Leader(Box<Leader>),
}

#[derive(Default)]
pub struct Leader {
    /// The offset of its own first entry.
    pub first: u64,
    pub commit: u64,
    pub acknowledged: [u64; NODES],
    pub links: [Option<Link>; NODES],
    pub is_exporting: bool,
}

/// A leader's end of a replica's connection.
#[derive(Clone, Copy)]
pub struct Link {
    pub number: u64,
    pub is_older_release: bool,
    /// The replica's last entry, until the stream begins.
    pub waits_at: Option<EntryId>,
}

/// What `state/replication/leases/` keeps. A restart loses it.
#[derive(Default)]
pub struct Leases {
    pub holders: Holders,
    pub is_active: bool,
    pub covered: u64,
    pub written: WriteOffsets,
    pub own: Lease,
    pub requested_at: Millis,
    /// The grants that it has applied for itself, for the checkers.
    pub own_grants: Vec<EntryId>,
}

impl Leases {
    pub fn new() -> Leases {
        let leases = Leases::default();
        leases.written.prepare(KEYS);
        leases
    }
}

impl Node {
    pub fn new(rng: &mut Rng) -> Node {
        Node {
            clock: Clock::new(rng),
            paused_until: 0,
            started_at: 0,
            is_older_release: false,
            users: Version::default(),
            term: 0,
            role: Role::Alone,
            log: Log::new(),
            leases: Leases::new(),
            held: Vec::new(),
        }
    }

    pub fn leader(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The primary and the link from which it applies a stream.
    pub fn stream(&self) -> Option<(usize, u64)> {
        match self.role {
            Role::Replica { primary, link, is_streaming: true } => Some((primary, link)),
            _ => None,
        }
    }

    pub fn has_link(&self, number: u64) -> bool {
        matches!(self.role, Role::Replica { link, .. } if link == number)
    }
}
