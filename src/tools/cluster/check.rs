//! `info` and `check`: the cluster's nodes, and its problems.

use serde::Serialize;

use super::health::placement;
use super::health::{self, Finding, drift, sharding, stranded};
use super::incompatible::{self, Report};
use super::status::{self, Statuses};
use super::{Session, show};
use crate::base::{NodeId, Slot};
use crate::tools::client::{Address, Info, Member, ToolError, Topology, ranges};

#[derive(clap::Args)]
pub(super) struct Options {
    /// Any node of the cluster, as HOST:PORT.
    node: Option<Address>,
}

/// A node, as `info` shows it.
#[derive(Serialize)]
struct Line {
    node: String,
    id: String,
    role: &'static str,
    primary: Option<String>,
    slots: String,
    slot_count: usize,
    keys: u64,
    memory_bytes: u64,
    version: String,
    /// Why the node did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    trouble: Option<String>,
    /// A replica's link: `up`, `syncing`, `down`, or `never-synced` if it has no copy.
    link: Option<&'static str>,
    /// How far a replica whose link is up is behind its primary.
    lag_bytes: Option<u64>,
    /// The state of the guarantee (INFO `shard_promise`), if `min-replicas-to-ack` is set.
    shard_promise: Option<String>,
    /// The atomic slot migrations that the node is sending.
    migrations: Option<usize>,
}

/// Shows the shards and their nodes, followed by the findings of `check`.
///
/// # Errors
/// If the entry node does not answer. Other nodes are shown as down.
pub(super) fn info(session: &Session, options: &Options) -> Result<(), ToolError> {
    let topology = session.fetch_topology(options.node.as_ref())?;
    let mut statuses = status::fetch_all(&topology, &session.login);
    let members = in_shard_order(&topology).into_iter();
    let lines: Vec<Line> = members.map(|member| describe(&topology, &statuses, member)).collect();
    let head = ["node", "role", "keys", "memory", "id", "version", "replication", "slots"];
    session.show.say(show::table(&head, lines.iter().map(row)));
    let primaries = || lines.iter().filter(|line| line.role == PRIMARY);
    let keys = primaries().map(|line| line.keys).fold(0, u64::saturating_add);
    let shards = primaries().filter(|line| line.slot_count > 0).count();
    let covered = Slot::COUNT - topology.uncovered().len();
    let nodes = lines.len();
    session.show.say(format!(
        "{keys} keys in {shards} shards of {nodes} nodes; {covered} of {} slots have an owner",
        Slot::COUNT
    ));
    if !session.show.json {
        let mut findings = find_problems(session, &topology, &mut statuses);
        findings.extend(examine_requests(session, &topology, &statuses).0);
        for finding in findings {
            session.show.say(headline(&finding));
        }
    }
    session.show.result(&lines)
}

const PRIMARY: &str = "primary";

/// Each primary followed by its replicas, by first slot; then replicas without a known primary.
fn in_shard_order(topology: &Topology) -> Vec<&Member> {
    let mut members: Vec<&Member> = topology.all_members().collect();
    members.sort_by_cached_key(|member| {
        let primary = topology.primary_of(member.id).filter(|primary| primary.is_primary());
        let slot = primary.and_then(|primary| primary.slots.iter().next());
        let shard = primary.map(|primary| (primary.address.clone(), primary.id));
        (primary.is_none(), slot.is_none(), slot, shard, member.is_replica)
    });
    members
}

fn describe(topology: &Topology, statuses: &Statuses, member: &Member) -> Line {
    let info_of = |id: NodeId| statuses.get(&id)?.info.as_ref().ok();
    let status = statuses.get(&member.id);
    let info = info_of(member.id);
    let silence = topology.silent(member.id).map(|silent| silent.why.to_string());
    let replica = info.filter(|_| member.is_replica);
    let lag = |own: &Info| Some(info_of(member.primary?)?.offset().saturating_sub(own.offset()));
    let promise = info.map(|info| info.text("shard_promise").to_owned());
    Line {
        node: member.address.to_string(),
        id: member.id.to_string(),
        role: if member.is_primary() { PRIMARY } else { "replica" },
        primary: member.primary.map(|primary| topology.name(primary)),
        slots: ranges::show(&member.slots),
        slot_count: member.slots.len(),
        keys: info.map_or(0, Info::keys),
        memory_bytes: info.map_or(0, |info| info.number("used_memory")),
        version: info.map(|info| <[&str; 2]>::from(info.product()).join(" ")).unwrap_or_default(),
        trouble: silence.or_else(|| Some(status?.info.as_ref().err()?.to_string())),
        link: replica.map(|info| match () {
            () if info.is_linked() => "up",
            () if info.is_loading() || info.number("master_sync_in_progress") == 1 => "syncing",
            () if info.has_copy() => "down",
            () => "never-synced",
        }),
        lag_bytes: replica.filter(|info| info.is_linked()).and_then(lag),
        shard_promise: promise.filter(|promise| !promise.is_empty()),
        migrations: status.and_then(|status| status.migrations.as_ref().ok()).map(Vec::len),
    }
}

/// The state of the durability guarantee, from the value of `shard_promise`.
pub(super) fn guarantee(promise: &str) -> &str {
    match promise {
        "kept" => "active",
        "acknowledged" => "inactive",
        "waiting" => "waiting for shard votes",
        other => other,
    }
}

fn row(line: &Line) -> Vec<String> {
    let indent = if line.role == PRIMARY { "" } else { "  " };
    let known = |text: String| if line.trouble.is_some() { String::new() } else { text };
    let down = line.trouble.as_ref().map(|why| format!("down: {why}"));
    let replication = match (line.link, line.lag_bytes, &line.shard_promise) {
        (Some(link), Some(lag), _) => format!("{link}, lag {}", show::bytes(lag)),
        (Some(link), None, _) => link.to_owned(),
        (None, _, Some(promise)) => format!("durability guarantee {}", guarantee(promise)),
        (None, _, None) => String::new(),
    };
    vec![
        format!("{indent}{}", line.node),
        line.role.to_owned(),
        known(line.keys.to_string()),
        known(show::bytes(line.memory_bytes)),
        line.id[..8].to_owned(),
        down.unwrap_or_else(|| line.version.clone()),
        replication,
        if line.role == PRIMARY { line.slots.clone() } else { String::new() },
    ]
}

fn headline(finding: &Finding) -> String {
    if finding.is_error { show::bad(&finding.what) } else { show::warning(&finding.what) }
}

/// Prints findings with their remedies.
pub(super) fn report(session: &Session, findings: &[Finding]) {
    for finding in findings {
        session.show.say(headline(finding));
        session.show.say(format!("      {}", finding.remedy));
    }
}

/// Reads the status of all nodes, and returns it with all findings.
pub(super) fn diagnose(session: &Session, topology: &Topology) -> (Vec<Finding>, Statuses) {
    let mut statuses = status::fetch_all(topology, &session.login);
    (find_problems(session, topology, &mut statuses), statuses)
}

fn find_problems(session: &Session, topology: &Topology, statuses: &mut Statuses) -> Vec<Finding> {
    status::settle(topology, &session.login, statuses);
    let mut findings = health::examine_all(topology, statuses);
    findings.extend(stranded::find(topology, statuses, &session.login));
    findings.sort_by_key(|finding| !finding.is_error);
    findings
}

/// The findings and the notes about requests that several shards refuse.
fn examine_requests(
    session: &Session,
    topology: &Topology,
    statuses: &Statuses,
) -> (Vec<Finding>, Vec<String>) {
    let info = |member: &Member| Some((member.name(), statuses.get(&member.id)?.info()?));
    let infos: Vec<_> = topology.all_members().filter_map(info).collect();
    let report = match infos.iter().any(|(_, info)| incompatible::has_requests(info)) {
        true => incompatible::gather(topology, &session.login),
        false => Report::default(),
    };
    (sharding::examine(&report, &infos), sharding::notes(&report))
}

/// Reports the cluster's problems.
///
/// # Errors
/// [`ToolError::Unhealthy`] if one of them is an error.
pub(super) fn check(session: &Session, options: &Options) -> Result<(), ToolError> {
    let topology = session.fetch_topology(options.node.as_ref())?;
    let (mut findings, statuses) = diagnose(session, &topology);
    let (refusals, mut notes) = examine_requests(session, &topology, &statuses);
    findings.extend(refusals);
    report(session, &findings);
    let nodes =
        topology.nodes.iter().filter_map(|node| Some((&node.me, statuses.get(&node.me.id)?)));
    notes.extend(drift::mixed_products(&nodes.collect::<Vec<_>>()));
    notes.extend(placement::notes(
        statuses.values().filter_map(|it| it.info()).map(|it| (it, !it.is_replica())),
    ));
    for note in notes {
        session.show.say(format!("[NOTE] {note}"));
    }
    if topology.agrees() {
        let nodes = if topology.silent.is_empty() { "nodes" } else { "nodes that answer" };
        session.show.say(show::good(&format!("All {nodes} agree about slots configuration.")));
    }
    if topology.uncovered().is_empty()
        && topology.silent.iter().all(|one| one.seen.slots.is_empty())
    {
        session.show.say(show::good(&format!("All {} slots covered.", Slot::COUNT)));
    }
    session.show.result(&findings)?;
    match findings.iter().filter(|finding| finding.is_error).count() {
        0 => Ok(()),
        1 => Err(ToolError::Unhealthy("the check found 1 error".to_owned())),
        count => Err(ToolError::Unhealthy(format!("the check found {count} errors"))),
    }
}
