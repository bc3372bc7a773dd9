//! `failover`: promotes a replica in place of its primary.

use std::time::{Duration, Instant};

use serde::Serialize;

use super::operation::Operation;
use super::outlook::Outlook;
use super::settings::{PAUSED, Settings};
use super::status::{self, Statuses};
use super::{Session, databases, promotion, show, sync};
use crate::tools::client::{Info, Member, Node, ToolError, Topology, discovery, member};

#[derive(clap::Args)]
#[command(override_usage = "redpoll cluster failover [OPTIONS] [NODE] REPLICA")]
pub(super) struct Options {
    /// Any node of the cluster, as HOST:PORT, and the replica to promote (or a primary, to promote
    /// its most up-to-date replica) by address, ID or ID prefix. If that node is reachable,
    /// its address is the only argument needed.
    #[arg(required = true, num_args = 1..=2, value_names = ["NODE", "REPLICA"])]
    nodes: Vec<String>,
    /// The primary is down: elect the replica without it. Writes that the replica has not received
    /// are lost.
    ///
    /// The tool asks for confirmation, or needs --yes, if the replica has no copy of the data or
    /// was disconnected while its primary ran. The whole shard loses whatever that replica lacks.
    #[arg(long)]
    force: bool,
    /// Promote without an election, when most primaries are lost for good.
    ///
    /// The tool always asks you to confirm that the primary is gone, or needs --yes. As with
    /// --force, it also asks if the replica has no copy of the data or was disconnected while its
    /// primary ran.
    #[arg(long, conflicts_with = "force")]
    takeover: bool,
}

/// The variants of CLUSTER FAILOVER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The primary pauses writes until the replica has caught up.
    Coordinated,
    /// The other primaries, or else the members of its shard, elect the replica.
    Force,
    /// No other node is asked.
    Takeover,
    /// As `Force`, in a shard that has lost its quorum: acknowledged writes may be lost.
    GiveUpData,
}

/// A replica that has not been promoted after this time is asked again: servers abandon a manual
/// failover after five seconds.
const RETRY_INTERVAL: Duration = Duration::from_secs(7);

#[derive(Serialize)]
struct Promoted {
    node: String,
    id: String,
    instead_of: String,
}

/// Promotes a replica, and waits until all nodes know it as the owner of the slots.
///
/// # Errors
/// If there is no suitable replica, or it is not promoted.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let (topology, name) = session.topology_for(&options.nodes)?;
    let replica = match topology.find(&name)? {
        member if member.is_primary() => best_replica(session, &topology, member)?.0,
        replica => replica,
    };
    if let Some(silent) = topology.silent(replica.id) {
        return Err(ToolError::Failed(format!(
            "{} does not answer: {}",
            replica.name(),
            silent.why
        )));
    }
    let address = &replica.address;
    let primary = replica.primary.and_then(|id| topology.member(id)).ok_or_else(|| {
        ToolError::Unhealthy(format!(
            "{address} has no primary in the cluster that it could replace"
        ))
    })?;
    let old = primary.name();
    let mode = match (options.takeover, options.force) {
        (true, _) => Mode::Takeover,
        (_, true) => Mode::Force,
        _ => Mode::Coordinated,
    };
    match (mode, topology.silent(primary.id)) {
        (Mode::Coordinated, Some(silent)) => {
            return Err(ToolError::Unhealthy(match silent.why.is_refusal() {
                true => format!("{old} {}", silent.why),
                false => format!("{old} does not answer; --force promotes {address} without it"),
            }));
        }
        (Mode::Coordinated, None) => {
            let highest = databases::highest_reported(&mut session.link(&primary.address)?)?;
            databases::check_served(session, [replica], highest)?;
        }
        _ => promotion::check_quorum(session, &topology, replica)?,
    }
    if mode == Mode::Force {
        check_majority(&topology, &status::fetch_all(&topology, &session.login), primary)?;
    }
    if mode != Mode::Coordinated {
        confirm_data_loss(session, &topology, replica, primary)?;
    }
    if mode == Mode::Takeover {
        let question = format!("Is {old} gone for good? Otherwise both nodes would take writes.");
        session.show.confirm(&question)?;
    }
    let advice = "run `redpoll cluster info` to see which node is the primary now";
    Operation::run(session, advice, |it| promote(it, &topology, replica, primary, mode))?;
    session.show.say(show::good(&format!("{address} is now the primary in place of {old}")));
    if mode == Mode::Coordinated {
        warn_of_spreading(session, replica);
    }
    let node = address.to_string();
    let id = replica.id.to_string();
    session.show.result(&Promoted { node, id, instead_of: old })
}

/// Warns if the autopilot may move the role back. A user that may not read the settings gets no
/// warning.
fn warn_of_spreading(session: &Session, promoted: &Member) {
    let link = session.link(&promoted.address);
    let Ok(settings) = link.and_then(|mut link| Settings::read(&mut link, &["*"])) else { return };
    if spreads_primaries(&settings) {
        let has_node_majority = settings.deployment().needs_node_majority();
        let delay = if has_node_majority { "after five minutes" } else { "soon" };
        show::notice(&show::warning(&format!(
            "the autopilot may undo this failover {delay}, to spread the primaries. To prevent \
             that, set autopilot-paused yes"
        )));
    }
}

/// Whether a node's autopilot spreads several primaries over zones or hosts.
fn spreads_primaries(settings: &Settings) -> bool {
    settings.is_set("autopilot-seeds")
        && (settings.is_set("availability-zone") || settings.is_set("autopilot-host"))
        && settings.get("autopilot-shards").is_some_and(|shards| shards != "1")
        && !settings.is_on(PAUSED)
}

/// Asks before a forced promotion of a replica that has no copy, or that was disconnected
/// while its primary ran.
fn confirm_data_loss(
    session: &Session,
    topology: &Topology,
    replica: &Member,
    primary: &Member,
) -> Result<(), ToolError> {
    let old = primary.name();
    let problem = match Info::fetch(&replica.address, &session.login) {
        Err(why) => format!("may have no data, because it {why}"),
        Ok(info) if promotion::has_foreign_data(topology, replica, &info) => {
            format!(
                "has {} keys and has synced with another node at its primary's address",
                info.keys()
            )
        }
        Ok(info) if info.has_copy() && topology.node(primary.id).is_none() => {
            let Some(problem) = staleness(session, replica, primary, &info) else { return Ok(()) };
            problem
        }
        Ok(info) => match info.link_problem(&old) {
            Some(problem) => format!("has {} keys and {problem}", info.keys()),
            None => return Ok(()),
        },
    };
    let question = format!(
        "{} {problem}. All data that it lacks will be lost, on {old} too. Promote it anyway?",
        replica.address
    );
    if session.show.yes {
        session.show.say(show::warning(&format!("{} {problem}", replica.address)));
    }
    session.show.confirm(&question)
}

/// Describes a replica whose link broke well before its dead primary last answered on the bus.
pub(super) fn staleness(
    session: &Session,
    replica: &Member,
    primary: &Member,
    info: &Info,
) -> Option<String> {
    const TOLERATED_SECONDS: u64 = 3;
    let nodes = session.link(&replica.address).ok()?.text("CLUSTER NODES").ok()?;
    // Both times are from the replica's clock.
    let now = Some(info.number("server_time_usec") / 1_000_000).filter(|now| *now > 0)?;
    let lost_at = now.saturating_sub(info.number("master_link_down_since_seconds"));
    let seconds = (member::last_pong_millis(&nodes, primary.id)? / 1000).saturating_sub(lost_at);
    (seconds > TOLERATED_SECONDS).then(|| {
        format!("lost its replication link at least {seconds} s before {} failed", primary.name())
    })
}

/// # Errors
/// If too few nodes answer to elect a successor of `primary`.
pub(super) fn check_majority(
    topology: &Topology,
    statuses: &Statuses,
    primary: &Member,
) -> Result<(), ToolError> {
    let outlook = Outlook::or_by_primaries(topology, statuses);
    if outlook.can_elect(primary.id) {
        return Ok(());
    }
    let (live, all) = (outlook.cluster.live(), outlook.cluster.all());
    Err(ToolError::Unhealthy(format!(
        "only {} of {} primaries and {} of {} nodes answer, too few for an election: start some, \
         or promote the replica with `failover --takeover`",
        live.primaries, all.primaries, live.nodes, all.nodes
    )))
}

/// Promotes `replica`, and waits until all nodes know it. Returns the new topology.
///
/// # Errors
/// If the replica refuses, or is not promoted.
pub(super) fn promote(
    operation: &Operation<'_>,
    topology: &Topology,
    replica: &Member,
    primary: &Member,
    mode: Mode,
) -> Result<Topology, ToolError> {
    let session = operation.session;
    let address = &replica.address;
    let mut command = vec!["CLUSTER", "FAILOVER"];
    match mode {
        Mode::Coordinated => {
            sync::wait_for_sync(operation, replica, primary)?;
            // The primaries vote only for a node that they know as a replica.
            sync::wait_for_role(operation, topology, replica, primary)?;
        }
        Mode::Force => command.push("FORCE"),
        Mode::Takeover => command.push("TAKEOVER"),
        Mode::GiveUpData => command.push("GIVE-UP-DATA"),
    }
    operation.check_interrupt("the failover")?;
    let mut link = session.link(address)?;
    // Skip the command if an automatic failover has already promoted the replica.
    if discovery::ask(&mut link)?.me.is_replica {
        link.ask(&command)?;
        operation.record(format!("started a failover from {} to {address}", primary.name()));
    }
    let mut asked = Instant::now();
    let goal = format!("{address} to become the primary");
    let after = operation.wait_for_views(topology, &goal, |topology| {
        let me = &topology.node(replica.id)?.me;
        if other_successor(topology, replica, primary).is_some() {
            return None;
        }
        if me.is_replica {
            if asked.elapsed() > RETRY_INTERVAL && me.primary == Some(primary.id) {
                asked = Instant::now();
                // Ignore the reply: the next poll shows the outcome.
                drop(link.call(&command));
            }
            return Some(why_not_promoted(session, replica, primary));
        }
        let is_unaware = |node: &&Node| {
            node.view_of(replica.id).is_none_or(|seen| seen.is_replica || seen.slots != me.slots)
        };
        let unaware = topology.nodes.iter().find(is_unaware)?;
        Some(format!("{} does not list it as the owner of its slots", unaware.me.address))
    })?;
    match other_successor(&after, replica, primary) {
        Some(other) => Err(ToolError::Failed(format!(
            "{} has replaced {} instead of {address}",
            other.name(),
            primary.name()
        ))),
        None => Ok(after),
    }
}

/// The node that has taken the slots of `primary` in place of `replica`. A shard with
/// `min-replicas-to-ack` prefers its most up-to-date member.
fn other_successor<'a>(
    topology: &'a Topology,
    replica: &Member,
    primary: &Member,
) -> Option<&'a Member> {
    topology.primary_of(replica.id).filter(|it| {
        ![replica.id, primary.id].contains(&it.id)
            && !it.slots.intersection(&primary.slots).is_empty()
    })
}

fn why_not_promoted(session: &Session, replica: &Member, primary: &Member) -> String {
    let info = Info::fetch(&replica.address, &session.login).unwrap_or_default();
    match (info.text("shard_lacks"), info.link_problem(&primary.name())) {
        ("", None) => "it has not caught up with its primary, or has not won the election".into(),
        ("", Some(problem)) if info.text("shard_promise").is_empty() => {
            format!("it has not won the election, and {problem}")
        }
        ("", Some(problem)) => format!(
            "it has not won the election, and {problem}; if its shard's other members are lost, \
             send it CLUSTER FAILOVER GIVE-UP-DATA"
        ),
        (lacks, _) => format!(
            "its shard waits for votes ({lacks}); if those members are lost, send it CLUSTER \
             FAILOVER GIVE-UP-DATA"
        ),
    }
}

/// The most up-to-date replica of a primary, and whether it has a copy of the primary's data.
///
/// # Errors
/// If no replica answers.
pub(super) fn best_replica<'a>(
    session: &Session,
    topology: &'a Topology,
    primary: &Member,
) -> Result<(&'a Member, bool), ToolError> {
    let fetch = |node: &'a Member| (node, Info::fetch(&node.address, &session.login));
    let replicas = topology.replicas(primary.id).map(fetch);
    let replicas: Vec<_> = replicas.map(|(node, info)| (node, info.unwrap_or_default())).collect();
    let has_copy = |(replica, info): &(&Member, Info)| {
        info.is_replica()
            && promotion::has_copy(topology, replica, info)
            && !promotion::has_keys_of_another_shard(session, primary, (replica, info))
    };
    let best = replicas
        .iter()
        .max_by_key(|it| (has_copy(it), it.1.is_intact(), it.1.log_term(), it.1.offset()));
    let best = best.map(|best| match promotion::check_quorum(session, topology, best.0) {
        Ok(()) => (best.0, has_copy(best)),
        Err(_) => {
            let chosen = promotion::most_up_to_date(&replicas, has_copy).unwrap_or(best).0;
            (chosen, chosen.id != best.0.id || has_copy(best))
        }
    });
    best.ok_or_else(|| ToolError::Usage(format!("{} has no replica that answers", primary.name())))
}
