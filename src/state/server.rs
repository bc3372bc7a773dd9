//! The process-wide state, created once and shared by every thread.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::conditions::Condition;
use super::control::migrate_client::MigrateClient;
use super::defrag::Defragmentation;
use super::memory::sampler::{MemorySampler, Resources};
use super::replication::own_expiries::OwnExpiries;
use super::shared_info::SharedInfo;
use super::tls::Certificates;
use super::{
    Acl, Aof, Conditions, Control, Durability, Functions, Lane, LatencyMonitor, LazyFree, Loading,
    Mail, Monitors, Persistence, PubSub, ReadLeases, Registry, Replication, Scripts, SharedMember,
    SlowLog, Stats, Tracking, Waiters, Watches,
};
use crate::acl::{Catalog, Users};
use crate::base::{Millis, ReplId};
use crate::cluster::ClusterView;
use crate::cluster::key_transfers::KeyTransfers;
use crate::cluster::migration::PausedSlots;
use crate::config::Settings;
use crate::config::table::MaxmemoryPolicy;
use crate::keyspace::{Keyspace, LruMode, Sweeper};
use crate::replication::Log;
use crate::state::metrics::hot_keys::HotKeys;
use crate::state::metrics::key_walk::KeyWalks;

/// Facts about the process that never change.
#[derive(Debug)]
pub struct Identity {
    pub run_id: ReplId,
    /// The time of the start, at which Unix time and monotonic time are equal.
    pub started: Millis,
    pub pid: u32,
    pub executable: String,
    /// Kernel and machine, as `uname` prints them.
    pub os: String,
    /// `None` if the node was started without a configuration file.
    pub config_file: Option<PathBuf>,
    pub worker_threads: usize,
    /// The process is a sentinel: it stores no keys and monitors other servers.
    pub is_sentinel: bool,
}

/// Everything the process shares.
#[derive(Debug)]
pub struct Server {
    pub identity: Identity,
    pub keyspace: Keyspace,
    pub stats: Stats,
    pub acl: Acl,
    pub clients: Registry,
    pub slowlog: SlowLog,
    pub large_requests: SlowLog,
    pub large_replies: SlowLog,
    pub hot_keys: HotKeys,
    pub key_walks: KeyWalks,
    pub shared_info: Arc<SharedInfo>,
    pub latency: LatencyMonitor,
    pub conditions: Conditions,
    /// Until when a shutdown waits for replicas, in Unix milliseconds, or 0 if none is waiting.
    pub shutdown_at: AtomicU64,
    pub control: Control,
    pub garbage: LazyFree,
    /// The position and the backlog of active expiry.
    pub sweeper: Sweeper,
    /// How far the replication log is durable.
    pub durability: Durability,
    /// The replication log, which replicas and the AOF read.
    pub log: Log,
    /// This node's role, primary and replicas.
    pub replication: Replication,
    /// This node's shard member. Set at most once.
    pub shard: OnceLock<SharedMember>,
    pub leases: ReadLeases,
    pub own_expiries: OwnExpiries,
    pub aof: Aof,
    pub autopilot: super::autopilot::Autopilot,
    pub loading: Loading,
    /// Held while the whole dataset is replaced, and while the primary's stream is applied, which
    /// nothing else would block during a replacement. Taken before the keyspace lock.
    pub replacing: Mutex<()>,
    pub monitors: Monitors,
    /// The sessions of gateway clients in MONITOR mode, which see this node's gateway.
    pub gateway_monitors: Monitors,
    /// The status of saving and loading snapshots.
    pub persistence: Persistence,
    pub scripts: Scripts,
    pub functions: Functions,
    pub pubsub: PubSub,
    pub tracking: Tracking,
    pub waiters: Waiters,
    pub watches: Watches,
    /// MIGRATE's client for other nodes. Set once sockets may be opened.
    pub migrate_client: OnceLock<Box<dyn MigrateClient>>,
    /// The unresolved keys and the fences of key-by-key migrations.
    pub key_transfers: Mutex<KeyTransfers>,
    pub memory: MemorySampler,
    pub defrag: Defragmentation,
    /// What the data plane knows of the cluster; `None` when cluster mode is off.
    pub cluster: Option<Arc<ArcSwap<ClusterView>>>,
    /// The slots paused for an ownership transfer, while
    /// [`Condition::SLOTS_PAUSED`] is set.
    pub paused_slots: ArcSwap<PausedSlots>,
    pub own_port_use: super::own_port_use::OwnPortUse,
    /// The number of outgoing slot migrations that read the replication log.
    pub exports: AtomicUsize,
    /// The TLS certificates in use; only the control plane replaces them.
    pub certificates: ArcSwap<Certificates>,
    /// The settings in force; only the control plane replaces them.
    pub settings: Arc<ArcSwap<Settings>>,
}

impl Server {
    /// The server mode, as INFO and HELLO report it.
    #[must_use]
    pub fn mode(&self) -> &'static str {
        match (self.identity.is_sentinel, &self.cluster) {
            (true, _) => "sentinel",
            (false, Some(_)) => "cluster",
            (false, None) => "standalone",
        }
    }

    /// The number of databases that clients may use.
    #[must_use]
    pub fn served_databases(&self, settings: &Settings) -> usize {
        let is_sharded = self.cluster.is_some() && !settings.cluster_single_shard;
        if is_sharded { settings.cluster_databases as usize } else { self.keyspace.databases() }
    }

    /// The number of databases that a file or a primary may fill. A replica stores all, whatever it
    /// serves, because its primary may get a new setting first.
    #[must_use]
    pub fn loadable_databases(&self) -> usize {
        match self.conditions.load().contains(Condition::REPLICA) {
            true => self.keyspace.databases(),
            false => self.served_databases(&self.settings.load()),
        }
    }

    #[must_use]
    pub fn new(
        identity: Identity,
        settings: Settings,
        keyspace: Keyspace,
        stats: Stats,
        control: Control,
        cluster: Option<ClusterView>,
        catalog: &'static Catalog,
    ) -> Server {
        keyspace.traffic().set_time(identity.started);
        configure_keyspace(&keyspace, &settings);
        keyspace.recount_bytes();
        let random = cluster.is_some().then(|| xxh3_64(&identity.run_id.to_text()));
        let log = Log::default();
        log.set_backlog(settings.repl_backlog_size);
        let scripts = Scripts::new(keyspace.keyspace_lock().threads());
        Server {
            acl: Acl::new(catalog, &settings),
            replication: Replication::new(identity.run_id),
            clients: Registry::new(identity.worker_threads, random),
            durability: Durability::new(identity.worker_threads),
            leases: ReadLeases::new(identity.worker_threads),
            identity,
            keyspace,
            stats,
            slowlog: SlowLog::default(),
            large_requests: SlowLog::default(),
            large_replies: SlowLog::default(),
            hot_keys: HotKeys::default(),
            key_walks: KeyWalks::default(),
            shared_info: Arc::default(),
            latency: LatencyMonitor::default(),
            conditions: Conditions::default(),
            shutdown_at: AtomicU64::new(0),
            control,
            garbage: LazyFree::default(),
            sweeper: Sweeper::default(),
            log,
            shard: OnceLock::new(),
            own_expiries: OwnExpiries::default(),
            aof: Aof::default(),
            autopilot: Default::default(),
            loading: Loading::default(),
            replacing: Mutex::default(),
            monitors: Monitors::default(),
            gateway_monitors: Monitors::default(),
            persistence: Persistence::default(),
            functions: Functions::new(scripts.random()),
            scripts,
            pubsub: PubSub::default(),
            tracking: Tracking::default(),
            waiters: Waiters::default(),
            watches: Watches::default(),
            migrate_client: OnceLock::new(),
            key_transfers: Mutex::default(),
            memory: MemorySampler::default(),
            defrag: Defragmentation::default(),
            cluster: cluster.map(|view| Arc::new(ArcSwap::from_pointee(view))),
            paused_slots: ArcSwap::default(),
            own_port_use: Default::default(),
            exports: AtomicUsize::new(0),
            certificates: ArcSwap::default(),
            settings: Arc::new(ArcSwap::from_pointee(settings)),
        }
    }

    /// Applies new settings. Only the control plane calls this.
    pub fn apply_settings(&self, settings: Arc<Settings>) {
        configure_keyspace(&self.keyspace, &settings);
        self.log.set_backlog(settings.repl_backlog_size);
        let keys_tracked = settings.tracking_table_max_keys;
        self.settings.store(settings);
        self.tracking.shrink(&self.clients, keys_tracked);
    }

    /// Replaces the ACL user table, and notifies the connections whose user was changed or deleted.
    /// Only the control plane calls this.
    pub fn put_users(&self, users: Users) {
        let after = Arc::new(users);
        let before = self.acl.put(Arc::clone(&after));
        for client in self.clients.all() {
            let name = client.details.lock().user.clone();
            let users = before.get(&name).zip(after.get(&name));
            let is_deleted = before.get(&name).is_some() && users.is_none();
            // Workers write to a replica's socket, and do not read its mail.
            if is_deleted && client.flags().contains(super::ClientFlags::REPLICA) {
                client.mark_killed();
            }
            if users.is_none_or(|(before, after)| !Arc::ptr_eq(before, after)) {
                client.post(Mail::UserChanged);
            }
        }
    }

    /// Like [`Server::put_users`] when only the users in `names` differ. If all of them are new, no
    /// connection can be using them, so none is visited.
    pub fn put_changed_users<N: AsRef<[u8]>>(&self, users: Users, names: &[N]) {
        let before = self.acl.users();
        match names.iter().any(|name| before.get(name.as_ref()).is_some()) {
            true => self.put_users(users),
            false => self.acl.add(users),
        }
    }

    /// The process's use of memory as of now.
    #[must_use]
    pub fn read_memory(&self, now: Millis) -> Resources {
        // Take a fresh sample: it costs less than the rest of the report that needs it.
        self.memory.read_if_older(Millis(1), now, self);
        self.memory.load()
    }

    /// Like [`Server::read_memory`], for a caller that has just changed the use of memory.
    #[must_use]
    pub fn sample_memory(&self, now: Millis) -> Resources {
        self.memory.read_if_older(Millis::ZERO, now, self);
        self.memory.load()
    }

    /// The statistics of the threads that serve clients. Other threads apply a primary's stream.
    #[must_use]
    pub fn client_stats(&self) -> &[super::WorkerStats] {
        &self.stats.workers()[..self.identity.worker_threads]
    }

    /// The number of a thread's lane of the keyspace lock, which also indexes its statistics.
    #[must_use]
    pub fn lane(&self, lane: Lane) -> usize {
        lane.number(self.identity.worker_threads)
    }

    /// The settings in force.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.load_full()
    }
}

/// Applies the memory settings to the keyspace.
fn configure_keyspace(keyspace: &Keyspace, settings: &Settings) {
    keyspace.set_lru_mode(lru_mode(settings));
    keyspace.set_ignores_reads(settings.maxmemory_policy.is_lrm());
    keyspace.accounting().set_on(settings.maxmemory > 0);
    keyspace.compressor().set_on(settings.value_compression);
    keyspace.traffic().set_on(settings.key_sampling);
    let is_queued = settings.maxmemory_policy == MaxmemoryPolicy::AllkeysS3fifo;
    keyspace.set_queues(is_queued && settings.maxmemory > 0);
    let policy = settings.maxmemory_policy;
    let limit = if policy.is_adaptive() { settings.maxmemory } else { 0 };
    keyspace.adaptive().configure(limit, policy.is_volatile());
}

/// The LRU/LFU metadata that entries must record for `maxmemory-policy`.
fn lru_mode(settings: &Settings) -> LruMode {
    if settings.maxmemory_policy == MaxmemoryPolicy::AllkeysS3fifo {
        LruMode::Uses
    } else if settings.maxmemory_policy.is_adaptive() {
        LruMode::Adaptive
    } else if settings.maxmemory_policy.is_lfu() {
        let log_factor = settings.lfu_log_factor;
        let decay_minutes = settings.lfu_decay_time;
        LruMode::Frequency { log_factor, decay_minutes }
    } else {
        LruMode::LastUse
    }
}
