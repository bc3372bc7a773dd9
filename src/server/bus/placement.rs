//! The driver of the placement: the databases' facts, the hidden keys, and the requests that wait.

use super::Bus;
use crate::base::{DatabaseSet, Millis, Places, Slot, SlotSet};
use crate::cluster::database_moves::Command;
use crate::cluster::placement::{Facts, Gathering, Obstacle, Wish};
use crate::cluster::{Admin, AdminContext, ClusterView, Input};
use crate::commands::gateway::gathering::{after_gathering, explain};
use crate::engine::{monotonic_millis, unix_millis};
use crate::keyspace::kept::{Categories, KeptRules};
use crate::resp::Value;
use crate::spec::CmdError;
use crate::state::Server;
use crate::state::control::{GatherRequest, LocalKeyStats, ReplyHandle, answer_to};

/// For how long after a move the target keeps the watches that have arrived.
const WATCHES_KEPT: Millis = Millis::from_secs(10);

/// The driver's state.
#[derive(Default)]
pub(super) struct Placing {
    /// The CLUSTER PLACE that waits for its first version, and its database.
    declaring: Option<(Option<ReplyHandle>, u8)>,
    /// The requests that wait for gatherings, each with its deadline. A client has at most one.
    gatherings: Vec<(GatherRequest, ReplyHandle, Millis)>,
    /// The version before the current one, and when the watches of its move are forgotten.
    watches_end: Option<(u64, Millis)>,
    /// The databases that are moving, or have leftovers here.
    foreign: DatabaseSet,
}

impl Bus {
    /// Runs CLUSTER PLACE, which replies once its declaration or its move is chosen.
    pub(super) fn place(&mut self, wish: &Wish, waiting: Option<ReplyHandle>) {
        match self.wish(wish) {
            Ok(()) => self.placing.declaring = Some((waiting, wish.db)),
            Err(error) => answer_to(waiting, Err(error)),
        }
        self.perform();
    }

    pub(in crate::server) fn gather(
        &mut self,
        request: GatherRequest,
        waiting: Option<ReplyHandle>,
    ) {
        // Only an operator's wish can be refused here.
        drop(self.wish(&request.wish));
        let deadline = monotonic_millis() + request.wait;
        self.placing.gatherings.extend(waiting.map(|it| (request, it, deadline)));
        self.perform();
    }

    fn wish(&mut self, wish: &Wish) -> Result<(), CmdError> {
        self.report_databases();
        let command = Admin::Database(Command::Place(wish.clone()));
        let cx = AdminContext { keys: &LocalKeyStats::default(), tls: false };
        let result = self.machine.admin(unix_millis(), &command, cx, &mut self.actions);
        result.map(drop).map_err(|error| CmdError::owned(format!("ERR {error}")))
    }

    pub(super) fn report_databases(&mut self) {
        let Some(server) = &self.server else { return };
        let facts = server.keyspace.database_numbers().map(facts_of(server)).collect();
        self.machine.step(unix_millis(), Input::Databases(facts), &mut self.actions);
    }

    /// Replies to the requests whose wait has ended.
    pub(super) fn answer_placements(&mut self) {
        if let Some(answer) = self.machine.take_placement_answer()
            && let Some((waiting, db)) = self.placing.declaring.take()
        {
            let refuse = |it: Obstacle| {
                format!("ERR Database {db} stays as it is, because {it}. {}", it.remedy(db))
            };
            answer_to(
                waiting,
                answer.map(|()| Value::ok()).map_err(|it| CmdError::owned(refuse(it))),
            );
        }
        if self.placing.gatherings.is_empty() {
            return;
        }
        let (now, placement) = (monotonic_millis(), &self.view.placement);
        let is_over = |(request, _, deadline): &mut (GatherRequest, ReplyHandle, Millis)| {
            let db = request.wish.db;
            now >= *deadline
                || placement.is_undivided(db)
                || placement.gathering(db) != Gathering::Waits
        };
        for (request, waiting, _) in self.placing.gatherings.extract_if(.., is_over) {
            let db = request.wish.db;
            waiting.reply(match (request.error, placement.gathering(db)) {
                (None, _) => Ok(Value::ok()),
                (Some(error), Gathering::Waits) => Err(after_gathering(&error)),
                (Some(error), gathering) => Err(explain(error, db, &gathering)),
            });
        }
    }

    /// The periodic work. `is_thorough` also looks for leftovers that a load or a sync has brought.
    pub(super) fn tick_placement(&mut self, now: Millis, is_thorough: bool) {
        if self.machine.has_placement_wishes() {
            self.report_databases();
        }
        let Some(server) = self.server.clone() else { return };
        if is_thorough {
            server.own_port_use.collect(now);
        }
        if let Some((version, _)) = self.placing.watches_end.take_if(|(_, end)| now >= *end) {
            server.watches.forget_arrived(version);
        }
        let view = &self.view;
        if view.placement.chosen.version == 0 || (!is_thorough && self.placing.foreign.is_empty()) {
            return;
        }
        if foreign_databases(&server, view) != self.placing.foreign {
            self.hide_keys(&server);
        }
        let view = &self.view;
        let has_leftovers = self.placing.foreign.iter().any(|db| !view.placement.is_moving(db));
        let is_primary = view.my_primary.is_none() && self.reported_loaded;
        if has_leftovers && is_primary && self.machine.has_current_placement(unix_millis()) {
            server.garbage.drop_leftovers();
        }
    }

    /// Hides the keys that the current view does not give to this shard.
    pub(super) fn hide_keys(&mut self, server: &Server) {
        let view = &self.view;
        let databases = foreign_databases(server, view);
        let slots = match databases.is_empty() {
            true => SlotSet::empty(),
            false => Slot::all().filter(|slot| is_foreign(view, *slot)).collect(),
        };
        server
            .keyspace
            .hide(&view.arriving, &Places { slots, whole: view.placement.whole, databases });
        self.placing.foreign = databases;
    }

    /// Follows a change of the placement from the view `before`.
    pub(super) fn note_placement(&mut self, before: &ClusterView) {
        let before = &before.placement.chosen;
        if before.open.is_some() && before.version != self.view.placement.chosen.version {
            self.placing.watches_end = Some((before.version, monotonic_millis() + WATCHES_KEPT));
        }
    }

    /// The routing slots in which the loaded dataset has keys. Those that a move has brought or
    /// left do not count, because no operator must finish their migration.
    pub(super) fn loaded_slots(&self, server: &Server) -> SlotSet {
        let placement = &self.view.placement;
        let mut slots = SlotSet::empty();
        for db in server.keyspace.allocated_numbers() {
            let has_moved = placement.moved.contains(db) || placement.is_moving(db);
            let occupied = server.keyspace.occupied_slots(db);
            let routed = occupied.iter().map(|slot| placement.routing_slot(db, slot));
            let counted = routed.filter(|slot| !has_moved || !is_foreign(&self.view, *slot));
            slots = slots.union(&counted.collect());
        }
        slots
    }
}

/// Whether another shard has all keys of a routing slot.
fn is_foreign(view: &ClusterView, slot: Slot) -> bool {
    view.owner(slot).is_some()
        && !view.is_of_my_shard(slot)
        && !view.is_divided(slot)
        && !view.arriving.contains(slot)
}

/// The moving database, and those in which a move has left keys here.
fn foreign_databases(server: &Server, view: &ClusterView) -> DatabaseSet {
    let placement = &view.placement;
    let has_leftovers = |&db: &u8| match placement.whole.contains(db) {
        true => is_foreign(view, Slot::HOME) && server.keyspace.counts(db).0 > 0,
        false => server.keyspace.occupied_slots(db).iter().any(|slot| is_foreign(view, slot)),
    };
    let moved = server.keyspace.allocated_numbers().filter(|db| placement.moved.contains(*db));
    moved.filter(has_leftovers).chain(placement.chosen.moving()).collect()
}

/// A function that describes a database. It takes no lock.
fn facts_of(server: &Server) -> impl Fn(u8) -> Facts {
    let settings = server.settings();
    let (all_kept, capacity) = KeptRules::of(&settings).total_and_capacity(&server.keyspace);
    let (used, now) = (server.read_memory(unix_millis()).allocated, monotonic_millis());
    move |db| {
        let maxmemory = settings.maxmemory;
        let kept = KeptRules::of(&settings).kept(&server.keyspace, db);
        let bytes = kept.sizes.sum(Categories::ALL).bytes;
        // A cache is always full, so its free memory does not count.
        let taken = if settings.maxmemory_policy.may_evict(false) { bytes } else { used };
        let in_database = settings.limit_of(db).map_or(u64::MAX, |it| it.saturating_sub(bytes));
        Facts {
            bytes,
            kept_bytes: kept.size.bytes,
            room: (maxmemory > 0).then(|| maxmemory.saturating_sub(taken).min(in_database)),
            kept_room: (maxmemory > 0).then(|| capacity.saturating_sub(all_kept)),
            maxmemory,
            has_cluster_clients: server.own_port_use.is_recent(db, now),
        }
    }
}
