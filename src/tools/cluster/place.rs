//! `place`: makes a database whole or spread. `resize`, `restore` and `import` do that too.

use serde::Serialize;

use super::operation::{Operation, RUN_AGAIN};
use super::{Session, show};
use crate::base::{DatabaseSet, Slot};
use crate::cluster::placement::Record;
use crate::tools::client::{Address, Info, Link, Node, Poll, ToolError, Topology, discovery};

#[derive(clap::Args)]
#[command(override_usage = "redpoll cluster place [OPTIONS] [NODE] DATABASE whole|spread|auto")]
pub(super) struct Options {
    /// Any node of the cluster as HOST:PORT, unless -h or -p name it; then the database's number,
    /// and `whole`, `spread` or `auto`.
    #[arg(required = true, num_args = 2..=3, value_names = ["NODE", "DATABASE", "PLACEMENT"])]
    args: Vec<String>,
}

/// The result for `--json`.
#[derive(Serialize)]
struct Outcome {
    database: u8,
    placement: &'static str,
    declared: &'static str,
    moved: bool,
}

/// Declares a placement, and waits until its move has ended.
///
/// # Errors
/// If the cluster refuses, or aborts the move.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let (goal, others) = options.args.split_last().expect("it has two arguments or three");
    let goal = goal.to_ascii_lowercase();
    if !["whole", "spread", "auto"].contains(&goal.as_str()) {
        return Err(ToolError::Usage(format!(
            "the last argument must be whole, spread or auto, not {goal:?}"
        )));
    }
    let (entry, database) = session.entry_and(others)?;
    let invalid = |_| ToolError::Usage(format!("{database:?} is not a database's number"));
    let database: u8 = database.parse().map_err(invalid)?;
    let topology = session.fetch_topology(entry.as_ref())?;
    let before = newest(session, &topology).placement();
    if goal == "whole" && !before.is_whole(database) {
        warn_of_evictions(session, &topology, database);
    }
    let record = Operation::run(session, RUN_AGAIN, |it| place(it, &topology, database, &goal))?;
    let outcome = Outcome {
        database,
        placement: record.name(),
        declared: record.declared(),
        moved: record.is_whole != before.is_whole(database),
    };
    session.show.say(show::good(&format!("database {database} is {}", outcome.placement)));
    session.show.result(&outcome)
}

/// Says how much the home shard will evict for a gathering.
fn warn_of_evictions(session: &Session, topology: &Topology, database: u8) {
    let (mut arriving, mut free) = (0, u64::MAX);
    for primary in topology.primaries().filter(|it| !it.slots.is_empty()) {
        let Ok(info) = Info::fetch(&primary.address, &session.login) else { continue };
        if !primary.slots.contains(Slot::HOME) {
            arriving += info.count(&format!("dbstat_db{database}"), "used_memory");
        } else if info.number("maxmemory") > 0 && info.node_policy().starts_with("allkeys") {
            free = info.number("maxmemory").saturating_sub(info.number("used_memory"));
        }
    }
    if arriving <= free {
        return;
    }
    let (evicted, arriving) = (show::bytes(arriving - free), show::bytes(arriving));
    let text = format!("{arriving} move to the home shard, which evicts about {evicted} for them");
    show::notice(&show::warning(&text));
}

/// Declares a placement, and returns the database's record once all nodes that answer know it.
///
/// # Errors
/// If the cluster refuses, or aborts the move.
pub(super) fn place(
    operation: &Operation<'_>,
    topology: &Topology,
    database: u8,
    goal: &str,
) -> Result<Record, ToolError> {
    let session = operation.session;
    let version = declare(session, topology, database, goal)?;
    operation.record(format!("asked for database {database} to be {goal}"));
    let record = operation.wait(&format!("database {database} to move"), || {
        let infos = sections(session, topology);
        let version_of = |info: &Info| info.number("placement_version");
        let info = infos.iter().max_by_key(|it| version_of(it)).cloned().unwrap_or_default();
        let is_known = |it: &Info| version_of(it) == version_of(&info);
        if version_of(&info) >= version && !info.is_moving(database) && infos.iter().all(is_known) {
            return Ok(Poll::Done(
                info.placement().databases.remove(&database).unwrap_or_default(),
            ));
        }
        let progress = received_bytes(session, topology, database);
        Ok(Poll::Pending { progress, reason: "its move has not ended".to_owned() })
    })?;
    if goal == "auto" || goal == record.name() {
        return Ok(record);
    }
    let cause =
        record.failure.map_or("another command has placed it".to_owned(), |it| it.to_string());
    Err(ToolError::Failed(format!(
        "database {database} is still {}, because {cause}",
        record.name()
    )))
}

/// Sends CLUSTER PLACE, and returns a version that has its declaration or its move.
fn declare(
    session: &Session,
    topology: &Topology,
    database: u8,
    goal: &str,
) -> Result<u64, ToolError> {
    let home = topology.primaries().find(|it| it.slots.contains(Slot::HOME));
    let home =
        home.ok_or_else(|| ToolError::Unhealthy("no node that answers has slot 0".to_owned()))?;
    let mut link = session.link(&home.address)?;
    let version = |link: &mut Link| {
        let version = Info::parse(&link.text("INFO placement")?).reported("placement_version");
        let text = format!("{} does not run redpoll 0.8 or later", home.address);
        version.ok_or(ToolError::Failed(text))
    };
    version(&mut link)?;
    link.ask(&["CLUSTER", "PLACE", &database.to_string(), goal])?;
    version(&mut link)
}

/// A number that changes while a database is copied.
fn received_bytes(session: &Session, topology: &Topology, database: u8) -> u64 {
    let stats = section_of_each(session, topology, "dbstats");
    let field = format!("dbstat_db{database}");
    stats.iter().map(|it| it.count(&field, "used_memory")).fold(0, u64::saturating_add)
}

fn sections(session: &Session, topology: &Topology) -> Vec<Info> {
    let mut infos = section_of_each(session, topology, "placement");
    infos.retain(|it| it.reported("placement_version").is_some());
    infos
}

fn section_of_each(session: &Session, topology: &Topology, name: &str) -> Vec<Info> {
    let read = |address: &Address| {
        Info::section(&mut Link::open(address, &session.login, discovery::REPLY_TIMEOUT)?, name)
    };
    let infos = discovery::in_parallel(&topology.nodes, |node: &Node| read(&node.me.address));
    infos.into_iter().flatten().collect()
}

/// The Placement section of the node that knows the latest version.
pub(super) fn newest(session: &Session, topology: &Topology) -> Info {
    let infos = sections(session, topology).into_iter();
    infos.max_by_key(|it| it.number("placement_version")).unwrap_or_default()
}

/// Makes databases whole before keys from another cluster arrive, where they were whole. The keys
/// are worth having even if that fails, so a failure is only a warning.
pub(super) fn keep_whole(session: &Session, topology: &Topology, databases: DatabaseSet) {
    for database in databases.iter() {
        if newest(session, topology).placement().is_whole(database) {
            continue;
        }
        let placed =
            Operation::run(session, RUN_AGAIN, |it| place(it, topology, database, "whole"));
        if let Err(error) = placed {
            show::notice(&show::warning(&format!(
                "database {database} was whole, but is spread in this cluster: {}",
                error.reason()
            )));
        }
    }
}
