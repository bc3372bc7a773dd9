//! `reshard` and `rebalance`: slots go to other nodes.

use std::path::PathBuf;
use std::time::Instant;

use serde::Serialize;

use super::address::Address;
use super::balance::{self, Move, Owned, Precision, Reason, Share};
use super::error::ToolError;
use super::health;
use super::mover::{MoveOptions, carry_out, travelling};
use super::picture::Picture;
use super::sizes::{Measure, measure};
use super::survey::settled;
use super::{Session, plan, ranges, show};
use crate::base::{NodeId, SlotSet};

#[derive(clap::Args)]
pub(super) struct ReshardOptions {
    /// Any node of the cluster, as HOST:PORT.
    node: Option<Address>,
    /// Who gives slots away: ids or addresses, separated by commas, or `all`.
    #[arg(long, alias = "cluster-from", default_value = "all", value_delimiter = ',')]
    from: Vec<String>,
    /// Who gets them: an id, its beginning, or an address.
    #[arg(long, alias = "cluster-to")]
    to: String,
    /// How many slots.
    #[arg(long = "slots", alias = "cluster-slots", value_name = "COUNT")]
    #[arg(required_unless_present = "range", conflicts_with = "range")]
    count: Option<usize>,
    /// Which slots, such as 0-99,5461.
    #[arg(long, value_parser = ranges::parse)]
    range: Option<SlotSet>,
    /// Only show what would move.
    #[arg(long, alias = "cluster-simulate")]
    dry_run: bool,
    #[command(flatten)]
    moving: MoveOptions,
}

#[derive(clap::Args)]
pub(super) struct RebalanceOptions {
    /// Any node of the cluster, as HOST:PORT.
    node: Option<Address>,
    /// What each node is to have its share of.
    #[arg(long, value_enum, default_value_t = Measure::Slots)]
    by: Measure,
    /// Shares other than one: NODE=WEIGHT; zero takes all slots from a node.
    #[arg(long, alias = "cluster-weight", value_name = "NODE=WEIGHT", num_args = 1..)]
    weight: Vec<String>,
    /// Move nothing while all are within so many percent of their shares.
    #[arg(long, alias = "cluster-threshold", value_name = "PERCENT", default_value_t = 2.0)]
    threshold: f64,
    /// Only show what would move.
    #[arg(long, alias = "cluster-simulate")]
    dry_run: bool,
    /// Keep the plan in this file until it is carried out; if there is one already, go on with it.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Nodes without slots always take part; a weight of zero keeps one out.
    #[arg(long, alias = "cluster-use-empty-masters", hide = true)]
    use_empty: bool,
    #[command(flatten)]
    moving: MoveOptions,
}

/// What machines are told.
#[derive(Serialize)]
struct Outcome {
    moved: bool,
    slots: usize,
    /// Those that went one by one; whole slots are not counted.
    keys: usize,
    seconds: f64,
    moves: Vec<plan::Line>,
}

/// Moves slots to one node.
///
/// # Errors
/// If the cluster is not sound, or a node refuses.
pub(super) fn reshard(session: &Session, options: &ReshardOptions) -> Result<(), ToolError> {
    let picture = sound(session, options.node.as_ref())?;
    let target = picture.find(&options.to)?;
    if !target.is_primary() {
        let what = format!("{} is a replica; slots go to primaries", target.address);
        return Err(ToolError::Usage(what));
    }
    let slots = measure(session, &picture, Measure::Slots)?;
    let mut moves = begun(session, &picture)?;
    let rest = without(&slots, &moves);
    let asked = match &options.range {
        Some(range) => {
            let wanted = rest.iter().filter(|owned| range.contains(owned.slot));
            let wanted = wanted.filter(|owned| owned.owner != target.id);
            wanted.map(|owned| moved(owned, target.id)).collect()
        }
        None => {
            let sources = sources(&picture, &options.from)?;
            balance::take(&rest, &sources, target.id, options.count.unwrap_or(0))
        }
    };
    moves.extend(asked);
    finish(session, &picture, &moves, Measure::Slots, options.dry_run, &options.moving)
}

fn moved(owned: &Owned, to: NodeId) -> Move {
    Move { slot: owned.slot, from: owned.owner, to, size: owned.size, reason: Reason::Asked }
}

fn sources(picture: &Picture, names: &[String]) -> Result<Vec<NodeId>, ToolError> {
    if names.iter().any(|name| name == "all") {
        return Ok(picture.primaries().map(|primary| primary.id).collect());
    }
    names.iter().map(|name| Ok(picture.find(name)?.id)).collect()
}

/// Gives each node its share.
///
/// # Errors
/// As [`reshard`].
pub(super) fn rebalance(session: &Session, options: &RebalanceOptions) -> Result<(), ToolError> {
    let picture = sound(session, options.node.as_ref())?;
    let kept = match &options.plan {
        Some(path) => plan::read(path, &picture)?,
        None => None,
    };
    let was_kept = kept.is_some();
    let mut moves = begun(session, &picture)?;
    let new = match kept {
        Some(moves) => {
            session.show.say("going on with the plan that was kept");
            moves
        }
        None => shares_out(session, &picture, &moves, options)?,
    };
    let on_its_way: SlotSet = moves.iter().map(|one| one.slot).collect();
    moves.extend(new.into_iter().filter(|one| !on_its_way.contains(one.slot)));
    let new_file = options.plan.as_ref().filter(|_| !was_kept && !moves.is_empty());
    if let Some(path) = new_file {
        plan::write(path, &picture, &moves)?;
    }
    let outcome = finish(session, &picture, &moves, options.by, options.dry_run, &options.moving);
    // A later call would carry the declined plan out, whatever its own options say.
    if let (Err(ToolError::Declined), Some(path)) = (&outcome, new_file) {
        plan::remove(path)?;
    }
    outcome?;
    match &options.plan {
        Some(path) if !options.dry_run && path.exists() => plan::remove(path),
        _ => Ok(()),
    }
}

fn shares_out(
    session: &Session,
    picture: &Picture,
    begun: &[Move],
    options: &RebalanceOptions,
) -> Result<Vec<Move>, ToolError> {
    let mut shares: Vec<Share> =
        picture.primaries().map(|primary| Share { node: primary.id, weight: 1.0 }).collect();
    for text in &options.weight {
        let wrong = || ToolError::Usage(format!("{text:?} is not NODE=WEIGHT, such as a1b2=0.5"));
        let (node, weight) = text.rsplit_once('=').ok_or_else(wrong)?;
        let weight: f64 = weight.parse().map_err(|_| wrong())?;
        let node = picture.find(node)?;
        let share = shares.iter_mut().find(|share| share.node == node.id);
        let share = share.filter(|_| weight >= 0.0 && weight.is_finite()).ok_or_else(wrong)?;
        share.weight = weight;
    }
    if shares.iter().all(|share| share.weight == 0.0) {
        return Err(ToolError::Usage("some node must have a weight above zero".to_owned()));
    }
    let mut slots = measure(session, picture, options.by)?;
    for one in begun {
        // It counts where it will be.
        let arriving = slots.iter_mut().filter(|owned| owned.slot == one.slot);
        arriving.for_each(|owned| owned.owner = one.to);
    }
    let target = if options.by == Measure::Slots { 0.0 } else { options.threshold / 2.0 };
    let precision = Precision { threshold: options.threshold, target };
    Ok(balance::balance(&slots, &shares, precision))
}

/// The cluster, if slots can be moved in it.
///
/// # Errors
/// [`ToolError::Unsound`] with what is in the way.
pub(super) fn sound(session: &Session, entry: Option<&Address>) -> Result<Picture, ToolError> {
    let is_sound = |picture: &Picture| !health::examine(picture).iter().any(|one| one.in_the_way);
    let picture = settled(&session.entry(entry), &session.login, is_sound)?;
    let findings = health::examine(&picture);
    let in_the_way: Vec<String> =
        findings.into_iter().filter(|one| one.in_the_way).map(|one| one.what).collect();
    if in_the_way.is_empty() {
        return Ok(picture);
    }
    let troubles = in_the_way.join("; ");
    Err(ToolError::Unsound(format!("{troubles}; `redpoll cluster check` says what mends it")))
}

/// What is on its way, or was left there.
///
/// # Errors
/// If a node does not answer.
pub(super) fn begun(session: &Session, picture: &Picture) -> Result<Vec<Move>, ToolError> {
    let begun = picture.begun().into_iter();
    let moves = begun.map(|one| Move {
        slot: one.slot,
        from: one.from,
        to: one.to,
        size: 1,
        reason: Reason::Begun,
    });
    let mut moves: Vec<Move> = moves.collect();
    moves.extend(travelling(session, picture)?);
    Ok(moves)
}

fn without(slots: &[Owned], moves: &[Move]) -> Vec<Owned> {
    let moving: SlotSet = moves.iter().map(|one| one.slot).collect();
    slots.iter().filter(|owned| !moving.contains(owned.slot)).copied().collect()
}

/// Shows the moves, asks, and carries them out.
///
/// # Errors
/// If nobody agrees, or a node refuses.
pub(super) fn finish(
    session: &Session,
    picture: &Picture,
    moves: &[Move],
    by: Measure,
    dry_run: bool,
    moving: &MoveOptions,
) -> Result<(), ToolError> {
    let mut outcome = Outcome {
        moved: false,
        slots: moves.len(),
        keys: 0,
        seconds: 0.0,
        moves: plan::lines(picture, moves),
    };
    if moves.is_empty() {
        session.show.say(show::good("nothing to move"));
        return session.show.result(&outcome);
    }
    plan::tell(session, picture, moves, by.name());
    if dry_run {
        session.show.say(format!("{} slots would move", moves.len()));
        return session.show.result(&outcome);
    }
    session.show.confirm(&format!("Move {} slots?", moves.len()))?;
    let begun = Instant::now();
    outcome.keys = carry_out(session, picture, moves, moving)?;
    outcome.moved = true;
    outcome.seconds = (begun.elapsed().as_secs_f64() * 1000.0).round() / 1000.0;
    let (slots, seconds) = (moves.len(), outcome.seconds);
    session.show.say(show::good(&format!("{slots} slots moved in {seconds} s")));
    session.show.result(&outcome)
}
