//! `rebalance`: gives each primary its share of slots, keys, bytes or load.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Serialize;

use super::balance::{self, Move, Precision, Share};
use super::mover::MoveOptions;
use super::plan::{self, Request};
use super::reshard::{Outcome, healthy_topology, propose, unfinished_moves};
use super::sizes::{Measure, measure, spare_home};
use super::{Session, show};
use crate::base::{NodeId, Slot, SlotSet};
use crate::tools::client::{Address, ToolError, Topology};

const DEFAULT_THRESHOLD: f64 = 2.0;

#[derive(clap::Args)]
pub(super) struct Options {
    /// Any node of the cluster, as HOST:PORT.
    node: Option<Address>,
    /// What to balance. The default is slots.
    #[arg(long, value_enum)]
    by: Option<Measure>,
    /// Weights other than one. A weight of zero takes all slots from a node.
    #[arg(long, alias = "cluster-weight", value_name = "NODE=WEIGHT", num_args = 1..)]
    weight: Vec<String>,
    /// Move nothing while all nodes are within this percentage of their shares. The default is 2.
    #[arg(long, alias = "cluster-threshold", value_name = "PERCENT")]
    threshold: Option<f64>,
    /// Only show what would move.
    #[arg(long, alias = "cluster-simulate")]
    dry_run: bool,
    /// Keep the plan in this file until it is done. A plan that is already there is resumed, unless
    /// --by, --weight or --threshold ask for a different one.
    ///
    /// A plan is refused if one of its slots has meanwhile moved to a third shard: delete the file
    /// to plan again. A plan that you decline to resume is renamed to FILE.declined, and a finished
    /// plan to FILE.done.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Primaries without slots always take part; a weight of zero keeps one out.
    #[arg(long, aliases = ["cluster-use-empty-masters", "cluster-use-empty-primaries"])]
    #[arg(hide = true)]
    use_empty: bool,
    #[command(flatten)]
    moving: MoveOptions,
}

/// The JSON result.
#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    outcome: Outcome,
    oversized_slots: Vec<Oversized>,
}

/// A slot that is larger than its owner's whole share.
#[derive(Serialize)]
struct Oversized {
    slot: u16,
    node: String,
    size: u64,
}

impl Options {
    fn by(&self) -> Measure {
        self.by.unwrap_or(Measure::Slots)
    }

    fn threshold(&self) -> f64 {
        self.threshold.unwrap_or(DEFAULT_THRESHOLD)
    }

    /// Whether the command line says what to balance, instead of leaving that to a saved plan.
    fn has_request(&self) -> bool {
        self.by.is_some() || self.threshold.is_some() || !self.weight.is_empty()
    }

    /// The nodes and weights of `--weight`.
    fn weights(&self, topology: &Topology) -> Result<BTreeMap<NodeId, f64>, ToolError> {
        let parse = |text: &String| -> Result<(NodeId, f64), ToolError> {
            let invalid =
                || ToolError::Usage(format!("{text:?} is not NODE=WEIGHT, such as a1b2=0.5"));
            let (node, weight) = text.rsplit_once('=').ok_or_else(invalid)?;
            let weight = weight.parse().ok().filter(|it: &f64| *it >= 0.0 && it.is_finite());
            Ok((topology.find(node)?.id, weight.ok_or_else(invalid)?))
        };
        self.weight.iter().map(parse).collect()
    }

    fn shares(&self, topology: &Topology) -> Result<Vec<Share>, ToolError> {
        let mut weights = self.weights(topology)?;
        let share = |node| Share { node, weight: weights.remove(&node).unwrap_or(1.0) };
        let shares: Vec<Share> =
            topology.primaries().map(|primary| primary.id).map(share).collect();
        if let Some(node) = weights.keys().next() {
            let what =
                format!("{} is not a primary, so it cannot have a weight", topology.name(*node));
            return Err(ToolError::Usage(what));
        }
        if shares.iter().all(|share| share.weight == 0.0) {
            return Err(ToolError::Usage("some node must have a weight above zero".to_owned()));
        }
        if self.threshold().is_nan() || self.threshold() < 0.0 {
            return Err(ToolError::Usage("the threshold must be zero or more".to_owned()));
        }
        Ok(shares)
    }

    fn request(&self, topology: &Topology) -> Result<Request, ToolError> {
        let weights = self.weights(topology)?.into_iter().filter(|(_, weight)| *weight != 1.0);
        Ok(Request {
            by: self.by().name().to_owned(),
            weights: weights.map(|(node, weight)| (node.to_string(), weight.to_string())).collect(),
            threshold: self.threshold().to_string(),
        })
    }
}

/// Plans or resumes a rebalance, and performs it.
///
/// # Errors
/// If the cluster is unhealthy, the user declines, or a node refuses.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let topology = healthy_topology(session, options.node.as_ref())?;
    let request = options.request(&topology)?;
    let saved = saved_moves(session, &topology, options, &request)?;
    let is_resumed = saved.is_some();
    if !is_resumed && would_undo_finished_plan(session, options, &request)? {
        let outcome = Outcome::new(&topology, &[]);
        return session.show.result(&Report { outcome, oversized_slots: Vec::new() });
    }
    let mut moves = unfinished_moves(session, &topology)?;
    let (planned, oversized_slots) = match saved {
        Some(saved) => (saved, Vec::new()),
        None => new_moves(session, &topology, &moves, options)?,
    };
    let started: SlotSet = moves.iter().map(|one| one.slot).collect();
    moves.extend(planned.into_iter().filter(|one| !started.contains(one.slot)));

    let by = if is_resumed { Measure::Slots } else { options.by() };
    let proposed = propose(session, &topology, &moves, by, &options.moving, options.dry_run);
    // A new plan is saved only now, so that neither "no" nor Ctrl-C at the prompt leaves it behind.
    match (&options.plan, &proposed) {
        (Some(path), Err(ToolError::Declined)) if is_resumed => plan::set_aside(path)?,
        (Some(path), Ok(_)) if !is_resumed => plan::write(path, &topology, &request, &moves)?,
        _ => {}
    }
    let mut outcome = Outcome::new(&topology, &moves);
    if proposed? {
        outcome.perform(session, &topology, &moves, &options.moving)?;
    }
    let is_done = !options.dry_run || (moves.is_empty() && !is_resumed);
    if let Some(path) = options.plan.as_ref().filter(|_| is_done) {
        plan::finish(path).map_err(|error| error.after("all slots of the plan have moved"))?;
    }
    session.show.result(&Report { outcome, oversized_slots })
}

/// Whether the call only repeats `--plan` for a finished plan that had another goal than the
/// default `request`. Tells the user if so.
fn would_undo_finished_plan(
    session: &Session,
    options: &Options,
    request: &Request,
) -> Result<bool, ToolError> {
    let Some(path) = options.plan.as_ref().filter(|_| !options.has_request()) else {
        return Ok(false);
    };
    let path = plan::finished(path);
    let would_undo = plan::read(&path)?.is_some_and(|file| file.request.as_ref() != Some(request));
    if would_undo {
        session.show.say(show::good(&format!(
            "nothing to move: the plan in {} is finished; give --by or --weight for a new one",
            path.display()
        )));
    }
    Ok(would_undo)
}

/// The rest of the plan in the file, unless the options ask for a different plan.
fn saved_moves(
    session: &Session,
    topology: &Topology,
    options: &Options,
    request: &Request,
) -> Result<Option<Vec<Move>>, ToolError> {
    let Some(path) = &options.plan else { return Ok(None) };
    let Some(file) = plan::read(path)? else { return Ok(None) };
    let name = path.display();
    if options.has_request() {
        match &file.request {
            Some(saved) if saved == request => {}
            Some(_) => {
                session.show.say(format!("{name} was planned with other options: planning again"));
                return Ok(None);
            }
            None => show::notice(&show::warning(&format!(
                "{name} does not record its options, so --by, --weight and --threshold are \
                 ignored; delete the file to plan again"
            ))),
        }
    }
    session.show.say(format!("resuming the plan in {name}"));
    file.remaining(path, topology).map(Some)
}

/// Measures the slots and plans the moves. Warns of slots that make an even result impossible.
fn new_moves(
    session: &Session,
    topology: &Topology,
    started: &[Move],
    options: &Options,
) -> Result<(Vec<Move>, Vec<Oversized>), ToolError> {
    let by = options.by();
    let threshold = options.threshold();
    let shares = options.shares(topology)?;
    let mut slots = measure(session, topology, by)?;
    let home = slots.first().map(|owned| owned.owner);
    if by == Measure::Slots && shares.iter().any(|it| Some(it.node) == home && it.weight > 0.0) {
        spare_home(session, topology, &mut slots);
    }
    // Treat a slot that is already moving as owned by its target.
    let targets: BTreeMap<Slot, NodeId> = started.iter().map(|one| (one.slot, one.to)).collect();
    for owned in &mut slots {
        owned.owner = *targets.get(&owned.slot).unwrap_or(&owned.owner);
    }
    let target = if by == Measure::Slots { 0.0 } else { threshold / 2.0 };
    let moves = balance::balance(&slots, &shares, Precision { threshold, target });
    let mut oversized = Vec::new();
    for owned in balance::oversized(&slots, &shares, &moves, threshold) {
        let slot = owned.slot.number();
        let node = topology.name(owned.owner);
        let size = owned.size;
        session.show.say(show::warning(&format!(
            "slot {slot} has {size} {} and cannot be split, so {node} stays above its share",
            by.name()
        )));
        oversized.push(Oversized { slot, node, size });
    }
    Ok((moves, oversized))
}
