//! Settings of the cluster state machine. The driver passes all of them again after any change.

use super::topology::Announcement;
pub use super::topology::EndpointType;
use crate::base::Millis;
use crate::config::deployment::Deployment;

/// The settings that the cluster state machine uses. Most mirror a directive of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// This node's plain client port; 0 if it has none.
    pub port: u16,
    /// This node's own TLS client port; 0 if it has none.
    pub tls_port: u16,
    pub bus_port: u16,
    /// `nodes.conf` records `bus_port`, and the next start uses it. Without `cluster-port`, a
    /// change of `tls-cluster` would otherwise move the bus to a port that the peers do not know.
    pub keeps_bus_port: bool,
    /// This node opens bus links with TLS (`tls-cluster`).
    pub tls_bus: bool,
    /// Replication and slot migration dial TLS ports (`tls-replication`).
    pub tls_replication: bool,

    /// If empty, peers use the connection's source address, and this node learns its IP from its
    /// sockets.
    pub announce_ip: String,
    /// If 0, this node announces its real port. The same applies to the next two fields.
    pub announce_port: u16,
    pub announce_tls_port: u16,
    pub announce_bus_port: u16,
    pub announce_hostname: String,
    pub announcement: Announcement,
    pub preferred_endpoint_type: EndpointType,

    /// How long a peer may be silent before it is marked PFAIL.
    pub node_timeout: Millis,
    pub require_full_coverage: bool,
    pub allow_reads_when_down: bool,
    pub allow_pubsubshard_when_down: bool,

    pub allow_replica_migration: bool,
    pub migration_barrier: u32,
    /// If 0, a replica may fail over however stale its data is.
    pub replica_validity_factor: u32,
    pub replica_no_failover: bool,
    pub manual_failover_timeout: Millis,
    pub repl_ping_replica_period: Millis,
    /// How long a restarted primary waits for a replica to take over. With
    /// `None`, the wait is derived from `node_timeout`.
    pub empty_primary_wait: Option<Millis>,

    /// The acknowledgements in force, and the rules that differ between deployments.
    pub deployment: Deployment,
    pub single_shard: bool,
    pub has_autopilot: bool,
    /// Requests may gather their databases, if the deployment has that rule.
    pub may_gather: bool,

    /// How long the peer of an atomic slot migration may be silent.
    pub job_timeout: Millis,
    /// How long writes may stay paused for the ownership transfer of migrated slots.
    pub job_pause_max: Millis,
    /// How many finished migration jobs are kept.
    pub jobs_remembered: usize,

    /// How long gossip may not add a forgotten node again.
    pub blacklist_ttl: Millis,
    /// Bytes queued on a link past which it is closed; 0 is no limit.
    pub link_sendbuf_limit: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            port: 6379,
            tls_port: 0,
            bus_port: 16379,
            keeps_bus_port: false,
            tls_bus: false,
            tls_replication: false,
            announce_ip: String::new(),
            announce_port: 0,
            announce_tls_port: 0,
            announce_bus_port: 0,
            announce_hostname: String::new(),
            announcement: Announcement::default(),
            preferred_endpoint_type: EndpointType::Ip,
            node_timeout: Millis(15_000),
            require_full_coverage: true,
            allow_reads_when_down: false,
            allow_pubsubshard_when_down: true,
            allow_replica_migration: true,
            migration_barrier: 1,
            replica_validity_factor: 10,
            replica_no_failover: false,
            manual_failover_timeout: Millis(5_000),
            repl_ping_replica_period: Millis::from_secs(10),
            empty_primary_wait: None,
            deployment: Deployment::PLAIN_CLUSTER,
            single_shard: false,
            has_autopilot: false,
            may_gather: true,
            job_timeout: Millis::from_secs(60),
            job_pause_max: Millis::from_secs(10),
            jobs_remembered: 1000,
            blacklist_ttl: Millis::from_secs(60),
            link_sendbuf_limit: 0,
        }
    }
}

impl Settings {
    /// Half the node timeout: the age of a node's last PONG, received directly or through gossip,
    /// at which it is pinged, and how long a ping may stay unanswered before its link is reopened.
    #[must_use]
    pub fn half_timeout(&self) -> Millis {
        Millis(self.node_timeout.0 / 2)
    }

    /// Twice the node timeout: how long a failure report is valid, and how long a primary with
    /// slots may stay marked FAIL after it answers again.
    #[must_use]
    pub fn twice_timeout(&self) -> Millis {
        Millis(self.node_timeout.0.saturating_mul(2))
    }

    /// The bus port that `nodes.conf` records, if any.
    #[must_use]
    pub fn kept_bus_port(&self) -> Option<u16> {
        self.keeps_bus_port.then_some(self.bus_port)
    }

    /// How long a handshake or an address probe may take.
    pub(super) fn handshake_timeout(&self) -> Millis {
        self.node_timeout.max(Millis(1000))
    }

    /// The duration of a lease grant. It is slightly shorter than the node timeout, so that a
    /// voter's grant has expired, and it may vote, by the time it detects the primary's failure.
    pub(super) fn lease_duration(&self) -> Millis {
        let timeout = self.node_timeout.0;
        Millis(timeout - timeout / 8)
    }

    /// For how long a replica of a cache may lack a write, and still take over. With a lease's
    /// duration and the cron's steps, that makes two node timeouts.
    pub(super) fn lag_max(&self) -> Millis {
        self.twice_timeout().since(self.lease_duration()).since(Millis(3 * CRON_PERIOD.0))
    }

    /// The time allowed for a rejoining primary to learn that it has been replaced.
    pub(super) fn rejoin_delay(&self) -> Millis {
        self.node_timeout.clamp(Millis(500), Millis(5000))
    }

    /// How long clients wait for granted slots whose target is silent.
    pub(super) fn grant_timeout(&self) -> Millis {
        self.job_pause_max.max(self.twice_timeout())
    }
}

/// How often the cron runs.
pub const CRON_PERIOD: Millis = Millis(100);

impl Settings {
    /// Whether a request that needs its database whole gathers it.
    #[must_use]
    pub fn gathers_databases(&self) -> bool {
        self.may_gather && self.has_autopilot && self.deployment.gathers_databases()
    }
}
