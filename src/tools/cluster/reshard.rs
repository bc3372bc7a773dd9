//! `reshard`, and the steps that all commands which move slots have in common.

use std::time::Instant;

use serde::Serialize;

use super::balance::{self, Move, Owned, Reason};
use super::health;
use super::mover::{MoveOptions, carry_out, check_moves, travelling};
use super::sizes::{Measure, measure, spare_home};
use super::{Session, fix, plan, show};
use crate::base::{NodeId, SlotSet};
use crate::tools::client::discovery::settled;
use crate::tools::client::{Address, ToolError, Topology, ranges};

#[derive(clap::Args)]
pub(super) struct Options {
    /// Any node of the cluster, as HOST:PORT.
    node: Option<Address>,
    /// The source nodes: ids or addresses, separated by commas, or `all`.
    #[arg(long, alias = "cluster-from", default_value = "all", value_delimiter = ',')]
    from: Vec<String>,
    /// The target node: an id, a prefix of one, or an address.
    #[arg(long, alias = "cluster-to")]
    to: String,
    /// How many slots.
    #[arg(long = "slots", alias = "cluster-slots", value_name = "COUNT")]
    #[arg(required_unless_present = "range", conflicts_with = "range")]
    count: Option<usize>,
    /// Which slots, such as 0-99,5461. With --from, only those that these nodes own.
    #[arg(long, value_parser = ranges::parse)]
    range: Option<SlotSet>,
    /// Only show what would move.
    #[arg(long, alias = "cluster-simulate")]
    dry_run: bool,
    #[command(flatten)]
    moving: MoveOptions,
}

/// The JSON result.
#[derive(Serialize)]
pub(super) struct Outcome {
    moved: bool,
    slots: usize,
    /// The keys that were moved one by one. Atomic migrations are not counted.
    keys: usize,
    seconds: f64,
    moves: Vec<plan::Line>,
}

impl Outcome {
    pub(super) fn new(topology: &Topology, moves: &[Move]) -> Outcome {
        let lines = plan::lines(topology, moves);
        Outcome { moved: false, slots: moves.len(), keys: 0, seconds: 0.0, moves: lines }
    }

    /// Performs the moves, and records the result.
    ///
    /// # Errors
    /// As [`carry_out`].
    pub(super) fn perform(
        &mut self,
        session: &Session,
        topology: &Topology,
        moves: &[Move],
        moving: &MoveOptions,
    ) -> Result<(), ToolError> {
        let started = Instant::now();
        self.keys = carry_out(session, topology, moves, moving)?;
        self.moved = true;
        self.seconds = (started.elapsed().as_secs_f64() * 1000.0).round() / 1000.0;
        session.show.say(show::good(&format!("{} slots moved in {} s", self.slots, self.seconds)));
        Ok(())
    }
}

/// Moves slots to one node.
///
/// # Errors
/// If the cluster is unhealthy, or a node refuses.
pub(super) fn reshard(session: &Session, options: &Options) -> Result<(), ToolError> {
    let topology = healthy_topology(session, options.node.as_ref())?;
    let target = topology.find(&options.to)?;
    if !target.is_primary() {
        let what = format!("{} is a replica; only primaries own slots", target.address);
        return Err(ToolError::Usage(what));
    }
    let slots = measure(session, &topology, Measure::Slots)?;
    let mut moves = unfinished_moves(session, &topology)?;
    let mut rest = without(&slots, &moves);
    if options.range.is_none() {
        spare_home(session, &topology, &mut rest);
    }
    let sources = sources(&topology, &options.from)?;
    let asked: Vec<Move> = match &options.range {
        Some(range) => {
            let wanted =
                rest.iter().filter(|owned| range.contains(owned.slot) && owned.owner != target.id);
            let (wanted, others): (Vec<&Owned>, _) =
                wanted.partition(|owned| sources.contains(&owned.owner));
            if !others.is_empty() {
                let slots = ranges::show_short(&others.iter().map(|owned| owned.slot).collect());
                let text = format!("the slots {slots} stay: --from does not name their owners");
                session.show.say(show::warning(&text));
            }
            wanted.into_iter().map(|owned| balance::requested(owned, target.id)).collect()
        }
        None => balance::take(&rest, &sources, target.id, options.count.unwrap_or(0)),
    };
    if let Some(count) = options.count.filter(|count| asked.len() < *count) {
        let text = format!("only {} of the {count} requested slots are available", asked.len());
        session.show.say(show::warning(&text));
    }
    moves.extend(asked);
    let mut outcome = Outcome::new(&topology, &moves);
    if propose(session, &topology, &moves, Measure::Slots, &options.moving, options.dry_run)? {
        outcome.perform(session, &topology, &moves, &options.moving)?;
    }
    session.show.result(&outcome)
}

fn sources(topology: &Topology, names: &[String]) -> Result<Vec<NodeId>, ToolError> {
    if names.iter().any(|name| name == "all") {
        return Ok(topology.primaries().map(|primary| primary.id).collect());
    }
    names.iter().map(|name| Ok(topology.find(name)?.id)).collect()
}

/// The cluster, if slots can be moved in it.
///
/// # Errors
/// [`ToolError::Unhealthy`] with the problems that prevent it.
pub(super) fn healthy_topology(
    session: &Session,
    entry: Option<&Address>,
) -> Result<Topology, ToolError> {
    let is_healthy =
        |topology: &Topology| !health::examine(topology).iter().any(|one| one.blocks_moves);
    let topology = settled(&session.entry(entry), &session.login, is_healthy)?;
    session.warn_of_autopilot(entry, &topology);
    let findings = health::examine(&topology);
    let blocks_moves: Vec<String> =
        findings.into_iter().filter(|one| one.blocks_moves).map(|one| one.what).collect();
    if blocks_moves.is_empty() {
        return Ok(topology);
    }
    let problems = blocks_moves.join("; ");
    Err(ToolError::Unhealthy(format!(
        "{problems}; `redpoll cluster check` shows how to repair this"
    )))
}

/// The moves that are running or were left unfinished.
///
/// # Errors
/// If a node does not answer.
pub(super) fn unfinished_moves(
    session: &Session,
    topology: &Topology,
) -> Result<Vec<Move>, ToolError> {
    let unfinished = topology.unfinished_moves().into_iter();
    let moves = unfinished.map(|one| Move {
        slot: one.slot,
        from: one.from,
        to: one.to,
        size: 1,
        reason: Reason::Begun,
    });
    let mut moves: Vec<Move> = moves.collect();
    moves.extend(travelling(session, topology)?);
    Ok(moves)
}

fn without(slots: &[Owned], moves: &[Move]) -> Vec<Owned> {
    let moving: SlotSet = moves.iter().map(|one| one.slot).collect();
    slots.iter().filter(|owned| !moving.contains(owned.slot)).copied().collect()
}

/// Shows the moves and asks for confirmation. Returns whether there is anything to perform.
///
/// # Errors
/// If the user declines.
pub(super) fn propose(
    session: &Session,
    topology: &Topology,
    moves: &[Move],
    by: Measure,
    moving: &MoveOptions,
    dry_run: bool,
) -> Result<bool, ToolError> {
    if moves.is_empty() {
        session.show.say(show::good("nothing to move"));
        return Ok(false);
    }
    plan::print_plan(session, topology, moves, by.name());
    fix::warn_of_revived_keys(topology, moves);
    if dry_run {
        session.show.say(format!("{} slots would move", moves.len()));
        if let Err(error) = check_moves(session, topology, moves, moving) {
            show::notice(&show::warning(&format!("without --dry-run, this would fail: {error}")));
        }
        return Ok(false);
    }
    session.show.confirm(&format!("Move {} slots?", moves.len()))?;
    Ok(true)
}
