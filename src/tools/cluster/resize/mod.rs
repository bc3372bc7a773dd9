//! `resize`: changes the shape of a cluster under the autopilot.
//!
//! The tool only shares the new shape, and watches the autopilot reach it. It stores nothing: each
//! run derives the remaining stages from the nodes' settings, so the same command resumes.
//!
//! `inspection` reads the nodes. `plan`, `room`, `costs` and `progress` decide without I/O.

mod costs;
mod inspection;
mod plan;
mod progress;
mod room;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;

use self::inspection::{Inspection, Inspector};
use self::plan::{Plan, Stage};
use self::progress::{Ending, Progress};
use super::health::sharding;
use super::incompatible::Report;
use super::operation::{Operation, RUN_AGAIN};
use super::place;
use super::{Session, incompatible, show};
use crate::cluster::placement::Declaration;
use crate::config::shape::Shape;
use crate::tools::client::{Address, Poll, ToolError, Topology};

/// The pause between inspections, each of which opens connections to all nodes.
const INSPECTION_PAUSE: Duration = Duration::from_millis(400);
/// The tool prints a line whenever the number of slots to move falls below a multiple of this.
const SLOTS_PER_LINE: usize = 1024;

#[derive(clap::Args)]
pub(super) struct Options {
    /// Any node of the cluster, as HOST:PORT.
    node: Option<Address>,
    /// The number of shards. A cache needs 1, or at least 3.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    shards: u16,
    /// The number of replicas per shard.
    ///
    /// By default it stays, except that one shard gets at least 2, and a cache that grows from one
    /// shard gets 1.
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u16).range(0..=15))]
    replicas: Option<u16>,
    /// Grow from one shard although applications send requests that not even a whole database
    /// serves.
    #[arg(long)]
    allow_incompatible: bool,
}

/// The result for `--json`.
#[derive(Serialize)]
struct Outcome<'a> {
    from: Shape,
    to: Shape,
    changed: bool,
    costs: &'a [String],
    #[serde(flatten)]
    ending: &'a Ending,
}

/// Resizes the cluster.
///
/// # Errors
/// If the cluster cannot take the shape, the user declines, or the autopilot makes no progress.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let topology = session.fetch_topology(options.node.as_ref())?;
    let mut inspector = Inspector::new(&topology, &session.login);
    let inspection = inspector.first()?;
    let plan = plan::plan(&inspection, options.shards, options.replicas)?;
    let changed = plan.stages.iter().any(|stage| stage.is_edit);
    let mut costs = Vec::new();
    let mut whole = BTreeSet::new();
    if changed {
        if plan.from.is_single_shard && !plan.to.is_single_shard {
            let report = requests(session, &topology, &inspection);
            whole = whole_databases(&inspection, &report);
            costs.extend(check_requests(options, report, &whole)?);
            costs.extend(costs::of_whole(&inspection, &plan, &whole));
        }
        costs.extend(costs::of(&inspection, &plan));
        ask(session, &inspection, &plan, &costs)?;
    }
    let ending = Operation::run(session, RUN_AGAIN, |operation| {
        let placement = inspection.coordinator().map(|it| it.info.placement()).unwrap_or_default();
        for &database in whole.iter().filter(|it| !placement.is_whole(**it)) {
            place::place(operation, &topology, database, "whole")?;
        }
        let mut ending = Ending::default();
        for stage in &plan.stages {
            if stage.is_edit {
                share(operation, &mut inspector, stage)?;
            }
            ending = await_shape(operation, &mut inspector, stage.shape)?;
        }
        Ok(ending)
    })?;
    show_ending(session, plan.to, &ending);
    let Plan { from, to, .. } = plan;
    session.show.result(&Outcome { from, to, changed, costs: &costs, ending: &ending })
}

/// The requests of the single shard's gateways that sharding refuses.
fn requests(session: &Session, topology: &Topology, inspection: &Inspection) -> Report {
    // A node that was installed for the new shape has served no such request, and its short uptime
    // would hide for how long the others have counted.
    let mut gateways = topology.clone();
    let is_single_shard =
        |id| inspection.nodes.iter().any(|it| it.id == id && it.shape.is_single_shard);
    gateways.nodes.retain(|node| is_single_shard(node.me.id));
    incompatible::gather(&gateways, &session.login)
}

/// The databases that are whole on several shards: those that need it, unless an operator has
/// declared them spread, and those that are whole already.
fn whole_databases(inspection: &Inspection, report: &Report) -> BTreeSet<u8> {
    let placement = inspection.coordinator().map(|it| it.info.placement()).unwrap_or_default();
    let is_declared = |db: &u8| {
        placement.databases.get(db).is_some_and(|it| it.declaration == Some(Declaration::Operator))
    };
    let needed = report.need_whole.iter().filter_map(|db| u8::try_from(*db).ok());
    needed.filter(|db| !is_declared(db)).chain(placement.whole().iter()).collect()
}

/// Checks that several shards would serve all requests, given their `whole` databases. Returns the
/// lines for the question.
fn check_requests(
    options: &Options,
    mut report: Report,
    whole: &BTreeSet<u8>,
) -> Result<Vec<String>, ToolError> {
    let is_whole = |db: u64| u8::try_from(db).is_ok_and(|db| whole.contains(&db));
    report.requests.retain(|it| !(it.kind.is_served_whole && is_whole(it.kind.db)));

    let mut found = sharding::with_remedies(&report);
    found.extend(report.unobserved.iter().map(|(node, why)| {
        format!("the requests of {node} are unknown, because CLUSTER INCOMPATIBLE failed: {why}")
    }));
    if found.is_empty() {
        let observed =
            sharding::duration(report.observed.unwrap_or_default().min(incompatible::AGE_MAX));
        return Ok(vec![format!("Several shards would refuse no request of the last {observed}.")]);
    }
    if options.allow_incompatible {
        return Ok(found);
    }
    Err(ToolError::Unhealthy(format!(
        "applications may fail on several shards:\n  {}\nChange the applications and run \
         `redpoll cluster call HOST:PORT CONFIG RESETSTAT`, or use --allow-incompatible",
        found.join("\n  ")
    )))
}

fn ask(
    session: &Session,
    inspection: &Inspection,
    plan: &Plan,
    costs: &[String],
) -> Result<(), ToolError> {
    let Plan { from, to, .. } = plan;
    let heading = format!("{from} -> {to}, on {} of {} nodes", to.nodes(), inspection.nodes.len());
    for line in std::iter::once(&heading).chain(costs) {
        session.show.say(line);
        if session.show.json && !session.show.yes {
            show::notice(line);
        }
    }
    session.show.confirm("Proceed?")
}

/// Shares the shape of a stage through the coordinator. It tries again during a failover.
fn share(
    operation: &Operation<'_>,
    inspector: &mut Inspector<'_>,
    stage: &Stage,
) -> Result<(), ToolError> {
    let mut command = vec!["CLUSTER".to_owned(), "SET-SHAPE".to_owned()];
    for (name, value) in stage.shape.directives() {
        if name != Shape::ACKS || stage.sets_acks {
            command.extend([name.to_owned(), value]);
        }
    }
    let mut is_recorded = false;
    operation.wait("the nodes to store the shape", || {
        let inspection = inspector.next();
        let Some(coordinator) = inspection.coordinator() else {
            return Ok(pending(0, "the primary of slot 0 does not answer".to_owned()));
        };
        let link = operation.session.link(&coordinator.address);
        let poll = match link.and_then(|mut link| link.ask(&command)) {
            Ok(_) => Poll::Done(()),
            Err(error) if error.is_temporary() || error.is_reply("NOACK") => {
                pending(0, error.reason())
            }
            Err(error) => return Err(error),
        };
        // An attempt without a confirmation may take effect too.
        if !std::mem::replace(&mut is_recorded, true) {
            operation.record(match stage.shape.is_single_shard {
                true => format!("asked for {} and cluster-single-shard yes", stage.shape),
                false => format!("asked for {}", stage.shape),
            });
        }
        Ok(poll)
    })
}

fn await_shape(
    operation: &Operation<'_>,
    inspector: &mut Inspector<'_>,
    shape: Shape,
) -> Result<Ending, ToolError> {
    let mut last_line = None;
    let mut reported_silent = BTreeSet::new();
    let waited = operation.wait(&shape.to_string(), || {
        let inspection = inspector.next();
        let reason = match progress::of(&inspection, shape) {
            Progress::Done(ending) => return Ok(Poll::Done(ending)),
            Progress::Superseded(other) => {
                let text = format!("another command has changed the shape to {other}");
                return Err(ToolError::Failed(text));
            }
            Progress::Pending(reason) => reason,
        };
        for (node, why) in &inspection.silent {
            if reported_silent.insert(node.clone()) {
                show::notice(&format!("Waiting for {node}, which does not answer: {why}"));
            }
        }
        let slots = progress::slots_to_move(&inspection, shape.shards);
        let line = Some(slots.div_ceil(SLOTS_PER_LINE));
        if slots > 0
            && inspection.silent.is_empty()
            && std::mem::replace(&mut last_line, line) != line
        {
            operation.session.show.say(format!("{slots} slots to move"));
        }
        Ok(pending(progress::fingerprint(&inspection), reason))
    });
    // The summary of an operation without an edit says that the cluster is unchanged.
    waited.inspect_err(|_| show::notice("The autopilot continues without this command."))
}

fn pending<T>(progress: u64, reason: String) -> Poll<T> {
    std::thread::sleep(INSPECTION_PAUSE);
    Poll::Pending { progress, reason }
}

fn show_ending(session: &Session, shape: Shape, ending: &Ending) {
    session.show.say(show::good(&shape.to_string()));
    if let Some(risks) = &ending.risks {
        session.show.say(show::warning(risks));
    }
    if !ending.surplus.is_empty() {
        session.show.say(format!(
            "The cluster does not need {}. Take them out of the load balancer, and stop them one \
             at a time. Until then they count toward the cluster's majorities.",
            ending.surplus.join(" ")
        ));
    }
}
