//! CLUSTER PLACE, and the target's side of the connection that moves a database.

use super::migration::empty_places;
use super::{enabled, refused};
use crate::base::number::parse_i64;
use crate::base::{NodeId, Places, Slot};
use crate::cluster::Admin;
use crate::cluster::database_moves::Command as Change;
use crate::cluster::migration::JobError;
use crate::cluster::placement::{Goal, Wish};
use crate::commands::gateway::gathering::cause;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, DatabaseUse, Flags, Group, Plan};
use crate::state::clients::client::ClientFlags;
use crate::state::clients::watches::{MovedWatch, Name};
use crate::state::control::{ControlRequest, LocalKeyStats, Request};

pub const CLUSTER_PLACE: Command = Command::new(
    CommandSpec {
        name: "cluster|place",
        summary: "Declare a database whole on one shard, or spread over all",
        since: "8.8.0",
        complexity: "O(N) where N is the number of nodes",
        group: Group::Cluster,
        arity: Arity::Exact(4),
        flags: Flags::ADMIN.union(Flags::NO_SCRIPT).union(Flags::NO_MULTI).union(Flags::STALE),
        args: &[
            Arg::int("db"),
            Arg::one_of(
                "placement",
                &[
                    Arg::pure_token("whole", "WHOLE"),
                    Arg::pure_token("spread", "SPREAD"),
                    Arg::pure_token("auto", "AUTO"),
                ],
            ),
        ],
        databases: DatabaseUse::All,
        differs: "Redis lacks it. It replies once the move has begun. `redpoll cluster place` \
                  sends it, and waits for the move's end.",
        ..CommandSpec::BASE
    },
    cluster_place,
);

fn cluster_place(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    let db = u8::try_from(args.int()?).ok().filter(|db| usize::from(*db) < cx.databases());
    let db = db.ok_or(CmdError::DbOutOfRange)?;
    let goal = match &args.bytes()?.to_ascii_uppercase()[..] {
        b"WHOLE" => Goal::Whole,
        b"SPREAD" => Goal::Spread,
        b"AUTO" => Goal::Auto,
        _ => return Err(CmdError::Syntax),
    };
    let cause = cause(cx.client, args.command().spec.name.as_bytes());
    cx.post_control_request(request(Change::Place(Wish { db, goal, cause })))
}

fn request(command: Change) -> Request {
    Request::Cluster { command: Admin::Database(command), key_stats: LocalKeyStats::default() }
}

fn number(arg: &[u8]) -> CmdResult<u64> {
    parse_i64(arg).and_then(|it| u64::try_from(it).ok()).ok_or(CmdError::Syntax)
}

/// Handles `SYNCSLOTS MOVE <version> <source>`. It first deletes the keys that an earlier move has
/// left in the source's places, so that no deleted key returns.
pub(super) fn establish(cx: &mut Ctx<'_>, plan: Plan, args: &[&[u8]]) -> CmdResult<Reply> {
    let [version, source] = args else { return Err(CmdError::Syntax) };
    let (version, source) =
        (number(version)?, NodeId::from_text(source).map_err(|_| CmdError::Syntax)?);
    let view = cx.view.ok_or(CmdError::ClusterDisabled)?;
    let placement = &view.placement;
    let db = placement
        .chosen
        .moving()
        .filter(|_| placement.is_target && placement.chosen.version == version);
    let db = db.ok_or_else(|| refused(JobError::NoSuchMove.into()))?;
    let is_of_source = |slot: &Slot| {
        let owner = view.owner(placement.routing_slot(db, *slot));
        owner.is_some_and(|owner| owner != view.me && view.node(owner).id == source)
    };
    let places = Places::in_database(db, Slot::all().filter(is_of_source).collect());
    empty_places(cx, plan, &places)?;
    cx.client.set(ClientFlags::IMPORTS, true);
    cx.server.clients.stop_counting(&cx.client.shared);
    let client = cx.client.shared.id;
    cx.post_control_request(request(Change::Establish { client, source, version }))
}

/// Handles `SYNCSLOTS WATCH <client> <existed> <touched> <key>`.
pub(super) fn import_watch(cx: &mut Ctx<'_>, args: &[&[u8]]) -> CmdResult<Reply> {
    let [client, existed, is_touched, key] = *args else { return Err(CmdError::Syntax) };
    let (db, version) = imported_move(cx).ok_or_else(|| refused(JobError::NoSuchMove.into()))?;
    let (existed, is_touched) = (existed == b"1", is_touched == b"1");
    let watch =
        MovedWatch { client: number(client)?, name: Name::new(db, key), existed, is_touched };
    cx.server.watches.import(version, watch);
    Ok(Reply::Ok)
}

/// The database and the version of the move whose keys this connection brings.
pub(super) fn imported_move(cx: &Ctx<'_>) -> Option<(u8, u64)> {
    let placement = &cx.view?.placement;
    let db =
        placement.chosen.moving().filter(|_| placement.importers.contains(&cx.client.shared.id));
    Some((db?, placement.chosen.version))
}

/// Checks that no request makes this node evict the keys that it gathers. An operator is told so
/// beforehand.
pub(super) fn check_evictions(cx: &Ctx<'_>) -> CmdResult<()> {
    let open = cx.view.and_then(|view| view.placement.chosen.open.as_ref());
    let hidden = cx.server.keyspace.hidden_slots();
    match open.is_some_and(|open| !open.is_declared && hidden.has_evicted(open.db)) {
        true => Err(CmdError::OutOfMemory),
        false => Ok(()),
    }
}

/// Checks that an operator's SETSLOT may move a slot. It runs before the replicas learn of that.
pub(super) fn check_slot_move(cx: &Ctx<'_>, slot: Slot) -> CmdResult<()> {
    let is_in_use = cx.view.is_some_and(|view| view.placement.chosen.is_in_use());
    if slot == Slot::HOME && is_in_use {
        return Err(refused(JobError::HomeSlot.into()));
    }
    match cx.server.keyspace.hidden_slots().has_foreign_keys() {
        true => Err(refused(JobError::DatabaseMoves.into())),
        false => Ok(()),
    }
}

impl Ctx<'_> {
    /// Fails the move of a database that is being flushed.
    pub fn flushes_move(&self, db: u8) {
        if let Some(view) = self.view.filter(|view| view.placement.is_moving(db)) {
            let request = request(Change::Flushed { version: view.placement.chosen.version });
            self.server.control.post(ControlRequest { request, from: None });
        }
    }
}
