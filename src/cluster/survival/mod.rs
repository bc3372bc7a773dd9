//! The survival rules: what a cluster does when it has lost some of its nodes.
//!
//! The lease, the autopilot, `redpoll cluster check` and the console all ask this module. Each of
//! them decides for itself which nodes are live. A node that is down may only be partitioned, so
//! the rules never let two sides of a partition serve one shard.
//!
//! The rules count nodes. [`super::succession`] decides whether a replica's data is recent enough.

#[cfg(test)]
mod manual_tests;
mod quorum;
#[cfg(test)]
mod tests;

pub use self::quorum::{Count, Quorum, ShardQuorum, majority_of};
use crate::config::deployment::Deployment;

/// The rule in force, which follows from the nodes' deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A majority of the primaries serves and elects, as in Redis Cluster.
    Primaries,
    /// A sharded cache, whose autopilot gives up lost shards.
    Cache,
    /// Every node has `min-replicas-to-ack`, so a shard also needs its own members.
    Durable { acks: usize },
    /// A cache on one shard: as [`Rule::Durable`], but it restarts empty if it has lost its data.
    SingleShardCache { acks: usize },
}

impl Rule {
    #[must_use]
    pub fn of(deployment: Deployment) -> Rule {
        match deployment.acks as usize {
            0 if deployment.needs_node_majority() => Rule::Cache,
            0 => Rule::Primaries,
            acks if deployment.restarts_empty() => Rule::SingleShardCache { acks },
            acks => Rule::Durable { acks },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The node runs, and has its data.
    Up,
    /// The node has restarted without its data.
    Empty,
    /// The node has stopped, or is on the other side of a partition.
    Down,
}

/// A node. `place` is whatever the caller selects losses by, such as the node's host.
#[derive(Clone, Copy, Debug)]
pub struct Node<P> {
    pub place: P,
    pub liveness: Liveness,
}

impl<P> Node<P> {
    /// A node that is either up or down.
    pub fn new(place: P, is_live: bool) -> Node<P> {
        Node { place, liveness: if is_live { Liveness::Up } else { Liveness::Down } }
    }

    fn is_live(&self) -> bool {
        self.liveness != Liveness::Down
    }

    fn has_data(&self) -> bool {
        self.liveness == Liveness::Up
    }
}

/// A primary with slots, and the replicas that may replace it.
#[derive(Clone, Debug)]
pub struct Shard<P> {
    pub primary: Node<P>,
    pub replicas: Vec<Node<P>>,
}

impl<P> Shard<P> {
    fn nodes(&self) -> impl Iterator<Item = &Node<P>> {
        std::iter::once(&self.primary).chain(&self.replicas)
    }

    fn count(&self, counts: fn(&Node<P>) -> bool) -> usize {
        self.nodes().filter(|node| counts(node)).count()
    }

    fn quorum(&self, acks: usize) -> ShardQuorum {
        ShardQuorum { members: self.replicas.len() + 1, acks }
    }
}

/// What happens to a shard, in ascending order of harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Its primary keeps taking writes.
    Serves,
    /// It takes writes again after an election.
    Elects,
    /// It takes writes again after a step of the autopilot.
    NeedsAutopilot(Repair),
    /// It takes no writes until a node returns or an operator acts.
    Stops(Cause),
}

impl Outcome {
    /// Why the shard stops, if it does.
    #[must_use]
    pub fn cause(self) -> Option<Cause> {
        match self {
            Outcome::Stops(cause) => Some(cause),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repair {
    /// More than half of all nodes promote replicas without an election.
    Takeover,
    /// The shard starts again without its keys.
    EmptyShard,
}

/// Why a shard stops. The later causes stop more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The shard has a primary, but too few members to acknowledge a write.
    TooFewAcks { live: usize, needed: usize },
    /// Too few members are left to elect a primary.
    TooFewVotes { live: usize, needed: usize },
    /// No node can take the shard's slots.
    LostShard,
    /// The node majority rule: a cache has most of its primaries, but neither all of them nor half
    /// of its nodes.
    NodeMinority { live: usize, all: usize },
    /// Half or more of the primaries are down, and the other nodes may not replace them.
    PrimaryMinority { live: usize, all: usize },
}

/// A cluster as one observer sees it.
#[derive(Clone, Debug)]
pub struct Cluster<P> {
    pub rule: Rule,
    pub shards: Vec<Shard<P>>,
    /// The nodes that can replace no primary: those of shards without slots, and replicas with
    /// `cluster-replica-no-failover`. They count for the node majority rule.
    pub spares: Vec<Node<P>>,
}

impl<P: Clone> Cluster<P> {
    /// This cluster after the loss of the nodes whose place `is_lost`.
    #[must_use]
    pub fn without(&self, is_lost: impl Fn(&P) -> bool) -> Cluster<P> {
        self.with_liveness(|it| if is_lost(&it.place) { Liveness::Down } else { it.liveness })
    }

    /// This cluster, with the liveness that `change` gives each node.
    #[must_use]
    pub fn with_liveness(&self, change: impl Fn(&Node<P>) -> Liveness) -> Cluster<P> {
        let mut changed = self.clone();
        let shards = changed.shards.iter_mut();
        let members =
            shards.flat_map(|it| std::iter::once(&mut it.primary).chain(&mut it.replicas));
        members.chain(&mut changed.spares).for_each(|node| node.liveness = change(node));
        changed
    }

    /// Whether the nodes that are down could elect another primary for the shard at `index`, if
    /// they were only partitioned.
    #[must_use]
    pub fn may_be_replaced(&self, index: usize) -> bool {
        let other_side =
            self.with_liveness(|it| if it.is_live() { Liveness::Down } else { Liveness::Up });
        let cause = other_side.outcome_of(index).cause();
        cause.is_none_or(|cause| matches!(cause, Cause::TooFewAcks { .. }))
    }
}

impl<P> Cluster<P> {
    /// The worst outcome of any shard.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        let outcomes = (0..self.shards.len()).map(|index| self.outcome_of(index));
        outcomes.max().unwrap_or(Outcome::Serves)
    }

    /// The outcome of the shard at `index`.
    #[must_use]
    pub fn outcome_of(&self, index: usize) -> Outcome {
        let shard = &self.shards[index];
        let outcome = match self.rule {
            Rule::Primaries => self.by_primaries(shard, false),
            Rule::Cache => self.in_cache(shard),
            Rule::Durable { acks } => self.by_shard_votes(shard, acks),
            Rule::SingleShardCache { acks } => self.by_shard_votes(shard, acks).or_else(|cause| {
                let may_restart = shard.quorum(acks).may_restart_empty(shard.count(Node::is_live));
                may_restart.then_some(Outcome::NeedsAutopilot(Repair::EmptyShard)).ok_or(cause)
            }),
        };
        outcome.unwrap_or_else(Outcome::Stops)
    }

    /// Whether a quorum is lost, or would be if failovers had moved primaries to the nodes that are
    /// down. A shard that has lost all its nodes does not count.
    #[must_use]
    pub fn can_stop(&self) -> bool {
        self.outcome().cause().is_some_and(|cause| cause != Cause::LostShard)
            || !self.has_nodes_to_replace_primaries()
    }

    /// Whether enough nodes are live to replace primaries, under the rules that count all nodes or
    /// all members. If not, the outcome depends on where the latest failovers have left them.
    #[must_use]
    pub fn has_nodes_to_replace_primaries(&self) -> bool {
        match self.rule {
            Rule::Primaries => true,
            Rule::Cache => Quorum::to_take_over(self.all()).has_enough_nodes(self.live().nodes),
            Rule::Durable { acks } | Rule::SingleShardCache { acks } => {
                self.shards.iter().all(|it| it.count(Node::is_live) >= it.quorum(acks).to_elect())
            }
        }
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node<P>> {
        self.shards.iter().flat_map(Shard::nodes).chain(&self.spares)
    }

    #[must_use]
    pub fn all(&self) -> Count {
        Count { primaries: self.shards.len(), nodes: self.nodes().count() }
    }

    #[must_use]
    pub fn live(&self) -> Count {
        self.live_with_successors(|_| false)
    }

    /// The live nodes, once the shards that `has_successor` selects have replaced their primaries.
    fn live_with_successors(&self, has_successor: impl Fn(&Shard<P>) -> bool) -> Count {
        let led = self.shards.iter().filter(|it| it.primary.is_live() || has_successor(it));
        Count { primaries: led.count(), nodes: self.nodes().filter(|it| it.is_live()).count() }
    }

    /// Checks that `count` is a quorum with which to serve.
    fn check_quorum(&self, count: Count, has_node_majority: bool) -> Result<(), Cause> {
        let (live, all) = (self.live(), self.all());
        let quorum = Quorum::to_serve(all, has_node_majority);
        if quorum.is_met_by(count) {
            Ok(())
        } else if quorum.has_enough_primaries(count) {
            Err(Cause::NodeMinority { live: live.nodes, all: all.nodes })
        } else {
            Err(Cause::PrimaryMinority { live: live.primaries, all: all.primaries })
        }
    }

    fn by_primaries(&self, shard: &Shard<P>, has_node_majority: bool) -> Result<Outcome, Cause> {
        self.check_quorum(self.live(), has_node_majority)?;
        if !shard.primary.has_data() && shard.replicas.iter().any(Node::has_data) {
            Ok(Outcome::Elects)
        } else if shard.primary.is_live() {
            Ok(Outcome::Serves)
        } else {
            Err(Cause::LostShard)
        }
    }

    fn in_cache(&self, shard: &Shard<P>) -> Result<Outcome, Cause> {
        let has_live_node = |shard: &Shard<P>| shard.nodes().any(Node::is_live);
        match self.by_primaries(shard, true) {
            Err(Cause::LostShard) => {}
            Err(_) if Quorum::to_take_over(self.all()).is_met_by(self.live()) => {
                self.check_quorum(self.live_with_successors(has_live_node), true)?;
                if shard.primary.is_live() || shard.nodes().any(Node::has_data) {
                    return Ok(Outcome::NeedsAutopilot(Repair::Takeover));
                }
            }
            decided => return decided,
        }
        let has_heir = has_live_node(shard) || self.spares.iter().any(Node::is_live);
        has_heir.then_some(Outcome::NeedsAutopilot(Repair::EmptyShard)).ok_or(Cause::LostShard)
    }

    fn by_shard_votes(&self, shard: &Shard<P>, acks: usize) -> Result<Outcome, Cause> {
        let quorum = shard.quorum(acks);
        let (live, intact) = (shard.count(Node::is_live), shard.count(Node::has_data));
        if !shard.primary.has_data() && intact < quorum.to_elect() {
            return Err(Cause::TooFewVotes { live: intact, needed: quorum.to_elect() });
        }
        let has_majority = self.check_quorum(self.live(), false).is_ok();
        if !has_majority {
            let elects_alone = |it: &Shard<P>| {
                it.count(Node::has_data) >= it.quorum(acks).to_elect()
                    && it.count(Node::is_live) >= it.quorum(acks).to_elect_alone()
            };
            self.check_quorum(self.live_with_successors(elects_alone), false)?;
        }
        if live < quorum.to_write() {
            return Err(Cause::TooFewAcks { live, needed: quorum.to_write() });
        }
        Ok(if has_majority && shard.primary.has_data() { Outcome::Serves } else { Outcome::Elects })
    }
}
