//! Reconciliation: the pure function from an inventory to the coordinator's next step.

use std::cmp::Reverse;

use super::inventory::{Inventory, Shard};
use super::status::{Entry, Membership, MemoryShortage, Status, ranges_of};
use super::step::{Plan, State, Step, Verdict};
use super::{moves, primaries};
use crate::base::{Slot, SlotSet};

/// The remedy for stray keys. Only an operator knows whether they are outdated or the last copy.
const FIX: &str = "run `redpoll cluster fix --delete-stray-keys` if a restart or failover has \
    brought back outdated keys, and otherwise `redpoll cluster fix`";

/// The first step that applies. While a node is down or a shard is damaged, only the steps above
/// `damage` can yield an order.
pub(super) fn plan(inventory: &Inventory<'_>) -> Plan {
    let plan = primaries::replace_unwritable(inventory)
        .or_else(|| forget(inventory))
        .or_else(|| add_replica(inventory))
        .or_else(|| rejoin(inventory))
        .or_else(|| take_slots_again(inventory))
        .or_else(|| damage(inventory).or_else(|| unsettled(inventory)).map(Plan::from))
        .or_else(|| move_replica(inventory))
        .or_else(|| unready(inventory).map(Plan::from))
        .or_else(|| take_slots(inventory))
        .or_else(|| replace_surplus_primary(inventory))
        .or_else(|| moves::plan(inventory))
        .or_else(|| release_orphan(inventory));
    plan.unwrap_or_else(|| result(inventory).into())
}

/// The non-surplus nodes of unused shards, which are free to join another shard. A primary is free
/// only after those replicas have left, because it must release them. A replacement whose shard has
/// no live primary waits for that shard.
fn free_nodes<'a>(inventory: &Inventory<'a>) -> Vec<&'a Status> {
    let of_shard = |shard: &Shard<'a>| {
        let is_last = shard.primary.is_kept && shard.kept().count() == 1;
        shard.kept_replicas().chain(shard.primary.live.filter(|_| is_last)).collect::<Vec<_>>()
    };
    // Gossip may lag behind a migration or failover, so the coordinator's table must agree.
    let is_known =
        |node: &&Status| inventory.me.entry(node.me.id).is_some_and(|it| agree(it, node));
    let is_awaited = |node: &&Status| {
        inventory.shards().any(|shard| shard.is_down() && shard.has_displaced_namesake(&node.me))
    };
    inventory
        .others
        .iter()
        .filter(|it| it.is_unused())
        .flat_map(of_shard)
        .filter(|node| is_known(node) && !is_awaited(node))
        .collect()
}

fn agree(entry: &Entry, node: &Status) -> bool {
    (entry.primary, &entry.slots) == (node.me.primary, &node.me.slots)
}

fn add_replica(inventory: &Inventory<'_>) -> Option<Plan> {
    // New shards wait for all nodes, because the choice of zones depends on them.
    let is_due =
        |it: &&Shard<'_>| inventory.missing() == 0 || (it.slots > 0 && !inventory.is_forming());
    let shards = inventory.incomplete().filter(is_due).filter(|it| it.primary.live.is_some());
    let free = free_nodes(inventory);
    let replacement = inventory.incomplete().filter(|it| it.slots > 0).find_map(|shard| {
        let node = free.iter().find(|node| shard.has_displaced_namesake(&node.me))?;
        Some(replicate(node, shard)).filter(|_| is_due(&shard))
    });
    if replacement.is_some() {
        return replacement;
    }
    // Nodes arrive one by one, so each goes to a shard that lacks its zone.
    let overlap = |shard: &Shard<'_>| free.iter().map(|it| shard.kept_in(&it.me.zone)).min();
    // Later nodes are likely to come from the smallest zones, so a shard that has those goes first.
    let zone_size = |zone| inventory.shards().map(|it| it.kept_in(zone)).sum::<usize>();
    let shard = shards.min_by_key(|it| match it.slots > 0 {
        true => {
            (it.kept().count(), overlap(it), it.kept().map(|it| zone_size(&it.entry.zone)).sum())
        }
        false => (usize::MAX, None, 0),
    })?;
    // On a tie, draw from the largest zone, or the last shard would get two nodes from that zone.
    let node = free.iter().min_by_key(|node| {
        let zone = &node.me.zone;
        let placed: usize = inventory.incomplete().map(|it| it.kept_in(zone)).sum();
        (
            shard.kept_in(zone),
            Reverse(placed + free.iter().filter(|it| it.me.zone == *zone).count()),
        )
    })?;
    Some(replicate(node, shard))
}

/// Attaches a replica to its shard's primary again if the replica cannot recover by itself: it
/// replicates from a lost node, or a fault during a role change has made it refuse the primary's
/// log. In that case it drops its keys, so no shard may need them.
fn rejoin(inventory: &Inventory<'_>) -> Option<Plan> {
    let is_listed = |node: &Status| {
        let owners = inventory.live().filter(|it| !it.me.slots.is_empty());
        owners.flat_map(|it| &it.membership).any(|it| it.listed.contains(&node.me.id))
    };
    // The leader of the replica's own group has every write that the group has acknowledged.
    let has_own_leader = |node: &Status| {
        let group = |it: &Status| it.membership.as_ref()?.group.clone();
        let mut leaders = inventory.live().filter(|it| it.is_leader());
        leaders.any(|it| group(it).is_some_and(|id| Some(id) == group(node)))
    };
    inventory.shards().filter(|it| it.primary.live.is_some()).find_map(|shard| {
        let is_lost = |id| shard.members.iter().any(|it| it.is_lost && it.entry.id == id);
        let mut live = shard.members.iter().filter_map(|member| member.live);
        let foreign = shard.foreign_replica().filter(|node| match node.local.has_keys {
            true => (shard.is_redundant || has_own_leader(node)) && !is_listed(node),
            false => shard.slots == 0 || inventory.is_forming(),
        });
        Some(replicate(live.find(|it| it.me.primary.is_some_and(is_lost)).or(foreign)?, shard))
    })
}

fn replicate(node: &Status, shard: &Shard<'_>) -> Plan {
    let primary = shard.primary.entry.id;
    let name = node.me.name();
    if node.entry(primary).is_none_or(|it| it.is_replica) {
        return learning(node, shard.primary.entry).into();
    }
    // Without a shared `value-compression yes`, the node might not fit the primary's data.
    let lacks_setting = |primary: &Status| {
        primary.local.compresses
            && !node.local.compresses
            && node.local.shared_version < primary.local.shared_version
    };
    if shard.primary.live.is_some_and(lacks_setting) {
        let reason = format!("waiting until {name} has the shared configuration");
        return State::Working.because(reason).into();
    }
    Plan::step(
        node,
        Step::Replicate(primary),
        format!("making {name} a replica of {}", shard.name()),
    )
}

fn learning(node: &Status, of: &Entry) -> Verdict {
    let name = node.me.name();
    let other = of.name();
    State::Working.because(format!(
        "waiting until {name} hears from {other}; if this lasts, check their cluster bus ports"
    ))
}

/// Forgets a lost node once nothing depends on it. A shard with data must have replaced it first.
/// An unused shard need not: it may be unable to release its other nodes until the lost one is
/// forgotten.
fn forget(inventory: &Inventory<'_>) -> Option<Plan> {
    // The member list of a shard without a live node is unknown, and may name any lost node.
    let is_silent = |it: &Shard<'_>| it.slots > 0 && it.members.iter().all(|it| it.live.is_none());
    if inventory.live().any(|it| it.membership.is_some()) && inventory.shards().any(is_silent) {
        return None;
    }
    // A member list never shrinks by itself below 2 * `min-replicas-to-ack` + 1 nodes. A lost node
    // that it still names may therefore be forgotten once enough members are live.
    let is_complete = |list: &Membership| {
        let live = inventory.live().filter(|node| list.members.contains(&node.me.id));
        list.problem.is_none()
            && list.listed == list.members
            && live.count() >= inventory.shape.shard_size().max(list.members.len() / 2 + 1)
    };
    let is_needed = |entry: &Entry| {
        let id = entry.id;
        let used = inventory.shards().filter(|it| !it.is_unused()).flat_map(|it| &it.members);
        let mut lists = used.filter_map(|member| member.live?.membership.as_ref());
        // The last copy of a shard without a live primary may be on any of its nodes.
        inventory.live().filter_map(|node| node.entry(id)).any(|it| !it.slots.is_empty())
            || inventory.members.iter().any(|it| !it.is_lost && it.entry.primary == Some(id))
            || lists.any(|it| it.listed.contains(&id) && !is_complete(it))
            || inventory
                .shards()
                .filter(|it| it.is_down())
                .flat_map(|it| &it.members)
                .any(|it| it.entry.id == id)
    };
    let lost = inventory.shards().flat_map(|shard| {
        shard.members.iter().filter(|member| member.is_lost).map(|member| {
            let primary = shard.primary.live.filter(|it| it.entry(member.entry.id).is_some());
            (primary.unwrap_or(inventory.me), member.entry)
        })
    });
    // A node that was down may still list nodes that the others forgot meanwhile.
    let entries = inventory.live().flat_map(|node| node.others.iter().map(move |it| (node, it)));
    let missed = entries.filter(|(_, it)| {
        it.is_failing && inventory.me.entry(it.id).is_none() && inventory.poll.get(it.id).is_none()
    });
    let (on, entry) = lost.chain(missed).find(|(_, entry)| !is_needed(entry))?;
    let doing = format!("making {} forget the lost node {}", on.me.name(), entry.id);
    Some(Plan::step(on, Step::Forget(entry.id), doing))
}

/// A problem that needs an operator, mostly because its remedy may give up data.
pub(super) fn damage(inventory: &Inventory<'_>) -> Option<Verdict> {
    let of_shard = |shard: &Shard<'_>| {
        let name = shard.name();
        let is_target = inventory.targets.iter().any(|it| std::ptr::eq(it, shard));
        let mut live = shard.members.iter().filter_map(|member| member.live);
        let refused = live.find(|node| node.local.is_login_refused);
        match shard.primary.live {
            Some(_) if refused.is_some() => Some(format!(
                "{} cannot log in to its primary {name}: correct primaryuser and primaryauth, or \
                 that user's permissions",
                refused?.me.name()
            )),
            None if shard.slots > 0 && shard.primary.entry.is_failing => Some(format!(
                "the primary {name} is down or unreachable, and no replica has taken over: start \
                 its shard's nodes, or run `redpoll cluster check` for the ways to go on without \
                 them"
            )),
            Some(it) if it.lacks_quorum() && (is_target || !shard.is_unused()) => Some(format!(
                "in the shard of {name}, {}",
                it.membership.as_ref()?.problem.as_ref()?
            )),
            Some(it) if it.has_open_slots => {
                Some(format!("{name} has a half-moved slot, or keys of another shard: {FIX}"))
            }
            _ => {
                let node = shard.foreign_replica().filter(|_| is_target || shard.slots > 0)?;
                Some(format!(
                    "on {}, {}",
                    node.me.name(),
                    node.membership.as_ref()?.problem.as_ref()?
                ))
            }
        }
    };
    let unowned = Slot::COUNT.saturating_sub(inventory.me.owned_slot_count());
    let reason = inventory.shards().find_map(of_shard).or_else(|| {
        let remedy = "start the nodes that had them, or run `redpoll cluster check`";
        (unowned > 0 && !inventory.is_forming())
            .then(|| format!("{unowned} slots have no owner: {remedy}"))
    });
    let reason = reason.or_else(|| inventory.shards().find_map(memory_shortage));
    reason.map(|reason| State::Blocked.because(reason)).or_else(|| primaries::unwritable(inventory))
}

/// Describes a replica whose container is too small for its shard's data.
fn memory_shortage(shard: &Shard<'_>) -> Option<String> {
    let used = shard.primary.live?.local.used_memory;
    shard.members.iter().filter_map(|member| member.live).find_map(|node| {
        let MemoryShortage { limit, remedy } = node.local.memory_shortage.as_ref()?;
        // The figure is rounded, because the node logs each change of the reason.
        Some(format!(
            "{} cannot fit its shard's data: its memory limit is {} MiB, and its primary {} uses \
             {} MiB; {remedy}",
            node.me.name(),
            limit >> 20,
            shard.name(),
            used.saturating_add(1 << 19) >> 20
        ))
    })
}

/// Why the nodes do not agree on the topology or the desired shape, as during a rolling update.
fn unsettled(inventory: &Inventory<'_>) -> Option<Verdict> {
    if let Some(down) = inventory.members.iter().find(|it| !it.is_lost && it.live.is_none()) {
        let remedy = match down.entry.is_failing {
            true => "start it, or wait for autopilot-replace-after",
            false => "check that it runs this release, and that its client port is reachable",
        };
        return Some(
            State::Waiting.because(format!("{} does not answer: {remedy}", down.named.name())),
        );
    }
    if let Some(node) = inventory.live().find(|node| node.local.shape != Some(inventory.shape)) {
        return Some(other_shape(inventory.me, node));
    }
    if let Some(node) = inventory.live().find(|node| node.is_migrating && node.me.primary.is_none())
    {
        let name = node.me.name();
        if node.awaits_target {
            return Some(State::Blocked.because(format!(
                "{name} has granted slots to a shard that does not answer: start that shard's \
                 nodes, or run `redpoll cluster check` for the ways to go on without them"
            )));
        }
        let command = "`redpoll cluster migrations`";
        return Some(State::Working.because(format!("{name} is migrating slots; see {command}")));
    }
    // Do not wait for agreement on a replica of a lost primary: a new node may never learn of that
    // primary.
    let is_orphan = |it: &Status| it.me.primary.is_some_and(|id| inventory.poll.get(id).is_none());
    inventory.live().find_map(|node| {
        let is_known = |other: &&Status| node.entry(other.me.id).is_some_and(|it| agree(it, other));
        inventory
            .live()
            .find(|it| !is_known(it) && !is_orphan(it))
            .map(|other| learning(node, &other.me))
    })
}

pub(super) fn other_shape(one: &Status, other: &Status) -> Verdict {
    State::Waiting.because(format!(
        "{} and {} want different shapes: give all nodes autopilot-seeds, and the same \
         autopilot-shards and autopilot-replicas",
        one.me.name(),
        other.me.name()
    ))
}

/// Takes a replica from a shard with too many, for a shard with too few or for a new one.
fn move_replica(inventory: &Inventory<'_>) -> Option<Plan> {
    let has_spare = |it: &&Shard<'_>| {
        it.kept().count() > inventory.shape.shard_size() && it.weakness().is_none()
    };
    let spares = inventory.targets.iter().filter(has_spare).flat_map(|shard| {
        shard.kept_replicas().map(|node| (node, Reverse(shard.kept_in(&node.me.zone))))
    });
    if let Some(to) = inventory.incomplete().find(|it| it.slots > 0 || inventory.missing() == 0) {
        let (node, _) = spares.min_by_key(|(node, rank)| (to.kept_in(&node.me.zone), *rank))?;
        return Some(replicate(node, to));
    }
    let lacks_shard =
        inventory.targets.len() < inventory.shape.shards.into() && inventory.missing() == 0;
    let node = free_nodes(inventory).pop().or(spares.min_by_key(|it| it.1).map(|it| it.0));
    let node = node.filter(|_| lacks_shard)?;
    Some(Plan::step(node, Step::Leave, format!("beginning a new shard with {}", node.me.name())))
}

/// Why the target shards cannot take slots yet.
fn unready(inventory: &Inventory<'_>) -> Option<Verdict> {
    if inventory.missing() > 0 {
        let missing = inventory.missing();
        let all = inventory.shape.nodes();
        let silent = inventory.poll.silent.first().map_or(String::new(), |it| format!(" ({it})"));
        let reason = format!(
            "the cluster lacks {missing} of its {all} nodes{silent}: start them, or see INFO \
             autopilot on those that run"
        );
        return Some(State::Waiting.because(reason));
    }
    if inventory.targets.len() < inventory.shape.shards.into()
        || inventory.incomplete().any(|shard| shard.slots == 0 || inventory.is_forming())
    {
        return Some(no_free_node());
    }
    let used = inventory.targets.iter().chain(inventory.others.iter().filter(|it| it.slots > 0));
    let (shard, reason) = used.filter_map(|it| Some((it, it.weakness()?))).next()?;
    let needs_replica = shard.primary.live.is_some_and(|it| it.membership.is_some());
    // Its slots cannot move without a replica, and only a move could free a node.
    Some(match needs_replica && shard.members.len() == 1 {
        true => State::Blocked.because(format!(
            "{} has slots but no replica, and no node is free; set min-replicas-to-ack 0 on it \
             until the cluster has its shape",
            shard.name()
        )),
        false => State::Working.because(reason),
    })
}

fn no_free_node() -> Verdict {
    let reason = format!("a shard lacks nodes, and the nodes without slots still have keys: {FIX}");
    State::Blocked.because(reason)
}

/// The founder's shard takes all slots, and migrations then spread them. So no two commands can
/// give a slot to different shards.
fn take_slots(inventory: &Inventory<'_>) -> Option<Plan> {
    let doing = "assigning the slots".to_owned();
    inventory.is_forming().then(|| Plan::step(inventory.me, Step::TakeSlots, doing))
}

/// The founder has announced all slots, but lost them in a crash before it had saved them. It still
/// has those in which it found keys, and no other shard can have keys yet.
fn take_slots_again(inventory: &Inventory<'_>) -> Option<Plan> {
    let me = &inventory.me.me;
    let mut listed = inventory.live().filter_map(|node| node.entry(me.id));
    let is_alone = inventory.shards().all(|it| it.primary.entry.id == me.id || it.is_unused())
        && inventory
            .live()
            .flat_map(Status::entries)
            .all(|it| it.id == me.id || it.slots.is_empty());
    let has_lost = me.slot_count() < Slot::COUNT && listed.any(|it| it.slot_count() == Slot::COUNT);
    (has_lost && is_alone).then(|| {
        let slots = ranges_of(&Slot::all().collect::<SlotSet>().without(&me.each_slot().collect()));
        Plan::step(
            inventory.me,
            Step::RetakeSlots { slots },
            "assigning the slots again".to_owned(),
        )
    })
}

fn replace_surplus_primary(inventory: &Inventory<'_>) -> Option<Plan> {
    let mut shards = inventory.targets.iter().filter(|it| it.slots > 0 && !it.primary.is_kept);
    let node = shards.find_map(|shard| shard.kept_replicas().next())?;
    let doing = format!("promoting {} in place of a surplus primary", node.me.name());
    Some(Plan::step(node, Step::Failover, doing))
}

/// Detaches a surplus replica from a lost primary without slots, which can then be forgotten.
fn release_orphan(inventory: &Inventory<'_>) -> Option<Plan> {
    let orphaned = inventory.others.iter().filter(|it| it.is_orphaned && it.is_unused());
    let node = orphaned.flat_map(|it| &it.members).find_map(|member| member.live)?;
    let doing = format!("detaching {} from its lost primary", node.me.name());
    Some(Plan::step(node, Step::Leave, doing))
}

/// The verdict when no step applies.
fn result(inventory: &Inventory<'_>) -> Verdict {
    if inventory.incomplete().next().is_some() {
        return no_free_node();
    }
    if let Some(lost) = inventory.members.iter().find(|member| member.is_lost) {
        let reason = format!("waiting until its shard drops the lost node {}", lost.entry.id);
        return State::Working.because(reason);
    }
    let surplus = inventory.members.iter().filter(|member| !member.is_kept);
    State::Ok.because(match &surplus.map(|it| it.entry.name()).collect::<Vec<_>>()[..] {
        [] => "the cluster has its desired shape".to_owned(),
        names => {
            format!("the cluster has its desired shape, and does not need {}", names.join(" "))
        }
    })
}
