//! A primary's part in the open move: its transfers of keys, its hold, and the outcome that it
//! proposes.
//!
//! The home has one transfer with each other primary. In a gathering it is the target of all, and
//! otherwise their source. A transfer is the connection of an atomic slot migration, without the
//! grant.

use std::collections::{BTreeMap, BTreeSet};

use tracing::warn;

use super::agreement::is_majority;
use super::{Parts, slot_map_digest};
use crate::base::{JobId, Millis, NodeId, Places, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::error::JobError;
use crate::cluster::frame::NodeFlags;
use crate::cluster::io::{ExportCommand, ExportEvent, Order, Route, SourceMessage, TargetMessage};
use crate::cluster::placement::{Failure, Move};
use crate::cluster::topology::Node;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Unconnected,
    Copying,
    /// The target has the snapshot, and few changes remain.
    Copied,
    /// The source holds the database, or has been asked to.
    Draining,
    /// On the target: it has the last changes, and its replicas do.
    Drained,
    /// The target's shard would serve the keys after a commit, whichever node leads it.
    Complete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Connection {
    Export(JobId),
    Import { client: u64 },
}

#[derive(Clone, Debug, Default)]
struct Transfer {
    connection: Option<Connection>,
    stage: Stage,
}

#[derive(Clone, Debug)]
pub(super) struct Participant {
    open: Move,
    /// This node's slots when the move opened.
    slots: SlotSet,
    /// The transfers, by the other primary.
    transfers: BTreeMap<NodeId, Transfer>,
    is_source: bool,
    since: Millis,
    /// When an export last reported an event.
    heard_at: Millis,
    /// Since when the transfers have been in their last stages. A source holds from then on.
    draining_since: Option<Millis>,
    outcome: Option<Result<(), Failure>>,
}

impl Participant {
    /// Joins the move that has just opened, if this node is one of its primaries.
    pub fn join(cx: &mut Context) -> Option<Participant> {
        let me = cx.my_id();
        let open = cx.placement().open.clone().filter(|open| open.primaries.contains(&me))?;
        let is_home = open.home == me;
        let peers = open.primaries.iter().filter(|id| (**id == open.home) != is_home);
        let mut participant = Participant {
            slots: cx.table.me().slots.clone(),
            transfers: peers.map(|id| (*id, Transfer::default())).collect(),
            is_source: open.gathers != is_home,
            since: cx.now,
            heard_at: cx.now,
            draining_since: None,
            outcome: None,
            open,
        };
        participant.check_slots(cx);
        Some(participant)
    }

    pub fn rewind(&mut self, now: Millis) {
        let times = [&mut self.since, &mut self.heard_at].into_iter();
        times.chain(&mut self.draining_since).for_each(|time| *time = now.min(*time));
    }

    pub fn outcome(&self) -> Option<Result<(), Failure>> {
        self.outcome
    }

    /// Whether the database's commands wait. No timer ends that, because the commit may be chosen.
    /// A node that has gained slots holds as their previous owner may have.
    pub fn holds(&self, cx: &Context) -> bool {
        (self.is_source && self.draining_since.is_some()) || cx.table.me().slots != self.slots
    }

    pub fn is_target(&self) -> bool {
        !self.is_source && self.outcome.is_none()
    }

    pub fn importers(&self) -> impl Iterator<Item = u64> {
        self.transfers.values().filter_map(|transfer| match transfer.connection? {
            Connection::Import { client } => Some(client),
            Connection::Export(_) => None,
        })
    }

    /// Ends the transfers, and proposes the abort unless this node has proposed the commit.
    pub fn fail(&mut self, cx: &mut Context, failure: Failure) {
        if self.outcome.is_none() {
            self.outcome = Some(Err(failure));
            self.close(cx);
        }
    }

    pub fn close(&mut self, cx: &mut Context) {
        for transfer in self.transfers.values_mut() {
            match transfer.connection.take() {
                Some(Connection::Export(job)) => cx.order(Order::Export(job, ExportCommand::Stop)),
                Some(Connection::Import { client }) => cx.order(Order::Close { client }),
                None => {}
            }
        }
        cx.refresh_view();
    }

    pub fn establish(
        &mut self,
        cx: &mut Context,
        source: NodeId,
        client: u64,
    ) -> Result<(), JobError> {
        // A restart must not take the arriving keys for leftovers.
        let is_ready = self.is_target() && cx.announced_placement() == cx.placement().version;
        let is_new = |it: &&mut Transfer| is_ready && it.stage == Stage::Unconnected;
        let transfer =
            self.transfers.get_mut(&source).filter(is_new).ok_or(JobError::NoSuchMove)?;
        *transfer =
            Transfer { connection: Some(Connection::Import { client }), stage: Stage::Copying };
        cx.refresh_view();
        Ok(())
    }

    fn transfer(&mut self, connection: Connection) -> Option<&mut Transfer> {
        self.transfers.values_mut().find(|transfer| transfer.connection == Some(connection))
    }

    pub fn on_export_event(&mut self, cx: &mut Context, job: JobId, event: &ExportEvent) {
        let Some(transfer) = self.transfer(Connection::Export(job)) else { return };
        match (event, transfer.stage) {
            (ExportEvent::NearlyCaughtUp, Stage::Copying) => transfer.stage = Stage::Copied,
            (ExportEvent::WantsSlots, Stage::Draining) => transfer.stage = Stage::Complete,
            (ExportEvent::Refused(reason) | ExportEvent::Lost(reason), _) => self.lose(cx, reason),
            _ => {}
        }
        self.heard_at = cx.now;
    }

    pub fn on_source_message(&mut self, cx: &mut Context, client: u64, message: &SourceMessage) {
        let Some(transfer) = self.transfer(Connection::Import { client }) else { return };
        match (message, transfer.stage) {
            (SourceMessage::SnapshotEof, Stage::Copying) => transfer.stage = Stage::Copied,
            (SourceMessage::Paused, Stage::Draining) => transfer.stage = Stage::Drained,
            (SourceMessage::Broken(reason), _) => self.lose(cx, reason),
            _ => {}
        }
    }

    fn lose(&mut self, cx: &mut Context, reason: &str) {
        // After a commit, the connection may close before its node has heard the outcome.
        if self.outcome.is_none() && self.draining_since.is_none() {
            warn!(db = self.open.db, reason, "a transfer of a moving database has failed");
        }
        self.fail(cx, Failure::Copy);
    }

    fn check_slots(&mut self, cx: &mut Context) {
        if slot_map_digest(cx) != Some(self.open.slot_map) {
            self.fail(cx, Failure::Primaries);
        }
    }

    /// Takes the steps that are due.
    pub fn advance(&mut self, parts: &mut Parts<'_>) {
        let cx = &mut *parts.cx;
        if cx.is_view_stale() {
            self.check_slots(cx);
        }
        let open = cx.table.open();
        let moves_slots = parts.jobs.running().next().is_some()
            || !(open.migrating.is_empty() && open.importing.is_empty());
        let has_failed =
            |id: &NodeId| cx.table.get(*id).is_none_or(|it| it.has(NodeFlags::FAILING));
        if moves_slots || cx.is_stepping_down() || self.open.primaries.iter().any(has_failed) {
            self.fail(cx, Failure::Primaries);
        }
        if self.outcome.is_some() {
            return;
        }
        let is_known = self.is_known_to_successors(cx);
        if self.is_overdue(cx, is_known) {
            return self.fail(cx, Failure::TimedOut);
        }
        if self.is_source {
            self.connect(cx);
        }
        if is_known && parts.has_lease && cx.is_ok() && cx.dataset.is_loaded {
            self.finish(cx);
        }
    }

    fn least_stage(&self) -> Stage {
        self.transfers.values().map(|it| it.stage).min().unwrap_or(Stage::Complete)
    }

    fn is_overdue(&self, cx: &Context, is_known: bool) -> bool {
        let (settings, age) = (&cx.settings, cx.now.since(self.since));
        let is_starting = !is_known || !cx.is_ok() || self.least_stage() == Stage::Unconnected;
        (is_starting && age > settings.grant_timeout())
            || (self.is_source && cx.now.since(self.heard_at) > settings.job_timeout)
            || self.draining_since.is_some_and(|since| cx.now.since(since) > settings.node_timeout)
    }

    /// Whether any node that replaces this primary will hear of the move before it serves. It needs
    /// the votes or the lease grants of nodes among which one has saved the move.
    fn is_known_to_successors(&self, cx: &Context) -> bool {
        let nodes = cx.table.iter().map(|node| node.id);
        let aware: BTreeSet<NodeId> = nodes.filter(|id| has_saved(cx, *id)).collect();
        let is_shard_aware = cx.is_guarantee_off()
            || cx.member().report.as_ref().is_some_and(|report| {
                let follows = |id: &NodeId| {
                    cx.table.get(*id).is_some_and(|it| it.is_me() || it.primary == Some(cx.my_id()))
                };
                let others = report.listed.iter().filter(|id| !(aware.contains(id) && follows(id)));
                let is_changing = report.listed.len() != report.members.len();
                let spare = report.members.len().saturating_sub(1 + report.needed);
                others.count() <= if is_changing { 0 } else { spare }
            });
        is_shard_aware && self.open.primaries.is_subset(&aware) && is_majority(cx, &aware)
    }

    /// Begins the exports to the targets that have saved the move.
    fn connect(&mut self, cx: &mut Context) {
        for (&peer, transfer) in &mut self.transfers {
            let is_ready = has_saved(cx, peer) && has_saved(cx, cx.my_id()) && cx.dataset.is_loaded;
            let Some(node) = cx.table.get(peer).filter(|_| is_ready) else { continue };
            if transfer.stage != Stage::Unconnected {
                continue;
            }
            let slots = if self.open.gathers { self.slots.clone() } else { node.slots.clone() };
            let address = &node.gossip.address;
            let route = Route {
                me: cx.my_id(),
                ranges: Vec::new(),
                places: Places::in_database(self.open.db, slots),
                move_version: Some(cx.placement().version),
                host: address.ip.clone(),
                port: address.client_port(cx.settings.tls_replication),
            };
            let job = JobId::random(&mut cx.rng);
            *transfer =
                Transfer { connection: Some(Connection::Export(job)), stage: Stage::Copying };
            cx.order(Order::Export(job, ExportCommand::Begin(Box::new(route))));
        }
    }

    /// Takes the steps after which the commit may be chosen.
    fn finish(&mut self, cx: &mut Context) {
        let is_home = self.open.home == cx.my_id();
        let are_copied = self.least_stage() == Stage::Copied;
        for transfer in self.transfers.values_mut() {
            let (stage, order) = match (transfer.stage, transfer.connection) {
                (Stage::Copied, Some(Connection::Export(job))) if are_copied => {
                    (Stage::Draining, Order::Export(job, ExportCommand::Drain))
                }
                (Stage::Copied, Some(Connection::Import { client })) if are_copied => (
                    Stage::Draining,
                    Order::SendToSource { client, message: TargetMessage::RequestPause },
                ),
                (Stage::Drained, Some(Connection::Import { client })) => {
                    let message = TargetMessage::RequestFailover;
                    (Stage::Complete, Order::SendToSource { client, message })
                }
                _ => continue,
            };
            transfer.stage = stage;
            cx.order(order);
        }
        // A target of a spreading may be asked for its pause long before the other targets.
        if are_copied && (self.is_source || is_home) {
            self.draining_since = Some(cx.now);
            cx.refresh_view();
        }
        if is_home && self.least_stage() == Stage::Complete {
            self.outcome = Some(Ok(()));
        }
    }
}

/// Whether a node has the current placement on its disk.
fn has_saved(cx: &Context, id: NodeId) -> bool {
    let version = |node: &Node| match node.is_me() {
        true => cx.announced_placement(),
        false => node.gossip.placement_version,
    };
    cx.table.get(id).is_some_and(|node| version(node) == cx.placement().version)
}
