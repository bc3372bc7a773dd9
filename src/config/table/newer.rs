//! Settings of Redis 7.2 to 8 and of Valkey 8 and 9 that redpoll has no use for: accepted, checked
//! and shown, so that their files work.

use crate::config::kind::choices;

choices! {
    /// How times are written in Valkey's log.
    pub enum LogTimestamp {
        Legacy = "legacy",
        Iso8601 = "iso8601",
        Milliseconds = "milliseconds",
    }

    /// Whether Valkey loads snapshots of versions that it does not know.
    pub enum VersionCheck {
        Strict = "strict",
        Relaxed = "relaxed",
    }

    /// What Valkey does when it cannot write `nodes.conf`.
    pub enum SaveBehavior {
        Sync = "sync",
        BestEffort = "best-effort",
    }

    /// Which part of a certificate names a user.
    pub enum CertificateUser {
        Off = "off",
        CommonName = "cn",
        Uri = "uri",
    }
}

macro_rules! newer {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Newer settings" {
            /// Keep what clients sent out of the log. redpoll never logs keys, values or secrets.
            hide_user_data_from_log: bool = true, YesNo, AtRuntime + NO_EFFECT + NEWER;

            /// The locale by which strings are sorted. SORT compares bytes.
            locale_collate: Vec<u8> = Vec::new(), Text, AtRuntime + NO_EFFECT + NEWER;

            /// The most members of a set that Redis stores packed.
            set_max_listpack_entries: u64 = 128, Int(0..=i64::MAX), AtRuntime + NO_EFFECT + NEWER;

            /// The longest member of such a set, in bytes.
            set_max_listpack_value: u64 = 64, Memory::SIGNED, AtRuntime + NO_EFFECT + NEWER;

            /// The most connections that are accepted at a time.
            max_new_connections_per_cycle: u32 = 10, Int(1..=1_000), AtRuntime + NO_EFFECT + NEWER;

            /// The most connections with TLS that are accepted at a time.
            max_new_tls_connections_per_cycle: u32
                = 1, Int(1..=1_000), AtRuntime + NO_EFFECT + NEWER;

            /// Send full copies over a connection of their own: Valkey's way.
            dual_channel_replication_enabled: bool = false, YesNo, AtRuntime + NO_EFFECT + NEWER;

            /// The same: Redis' way.
            repl_rdb_channel: bool = false, YesNo, AtRuntime + NO_EFFECT + NEWER;

            /// How much a replica keeps of the stream that comes beside such a copy.
            replica_full_sync_buffer_limit: u64 = 0, Memory::SIGNED, AtRuntime + NO_EFFECT + NEWER;

            /// Compress the stream for replicas.
            repl_compression: u32 = 0, Int(0..=22), AtRuntime + NO_EFFECT + NEWER;

            /// Which statistics of each slot are kept. redpoll always keeps all of them.
            cluster_slot_stats_enabled: String = "no".to_owned(),
                AnyOf(&["no", "yes", "cpu", "net", "mem"]), AtRuntime + NO_EFFECT + NEWER;

            /// How many commands are looked at for whether a cluster would take them.
            cluster_compatibility_sample_ratio: u32
                = 0, Int(0..=100), AtRuntime + NO_EFFECT + NEWER;

            /// A name for people that a cluster's nodes show in their logs.
            cluster_announce_human_nodename: Vec<u8>
                = Vec::new(), Text, AtRuntime + NO_EFFECT + NEWER;

            /// For how many seconds a node stays forgotten after CLUSTER FORGET.
            cluster_blacklist_ttl: u64 = 60, Int(0..=i64::MAX), AtRuntime + NO_EFFECT + NEWER;

            /// How many milliseconds a manual failover may take.
            cluster_manual_failover_timeout: u32
                = 5_000, Int(1..=INT_MAX), AtRuntime + NO_EFFECT + NEWER;

            /// How many migrations of slots are remembered.
            cluster_slot_migration_log_max_len: u64
                = 1_000, Int(0..=i64::MAX), AtRuntime + NEWER;

            /// How much may be left to send when a slot is handed over.
            cluster_slot_migration_handoff_max_lag_bytes: u64
                = MIB, Memory::SIGNED, AtRuntime + NO_EFFECT + NEWER;

            /// How many milliseconds writes to slots may wait for them to change hands.
            cluster_slot_migration_write_pause_timeout: u64
                = 10_000, Int(0..=i64::MAX), AtRuntime + NEWER;

            /// How many bytes may be left to send when writes to slots are held that go to another
            /// node.
            ///
            /// 0 is as few as can be waited for, -1 any number.
            slot_migration_max_failover_repl_bytes: i64
                = 0, Int(-1..=i64::MAX), AtRuntime + NEWER;

            /// The shortest request that COMMANDLOG remembers, in bytes.
            commandlog_request_larger_than: i64
                = 1_048_576, Int(-1..=i64::MAX), AtRuntime + NO_EFFECT + NEWER;

            /// How many of these it remembers.
            commandlog_large_request_max_len: u64
                = 128, Int(0..=i64::MAX), AtRuntime + NO_EFFECT + NEWER;

            /// The shortest reply that COMMANDLOG remembers, in bytes.
            commandlog_reply_larger_than: i64
                = 1_048_576, Int(-1..=i64::MAX), AtRuntime + NO_EFFECT + NEWER;

            /// How many of these it remembers.
            commandlog_large_reply_max_len: u64
                = 128, Int(0..=i64::MAX), AtRuntime + NO_EFFECT + NEWER;

            /// Call the server Redis where Valkey would say its own name.
            extended_redis_compatibility: bool = false, YesNo, AtRuntime + NO_EFFECT + NEWER;

            /// The group that the Unix socket belongs to: a name in `/etc/group`, or a number.
            unixsocketgroup: Vec<u8> = Vec::new(), Text, AtStart + NEWER;

            /// Take no messages on the bus port that are not encrypted. redpoll refuses `yes`: it
            /// has no TLS.
            cluster_bus_port_protected_mode: bool = false, YesNo, AtRuntime + NEWER;

            /// The IPv4 address that clients are told, if it is another than nodes use. redpoll
            /// refuses it: see `cluster-announce-ip`.
            cluster_announce_client_ipv4: Vec<u8> = Vec::new(), Text, AtRuntime + NEWER;

            /// The same for IPv6.
            cluster_announce_client_ipv6: Vec<u8> = Vec::new(), Text, AtRuntime + NEWER;

            /// The port that clients are told. redpoll refuses it: see `cluster-announce-port`.
            cluster_announce_client_port: u16 = 0, Int(0..=65_535), AtRuntime + NEWER;

            /// The same for TLS.
            cluster_announce_client_tls_port: u16 = 0, Int(0..=65_535), AtRuntime + NEWER;

            /// How times are written in the log. See `log-format`.
            log_timestamp_format: LogTimestamp
                = LogTimestamp::Legacy, Choice, AtRuntime + NO_EFFECT + NEWER;

            /// Load snapshots of versions that are not known.
            rdb_version_check: VersionCheck
                = VersionCheck::Strict, Choice, AtRuntime + NO_EFFECT + NEWER;

            /// Neither expire nor evict while data is imported.
            import_mode: bool = false, YesNo, AtRuntime + NO_EFFECT + NEWER;

            /// Where the server stands, for clients that prefer what is near.
            availability_zone: Vec<u8> = Vec::new(), Text, AtRuntime + NO_EFFECT + NEWER;

            /// The seed of hash tables.
            hash_seed: Vec<u8> = Vec::new(), Text, AtStart + NO_EFFECT + NEWER;

            /// How many keys are fetched ahead. See `worker-threads`.
            prefetch_batch_max_size: u32 = 16, Int(0..=128), AtRuntime + NO_EFFECT + NEWER;

            /// The same in Redis 8.
            lookahead: u32 = 16, Int(1..=INT_MAX), AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// How long the defragmentation may take at a time, in microseconds.
            active_defrag_cycle_us: u32 = 500, Int(0..=100_000), AtRuntime + NO_EFFECT + NEWER;

            /// Use several ways through the network for clients (MPTCP).
            mptcp: bool = false, YesNo, AtStart + NO_EFFECT + NEWER;

            /// Use them for the link to the primary.
            repl_mptcp: bool = false, YesNo, AtRuntime + NO_EFFECT + NEWER;

            /// The addresses to listen on with RDMA.
            rdma_bind: Vec<u8> = Vec::new(), Text, AtRuntime + NO_EFFECT + NEWER;

            /// The port for RDMA.
            rdma_port: u16 = 0, Int(0..=65_535), AtRuntime + NO_EFFECT + NEWER;

            /// Valkey's name of `server_cpulist`.
            valkey_server_cpulist as "server-cpulist": Option<Vec<u8>>
                = None, OptionalText, AtStart + NO_EFFECT + NEWER;

            /// Valkey's name of `bio_cpulist`.
            valkey_bio_cpulist as "bio-cpulist": Option<Vec<u8>>
                = None, OptionalText, AtStart + NO_EFFECT + NEWER;

            /// Valkey's name of `aof_rewrite_cpulist`.
            valkey_aof_rewrite_cpulist as "aof-rewrite-cpulist": Option<Vec<u8>>
                = None, OptionalText, AtStart + NO_EFFECT + NEWER;

            /// Valkey's name of `bgsave_cpulist`.
            valkey_bgsave_cpulist as "bgsave-cpulist": Option<Vec<u8>>
                = None, OptionalText, AtStart + NO_EFFECT + NEWER;

            /// The size of its receive buffer.
            rdma_rx_size: u32 = 1_048_576, Int(65_536..=16_777_216), AtStart + NO_EFFECT + NEWER;

            /// Its completion vector.
            rdma_completion_vector: i32 = -1, Int(-1..=1_024), AtStart + NO_EFFECT + NEWER;

            /// Which part of a client's certificate names the user it is.
            tls_auth_clients_user: CertificateUser
                = CertificateUser::Off, Choice, AtRuntime + NO_EFFECT + NEWER;

            /// How often certificates are read again, in seconds.
            tls_auto_reload_interval: u32 = 0, Int(0..=INT_MAX), AtRuntime + NO_EFFECT + NEWER;

            /// Run commands on vector sets on the main thread.
            vset_force_single_threaded_execution: bool
                = false, YesNo, AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// How many corrupt bytes Redis cuts off the end of an append-only file. redpoll does
            /// not start with such a file: see `redpoll check-aof`.
            aof_load_corrupt_tail_max_size: u64
                = 0, Int(0..=i64::MAX), AtRuntime + NO_EFFECT + NEWER;

            /// The size of a slice of Redis' array type.
            array_slice_size: u32 = 4_096, Int(256..=65_536), AtRuntime + NO_EFFECT + NEWER;

            /// The most elements of a sparse slice.
            array_sparse_kmax: u32 = 10, Int(0..=256), AtRuntime + NO_EFFECT + NEWER;

            /// The fewest elements of a dense slice.
            array_sparse_kmin: u32 = 5, Int(0..=256), AtRuntime + NO_EFFECT + NEWER;

            /// Add histograms of the memory of keys to INFO.
            key_memory_histograms: bool = false, YesNo, AtRuntime + NO_EFFECT + NEWER;

            /// Whether Valkey exits when it cannot write `nodes.conf`. redpoll keeps running, and
            /// neither votes nor takes over until the file is written.
            cluster_config_save_behavior: SaveBehavior
                = SaveBehavior::Sync, Choice, AtRuntime + NO_EFFECT + NEWER;

            /// Valkey's name of `lua-enable-deprecated-api`.
            lua_enable_insecure_api: bool
                = false, YesNo, AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// Remove expired keys that SCAN and RANDOMKEY meet in a script or transaction.
            lazyexpire_nested_arbitrary_keys: bool
                = true, YesNo, AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// The interval of cluster pings in milliseconds, for tests.
            cluster_ping_interval: u64
                = 0, Int(0..=i64::MAX), AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// The percentage of nodes that a cluster message gossips about.
            cluster_message_gossip_perc: u32
                = 10, Int(1..=100), AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// How many finished slot migrations Redis remembers.
            cluster_slot_migration_max_archived_tasks: u32
                = 32, Int(1..=INT_MAX), AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// How many milliseconds Redis waits for the target of a migration to catch up.
            cluster_slot_migration_sync_buffer_drain_timeout: u64
                = 60_000, Int(0..=i64::MAX), AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// A text that Valkey adds to crash reports.
            debug_context: Vec<u8> = Vec::new(), Text, AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// Run Valkey's expensive assertions.
            enable_debug_assert: bool = false, YesNo, AtStart + NO_EFFECT + NEWER + HIDDEN;

            /// Keep Valkey's I/O threads running without load.
            io_threads_always_active: bool = false, YesNo, AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// The number of I/O threads from which Valkey does not copy replies.
            min_io_threads_avoid_copy_reply: u32
                = 7, Int(0..=INT_MAX), AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// The size of a string from which Valkey does not copy it into a reply.
            min_string_size_avoid_copy_reply: u32
                = 16_384, Int(0..=INT_MAX), AtRuntime + NO_EFFECT + NEWER + HIDDEN;

            /// The same with I/O threads.
            min_string_size_avoid_copy_reply_threaded: u32
                = 65_536, Int(0..=INT_MAX), AtRuntime + NO_EFFECT + NEWER + HIDDEN;
        } }
    };
}

pub(super) use newer;
