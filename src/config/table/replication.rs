//! Replication settings.

use crate::base::Millis;
use crate::config::Settings;
use crate::config::kind::choices;

choices! {
    /// Whether a replica loads a full sync directly from the connection.
    pub enum DisklessLoad {
        Disabled = "disabled",
        /// Only when it has no data to lose.
        OnEmptyDb = "on-empty-db",
        /// Into a temporary keyspace, so that the old data is kept until the sync is complete.
        SwapDb = "swapdb",
        /// After the old data is dropped, so that memory holds only one dataset.
        FlushDb = "flushdb",
        /// Valkey's name for `flushdb`.
        FlushBeforeLoad = "flush-before-load",
    }
}

choices! {
    /// The reaction to a failed command from the primary or the AOF.
    pub enum PropagationError {
        /// It is counted and logged.
        Ignore = "ignore",
        /// The process exits, whether the command is from the primary or from the AOF.
        Panic = "panic",
        /// The process exits if the command is from the primary.
        PanicOnReplicas = "panic-on-replicas",
    }
}

macro_rules! replication {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Replication" {
            /// The primary to replicate from: host and port. The command REPLICAOF changes it.
            replicaof also "slaveof": Option<PrimaryAddress> = None, Primary, AtStart;

            /// The password for authenticating with the primary; empty for none.
            masterauth also "primaryauth": Option<Vec<u8>>
                = None, OptionalText, AtRuntime + SENSITIVE;

            /// The user for authenticating with the primary; empty for the default user.
            masteruser also "primaryuser": Option<Vec<u8>>
                = None, OptionalText, AtRuntime + SENSITIVE;

            /// Serve reads from stale data while the link to the primary is down.
            replica_serve_stale_data also "slave-serve-stale-data": bool = true, YesNo, AtRuntime;

            /// Refuse writes of clients while this server is a replica.
            replica_read_only also "slave-read-only": bool = true, YesNo, AtRuntime;

            /// Leave eviction to the primary while this server is a replica.
            replica_ignore_maxmemory also "slave-ignore-maxmemory": bool = true, YesNo, AtRuntime;

            /// Free the old data on another thread before a full sync is loaded.
            replica_lazy_flush also "slave-lazy-flush": bool = false, YesNo, AtRuntime;

            /// Keep running when a replica cannot write its AOF or save snapshots. Otherwise the
            /// process exits at the next write from its primary. It logs the reason, without a
            /// crash report.
            replica_ignore_disk_write_errors: bool = false, YesNo, AtRuntime;

            /// What happens when a command from the primary or the AOF fails: `ignore` counts it
            /// (INFO `unexpected_error_replies`), `panic` exits, and `panic-on-replicas` exits only
            /// for a command from the primary. A writable replica only counts those. Before an
            /// exit, the node logs the reason, without a crash report.
            propagation_error_behavior: PropagationError
                = PropagationError::Ignore, Choice, AtRuntime;

            /// Sentinels prefer the replica with the lowest priority for promotion. Zero means
            /// never promote it.
            replica_priority also "slave-priority": u32 = 100, Int(0..=INT_MAX), AtRuntime;

            /// Show this replica to sentinels.
            replica_announced: bool = true, YesNo, AtRuntime;

            /// The address the primary shows for this replica; empty is the one it connects from.
            replica_announce_ip also "slave-announce-ip": Option<Vec<u8>>
                = None, OptionalText, AtRuntime;

            /// The port the primary shows for this replica; zero is the one it listens on.
            replica_announce_port also "slave-announce-port": u16 = 0, Int(0..=65_535), AtRuntime;

            /// The timeout of a silent replication link, in seconds.
            ///
            /// A full sync may take longer than this to load. The primary applies the timeout only
            /// to a replica that is silent, or that stops reading a diskless snapshot, which other
            /// replicas may share.
            repl_timeout: u32 = 60, Int(1..=INT_MAX), AtRuntime + SHARED;

            /// How often a primary pings its replicas, in seconds.
            repl_ping_replica_period also "repl-ping-slave-period": u32
                = 10, Int(1..=INT_MAX), AtRuntime;

            /// The size of the replication backlog, which allows partial resyncs; at least 16 KiB.
            /// The backlog is trimmed in whole blocks, so it may keep up to about 320 KiB more.
            repl_backlog_size: u64 = MIB, AtLeast { accepts: 1, raised_to: 16 * KIB },
                AtRuntime + SHARED;

            /// How long the backlog is kept without replicas, in seconds. Zero means forever.
            repl_backlog_ttl: u64 = 3_600, Int(0..=i64::MAX), AtRuntime + SHARED;

            /// Collect small writes to replicas into larger packets, for up to 40 ms. A change
            /// applies to replicas that connect after it. Unlike in Redis, the setting also applies
            /// after a partial resync.
            repl_disable_tcp_nodelay: bool = false, YesNo, AtRuntime;

            /// Send a full sync directly to the replica, not through a file.
            repl_diskless_sync: bool = true, YesNo, AtRuntime;

            /// How long to wait for more replicas before a diskless full sync starts, in seconds.
            repl_diskless_sync_delay: u32 = 5, Int(0..=INT_MAX), AtRuntime + SHARED;

            /// Start a diskless full sync at once when this many replicas are waiting. With zero,
            /// the full delay always applies.
            repl_diskless_sync_max_replicas: u32 = 0, Int(0..=INT_MAX), AtRuntime;

            /// Load a full sync directly from the connection, not through a file.
            ///
            /// `disabled` saves and verifies a file first. `on-empty-db` does the same unless the
            /// replica has no keys. `swapdb` loads into a second keyspace and then swaps the two,
            /// so memory holds both datasets. Key counts do not grow meanwhile, and the replica
            /// disconnects its own replicas only at the swap. If the container's limit has no room
            /// for both datasets, `swapdb` acts as `disabled`.
            ///
            /// `flushdb` and `flush-before-load` flush first, so a failed sync loses the old data.
            /// A replica with keys therefore treats them as `disabled` under `min-replicas-to-ack`
            /// or `replica-refuse-empty-primary`, and for a full sync of an unknown RDB version.
            ///
            /// Clients get LOADING during the load, except that `swapdb` serves the old data if
            /// that has the primary's replication ID.
            repl_diskless_load: DisklessLoad = DisklessLoad::Disabled, Choice, AtRuntime;

            /// Slow down writers while a replica lags by more than half of what its
            /// `client-output-buffer-limit` allows, so that it needs no full sync.
            repl_flow_control: bool = true, YesNo, AtRuntime + OURS;

            /// The bytes per second that flow control leaves to writers, however slow a replica is.
            repl_flow_control_min_rate: u64 = MIB, Memory(KIB..=i64::MAX as u64), AtRuntime + OURS;

            /// How long flow control slows writers for a replica that takes no data.
            ///
            /// Unit: milliseconds.
            repl_flow_control_timeout: Millis = Millis(5_000), Int(1..=i64::MAX), AtRuntime + OURS;

            /// The number of threads with which a replica catches up. Zero means as many as
            /// `worker-threads`, but at most 4.
            replica_apply_threads: u32 = 0, Int(0..=8), AtRuntime + OURS;

            /// A replica uses several threads once it has read this many bytes without catching up.
            /// With zero it uses them whenever it can, even where one thread is faster.
            replica_parallel_apply_lag: u64 = MIB, Memory(0..=i64::MAX as u64), AtRuntime + OURS;

            /// Refuse writes unless this many replicas are connected and not too far behind.
            min_replicas_to_write also "min-slaves-to-write": u32 = 0, Int(0..=INT_MAX), AtRuntime;

            /// A replica counts toward `min-replicas-to-write` if its last acknowledgement is at
            /// most this many seconds old.
            min_replicas_max_lag also "min-slaves-max-lag": u32 = 10, Int(0..=INT_MAX), AtRuntime;

            /// Keep this replica's data if its primary is empty, for example after a restart
            /// without persistence. The replica retries every second.
            replica_refuse_empty_primary: bool = false, YesNo, AtRuntime + OURS;

            /// How many replicas must have a write before it is acknowledged to the client. Zero
            /// disables the wait.
            ///
            /// In a cluster, or with redpoll's sentinels, no failover loses an acknowledged write.
            /// Set it on every node of the shard or group.
            min_replicas_to_ack: u32 = 0, Int(0..=INT_MAX), AtRuntime + OURS + SHAPE;

            /// How long a reply waits for `min-replicas-to-ack` replicas before it becomes an
            /// error.
            ///
            /// Unit: milliseconds. Zero waits forever.
            ///
            /// Unless it is set, a reply waits for a second, and CONFIG GET returns 1000. In a
            /// cluster, the reply then also waits while a replica applies one long command, for at
            /// most `gateway-timeout`.
            min_replicas_ack_timeout: Option<Millis> = None,
                OptionalInt(Int(0..=i64::MAX), Settings::DEFAULT_ACK_TIMEOUT), AtRuntime + OURS;

            /// Whether a primary replies to a read only after its replicas have confirmed it.
            ///
            /// A read then never returns an outdated value, or a write that a failover can lose. It
            /// takes one round trip to the replicas, and fails with TRYAGAIN unless the guarantee
            /// of `min-replicas-to-ack` is active. Set it on every node of the shard or group.
            linearizable_reads: bool = false, YesNo, AtRuntime + OURS;
        } }
    };
}

pub(super) use replication;

impl Settings {
    pub const DEFAULT_ACK_TIMEOUT: Millis = Millis(1000);

    /// How long a reply waits for replicas that are not busy. Zero waits forever.
    #[must_use]
    pub fn ack_timeout(&self) -> Millis {
        self.min_replicas_ack_timeout.unwrap_or(Self::DEFAULT_ACK_TIMEOUT)
    }
}
