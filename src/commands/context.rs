//! What a handler works with, and what it answers.

use std::sync::Arc;
use std::time::Instant;

use crate::acl::Users;
use crate::base::{Millis, Rng};
use crate::cluster::ClusterView;
use crate::config::Settings;
use crate::keyspace::{Claim, Claims, Held, Work};
use crate::replication::{Journal, Reach};
use crate::resp::{Encoder, Mark, OwnedRequest, Value};
use crate::spec::CmdError;
use crate::state::conditions::Condition;
use crate::state::control::Waiting;
use crate::state::tracking::Changed;
use crate::state::transaction::Execution;
use crate::state::waiters::Served;
use crate::state::watches::Name;
use crate::state::{Ask, Client, Lane, Request, Server, WorkerStats};

use super::blocking::{Ready, Wanted};
use super::follow::Followers;
use super::{KeptBack, Table, WantedDurable, Within};

/// A handler's answer. Small replies are values; large ones are streamed into [`Ctx::out`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    Ok,
    Int(i64),
    /// 1 or 0.
    Flag(bool),
    Nil,
    NilArray,
    EmptyArray,
    Simple(&'static str),
    /// The handler wrote its reply into [`Ctx::out`].
    Written,
    /// The answer comes later; the connection waits for it (see [`Ctx::ask`]).
    Later,
}

impl Reply {
    /// Writes the reply, unless it was written already or comes later.
    #[inline]
    pub fn encode(self, out: &mut Encoder) {
        match self {
            Reply::Ok => out.ok(),
            Reply::Int(value) => out.int(value),
            Reply::Flag(flag) => out.int(i64::from(flag)),
            Reply::Nil => out.null(),
            Reply::NilArray => out.null_array(),
            Reply::EmptyArray => out.array(0),
            Reply::Simple(text) => out.simple(text),
            Reply::Written | Reply::Later => {}
        }
    }
}

/// What a batch's commands have brought about, collected for what follows a change.
#[derive(Default)]
pub struct Effects {
    /// Changes to the dataset, as INFO's `rdb_changes_since_last_save` counts them.
    pub changes: u64,
    /// Number of the request the connection now waits for; see [`Ctx::ask`].
    pub awaiting: Option<u64>,
    /// Answers that a transaction waits for.
    pub gaps: Vec<Gap>,
    /// The reply of the command that ran last was dropped: what is answered later is dropped, too.
    pub muted: bool,
    /// The connection shall wait for keys; see [`Ctx::block`].
    pub wanted: Option<Wanted>,
    /// The connection shall wait for its writes to be safe; see [`Ctx::wait_durable`].
    pub wanted_durable: Option<WantedDurable>,
    /// Changed keys that somebody waits for, in the order of their changes.
    pub ready: Ready,
    /// Those who waited and were served, with their replies.
    pub served: Vec<Served>,
    /// What the batch so far means to replicas and the append-only file.
    pub journal: Journal,
    /// How far the log went when it had got the batch.
    pub logged_to: Option<Reach>,
    /// The command now running is propagated even if it changes nothing.
    pub forced: bool,
    /// What replicas and the append-only file get instead of the command now running; `None`: the
    /// command as it was sent.
    pub instead: Option<Vec<OwnedRequest>>,
    /// The users as they will be when what the transaction asked for is done.
    pub users: Option<Arc<Users>>,
    /// Changed keys that those hear of who track all keys with some prefix.
    pub broadcast: Vec<Changed>,
    /// What a script tells others when it has ended; `None`: they are told at once.
    pub kept_back: Option<KeptBack>,
    /// What the connection is told once the command that is running has been answered.
    pub pushes: Vec<Arc<Value>>,
    /// Nothing has come of the command: it is to run again.
    pub anew: Option<Anew>,
    /// The command was answered by where its keys have gone: that is to be safe first, lest one who
    /// succeeds this node still has them.
    pub sends_after_keys: bool,
    /// How many commands were run for the connection, those of a transaction among them.
    pub calls: u64,
}

/// What is to happen before a command runs again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anew {
    /// It gets the keyspace to itself: it takes locks that are not held.
    Alone,
    /// It goes to a thread for long scripts.
    Apart { work: Work },
    /// What somebody claims is free again.
    After(Claim),
}

/// An answer that comes later, within a reply that has been written.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    pub ticket: u64,
    /// Where in the output it belongs.
    pub place: Mark,
}

/// Everything a handler may touch, made once per batch.
pub struct Ctx<'a> {
    /// The number of the thread: its gate, its counters.
    pub lane: usize,
    /// The batch's one clock reading, Unix time.
    pub now: Millis,
    /// The same reading in microseconds.
    pub unix_micros: u64,
    /// The same reading of the monotonic clock.
    pub began: Instant,
    /// Reads the monotonic clock: for how long something takes, and nothing else.
    pub read_clock: fn() -> Instant,
    /// The slots of the batch's keys.
    pub db: Held<'a>,
    pub out: &'a mut Encoder,
    pub client: &'a mut Client,
    pub server: &'a Server,
    /// The commands that there are.
    pub table: &'static Table,
    pub settings: &'a Settings,
    /// What is the matter with the node.
    pub conditions: Condition,
    /// The cluster as the data plane sees it; `None` when cluster mode is off.
    pub view: Option<&'a Arc<ClusterView>>,
    pub stats: &'a WorkerStats,
    pub rng: &'a mut Rng,
    /// Made by who entered, who looks at them afterwards.
    pub effects: &'a mut Effects,
    /// Who wants to hear of changes; looked at under the locks, so that nobody is missed.
    pub followers: Followers,
    /// The transaction that EXEC runs.
    pub execution: Option<&'a Execution>,
    /// Whether commands may make the connection wait: not inside others.
    pub may_block: bool,
    /// Whether the connection's command may go to a thread for long scripts.
    pub may_leave: bool,
    /// What runs the command that is running.
    pub within: Within,
    /// The key that a waiting command is run again for.
    pub woken_by: Option<Name>,
    /// Source of tickets, which tell the answer a connection waits for from one it no longer does.
    pub tickets: &'a mut u64,
}

impl Ctx<'_> {
    /// Whether the command has to wait for the end of a claim on what it works on beside its keys,
    /// which `find` looks for. Ask before anything has come of the command.
    pub fn is_kept_out(&mut self, find: impl FnOnce(&Claims) -> Option<Claim>) -> bool {
        // The others wait for the locks.
        let looks = self.lane < Lane::looking(self.server.identity.worker_threads);
        let claims = self.server.keyspace.gate().claims();
        // A claim that is seen by who has everything is one that waits.
        if !looks || !claims.are_there() || self.db.is_whole() {
            return false;
        }
        self.effects.anew = find(claims).map(Anew::After);
        self.effects.anew.is_some()
    }

    /// The longest string that a command may make. What the primary or the file says was made under
    /// other settings, so it is held to the default at least.
    #[must_use]
    pub fn string_len_max(&self) -> u64 {
        self.settings.proto_max_bulk_len.max(if self.client.carries_dataset() {
            512 << 20
        } else {
            0
        })
    }

    /// Posts a request to the control plane; the connection waits and gets its answer as the reply.
    ///
    /// # Errors
    /// In a script, which cannot go on without the answer.
    pub fn ask(&mut self, request: Request) -> Result<Reply, CmdError> {
        match (&request, self.within) {
            (_, Within::Script) => return Err(CmdError::NotFromScript),
            (Request::Acl(change), Within::Transaction) => self.foresee(change),
            _ => {}
        }
        *self.tickets += 1;
        let ticket = *self.tickets;
        self.effects.awaiting = Some(ticket);
        let from = Waiting { client: Arc::clone(&self.client.shared), ticket };
        self.server.control.post(Ask { request, from: Some(from) });
        Ok(Reply::Later)
    }
}
