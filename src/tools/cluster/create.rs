//! `create`: a cluster of empty nodes.

use std::time::Instant;

use serde::Serialize;

use super::layout::{self, Place};
use super::operation::{Operation, RUN_AGAIN};
use super::settings::{self, ACKS, SINGLE_SHARD, Settings};
use super::{Session, databases, new_node, show, sync};
use crate::base::SlotSet;
use crate::base::error::with_causes;
use crate::cluster::survival::ShardQuorum;
use crate::tools::client::{
    Address, Health, Info, Member, Node, ToolError, Topology, discovery, ranges, split_args,
};

#[derive(clap::Args)]
pub(super) struct Options {
    /// The nodes, as HOST:PORT; they must be empty and in no cluster, unless the same command was
    /// interrupted.
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<Address>,
    /// Replicas of each primary, on other machines and in other zones where possible.
    #[arg(long, short = 'r', alias = "cluster-replicas", default_value_t = 0)]
    replicas: usize,
}

/// A node as it is before there is a cluster.
struct Candidate {
    me: Member,
    /// The other lines of its CLUSTER NODES.
    others: Vec<Member>,
    keys: u64,
    /// It sees its cluster as up, and is in sync if it is a replica.
    is_up: bool,
    place: Place,
    /// The settings that the plan depends on, unless the node refuses CONFIG GET.
    settings: Option<Settings>,
    /// `min-replicas-to-ack`, if it is known.
    acks: Option<usize>,
}

/// One shard of the plan.
#[derive(Serialize)]
struct Planned {
    primary: String,
    replicas: Vec<String>,
    slots: String,
    #[serde(skip)]
    nodes: Vec<usize>,
    #[serde(skip)]
    owns: SlotSet,
}

/// Creates the cluster or completes an interrupted creation, and waits until the cluster works.
///
/// # Errors
/// If a node is not suitable, or refuses.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let mut addresses = options.nodes.clone();
    addresses.sort();
    if let Some([twice, _]) = addresses.array_windows().find(|[one, next]| one == next) {
        return Err(ToolError::Usage(format!("{twice} is named twice")));
    }
    let candidates = suitable_nodes(session, options)?;
    for (index, one) in candidates.iter().enumerate() {
        if let Some(same) = candidates[..index].iter().find(|other| other.me.id == one.me.id) {
            let one = &one.me.address;
            let same = &same.me.address;
            return Err(ToolError::Usage(format!("{same} and {one} have the same node ID")));
        }
    }
    let plan = plan(&candidates, options.replicas)?;
    for (replica, primary) in replicas(&candidates, &plan) {
        let mut link = session.link(&replica.address)?;
        sync::check_credentials(&mut link, primary)?;
        databases::check_serves_as_many(session, &mut link, primary)?;
    }
    print_plan(session, &candidates, &plan);
    warn_of_unequal_databases(&candidates);
    session.show.confirm("Create this cluster?")?;
    Operation::run(session, RUN_AGAIN, |operation| {
        let topology = join(operation, &candidates, &plan)?;
        let replicas = replicas(&candidates, &plan);
        for (replica, primary) in &replicas {
            sync::replicate(operation, replica, primary)?;
        }
        for (replica, primary) in &replicas {
            sync::wait_for_sync(operation, replica, primary)?;
            sync::wait_for_role(operation, &topology, replica, primary)?;
        }
        wait_until_up(operation, &topology)
    })?;
    session.show.say(show::good(&format!(
        "the cluster is up: redis-cli -c -h {} -p {}{}",
        candidates[0].me.address.host,
        candidates[0].me.address.port,
        if session.login.tls.is_some() { " --tls" } else { "" }
    )));
    session.show.result(&plan)
}

/// Examines all nodes. The error names every node that is not suitable, and has the exit code for
/// the first.
fn suitable_nodes(session: &Session, options: &Options) -> Result<Vec<Candidate>, ToolError> {
    let mut candidates = Vec::new();
    let mut errors = Vec::new();
    for result in discovery::in_parallel(&options.nodes, |address| examine(session, address)) {
        match result {
            Ok(candidate) => candidates.push(candidate),
            Err(error) => errors.push(error),
        }
    }
    let plan = plan(&candidates, options.replicas).ok().filter(|_| errors.is_empty());
    let progress = plan.map_or(Progress::None, |plan| progress(&candidates, &plan));
    if progress == Progress::Complete {
        let entry = &candidates[0].me.address;
        return Err(ToolError::Failed(format!(
            "{entry} is part of a cluster already: these nodes form the planned cluster, and it \
             is up. Only if you want to create it again, run CLUSTER RESET on each node"
        )));
    }
    errors.extend(candidates.iter().filter_map(|node| {
        let is_fresh = node.others.is_empty() && node.me.slots.is_empty();
        // Clients may write as soon as the primaries have met.
        let has_role = node.me.primary.is_some() || !node.me.slots.is_empty();
        let has_joined = has_role && !node.others.is_empty();
        if progress == Progress::Unfinished && (node.keys == 0 || has_joined) {
            return None;
        }
        new_node::refusal(&node.me.address, !is_fresh, node.keys)
    }));
    let error = errors.into_iter().reduce(|all, next| all.after(with_causes(&next)));
    error.map_or(Ok(candidates), Err)
}

/// How far an earlier run has come with the plan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The nodes have taken none of its steps, or have taken other steps.
    None,
    Unfinished,
    Complete,
}

fn progress(candidates: &[Candidate], plan: &[Planned]) -> Progress {
    let is_candidate = |seen: &Member| candidates.iter().any(|node| node.me.id == seen.id);
    let mut is_complete = true;
    for shard in plan {
        let primary = candidates[shard.nodes[0]].me.id;
        for Candidate { me, others, is_up, .. } in shard.nodes.iter().map(|node| &candidates[*node])
        {
            let has_role = match me.id == primary {
                true => me.slots == shard.owns,
                false => me.primary == Some(primary),
            };
            let has_no_role = me.is_primary() && me.slots.is_empty();
            let mut peers = others.iter().filter(|seen| seen.health != Health::Handshake);
            let linked = peers.clone().filter(|seen| seen.connected).count();
            if !((has_role || has_no_role) && peers.all(is_candidate)) {
                return Progress::None;
            }
            is_complete &= has_role && *is_up && linked + 1 == candidates.len();
        }
    }
    // The first step assigns the slots of the first shard.
    match plan.first().is_some_and(|it| candidates[it.nodes[0]].me.slots == it.owns) {
        false => Progress::None,
        true if is_complete => Progress::Complete,
        true => Progress::Unfinished,
    }
}

fn examine(session: &Session, address: &Address) -> Result<Candidate, ToolError> {
    const ZONE: &str = "availability-zone";
    let mut link = session.link_soon(address)?;
    let (Node { me, others }, info) = new_node::inspect(&mut link)?;
    let settings = Settings::read(&mut link, &[ZONE, SINGLE_SHARD, ACKS, databases::SETTING]).ok();
    let acks = settings::acks(settings.as_ref(), Some(&info));
    let zone = settings.as_ref().and_then(|it| it.get(ZONE));
    let zone = zone.unwrap_or(info.text("availability_zone")).to_owned();
    let place = Place { zone, host: address.host.clone() };
    let is_up = info.text("cluster_state") == "ok" && (!info.is_replica() || info.is_linked());
    Ok(Candidate { me, others, keys: info.keys(), is_up, place, settings, acks })
}

fn plan(candidates: &[Candidate], replicas: usize) -> Result<Vec<Planned>, ToolError> {
    let places: Vec<Place> = candidates.iter().map(|node| node.place.clone()).collect();
    let shards = layout::shards(&places, replicas);
    check_declaration(candidates, shards.len())?;
    if shards.len() < 3 {
        check_few_shards(candidates, &shards, replicas)?;
    }
    let name = |node: &usize| candidates[*node].me.address.to_string();
    let slots = layout::slots(shards.len());
    let planned = shards.into_iter().zip(slots).map(|(nodes, owns)| Planned {
        primary: name(&nodes[0]),
        replicas: nodes[1..].iter().map(name).collect(),
        slots: ranges::show(&owns),
        nodes,
        owns,
    });
    Ok(planned.collect())
}

/// Checks that `cluster-single-shard` is set on no node, or on all nodes of the only shard.
fn check_declaration(candidates: &[Candidate], shards: usize) -> Result<(), ToolError> {
    let with_setting = |is_on: bool| {
        let has_it = |it: &Settings| it.is_on(SINGLE_SHARD) == is_on;
        candidates.iter().find(|node| node.settings.as_ref().is_some_and(has_it))
    };
    let Some(declaring) = with_setting(true) else { return Ok(()) };
    let problem = match with_setting(false) {
        Some(other) => format!("but {} does not: set it on all nodes or none", other.me.address),
        None if shards == 1 => return Ok(()),
        None => format!("so all nodes form one shard: use --replicas {}", candidates.len() - 1),
    };
    Err(ToolError::Usage(format!("{} has {SINGLE_SHARD}, {problem}", declaring.me.address)))
}

/// Checks that each shard can fail over without the others.
fn check_few_shards(
    candidates: &[Candidate],
    shards: &[Vec<usize>],
    replicas: usize,
) -> Result<(), ToolError> {
    let obstacle = candidates.iter().enumerate().find_map(|(index, node)| {
        let size = shards.iter().find(|shard| shard.contains(&index)).map_or(0, Vec::len);
        Some((&node.me.address, obstacle_to_shard_votes(node.acks?, size)?))
    });
    let Some((node, obstacle)) = obstacle else { return Ok(()) };
    let needed = replicas.saturating_add(1).saturating_mul(3);
    Err(ToolError::Usage(format!(
        "a cluster needs three primaries, so that two can agree that one is lost: with {replicas} \
         replicas of each that makes {needed} nodes or more, not {}. Fewer shards must fail over \
         by their own votes, but {node} {obstacle}",
        candidates.len()
    )))
}

/// Why a node's shard could not accept writes after losing its primary, as text that follows the
/// node's name.
fn obstacle_to_shard_votes(acks: usize, members: usize) -> Option<String> {
    if acks == 0 {
        return Some(format!("lacks {ACKS}"));
    }
    let needed = ShardQuorum { members, acks }.to_survive_a_loss();
    (members < needed)
        .then(|| format!("has {ACKS} {acks}, so its shard needs {needed} nodes, not {members}"))
}

fn print_plan(session: &Session, candidates: &[Candidate], plan: &[Planned]) {
    let row = |shard: &Planned| {
        vec![shard.slots.clone(), shard.primary.clone(), shard.replicas.join(", ")]
    };
    session.show.say(show::table(&["slots", "primary", "replicas"], plan.iter().map(row)));
    let place = |node: &usize| &candidates[*node].place;
    let crowded = plan.iter().find(|shard| {
        let primary = place(&shard.nodes[0]);
        shard.nodes.len() > 1
            && shard.nodes[1..].iter().all(|node| place(node).host == primary.host)
    });
    if let Some(shard) = crowded {
        let what = format!("{} and its replicas are on one machine", shard.primary);
        session.show.say(show::warning(&what));
    }
}

fn warn_of_unequal_databases(candidates: &[Candidate]) {
    let counts = candidates.iter().filter_map(|node| {
        Some((databases::configured(node.settings.as_ref()?).unwrap_or(1), &node.me.address))
    });
    let ends = counts.clone().min_by_key(|it| it.0).zip(counts.max_by_key(|it| it.0));
    if let Some((fewest, most)) = ends.filter(|(fewest, most)| fewest.0 < most.0) {
        show::notice(&show::warning(&format!(
            "{} is {} on {}, but {} on {}: unless all nodes have the same value, only some slots \
             work in the higher databases",
            databases::SETTING,
            most.0,
            most.1,
            fewest.0,
            fewest.1
        )));
    }
}

/// Each planned replica with its primary.
fn replicas<'a>(candidates: &'a [Candidate], plan: &[Planned]) -> Vec<(&'a Member, &'a Member)> {
    let pairs = plan.iter().flat_map(|shard| {
        let primary = &candidates[shard.nodes[0]].me;
        shard.nodes[1..].iter().map(move |node| (&candidates[*node].me, primary))
    });
    pairs.collect()
}

/// Assigns the slots, introduces all nodes to the first, and waits until all know each other.
fn join(
    operation: &Operation<'_>,
    candidates: &[Candidate],
    plan: &[Planned],
) -> Result<Topology, ToolError> {
    let session = operation.session;
    for shard in plan.iter().filter(|shard| candidates[shard.nodes[0]].me.slots.is_empty()) {
        let mut link = session.link(&candidates[shard.nodes[0]].me.address)?;
        let mut command = split_args("CLUSTER ADDSLOTSRANGE");
        command.extend(ranges::to_args(&shard.owns));
        link.ask(&command)?;
        operation.record(format!("assigned slots {} to {}", shard.slots, shard.primary));
    }
    for (index, node) in candidates.iter().enumerate() {
        // Distinct config epochs avoid collisions. A node that was in a cluster before refuses,
        // because it already has an epoch.
        let epoch = (index + 1).to_string();
        session.link(&node.me.address)?.call(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch])?;
    }
    operation.record("started introducing the nodes to each other".to_owned());
    let mut secret = new_node::SecretCheck::start(session, &candidates[0].me.address);
    for node in &candidates[1..] {
        new_node::meet(&mut session.link(&node.me.address)?, &candidates[0].me)?;
    }
    let nodes = candidates.iter().map(|node| Node { me: node.me.clone(), others: Vec::new() });
    let all = Topology { nodes: nodes.collect(), silent: Vec::new() };
    let mut met_at = Instant::now();
    operation.wait_for_views(&all, "all nodes to know each other", |topology| {
        secret.warn_of_refusals();
        // Repeat MEET, because the nodes do not retry a handshake that has timed out.
        if met_at.elapsed() >= new_node::MEET_AGAIN_AFTER
            && let Some(first) = topology.node(candidates[0].me.id)
        {
            met_at = Instant::now();
            let is_linked = |node: &Node| node.sees(first.me.id) && first.sees(node.me.id);
            for node in topology.nodes.iter().filter(|node| !is_linked(node)) {
                let link = session.link(&node.me.address);
                // Ignore errors: the next poll shows the outcome.
                drop(link.and_then(|mut link| new_node::meet(&mut link, &first.me)));
            }
        }
        topology.nodes.iter().find_map(|node| {
            candidates.iter().find_map(|other| new_node::missing_link(node, &other.me))
        })
    })
}

/// Waits until all nodes agree on the slots and see the cluster as up.
fn wait_until_up(operation: &Operation<'_>, topology: &Topology) -> Result<(), ToolError> {
    let obstacle = |node: &Node| {
        let address = &node.me.address;
        match Info::fetch(address, &operation.session.login) {
            Ok(info) if info.text("cluster_state") == "ok" => None,
            Ok(_) => Some(format!("cluster_state is not ok on {address}")),
            Err(why) => Some(format!("{address} does not answer: {why}")),
        }
    };
    let up = operation.wait_for_views(topology, "all nodes to be up", |topology| {
        match topology.agrees() {
            true => topology.nodes.iter().find_map(obstacle),
            false => Some("they disagree about the owners of slots".to_owned()),
        }
    });
    up.map(drop)
}
