//! The current source and target of a move. A failover can change either while slots move.

use std::collections::BTreeMap;

use crate::base::{NodeId, Slot};
use crate::tools::client::{Address, Health, Links, Member, Node, ToolError, Topology, discovery};

/// One end of a move.
#[derive(Clone, Debug)]
pub(super) struct End {
    pub id: NodeId,
    pub address: Address,
}

/// The nodes that take part in moving some slots.
#[derive(Clone, Debug)]
pub(super) struct Endpoints {
    /// The current owner; `None` if that is the target.
    pub from: Option<End>,
    pub to: End,
    /// The requested slots that `from` owns.
    pub slots: Vec<Slot>,
    pub other_primaries: Vec<Address>,
}

/// The replicas of each primary when the moves began. A promoted replica does not report which
/// primary it has replaced.
#[derive(Clone, Debug, Default)]
pub(super) struct Replicas(BTreeMap<NodeId, Vec<NodeId>>);

impl Replicas {
    pub(super) fn of(topology: &Topology) -> Replicas {
        let mut replicas: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
        for member in topology.all_members() {
            if let Some(primary) = member.primary {
                replicas.entry(primary).or_default().push(member.id);
            }
        }
        Replicas(replicas)
    }

    /// The primary that `id` stands for among `all`: the node itself, its current primary,
    /// or the replica that has replaced it.
    pub(super) fn primary<'a>(&self, id: NodeId, all: &[&'a Member]) -> Option<&'a Member> {
        let find = |id: NodeId| all.iter().find(|member| member.id == id).copied();
        let member = find(id)?;
        if let Some(primary) = member.primary {
            return find(primary);
        }
        let is_lost = member.health != Health::Fine && member.slots.is_empty();
        let replicas = self.0.get(&id).into_iter().flatten().filter_map(|replica| find(*replica));
        let replica = replicas
            .into_iter()
            .find(|replica| replica.is_primary() && replica.health == Health::Fine);
        Some(replica.filter(|_| is_lost).unwrap_or(member))
    }
}

/// Asks the first node of `known` that answers.
///
/// # Errors
/// If no node answers, or it does not know the target.
pub(super) fn find(
    links: &mut Links,
    known: &[Address],
    replicas: &Replicas,
    to: NodeId,
    slots: &[Slot],
) -> Result<Endpoints, ToolError> {
    let mut failure = None;
    for address in known {
        match links.to(address).and_then(discovery::ask) {
            Ok(node) => return from_view(&node, replicas, to, slots),
            Err(error) => {
                links.forget();
                failure.get_or_insert(error);
            }
        }
    }
    Err(failure.unwrap_or_else(|| ToolError::Failed("no node is known".to_owned())))
}

fn from_view(
    view: &Node,
    replicas: &Replicas,
    to: NodeId,
    slots: &[Slot],
) -> Result<Endpoints, ToolError> {
    let all: Vec<&Member> = std::iter::once(&view.me).chain(&view.others).collect();
    let unknown = || ToolError::Failed(format!("{} does not know node {to}", view.me.address));
    let to = replicas.primary(to, &all).ok_or_else(unknown)?;
    let owner = |slot: Slot| all.iter().find(|member| member.slots.contains(slot)).copied();
    let first = slots.iter().find_map(|slot| owner(*slot).filter(|owner| owner.id != to.id));
    let theirs = |from: &Member| -> Vec<Slot> {
        slots.iter().filter(|slot| from.slots.contains(**slot)).copied().collect()
    };
    let end = |member: &Member| End { id: member.id, address: member.address.clone() };
    let is_end =
        |member: &Member| member.id == to.id || first.is_some_and(|first| first.id == member.id);
    let is_other_primary =
        |member: &&&Member| member.is_primary() && member.health == Health::Fine && !is_end(member);
    Ok(Endpoints {
        from: first.map(end),
        to: end(to),
        slots: first.map(theirs).unwrap_or_default(),
        other_primaries: all
            .iter()
            .filter(is_other_primary)
            .map(|member| member.address.clone())
            .collect(),
    })
}
