//! The tool's input to the [survival rules](crate::cluster::survival): the rule in force, and each
//! node's role and liveness. All of the tool's statements about majorities and losses come from an
//! [`Outlook`].

use std::collections::BTreeSet;

use super::promotion;
use super::settings::PAUSED;
use super::status::{Status, Statuses};
use crate::base::NodeId;
use crate::cluster::survival::{
    Cause, Cluster, Liveness, Node, Outcome, Quorum, Repair, Rule, Shard,
};
use crate::config::deployment::Deployment;
use crate::tools::client::{FailureKind, Info, Member, Topology};

/// A cluster as the survival rules see it. A node is live if it answers the tool.
#[derive(Clone, Debug)]
pub(super) struct Outlook {
    pub cluster: Cluster<NodeId>,
    /// Whether the autopilot is paused, so that a shard which needs it stops.
    is_paused: bool,
}

impl Outlook {
    /// `None` if the nodes have not shown which rule is in force. A node that has shown nothing is
    /// assumed to be configured like the others.
    pub(super) fn of(topology: &Topology, statuses: &Statuses) -> Option<Outlook> {
        let is_paused = statuses.values().filter_map(Status::settings).any(|it| it.is_on(PAUSED));
        Some(Outlook { cluster: cluster(rule(topology, statuses)?, topology, statuses), is_paused })
    }

    /// The outlook if only a majority of the primaries could elect, whatever the settings are.
    pub(super) fn by_primaries(topology: &Topology) -> Outlook {
        Outlook { cluster: cluster(Rule::Primaries, topology, &Statuses::new()), is_paused: false }
    }

    /// [`Outlook::of`], for a decision that is safe if it overlooks other ways to fail over.
    pub(super) fn or_by_primaries(topology: &Topology, statuses: &Statuses) -> Outlook {
        Outlook::of(topology, statuses).unwrap_or_else(|| Outlook::by_primaries(topology))
    }

    /// This outlook once every shard has all its nodes back, and the other lost nodes are removed.
    /// Its weaknesses are those of the layout.
    pub(super) fn repaired(&self) -> Outlook {
        let mut cluster = self.cluster.clone();
        cluster.spares.retain(|node| node.liveness != Liveness::Down);
        Outlook { cluster: cluster.with_liveness(|_| Liveness::Up), ..*self }
    }

    /// `min-replicas-to-ack`, if the shards fail over by their own votes.
    pub(super) fn acks(&self) -> Option<usize> {
        match self.cluster.rule {
            Rule::Durable { acks } | Rule::SingleShardCache { acks } => Some(acks),
            Rule::Primaries | Rule::Cache => None,
        }
    }

    pub(super) fn is_cache(&self) -> bool {
        matches!(self.cluster.rule, Rule::Cache | Rule::SingleShardCache { .. })
    }

    /// Whether the autopilot gives the slots of a dead primary to another node.
    pub(super) fn replaces_primaries(&self) -> bool {
        self.cluster.rule == Rule::Cache && !self.is_paused
    }

    /// The outcome of the shard of `primary`, if that has slots.
    pub(super) fn outcome_of(&self, primary: NodeId) -> Option<Outcome> {
        self.index_of(primary).map(|index| self.outcome_at(index))
    }

    /// Whether the live nodes have the quorum with which the primaries elect a replica.
    pub(super) fn has_majority(&self) -> bool {
        let has_node_majority = self.cluster.rule == Rule::Cache;
        Quorum::to_serve(self.cluster.all(), has_node_majority).is_met_by(self.cluster.live())
    }

    /// Whether the primaries, or else the members of its shard, can elect a successor of `primary`.
    pub(super) fn can_elect(&self, primary: NodeId) -> bool {
        let outcome = self.without(|id| *id == primary).outcome_of(primary);
        self.has_majority()
            || matches!(outcome, Some(Outcome::Elects | Outcome::Stops(Cause::TooFewAcks { .. })))
    }

    /// Whether the members that are down could elect a successor of `primary`, if they were only
    /// partitioned.
    pub(super) fn may_be_replaced(&self, primary: NodeId) -> bool {
        self.acks().is_some()
            && self.index_of(primary).is_some_and(|index| self.cluster.may_be_replaced(index))
    }

    /// The quorum that a shard would lack after the loss of the nodes that `is_lost` selects. A
    /// shard without any replica lacks no quorum.
    pub(super) fn quorum_lost_with(&self, is_lost: impl Fn(&NodeId) -> bool) -> Option<Cause> {
        let after = self.without(&is_lost);
        let is_hit = |shard: &Shard<NodeId>| {
            is_lost(&shard.primary.place) || shard.replicas.iter().any(|it| is_lost(&it.place))
        };
        let hit = self.cluster.shards.iter().enumerate().filter(|(_, shard)| is_hit(shard));
        let causes = hit.filter_map(|(index, _)| after.outcome_at(index).cause());
        causes.filter(|cause| *cause != Cause::LostShard).max()
    }

    fn without(&self, is_lost: impl Fn(&NodeId) -> bool) -> Outlook {
        Outlook { cluster: self.cluster.without(is_lost), ..*self }
    }

    fn index_of(&self, primary: NodeId) -> Option<usize> {
        self.cluster.shards.iter().position(|shard| shard.primary.place == primary)
    }

    fn outcome_at(&self, index: usize) -> Outcome {
        match self.cluster.outcome_of(index) {
            Outcome::NeedsAutopilot(repair) if self.is_paused => Outcome::Stops(match repair {
                Repair::EmptyShard => Cause::LostShard,
                Repair::Takeover => Cause::PrimaryMinority {
                    live: self.cluster.live().primaries,
                    all: self.cluster.all().primaries,
                },
            }),
            outcome => outcome,
        }
    }
}

fn rule(topology: &Topology, statuses: &Statuses) -> Option<Rule> {
    // Nodes that await a resize have other settings, which do not affect the only shard.
    let owners: Vec<NodeId> = owners(topology).map(|it| it.id).collect();
    let matters = |id: NodeId| match owners[..] {
        [only] => {
            id == only || topology.all_members().any(|it| it.id == id && it.primary == Some(only))
        }
        _ => true,
    };
    let relevant = statuses.iter().filter(|(id, _)| matters(**id)).map(|(_, status)| status);
    let acks = relevant.filter_map(Status::acks).min()?;
    // The INFO of release 0.7.0 shows only that a node without an autopilot gives up no data.
    let gives_up_data = |status: &Status| match status.deployment() {
        Some(deployment) => Some(deployment.gives_up_data),
        None => (!status.info()?.has_autopilot()).then_some(false),
    };
    // With acknowledgements, the quorums are the same whether the shard is a cache or not.
    let all_give_up = statuses.values().filter_map(gives_up_data).min();
    let all_give_up = all_give_up.or((acks > 0).then_some(false))?;
    Some(Rule::of(Deployment::of_cluster(u32::try_from(acks).unwrap_or(u32::MAX), all_give_up)))
}

fn owners(topology: &Topology) -> impl Iterator<Item = &Member> {
    topology.all_members().filter(|it| it.is_primary() && !it.slots.is_empty())
}

fn cluster(rule: Rule, topology: &Topology, statuses: &Statuses) -> Cluster<NodeId> {
    let has_members = matches!(rule, Rule::Durable { .. } | Rule::SingleShardCache { .. });
    let node = |id| Node { place: id, liveness: liveness(topology, statuses, id) };
    let shard = |primary: &Member| {
        let members = member_list(topology, statuses, primary).filter(|_| has_members);
        let may_succeed = |it: &&Member| it.primary == Some(primary.id) && it.may_fail_over;
        let replicas: Vec<NodeId> = match members {
            Some(info) => info.members().filter(|id| *id != primary.id).collect(),
            None => topology.all_members().filter(may_succeed).map(|it| it.id).collect(),
        };
        Shard { primary: node(primary.id), replicas: replicas.into_iter().map(node).collect() }
    };
    let shards = owners(topology).map(shard).collect();
    let mut cluster = Cluster { rule, shards, spares: Vec::new() };
    let in_shards: BTreeSet<NodeId> = cluster.nodes().map(|node| node.place).collect();
    let others = topology.all_members().filter(|it| !in_shards.contains(&it.id));
    cluster.spares = others.map(|it| node(it.id)).collect();
    cluster
}

/// The INFO that has the member list of a shard with the guarantee. CLUSTER NODES cannot replace
/// it: a replaced primary stays a member, but is listed there as a primary without slots.
fn member_list<'a>(
    topology: &Topology,
    statuses: &'a Statuses,
    primary: &Member,
) -> Option<&'a Info> {
    let nodes = std::iter::once(primary).chain(topology.replicas(primary.id));
    let mut infos = nodes.filter_map(|node| statuses.get(&node.id)?.info());
    infos.find(|info| info.text("shard_promise") != "starting" && info.lists_member(primary.id))
}

fn liveness(topology: &Topology, statuses: &Statuses, id: NodeId) -> Liveness {
    let Some(node) = topology.node(id) else {
        // A node that refuses the tool still votes, unless it is loading.
        let why = topology.silent(id).map(|silent| &silent.why);
        let runs = why.is_some_and(|why| why.is_refusal() && why.kind != FailureKind::Loading);
        return if runs { Liveness::Up } else { Liveness::Down };
    };
    let lacks_data = |info: &Info| {
        info.reported("shard_whole") == Some(0)
            || (node.me.is_replica && !promotion::has_copy(topology, &node.me, info))
    };
    match statuses.get(&id).and_then(Status::info).is_some_and(lacks_data) {
        true => Liveness::Empty,
        false => Liveness::Up,
    }
}
