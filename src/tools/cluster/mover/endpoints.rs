//! The current source and target of a move. A failover can change either while slots move.

use crate::base::{NodeId, Slot};
use crate::tools::client::{Address, Health, Links, Member, Node, ToolError, Topology, discovery};

/// The nodes that take part in moving some slots.
#[derive(Clone, Debug)]
pub(super) struct Endpoints {
    /// The current owner; `None` if that is the target.
    pub from: Option<Member>,
    pub to: Member,
    /// The requested slots that `from` owns.
    pub slots: Vec<Slot>,
    pub other_primaries: Vec<Address>,
}

/// The primary that `id` stands for among `all`: the node itself, its current primary,
/// or the replica that has replaced it. A promoted replica does not report which primary it has
/// replaced, so this needs the `earlier` topology, from before the moves.
pub(super) fn primary<'a>(
    earlier: &Topology,
    id: NodeId,
    all: &[&'a Member],
) -> Option<&'a Member> {
    let find = |id: NodeId| all.iter().find(|member| member.id == id).copied();
    let member = find(id)?;
    if let Some(primary) = member.primary {
        return find(primary);
    }
    let is_lost = member.health != Health::Fine && member.slots.is_empty();
    let replicas = earlier.all_members().filter(|it| it.primary == Some(id));
    let mut replicas = replicas.filter_map(|it| find(it.id));
    let replica = replicas.find(|it| it.is_primary() && it.health == Health::Fine);
    Some(replica.filter(|_| is_lost).unwrap_or(member))
}

/// Finds the current source and target of `slots` by asking the first node of `known` that answers.
///
/// # Errors
/// If no node answers, or it does not know the target.
pub(super) fn find(
    links: &mut Links,
    known: &[Address],
    earlier: &Topology,
    to: NodeId,
    slots: &[Slot],
) -> Result<Endpoints, ToolError> {
    let mut failure = None;
    for address in known {
        match links.to(address).and_then(discovery::ask) {
            Ok(node) => return from_view(&node, earlier, to, slots),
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
    earlier: &Topology,
    to: NodeId,
    slots: &[Slot],
) -> Result<Endpoints, ToolError> {
    let all: Vec<&Member> = std::iter::once(&view.me).chain(&view.others).collect();
    let unknown = || ToolError::Failed(format!("{} does not know node {to}", view.me.address));
    let to = primary(earlier, to, &all).ok_or_else(unknown)?;
    let owner = |slot: Slot| all.iter().find(|member| member.slots.contains(slot)).copied();
    let first = slots.iter().find_map(|slot| owner(*slot).filter(|owner| owner.id != to.id));
    let theirs = |from: &Member| -> Vec<Slot> {
        slots.iter().filter(|slot| from.slots.contains(**slot)).copied().collect()
    };
    let is_end =
        |member: &Member| member.id == to.id || first.is_some_and(|first| first.id == member.id);
    let is_other_primary =
        |member: &&&Member| member.is_primary() && member.health == Health::Fine && !is_end(member);
    Ok(Endpoints {
        from: first.cloned(),
        to: to.clone(),
        slots: first.map(theirs).unwrap_or_default(),
        other_primaries: all
            .iter()
            .filter(is_other_primary)
            .map(|member| member.address.clone())
            .collect(),
    })
}
