//! Client state: the part that only the connection's own thread uses, and the part that is shared
//! with other threads.

mod eviction_notices;
mod flags;
mod mail;
mod refused_select;
mod shared;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub use eviction_notices::EvictionNotices;
pub use flags::ClientFlags;
pub use mail::Mail;
pub use refused_select::Selection;
pub use shared::{ClientDetails, ClientShared, Counting, OVERVIEW_NAME, Origin};

use super::census;
use super::pubsub::{SubscriptionKind, Subscriptions};
use super::transaction::Transaction;
use super::trunks::TrunkIdentity;
use super::watches::Watching;
use crate::acl::User;
use crate::base::Millis;
use crate::cluster::security::proof::Exchange;
use crate::config::Caller;
use crate::replication::{Announced, SyncRequest, WritePosition};
use crate::resp::{OwnedRequest, Proto};
use crate::state::memory::account::Pace;
use crate::state::metrics::incompatible::{CallConflict, MissedCalls};

/// The state of a connection that only its own thread accesses.
#[derive(Debug)]
pub struct Client {
    pub shared: Arc<ClientShared>,
    pub db: u8,
    pub selection: Selection,
    pub proto: Proto,
    /// The client has authenticated, or needed no password.
    pub authenticated: bool,
    /// The connection's ACL user. `None` means that no restrictions apply.
    pub user: Option<Arc<User>>,
    /// The version of the table of users that `user` was looked up in.
    pub user_version: u64,
    pub flags: ClientFlags,
    /// How many more requests whose cost depends on the data run in a batch of their own, because a
    /// recent one found a large value or could block.
    pub unbatched: u8,
    /// The latest batch has restored a string, so `value-compression` treats it as an import.
    pub restores: bool,
    /// The limits on the current turn, under a container's memory limit.
    pub pace: Option<Pace>,
    /// The replication log position after this connection's latest write.
    pub logged_to: WritePosition,
    /// The log offset that must go to the replicas and the AOF before the pending replies leave, or
    /// zero.
    pub reply_offset: u64,
    /// The log offset that the holders of read leases must have before the pending output leaves,
    /// or zero. A value beyond the log's end stands for that end.
    pub revealed: u64,
    /// What MULTI has queued.
    pub transaction: Transaction,
    /// What WATCH watches.
    pub watching: Watching,
    pub subscriptions: Subscriptions,
    /// The options that a replica announced with REPLCONF.
    pub announced: Box<Announced>,
    /// A pending SYNC or PSYNC request, which turns the connection into a replica link.
    pub sync: Option<SyncRequest>,
    /// The offset to acknowledge in response to the primary's REPLCONF GETACK.
    pub acknowledge: Option<u64>,
    /// The key prefixes that CLIENT TRACKING follows in broadcasting mode.
    pub prefixes: BTreeSet<Box<[u8]>>,
    pub peer: Option<Box<Peer>>,
    /// The trunk that carries this link, or that this connection becomes.
    pub trunk: Option<Arc<TrunkIdentity>>,
    /// The script of this link's latest PEER SCRIPT.
    pub supplied_script: Option<Box<crate::script::Sha>>,
    /// The latest command of the running script that has broken a rule of several shards.
    pub call_conflict: Option<Box<CallConflict>>,
    /// All such commands.
    pub missed_calls: Option<Box<MissedCalls>>,
    /// The hint of this link's latest PEER NARROW.
    pub narrowing: Option<Box<Narrowing>>,
    /// A kill takes effect only later, because the gateway may hold the only copy of a value.
    pub defers_kill: bool,
}

/// A gateway's hint that keeps the reply of a SINTER short, or limits a command on all keys.
#[derive(Debug)]
pub enum Narrowing {
    /// If each set has more members than this, the reply is the size of the smallest.
    Size(usize),
    /// The reply has only members that are among these arguments.
    Among(OwnedRequest),
    /// The encoded set of slots for which the command runs.
    Scope(Box<[u8]>),
}

impl Narrowing {
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        match self {
            Narrowing::Size(_) => 0,
            Narrowing::Among(members) => members.heap_bytes(),
            Narrowing::Scope(encoded) => encoded.len(),
        }
    }
}

/// The state that a PEER command leaves for the next request.
#[derive(Debug)]
pub enum Peer {
    Proving(Exchange),
    /// The connection has proved that it knows `cluster-secret`, and has not chosen its user yet.
    Proved,
    /// The connection becomes a trunk once its output is sent.
    Trunk,
    /// The next request is a retry. If it blocks, it has used this much of its timeout.
    Retrying(Millis),
}

impl Client {
    /// Whether the connection has proved that it knows `cluster-secret`, and has not become a
    /// gateway's link.
    #[must_use]
    pub fn has_proved_secret(&self) -> bool {
        matches!(self.peer.as_deref(), Some(Peer::Proved))
    }

    #[must_use]
    pub fn becomes_trunk(&self) -> bool {
        matches!(self.peer.as_deref(), Some(Peer::Trunk))
    }

    #[must_use]
    pub fn new(shared: Arc<ClientShared>, authenticated: bool) -> Client {
        let flags = ClientFlags::from_bits_truncate(shared.flags.load(Ordering::Relaxed));
        Client {
            shared,
            db: 0,
            selection: Selection::Initial,
            proto: Proto::Resp2,
            authenticated,
            user: None,
            user_version: 0,
            flags,
            unbatched: 0,
            restores: false,
            pace: None,
            logged_to: WritePosition::default(),
            reply_offset: 0,
            revealed: 0,
            transaction: Transaction::default(),
            watching: Watching::default(),
            subscriptions: Subscriptions::default(),
            announced: Box::default(),
            sync: None,
            acknowledge: None,
            prefixes: BTreeSet::new(),
            peer: None,
            trunk: None,
            supplied_script: None,
            call_conflict: None,
            missed_calls: None,
            narrowing: None,
            defers_kill: false,
        }
    }

    /// A stand-in for a connection of another thread, while a command is run for it here.
    #[must_use]
    pub fn guest(shared: Arc<ClientShared>, db: u8, proto: Proto) -> Client {
        Client { db, proto, ..Client::new(shared, true) }
    }

    /// Resets the connection to the default user, as if it had never authenticated.
    pub fn log_out(&mut self, default: &Arc<User>) {
        self.authenticated = default.is_open();
        self.become_user(Arc::clone(default));
    }

    /// Switches the connection to a user, or to a new version of its user.
    pub fn become_user(&mut self, user: Arc<User>) {
        self.set(ClientFlags::LIMITED, !user.is_unrestricted());
        user.name[..].clone_into(&mut self.shared.details.lock().user);
        self.user = Some(user);
    }

    /// Whether the connection replays commands that were already admitted once: the primary's
    /// replication stream, or this node's AOF.
    #[inline]
    #[must_use]
    pub fn is_trusted(&self) -> bool {
        self.flags.contains(ClientFlags::PRIMARY)
    }

    /// Whether the connection carries values that another node has accepted, so that the size
    /// limits for clients do not apply: a trusted connection, or the source of a slot migration.
    #[inline]
    #[must_use]
    pub fn carries_dataset(&self) -> bool {
        self.flags.intersects(ClientFlags::PRIMARY.union(ClientFlags::IMPORTS))
    }

    /// Whether the client may send commands that require authentication. The default user's
    /// password may have been removed since the client connected.
    #[must_use]
    pub fn is_authorized(&self) -> bool {
        self.authenticated || self.user.as_ref().is_some_and(|user| user.is_open())
    }

    /// Whether the client's user still has access to all its subscribed channels and patterns.
    #[must_use]
    pub fn may_keep_subscriptions(&self) -> bool {
        let Some(user) = &self.user else { return true };
        [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::ShardChannel]
            .into_iter()
            .all(|kind| {
                let is_pattern = kind == SubscriptionKind::Pattern;
                self.subscriptions.of(kind).iter().all(|name| user.allows_channel(name, is_pattern))
            })
    }

    /// Whether the client is in RESP2 subscriber mode, where it can only manage subscriptions.
    #[must_use]
    pub fn is_resp2_subscriber(&self) -> bool {
        self.flags.contains(ClientFlags::SUBSCRIBED) && self.proto == Proto::Resp2
    }

    /// How protected settings and commands see this connection.
    #[must_use]
    pub fn caller(&self) -> Caller {
        let is_local = self.shared.loopback && !self.flags.contains(ClientFlags::GATEWAY);
        if is_local { Caller::Local } else { Caller::Remote }
    }

    /// Sets or clears `flag`, also in the copy that other threads read.
    pub fn set(&mut self, flag: ClientFlags, on: bool) {
        let before = self.flags;
        self.flags.set(flag, on);
        self.shared.flags.store(self.flags.bits(), Ordering::Relaxed);
        let ends_postponement =
            flag.contains(ClientFlags::BLOCKED) && before.contains(ClientFlags::POSTPONED);
        if (flag.intersects(census::DECIDING) || ends_postponement) && self.flags != before {
            self.shared.recount();
        }
    }

    /// Leaves the MULTI state and returns the queued transaction.
    pub fn take_transaction(&mut self) -> Transaction {
        self.set(ClientFlags::MULTI, false);
        let transaction = std::mem::take(&mut self.transaction);
        self.publish_queue();
        transaction
    }

    /// Takes the watched keys, which the caller removes from the registry.
    pub fn take_watching(&mut self) -> Watching {
        self.shared.set_watched(0);
        std::mem::take(&mut self.watching)
    }

    /// Shows other threads how many keys are watched.
    pub fn publish_watches(&self) {
        self.shared.set_watched(self.watching.keys.len() as u32);
    }

    /// Shows other threads how much MULTI has queued.
    pub fn publish_queue(&self) {
        let queued = self.transaction.queued.len();
        let bytes = self.transaction.heap_bytes();
        self.shared.queued.store(queued as u64, Ordering::Relaxed);
        self.shared.queued_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Whether CLIENT REPLY suppresses the reply of the current command.
    #[must_use]
    pub fn is_muted(&self) -> bool {
        self.flags.intersects(ClientFlags::REPLY_OFF.union(ClientFlags::REPLY_SKIP))
    }

    /// Shows other threads how many subscriptions there are.
    pub fn publish_subscriptions(&self) {
        let count = |kind| self.subscriptions.of(kind).len();
        self.shared.details.lock().subscriptions =
            [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::ShardChannel]
                .map(count);
    }

    /// Switches to database `db`.
    pub fn select(&mut self, db: u8) {
        self.db = db;
        self.shared.details.lock().db = db;
    }

    /// Switches the protocol of the replies to come.
    pub fn set_proto(&mut self, proto: Proto) {
        self.proto = proto;
        self.shared.details.lock().proto = proto;
    }
}
