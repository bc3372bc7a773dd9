//! `replace-node`: gives a new node the role of a live or dead one, and removes that one.

mod membership;
mod plan;
mod preflight;
#[cfg(test)]
mod tests;
mod verify;

use serde::Serialize;

use self::plan::{Facts, Plan};
use self::verify::Baseline;
use super::address::Address;
use super::error::ToolError;
use super::failover::{self, Mode};
use super::link::Link;
use super::member::Member;
use super::newcomer::{self, Copied, CopyOptions, Newcomer};
use super::operation::{Operation, RUN_AGAIN};
use super::picture::{Node, Picture};
use super::status::{self, Info};
use super::{Session, leave, show, survey, sync};
use crate::base::NodeId;
use crate::resp::Value;

#[derive(clap::Args)]
#[command(override_usage = "redpoll cluster replace-node [OPTIONS] [NODE] OLD NEW")]
pub(super) struct Options {
    /// OLD is the node to replace, by address, ID or ID prefix. NEW is an empty node, as HOST:PORT.
    /// If OLD does not answer, name a node that does before it, or with -h and -p.
    #[arg(required = true, num_args = 2..=3, value_names = ["OLD", "NEW"])]
    nodes: Vec<String>,
    /// If OLD is a dead primary whose slots were taken over: the primary that NEW is to replicate
    /// from. By default, the one that took them over.
    #[arg(long, value_name = "PRIMARY")]
    replica_of: Option<String>,
    #[command(flatten)]
    copy: CopyOptions,
}

#[derive(Serialize)]
struct Replaced {
    node: String,
    id: String,
    replica_of: Option<String>,
    instead_of: String,
    #[serde(flatten)]
    copied: Copied,
}

/// The nodes of one replacement.
struct Replacement<'a> {
    old: &'a Member,
    new: &'a Member,
    plan: Plan<'a>,
    /// The primary of the shard at the end.
    primary: &'a Member,
    /// The node whose users, functions and settings the new one should have.
    model: &'a Member,
    /// The model's INFO before the replacement.
    before: Info,
    baseline: Baseline,
}

/// Replaces a node, or completes an interrupted replacement.
///
/// # Errors
/// If data would be lost, the new node is not suitable, or a node refuses.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let (address, rest) = options.nodes.split_last().expect("clap requires two");
    let address: Address = address.parse().map_err(ToolError::Usage)?;
    let (picture, name) = fetch_topology(session, rest, &address)?;
    let mut newcomer = Newcomer::open(session, &address, &picture)?;
    let new = newcomer.node.me.clone();
    let Some(old) = find_old(&picture, &name, &new)? else {
        return confirm_done(session, &picture, &name, &new);
    };
    let plan = plan::plan(&picture, old, &new, &gather(session, &picture, old, &new, options)?)?;
    let others = picture.nodes.iter().map(|node| &node.me).filter(|me| me.id != new.id);
    let nearest = others.min_by_key(|me| (me.id != old.id, me.is_replica)).unwrap_or(&new);
    let (primary, model) = match plan {
        Plan::Primary => (&new, nearest),
        Plan::Failover => (&new, old),
        Plan::Replica(primary) | Plan::Promote(primary) => (primary, primary),
    };
    let before = Info::fetch(&model.address, &session.login).unwrap_or_default();
    // What a node has lost as a replica counts, also if that was before this run.
    let baseline =
        if new.is_replica { Baseline::default() } else { Baseline::of(&newcomer.info()?) };
    let replacement = Replacement { old, new: &new, plan, primary, model, before, baseline };
    replacement.check_replica_count(&picture, &mut newcomer)?;
    replacement.check(session, &mut newcomer)?;
    let will_restart = replacement.confirm(session, &picture)?;
    let (copied, picture) = Operation::run(session, RUN_AGAIN, |operation| {
        // A primary that has taken over has its shard's functions.
        let has_functions = plan != Plan::Primary || !new.slots.is_empty();
        let mut copied = newcomer.copy_from(operation, model, has_functions, &options.copy)?;
        copied.compare(session, &Member { is_replica: has_functions, ..new.clone() }, model);
        let picture = replacement.give_role(operation, &mut newcomer, &picture)?;
        replacement.remove_old(operation, &picture, will_restart)?;
        if plan != Plan::Primary || !new.slots.is_empty() {
            operation.advise(format!("repair that; {} has been replaced", old.name()));
            verify::writable(operation, &picture, primary)?;
        }
        Ok((copied, picture))
    })?;
    session.show.say(leave::farewell(session, &picture, old));
    let replica_of = (primary.id != new.id).then_some(primary);
    let role =
        replica_of.map_or("a primary".to_owned(), |it| format!("a replica of {}", it.name()));
    session.show.say(show::good(&format!("{address} has replaced {} and is {role}", old.name())));
    session.show.result(&Replaced {
        node: address.to_string(),
        id: new.id.to_string(),
        replica_of: replica_of.map(|primary| primary.id.to_string()),
        instead_of: old.name(),
        copied,
    })
}

/// The topology, and the name of the old node. After an interruption the old node may be dead or
/// reset, and the new one in the cluster; or only the old one may still know the others.
fn fetch_topology(
    session: &Session,
    words: &[String],
    new: &Address,
) -> Result<(Picture, String), ToolError> {
    let name = words.last().cloned().unwrap_or_default();
    let is_cluster = |picture: &Picture| picture.everybody().count() > 1;
    let mut picture = match session.survey_for(words) {
        Ok((picture, _)) if is_cluster(&picture) => picture,
        first => match session.survey(Some(new)) {
            Ok(picture) if is_cluster(&picture) => picture,
            _ => first?.0,
        },
    };
    // A node that has just died, or a failover that has just happened, takes a moment to show.
    let is_settled = |picture: &Picture| {
        let mut owners = picture.silent.iter().filter(|silent| !silent.seen.slots.is_empty());
        picture.agrees() && owners.all(|one| one.refused || !picture.is_reached(one.seen.id))
    };
    if !is_settled(&picture) {
        picture = survey::settled(&picture.nodes[0].me.address, &session.login, is_settled)?;
    }
    if let (Err(_), Ok(address)) = (picture.find(&name), name.parse::<Address>()) {
        let forgotten = ask(session, &address).filter(|old| {
            let knows_cluster = old.others.iter().any(|other| picture.node(other.id).is_some());
            knows_cluster && picture.member(old.me.id).is_none() && old.me.slots.is_empty()
        });
        picture.nodes.extend(forgotten);
    }
    Ok((picture, name))
}

/// The view of the node at `address`, if one answers there.
fn ask(session: &Session, address: &Address) -> Option<Node> {
    survey::ask(&mut Link::open(address, &session.login, survey::REPLY_TIMEOUT).ok()?).ok()
}

/// The old node; `None` if it has left and the new one is in the cluster. The new node may have the
/// old one's address.
fn find_old<'a>(
    picture: &'a Picture,
    name: &str,
    new: &Member,
) -> Result<Option<&'a Member>, ToolError> {
    let mut others = picture.clone();
    others.nodes.retain(|node| node.me.id != new.id);
    others.silent.retain(|silent| silent.seen.id != new.id);
    let is_ambiguous = others.everybody().any(|member| member.id.to_string().starts_with(name));
    match others.find(name) {
        Ok(old) => Ok(picture.member(old.id)),
        Err(_) if picture.find(name).is_ok_and(|found| found.id == new.id) => {
            Err(ToolError::Usage(format!("{name} is the new node; name the old one by its ID")))
        }
        Err(_) if picture.node(new.id).is_some() && !is_ambiguous => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reports a replacement that an earlier run has completed.
fn confirm_done(
    session: &Session,
    picture: &Picture,
    old: &str,
    new: &Member,
) -> Result<(), ToolError> {
    Operation::run(session, RUN_AGAIN, |operation| {
        let Some(primary) = picture.primary_of(new.id) else { return Ok(()) };
        if new.is_replica {
            sync::wait_for_sync(operation, new, primary)?;
        }
        if primary.slots.is_empty() {
            Ok(())
        } else {
            verify::writable(operation, picture, primary)
        }
    })?;
    let text = format!("nothing to do: {} is in the cluster, and {old} is not", new.address);
    session.show.say(show::good(&text));
    session.show.result(&Replaced {
        node: new.address.to_string(),
        id: new.id.to_string(),
        replica_of: new.primary.map(|id| id.to_string()),
        instead_of: old.to_owned(),
        copied: Copied::default(),
    })
}

/// Finds out what the topology does not say about a dead primary.
fn gather<'a>(
    session: &Session,
    picture: &'a Picture,
    old: &Member,
    new: &Member,
    options: &Options,
) -> Result<Facts<'a>, ToolError> {
    let mut facts = Facts::default();
    if old.is_replica || picture.node(old.id).is_some() {
        return Ok(facts);
    }
    if !old.slots.is_empty() {
        facts.best_replica = failover::best_replica(session, picture, old).ok();
    } else if let Some(name) = &options.replica_of {
        facts.successor = Some(picture.find(name)?);
    } else {
        let (mut shard, mut promoted) = (Vec::new(), Vec::new());
        for primary in picture.primaries() {
            let mut link = session.link(&primary.address)?;
            let shards = status::query(&mut link, "CLUSTER SHARDS");
            shard.extend(shards.iter().flat_map(|shards| shard_of(shards, old.id)));
            if Info::read(&mut link)?.number("second_repl_offset") > 0 {
                promoted.push(primary.id);
            }
        }
        facts.successor = plan::successor(picture, new, &shard, &promoted);
    }
    Ok(facts)
}

/// The nodes that a reply to CLUSTER SHARDS lists in the shard of `id`.
fn shard_of(shards: &Value, id: NodeId) -> Vec<NodeId> {
    let members = |shard: &Value| -> Option<Vec<NodeId>> {
        let nodes = status::field(shard, "nodes")?.items()?.iter();
        nodes.map(|node| status::lossy(status::field(node, "id")?).parse().ok()).collect()
    };
    let mut shards = shards.items().unwrap_or_default().iter().filter_map(members);
    shards.find(|members| members.contains(&id)).unwrap_or_default()
}

impl Replacement<'_> {
    /// Brings the new node into the cluster in its final role. Returns the new topology.
    fn give_role(
        &self,
        operation: &Operation<'_>,
        newcomer: &mut Newcomer,
        picture: &Picture,
    ) -> Result<Picture, ToolError> {
        let (old, new, primary) = (self.old, self.new, self.primary);
        let mut picture = picture.clone();
        // Peers may have forgotten an old node without slots already, so it takes no part.
        let is_leaving = old.slots.is_empty();
        let position = picture.nodes.iter().position(|node| is_leaving && node.me.id == old.id);
        let leaving = position.map(|position| picture.nodes.remove(position));
        if let Plan::Promote(replica) = self.plan {
            // The old node may have come back while the user read the question.
            if old.has_address()
                && ask(operation.session, &old.address).is_some_and(|it| it.me.id == old.id)
            {
                return Err(ToolError::Unsound(format!("{} answers again", old.address)));
            }
            picture = failover::promote(operation, &picture, replica, old, Mode::Force)?;
            // A Redis replica syncs with whatever node answers at its primary's address.
            let keys = Info::read(&mut operation.session.link(&replica.address)?)?.keys();
            if keys == 0 && self.before.persistent_keys() > 0 {
                let what = format!("{} has lost its keys during the failover", replica.address);
                return Err(ToolError::Failed(what));
            }
        }
        picture = newcomer.join(operation, &picture)?;
        newcomer::wait_until_up(operation, new, self.model)?;
        let is_promoted =
            |picture: &Picture| picture.node(new.id).is_some_and(|node| !node.me.slots.is_empty());
        if self.plan == Plan::Failover && new.is_replica {
            // The failover of an interrupted run may still complete.
            picture = survey::settled(&new.address, &operation.session.login, is_promoted)?;
        }
        if self.plan == Plan::Failover && !is_promoted(&picture) {
            picture = sync::attach(operation, &picture, new, old)?;
            verify::replica(operation, old, new, self.baseline)?;
            membership::wait_for_member(operation, old, new)?;
            picture = failover::promote(operation, &picture, new, old, Mode::Coordinated)?;
        } else if primary.id != new.id {
            let current = picture.member(new.id).unwrap_or(new);
            picture = sync::attach(operation, &picture, current, primary)?;
            verify::replica(operation, primary, new, self.baseline)?;
        }
        // After a failover the other replicas switch by themselves, but not always at once.
        let is_in_shard = |me: &&Member| {
            me.id != old.id && me.primary.is_some_and(|id| id == old.id || id == primary.id)
        };
        let replicas = picture.nodes.iter().map(|node| &node.me).filter(is_in_shard);
        for replica in replicas.filter(|_| old.is_primary() || primary.id == new.id) {
            sync::replicate(operation, replica, primary)?;
            sync::wait_for_sync(operation, replica, primary)?;
        }
        picture.silent.retain(|silent| silent.seen.id != old.id);
        picture.nodes.extend(leaving);
        Ok(picture)
    }

    /// Removes the old node. It keeps its data until the shard no longer relies on it.
    fn remove_old(
        &self,
        operation: &Operation<'_>,
        picture: &Picture,
        may_restart: bool,
    ) -> Result<(), ToolError> {
        let (old, new, primary) = (self.old, self.new, self.primary);
        let mut is_restarted = false;
        if picture.node(old.id).is_some() {
            membership::wait_for_member(operation, primary, new)?;
            if primary.id == new.id && (self.plan == Plan::Failover || old.is_replica) {
                let counts_evictions =
                    self.plan == Plan::Failover && !verify::is_full_cache(&self.before);
                let baseline = counts_evictions.then_some(self.baseline);
                verify::successor(operation, new, old, baseline)?;
            }
        } else if primary.id != new.id {
            is_restarted = membership::restart_if_stuck(operation, picture, primary, may_restart)?;
        }
        leave::forget(operation, picture, old)?;
        if is_restarted {
            membership::wait_for_guarantee(operation, primary, old)?;
        }
        membership::wait_for_member(operation, primary, new)?;
        membership::wait_for_removal(operation, primary, old)?;
        leave::reset(operation, picture, old)
    }
}
