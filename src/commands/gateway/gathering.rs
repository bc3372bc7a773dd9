//! Gathering on demand: a node's part in making a database whole for a request that needs it so.

use super::peer::{INTERNAL, check_session};
use super::refusals;
use crate::base::Millis;
use crate::cluster::placement::{Cause, Gathering, Goal, Name, Wish};
use crate::commands::{Args, Command, Ctx, Registered, Reply};
use crate::resp::RawRequest;
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, DatabaseUse, Flags, Properties, Route,
};
use crate::state::Server;
use crate::state::clients::client::Client;
use crate::state::control::{ControlRequest, GatherRequest, Request};
use crate::state::metrics::incompatible::{Conflict, Reason};

/// The longest wait of a request for a gathering. redis-py gives up after five seconds.
pub const WAIT: Millis = Millis(2000);

/// The refusal of a request that has had no effect, and its error once it has waited too long.
pub const GATHERING_TEXT: &str =
    "TRYAGAIN The request has not run, because its database is still being gathered on one shard";
pub const GATHERING: CmdError = CmdError::text(GATHERING_TEXT);

/// The refusal of a request that its gateway has planned for another placement.
pub(in crate::commands) const PLACEMENT_CHANGED: CmdError =
    CmdError::text("TRYAGAIN The placement of a database has changed");

pub const WATCH_LOST: CmdError = CmdError::text(
    "TRYAGAIN The transaction has not run, because its watched keys have moved to another shard",
);

pub const SHARD_CHANNEL: CmdError = CmdError::text(
    "CROSSSLOT A transaction or script of a whole database cannot use a shard channel, which may \
     be on another shard. Use PUBLISH, or send SPUBLISH by itself",
);

pub(in crate::commands) const OTHER_PLACEMENT: CmdError = CmdError::text(
    "CROSSSLOT The request uses a whole database together with a spread or moving one. Give both \
     the same placement with redpoll cluster place",
);

pub const GATHER: Command = Command::new(
    CommandSpec {
        name: "peer|gather",
        summary: "Gather the selected database for a gateway's request, and wait for the result",
        arity: Arity::AtLeast(4),
        args: &[Arg::string("command"), Arg::int("milliseconds"), Arg::string("error").optional()],
        ..INTERNAL
    },
    gather,
);

fn gather(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    check_session(cx)?;
    let wish = wish(cx.client, cx.client.db, args.bytes()?);
    let wait = Millis(args.int()?.unsigned_abs()).min(WAIT);
    let error = if args.left() > 0 { Some(CmdError::echoing(&[args.bytes()?])) } else { None };
    cx.post_control_request(Request::Gather(Box::new(GatherRequest { wish, wait, error })))
}

fn wish(client: &Client, db: u8, command: &[u8]) -> Wish {
    Wish { db, goal: Goal::Gathered, cause: cause(client, command) }
}

/// The cause of a placement that a client's command asks for.
pub(in crate::commands) fn cause(client: &Client, command: &[u8]) -> Cause {
    let user = client.user.as_ref().map_or(&b"default"[..], |user| &user.name);
    Cause { user: Name::of(user), command: Name::of(command) }
}

/// Asks for the gathering that a conflict needs, without waiting for it.
pub fn request(server: &Server, client: &Client, conflict: &Conflict) {
    let wish = wish(client, conflict.db.unwrap_or(client.db), conflict.command.as_bytes());
    let request = GatherRequest { wish, wait: Millis::ZERO, error: None };
    server.control.post(ControlRequest { request: Request::Gather(Box::new(request)), from: None });
}

/// Whether a command reaches beyond its database, so that no whole database serves it in a
/// transaction or script.
#[must_use]
pub fn leaves_database(command: &Registered) -> bool {
    let is_of_database = match command.route {
        Route::AllSlots(_) => command.spec.databases != DatabaseUse::All,
        route => route == Route::Scan,
    };
    command.flags.contains(Flags::SHARD_CHANNELS)
        || (!is_of_database && super::sharding::needs_all_shards(command).is_some())
}

/// Whether this is the script by which Redisson detects a cluster. After CROSSSLOT, Redisson works
/// in either placement, so the script gathers nothing and always gets that error.
#[inline]
#[must_use]
pub fn is_probe(command: &Registered, request: RawRequest<'_>) -> bool {
    command.spec.has(Properties::RUNS_TEXT | Properties::RUNS_DIGEST)
        && request.args().skip(2).eq([&b"2"[..], b"test1", b"test2"])
}

/// The first sentence of a refusal, without the advice that follows it.
fn statement(error: &CmdError) -> String {
    let text = error.to_string();
    text.split_once(". ").map_or(text.trim_end_matches('.'), |(first, _)| first).to_owned()
}

/// The refusal of a request for which the database `db` is not gathered. In a cache, it has the
/// reason and the remedy.
#[must_use]
pub fn explain(error: CmdError, db: u8, gathering: &Gathering) -> CmdError {
    let Gathering::Refused(obstacle) = gathering else { return error };
    let (statement, remedy) = (statement(&error), obstacle.remedy(db));
    CmdError::owned(format!(
        "{statement}. Database {db} was not gathered on one shard, because {obstacle}. {remedy}"
    ))
}

/// The refusal of a request that cannot be repeated, although its database is gathered for it.
#[must_use]
pub fn after_gathering(error: &CmdError) -> CmdError {
    CmdError::owned(format!(
        "{}. Its database is gathered on one shard for such requests, so try again",
        statement(error)
    ))
}

impl Ctx<'_> {
    /// Whether the request may use any keys of its database, although there are several shards.
    #[inline]
    pub(in crate::commands) fn is_undivided(&self) -> bool {
        self.serves_gateway()
            && self.view.is_some_and(|it| it.placement.is_undivided(self.client.db))
    }

    /// Whether a node that has a key of one database has that key of the other too.
    pub(in crate::commands) fn is_placed_alike(&self, one: u8, other: u8) -> bool {
        !self.is_sharded() || self.view.is_none_or(|view| view.placement.are_alike(one, other))
    }

    /// Checks that a request may use the database `other` together with the selected one.
    ///
    /// # Errors
    /// CROSSSLOT, or the refusal with which the request waits for a gathering.
    pub(in crate::commands) fn check_placement(
        &mut self,
        other: u8,
        command: &'static Registered,
        request: RawRequest<'_>,
    ) -> CmdResult<()> {
        let own = self.client.db;
        let Some(view) = self.view.filter(|_| !self.is_placed_alike(own, other)) else {
            return Ok(());
        };
        let placement = &view.placement;
        let spread = if placement.whole.contains(own) { other } else { own };
        let db = placement.chosen.moving().filter(|db| [own, other].contains(db)).or(Some(spread));
        let conflict = super::sharding::conflict_of(Reason::OtherPlacement, command, request);
        self.refuse_conflict(Conflict { db, ..conflict }, command, request, OTHER_PLACEMENT)
    }

    /// What happens about the database of a request that sharding has refused.
    pub(in crate::commands) fn gathering_for(&self, conflict: &Conflict) -> Gathering {
        match self.view.filter(|_| self.is_sharded() && conflict.is_served_whole) {
            Some(view) => view.placement.gathering(conflict.db.unwrap_or(self.client.db)),
            None => Gathering::Off,
        }
    }

    /// Asks for a gathering, and refuses the top-level request so that its gateway repeats it.
    pub(in crate::commands) fn refuse_until_gathered(&mut self, conflict: &Conflict) {
        request(self.server, self.client, conflict);
        refusals::refuse(self, &GATHERING);
    }

    /// Replies with the error of a request that cannot be repeated, once its database is gathered.
    /// The client's next attempt then succeeds.
    pub(in crate::commands) fn fail_after_gathering(
        &mut self,
        conflict: &Conflict,
        error: CmdError,
    ) -> CmdResult<Reply> {
        let db = conflict.db.unwrap_or(self.client.db);
        let wish = wish(self.client, db, conflict.command.as_bytes());
        let request = GatherRequest { wish, wait: WAIT, error: Some(error) };
        self.post_control_request(Request::Gather(Box::new(request)))
    }
}
