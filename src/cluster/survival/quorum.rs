//! The quorums: how many primaries, nodes or members a side of a partition needs in order to act.
//!
//! A node needs a majority of the primaries. In a sharded cache, it also applies *the node majority
//! rule*: unless it has all primaries, it needs at least half of all nodes. More than half of all
//! nodes, with at least one primary, therefore share a node with every such quorum, and can replace
//! the other primaries.

/// The least number that is more than half of `all`.
#[must_use]
pub fn majority_of(all: usize) -> usize {
    all / 2 + 1
}

/// The size of a set of nodes, and the number of its primaries with slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub primaries: usize,
    pub nodes: usize,
}

impl Count {
    pub fn add(&mut self, is_primary: bool) {
        self.primaries += usize::from(is_primary);
        self.nodes += 1;
    }
}

/// The least numbers of primaries and of nodes that a set needs.
#[derive(Clone, Copy, Debug)]
pub struct Quorum {
    primaries: usize,
    nodes: usize,
    /// With this many primaries, the number of nodes does not matter.
    all_primaries: usize,
}

impl Quorum {
    /// The quorum with which nodes serve and elect, in a cluster of `all` nodes.
    #[must_use]
    pub fn to_serve(all: Count, has_node_majority: bool) -> Quorum {
        let nodes = if has_node_majority { all.nodes.div_ceil(2) } else { 0 };
        Quorum { primaries: majority_of(all.primaries), nodes, all_primaries: all.primaries }
    }

    /// The quorum with which the autopilot replaces primaries that apply the node majority rule:
    /// more than half of all nodes, with a primary.
    #[must_use]
    pub fn to_take_over(all: Count) -> Quorum {
        Quorum { primaries: 1, nodes: majority_of(all.nodes), all_primaries: usize::MAX }
    }

    #[must_use]
    pub fn of_primaries(primaries: usize) -> Quorum {
        Quorum { primaries, nodes: 0, all_primaries: primaries }
    }

    /// This quorum, with another number of primaries.
    #[must_use]
    pub fn with_primaries(self, primaries: usize) -> Quorum {
        Quorum { primaries, ..self }
    }

    /// This quorum, but with at most `others` nodes besides the one that counts.
    #[must_use]
    pub fn limited_to(self, others: usize) -> Quorum {
        let primaries = self.primaries.min(others + 1);
        let nodes = self.nodes.min(others + 1);
        Quorum { primaries, nodes, ..self }
    }

    /// Whether nodes without slots can help to meet it.
    #[must_use]
    pub fn counts_nodes(self) -> bool {
        self.nodes > 0
    }

    #[must_use]
    pub fn has_enough_primaries(self, count: Count) -> bool {
        count.primaries >= self.primaries
    }

    #[must_use]
    pub fn has_enough_nodes(self, nodes: usize) -> bool {
        nodes >= self.nodes
    }

    #[must_use]
    pub fn is_met_by(self, count: Count) -> bool {
        self.has_enough_primaries(count)
            && (self.has_enough_nodes(count.nodes) || count.primaries >= self.all_primaries)
    }
}

/// The quorums of a shard with `min-replicas-to-ack`.
#[derive(Clone, Copy, Debug)]
pub struct ShardQuorum {
    pub members: usize,
    /// `min-replicas-to-ack`.
    pub acks: usize,
}

impl ShardQuorum {
    /// The number of members that must have a write.
    #[must_use]
    pub fn to_write(self) -> usize {
        self.acks.saturating_add(1)
    }

    /// The number of members with which the shard still acknowledges writes after losing one.
    #[must_use]
    pub fn to_survive_a_loss(self) -> usize {
        self.to_write().saturating_add(1)
    }

    /// The number of intact members whose votes a new primary needs.
    #[must_use]
    pub fn to_elect(self) -> usize {
        self.members.saturating_sub(self.acks).max(1)
    }

    /// The number of members that a replica must reach to be elected without the other primaries.
    #[must_use]
    pub fn to_elect_alone(self) -> usize {
        majority_of(self.members)
    }

    /// Whether `live` members may restart a cache's shard without its keys: they can acknowledge a
    /// write, and the others cannot.
    #[must_use]
    pub fn may_restart_empty(self, live: usize) -> bool {
        live >= self.to_write() && self.members.saturating_sub(live) < self.to_write()
    }
}
