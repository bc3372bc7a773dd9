//! Cluster mode.

use crate::config::Settings;
use crate::config::kind::choices;

choices! {
    /// Which links the cluster bus refuses for lack of authentication.
    pub enum BusProtectedMode {
        Auto = "auto",
        Yes = "yes",
        No = "no",
    }

    /// The kind of endpoint that clients get in redirects and topology replies.
    pub enum PreferredEndpoint {
        Ip = "ip",
        Hostname = "hostname",
        /// No endpoint: clients reuse the address that they connected to.
        Unknown = "unknown-endpoint",
    }
}

macro_rules! cluster {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Cluster" {
            /// Run as a cluster node.
            cluster_enabled: bool = false, YesNo, AtStart;

            /// The file in which the node saves the cluster state. Do not edit it.
            ///
            /// It ends with two `vars redpoll-since` lines, which Redis and Valkey skip. The node
            /// locks it through a second file, whose name has `.lock` appended.
            cluster_config_file: Vec<u8> = text("nodes.conf"), Text, AtStart;

            /// The number of databases that a sharded cluster serves, at most 256. It has no effect
            /// outside a cluster.
            ///
            /// Give every node the same value. At runtime, it cannot exceed both `databases` and
            /// its value at startup, or exclude a database that has keys.
            ///
            /// A primary exits at startup if its files use a database that it does not serve, and
            /// leaves them unchanged. A replica keeps such a database, but after a promotion it
            /// refuses to migrate slots until it serves that one.
            cluster_databases: u32 = 1, Int(1..=INT_MAX), AtRuntime + NEWER;

            /// Declare that one shard owns all slots. Commands, transactions and scripts may then
            /// use any keys and all `databases`, and no slot can migrate.
            ///
            /// Set it on every node. It cannot be turned on while a second shard has slots or a
            /// slot migrates, or off while a database beyond `cluster-databases` has keys.
            ///
            /// A node that starts with it and sees several shards replies CLUSTERDOWN.
            cluster_single_shard: bool = false, YesNo, AtRuntime + OURS + SHAPE;

            /// The port of the cluster bus; zero is the client port plus 10000.
            ///
            /// With `tls-cluster`, that client port is `tls-port`. A node that has changed
            /// `tls-cluster` while running, or with `cluster-allow-mixed-tls`, keeps its bus port.
            ///
            /// After CONFIG SET `port` or `bind`, the bus keeps its port and address until a
            /// restart.
            cluster_port: u16 = 0, Int(0..=65_535), AtStart;

            /// Accept both plain and TLS links on the cluster bus, while a running cluster changes
            /// `tls-cluster` node by node.
            cluster_allow_mixed_tls: bool = false, YesNo, AtRuntime + OURS;

            /// The secret that both ends prove when a bus link opens; empty for none. Redis and
            /// Valkey nodes cannot prove it.
            cluster_secret: Option<Vec<u8>> = None, OptionalText, AtRuntime + SENSITIVE + OURS;

            /// A second secret that other nodes may prove, while a running cluster changes
            /// `cluster-secret` node by node. If only this secret is set, the gateway's links log
            /// in with it, and the cluster bus does not use it.
            cluster_secret_alternate: Option<Vec<u8>>
                = None, OptionalText, AtRuntime + SENSITIVE + OURS;

            /// With `cluster-secret`, refuse bus links without a proof. `no` serves to turn the
            /// secret on or off node by node.
            cluster_secret_required: bool = true, YesNo, AtRuntime + OURS;

            /// With `auto`, a password or `protected-mode` also closes the cluster bus: a link with
            /// another host must then prove `cluster-secret` or a certificate. `no` lifts that
            /// rule, for a bus that a firewall protects. `yes` refuses all settings with which the
            /// bus accepts links without TLS, at the start and in CONFIG SET.
            cluster_bus_port_protected_mode: BusProtectedMode
                = BusProtectedMode::Auto, Choice, AtRuntime + NEWER + OMIT_DEFAULT;

            /// How long a node may be unreachable before it is marked as possibly failing (PFAIL).
            ///
            /// Unit: milliseconds. A lower value gives faster failover, but a pause longer than
            /// this triggers one.
            ///
            /// If there are several shards, a primary that regains contact with a majority waits
            /// one more node timeout (at least half a second, at most five) to learn whether it was
            /// replaced.
            cluster_node_timeout: Millis = Millis(15_000), Int(0..=i64::MAX), AtRuntime;

            /// How stale a replica's data may be for an automatic failover.
            ///
            /// The link to the primary may have been down for this many node timeouts, plus one
            /// ping period. Zero means no limit. A sharded cache also has a stricter limit of its
            /// own, of two node timeouts of writes.
            cluster_replica_validity_factor also "cluster-slave-validity-factor": u32
                = 10, Int(0..=INT_MAX), AtRuntime;

            /// Disable automatic failover to this replica. A manual failover still works.
            cluster_replica_no_failover also "cluster-slave-no-failover": bool
                = false, YesNo, AtRuntime;

            /// How long a primary that restarts empty, or from an old snapshot, waits for one of
            /// its replicas to take over. After that it serves its own dataset, and its replicas
            /// sync from it. Outside a cache, time without a majority of the primaries does not
            /// count.
            ///
            /// Unit: milliseconds. -1 means `cluster-node-timeout`, but at least five seconds. Zero
            /// disables the wait.
            cluster_empty_primary_wait: i64 = -1, Int(-1..=i64::MAX), AtRuntime + OURS;

            /// How many replicas a primary keeps before one may move to a primary that has none.
            cluster_migration_barrier: u32 = 1, Int(0..=INT_MAX), AtRuntime;

            /// Let replicas move to primaries that have none.
            cluster_allow_replica_migration: bool = true, YesNo, AtRuntime;

            /// Stop serving all keys while any slot has no working owner.
            cluster_require_full_coverage: bool = true, YesNo, AtRuntime + SHARED;

            /// Serve reads while the cluster is down.
            cluster_allow_reads_when_down: bool = false, YesNo, AtRuntime + SHARED;

            /// Serve sharded channels while the cluster is down.
            cluster_allow_pubsubshard_when_down: bool = true, YesNo, AtRuntime + SHARED;

            /// The rate limit for the snapshot of an atomic slot migration, in bytes per second.
            /// Zero means no limit.
            cluster_migration_max_rate: u64 = 0, Memory::ANY, AtRuntime + OURS + SHARED;

            /// The size of a cluster bus link's send buffer at which the link is dropped. Zero
            /// means no limit.
            cluster_link_sendbuf_limit: u64 = 0, Memory::ANY, AtRuntime;

            /// The IP address to announce. If empty, other nodes use the address that they see.
            ///
            /// It may be a host name. A value of more than 45 characters is not announced; Redis
            /// truncates it.
            cluster_announce_ip: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The client port to announce. Zero means `port`.
            cluster_announce_port: u16 = 0, Int(0..=65_535), AtRuntime;

            /// The TLS port to announce. Zero means `tls-port`.
            cluster_announce_tls_port: u16 = 0, Int(0..=65_535), AtRuntime;

            /// The cluster bus port to announce. Zero means the one this node listens on.
            cluster_announce_bus_port: u16 = 0, Int(0..=65_535), AtRuntime;

            /// The host name to announce; empty for none.
            cluster_announce_hostname: Option<Vec<u8>> = None, HostName, AtRuntime;

            /// The kind of endpoint that clients get in redirects and topology replies.
            cluster_preferred_endpoint_type: PreferredEndpoint
                = PreferredEndpoint::Ip, Choice, AtRuntime;
        } }
    };
}

pub(super) use cluster;

impl Settings {
    /// The number of databases in the keyspace of a node that starts with these settings.
    #[must_use]
    pub fn stored_databases(&self) -> usize {
        let in_cluster = if self.cluster_enabled { self.cluster_databases } else { 1 };
        self.databases.max(in_cluster) as usize
    }
}
