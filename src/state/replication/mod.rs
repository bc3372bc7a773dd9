//! This node's replication role, and the node conditions that derive from it.
//!
//! `replication/role/` has the rules for changing the role. Only the replication thread changes it,
//! while no command runs. Replica senders add and remove their replicas, and any thread may read
//! the role. Never acquire the keyspace lock while holding the role's mutex.

pub mod applying;
mod barrier;
pub mod durability;
pub mod leases;
pub mod own_expiries;
pub mod promotions;
pub mod reads;
pub mod shard;
mod stored_log;
pub mod writer_queue;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use self::promotions::Promotions;
use self::reads::ReplicaReads;
use self::writer_queue::WriterQueue;
use super::Server;
use super::conditions::Condition;
use crate::base::number::parse_i64;
use crate::base::{Millis, ReplId};
use crate::replication::origin::StreamOrigin;
use crate::replication::shortage::OwnFiles;
use crate::replication::{BacklogState, Phase, Replica, Role};
use crate::state::persistence::aof;

/// The replication role, shared by all threads.
#[derive(Debug)]
pub struct Replication {
    role: Mutex<Role>,
    /// The writers that flow control delays.
    pub writers: WriterQueue,
    /// The number of the primary's commands that were applied in parallel.
    pub applied_in_parallel: AtomicU64,
    pub applying: applying::Applying,
    pub promotions: Promotions,
    pub reads: ReplicaReads,
    pub origin: StreamOrigin,
    pub own_files: Mutex<OwnFiles>,
    /// The dataset was given up, apart from its queues. The cluster takes such a node for empty, so
    /// that it may take over. A promotion or a full sync ends this.
    pub has_only_queues: AtomicBool,
}

impl Replication {
    /// A primary with the replication ID `name`.
    #[must_use]
    pub fn new(name: ReplId) -> Replication {
        Replication {
            role: Mutex::new(Role::new(name)),
            writers: WriterQueue::default(),
            applied_in_parallel: AtomicU64::new(0),
            applying: applying::Applying::default(),
            promotions: Promotions::default(),
            reads: ReplicaReads::default(),
            origin: StreamOrigin::default(),
            own_files: Mutex::default(),
            has_only_queues: AtomicBool::new(false),
        }
    }

    /// Locks the role. Hold the guard briefly, and take no lock but the log's meanwhile.
    pub fn lock(&self) -> MutexGuard<'_, Role> {
        self.role.lock()
    }

    /// Whether this node is a replica.
    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.lock().is_replica()
    }
}

/// A position in a replication stream: a replication ID and an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplPosition {
    pub id: ReplId,
    /// The replication offset.
    pub offset: u64,
    /// The database that the stream has selected there.
    pub db: u8,
}

impl Server {
    /// Turns the replication log on if it has a consumer, and off otherwise. Call it under the
    /// exclusive lock, so that the change applies to whole batches.
    pub fn log_if_wanted(&self) {
        let settings = self.settings.load();
        // An open AOF needs every write: `appendonly` may be on again before its thread closes it.
        let has_file = settings.appendonly || self.aof.phase() != aof::Phase::Off;
        let is_awaited = settings.min_replicas_to_ack > 0;
        let is_wanted = is_awaited || self.exports.load(Ordering::Acquire) > 0;
        let logging = self.replication.lock().logging(has_file, is_wanted);
        self.log.set_logging(logging);
    }

    /// The dataset's replication position, to store in a snapshot that ends at `offset`. `None` if
    /// no partial resync could continue from it. Call it under the exclusive lock.
    #[must_use]
    pub fn repl_position(&self, offset: u64) -> Option<ReplPosition> {
        let role = self.replication.lock();
        let is_known = role.backlog_after.is_some() || role.can_partial_resync;
        // A restarted primary that still waits for its replicas has only the history of its file,
        // with which it must compare theirs after another restart.
        let is_waiting = self.cluster.as_ref().is_some_and(|it| it.load().awaits_takeover());
        let loaded = role.identity.previous.filter(|it| is_waiting && it.until == offset + 1);
        let id = loaded.map_or(role.identity.id, |it| it.id);
        drop(role);
        let db = self.log.db().unwrap_or(0);
        is_known.then_some(ReplPosition { id, offset, db })
    }

    /// Parses the stream's selected database from a snapshot's auxiliary field. The primary may
    /// have more databases than this node. One that does not exist here gives 0, as if its SELECT
    /// had failed.
    #[must_use]
    pub fn stream_db(&self, argument: &[u8]) -> u8 {
        let db = parse_i64(argument).and_then(|db| u8::try_from(db).ok());
        db.filter(|&db| usize::from(db) < self.loadable_databases()).unwrap_or(0)
    }

    /// The database in which a data file's stream continues. `None` for a replica that lacks it:
    /// after a partial resync, its primary could write there without another SELECT.
    #[must_use]
    pub fn resumable_db(&self, db: i64) -> Option<u8> {
        match u8::try_from(db.max(0)) {
            Ok(db) if usize::from(db) < self.loadable_databases() => Some(db),
            _ => (!self.replication.is_replica()).then_some(0),
        }
    }

    /// The number of online redpoll replicas. Only they understand the stream's records about slot
    /// imports.
    #[must_use]
    pub fn count_redpoll_replicas(&self) -> usize {
        let role = self.replication.lock();
        let is_kin = |replica: &&Replica| replica.is_redpoll && replica.phase == Phase::Online;
        role.replicas.values().filter(is_kin).count()
    }

    /// The replication IDs and the backlog's range, for deciding a PSYNC.
    #[must_use]
    pub fn backlog_state(&self) -> BacklogState {
        let role = self.replication.lock();
        let kept_after = role.backlog_after.map(|after| after.max(self.log.first()));
        BacklogState { identity: role.identity, kept_after, end: self.log.end() }
    }

    /// Updates the node conditions that depend on the role, the primary link and the replicas.
    pub fn refresh_role(&self, now: Millis) {
        let settings = self.settings.load();
        let role = self.replication.lock();
        let is_replica = role.is_replica();
        let wanted = settings.min_replicas_to_write as usize;
        let max_lag = u64::from(settings.min_replicas_max_lag);
        let few =
            !is_replica && wanted > 0 && max_lag > 0 && role.good_replicas(now, max_lag) < wanted;
        let stale = !role.is_linked() && !settings.replica_serve_stale_data;
        drop(role);
        let conditions = &self.conditions;
        conditions.set(Condition::REPLICA, is_replica);
        conditions.set(Condition::READ_ONLY, is_replica && settings.replica_read_only);
        conditions.set(Condition::STALE, stale);
        conditions.set(Condition::FEW_REPLICAS, few);
    }
}
