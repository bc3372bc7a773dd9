//! Changes of the placement, and the moves of databases that they open and end.
//! `docs/internals/placement.md` has the protocol and the reason for each rule.
//!
//! - [`agreement`] chooses each version, by Paxos.
//! - [`wishes`] keeps this node's requests, and decides which version each of them needs.
//! - [`participant`] is a primary's part in the open move.

mod agreement;
mod participant;
mod wishes;

use std::sync::Arc;

use tracing::{info, warn};

use self::agreement::{Agreement, Progress};
use self::participant::Participant;
use self::wishes::{Wishes, check_nodes};
use super::context::Context;
use super::error::{AdminError, JobError};
use super::gossip::Bus;
use super::io::{ExportEvent, SourceMessage};
use super::jobs::Jobs;
use super::placement::{
    Facts, Failure, Message, Obstacle, Placement, PlacementView, Promise, Vote, Wish,
};
use super::topology::writers::declare_writer;
use crate::base::{JobId, Millis, NodeId, Slot, SlotSet};

declare_writer!(DatabaseMoves);

/// A command for this component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Place(Wish),
    /// A source begins to send the keys of the move that this version has opened.
    Establish {
        client: u64,
        source: NodeId,
        version: u64,
    },
    /// The database of this version's move was flushed.
    Flushed {
        version: u64,
    },
}

/// What the machine lends to a step.
pub(super) struct Parts<'a> {
    pub cx: &'a mut Context,
    pub bus: &'a Bus,
    pub jobs: &'a Jobs,
    /// No other node can have replaced this primary by now.
    pub has_lease: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DatabaseMoves {
    agreement: Agreement,
    wishes: Wishes,
    /// Set while a move is open, if this process was one of its primaries when it learned of it.
    participant: Option<Participant>,
    /// The number of the save that makes the placement durable.
    save: u64,
    /// The driver's latest facts, by database.
    facts: Vec<Facts>,
}

impl DatabaseMoves {
    pub fn open(vote: Vote) -> DatabaseMoves {
        DatabaseMoves { agreement: Agreement::open(vote), ..DatabaseMoves::default() }
    }

    pub fn vote(&self) -> &Vote {
        self.agreement.vote()
    }

    pub fn set_facts(&mut self, facts: Vec<Facts>) {
        self.facts = facts;
    }

    pub fn has_wishes(&self) -> bool {
        !self.wishes.is_empty()
    }

    pub fn take_answer(&mut self) -> Option<Result<(), Obstacle>> {
        self.wishes.take_answer()
    }

    /// Forgets the placement, because this node has left its cluster.
    pub fn reset(&mut self, cx: &mut Context) {
        self.participant.iter_mut().for_each(|it| it.fail(cx, Failure::Primaries));
        self.participant = None;
        self.agreement = Agreement::default();
        cx.standing.set_placement(Arc::default(), KEY);
        cx.standing.set_announced_placement(0, KEY);
    }

    pub fn rewind(&mut self, now: Millis) {
        self.agreement.rewind(now);
        self.wishes.rewind(now);
        self.participant.iter_mut().for_each(|it| it.rewind(now));
    }

    pub fn run(&mut self, cx: &mut Context, command: &Command) -> Result<(), AdminError> {
        let current = cx.placement().version;
        match *command {
            Command::Place(ref wish) => self.wishes.add(cx, wish)?,
            Command::Establish { client, source, version } => {
                let participant = self.participant.as_mut().filter(|_| version == current);
                participant.ok_or(JobError::NoSuchMove)?.establish(cx, source, client)?;
            }
            Command::Flushed { version } if version == current => {
                self.participant.iter_mut().for_each(|it| it.fail(cx, Failure::Flushed));
            }
            Command::Flushed { .. } => {}
        }
        Ok(())
    }

    pub fn on_export_event(&mut self, cx: &mut Context, job: JobId, event: &ExportEvent) {
        self.participant.iter_mut().for_each(|it| it.on_export_event(cx, job, event));
    }

    pub fn on_source_message(&mut self, cx: &mut Context, client: u64, message: &SourceMessage) {
        self.participant.iter_mut().for_each(|it| it.on_source_message(cx, client, message));
    }

    pub fn receive(&mut self, parts: &mut Parts<'_>, from: NodeId, message: Message) {
        let Parts { cx, bus, jobs, .. } = parts;
        let open = cx.table.open();
        let has_open_slots = !(open.migrating.is_empty() && open.importing.is_empty());
        let promise = |db: u8| Promise {
            accepted: None,
            facts: self.facts.get(usize::from(db)).copied().unwrap_or_default(),
            is_migrating: jobs.running().next().is_some(),
            has_open_slots,
        };
        match self.agreement.receive(cx, bus, from, message, promise) {
            Progress::None => {}
            Progress::Learned(placement) => self.adopt(cx, placement),
            Progress::Chosen(placement) => {
                let message = Message::Chosen(placement.clone());
                self.adopt(cx, placement);
                cx.table.ids().into_iter().for_each(|id| bus.send_placement(cx, id, &message));
            }
            Progress::Promised { promises, is_majority } => {
                let value = match self.outcome(cx) {
                    // A commit that only forgotten nodes know must yield if they return.
                    Some(outcome) if !is_majority => {
                        let value = cx.placement().ending(outcome);
                        Some(Placement { version: value.version.saturating_add(1), ..value })
                    }
                    Some(outcome) => Some(cx.placement().ending(outcome)),
                    None => self.wishes.decide(cx, self.agreement.database(), &promises),
                };
                self.agreement.propose(cx, bus, value);
            }
        }
    }

    /// Does all that is due. The machine calls this at the end of each step.
    pub fn advance(&mut self, parts: &mut Parts<'_>) {
        while let Some(message) = self.agreement.release(parts.cx, parts.bus) {
            self.receive(parts, parts.cx.my_id(), message);
        }
        self.announce(parts.cx, parts.bus);
        if let Some(participant) = &mut self.participant {
            participant.advance(parts);
        }
        let Parts { cx, bus, .. } = parts;
        let wanted = self.wishes.review(cx);
        match (self.outcome(cx), cx.placement().moving()) {
            (Some(Ok(())), Some(db)) => self.agreement.commit(cx, bus, db),
            (Some(Err(_)), db) => self.agreement.pursue(cx, bus, db),
            (_, Some(_)) => self.agreement.pursue(cx, bus, None),
            (_, None) => {
                let abandoned = self.agreement.abandoned(cx).filter(|_| check_nodes(cx).is_ok());
                self.agreement.pursue(cx, bus, wanted.or(abandoned));
            }
        }
        if self.agreement.has_own_message() {
            self.advance(parts);
        }
    }

    /// The outcome of the open move that this node proposes. Any primary may propose the abort, so
    /// a hold ends without the home.
    fn outcome(&self, cx: &Context) -> Option<Result<(), Failure>> {
        cx.placement().open.as_ref().filter(|_| cx.table.me().is_voter())?;
        self.participant.as_ref().map_or(Some(Err(Failure::Primaries)), Participant::outcome)
    }

    /// Lets this node's headers announce its placement, once that is on disk. A member that has
    /// voted waits, because its candidate may win without hearing from it again.
    fn announce(&self, cx: &mut Context, bus: &Bus) {
        let version = cx.placement().version;
        if cx.announced_placement() == version || !cx.persisted.has_synced(self.save) {
            return;
        }
        let has_voted = cx.member().report.as_ref().is_some_and(|it| it.term > it.log_term);
        if has_voted && cx.placement().open.is_some() && !cx.is_guarantee_off() {
            return;
        }
        cx.standing.set_announced_placement(version, KEY);
        let primaries = Vec::from_iter(cx.table.iter().filter(|it| it.is_voter()).map(|it| it.id));
        primaries.into_iter().for_each(|id| bus.send_placement(cx, id, &Message::Saved));
    }

    fn adopt(&mut self, cx: &mut Context, placement: Placement) {
        if placement.version <= cx.placement().version {
            return;
        }
        log_changes(cx.placement(), &placement);
        self.wishes.on_change(cx, &placement);
        self.participant.take().iter_mut().for_each(|it| it.close(cx));
        self.agreement = Agreement::default();
        cx.standing.set_placement(Arc::new(placement), KEY);
        self.participant = Participant::join(cx);
        cx.save_durably();
        self.save = cx.persisted.next_save();
    }

    pub fn view(&self, cx: &Context) -> PlacementView {
        let participant = self.participant.as_ref();
        // A successor cannot know whether its predecessor has sent its last changes.
        let holds = cx.table.me().is_voter() && participant.is_none_or(|it| it.holds(cx));
        PlacementView {
            held: cx.placement().moving().filter(|_| holds),
            is_target: participant.is_some_and(Participant::is_target),
            importers: participant.into_iter().flat_map(Participant::importers).collect(),
            gathers: cx.settings.gathers_databases(),
            obstacles: self.wishes.obstacles(),
            ..PlacementView::of(Arc::clone(cx.placement()))
        }
    }
}

/// Checks that slots may migrate between this node and `peer`. Both must give the same databases
/// to slot 0.
pub(super) fn check_migration(cx: &Context, peer: NodeId) -> Result<(), JobError> {
    let placement = cx.placement();
    let Some(peer) = cx.table.get(peer) else { return Ok(()) };
    if placement.open.is_some() {
        Err(JobError::DatabaseMoves)
    } else if peer.lacks_placements() {
        if placement.is_in_use() { Err(JobError::LacksPlacements) } else { Ok(()) }
    } else if peer.gossip.placement_version != placement.version {
        Err(JobError::DatabaseMoves)
    } else {
        Ok(())
    }
}

/// Checks that an operator's command may take these slots from their owner without their keys.
pub(super) fn check_unassignment(cx: &Context, slots: &SlotSet) -> Result<(), JobError> {
    match cx.placement().is_in_use() && slots.contains(Slot::HOME) {
        true => Err(JobError::HomeSlot),
        false => Ok(()),
    }
}

/// A digest of the slots' owners. `None` if a slot has no owner.
fn slot_map_digest(cx: &Context) -> Option<u64> {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Redis);
    for (count, owner) in cx.table.shares() {
        digest.update(&(count as u64).to_be_bytes());
        digest.update(&owner?.to_text());
    }
    Some(digest.finalize())
}

fn log_changes(before: &Placement, after: &Placement) {
    for (&db, record) in &after.databases {
        let known = before.databases.get(&db).cloned().unwrap_or_default();
        let (user, command) = (record.cause.user.as_str(), record.cause.command.as_str());
        let placement = record.name();
        if (record.is_whole, record.declaration) != (known.is_whole, known.declaration) {
            info!(db, placement, declared = record.declared(), user, command, "database placed");
        } else if let Some(reason) = record.failure.filter(|_| before.moving() == Some(db)) {
            warn!(db, placement, %reason, "move of a database aborted");
        }
    }
}
