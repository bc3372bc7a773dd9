//! Settings of the gateway.

use crate::base::Millis;
use crate::config::Settings;
use crate::spec::event::EventClass;

macro_rules! gateway {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Gateway" {
            /// The port on which the cluster looks like one standalone server, on the `bind`
            /// addresses. It needs `cluster-secret`. Zero switches it off.
            gateway_port: u16 = 0, Int(0..=65_535), AtRuntime + OURS;

            /// The same as `gateway-port`, with TLS.
            gateway_tls_port: u16 = 0, Int(0..=65_535), AtRuntime + OURS;

            /// Milliseconds for which a gateway request waits for its shard. Keep it above
            /// `cluster-node-timeout`, so that it outlasts a failover.
            gateway_timeout: Millis = Millis(30_000), Int(1..=i64::MAX), AtRuntime + OURS + SHARED;

            /// Milliseconds from the start of a shard's outage after which its gateway requests
            /// fail at once, so that they no longer delay other requests on their connections.
            /// Requests that need no particular shard, such as PUBLISH, then move to another node.
            /// A request in flight to a dead or hung primary waits no longer either, and a write
            /// with an unknown outcome gets NOACK. A value above `gateway-timeout` means
            /// `gateway-timeout`.
            ///
            /// With zero, the gateway behaves like one server that restarts: requests wait for
            /// `gateway-timeout`, and a write with an unknown outcome closes its connection.
            ///
            /// `""`, which `profile cache` sets and CONFIG GET returns as 500, means half a second.
            /// But a request then waits for three node timeouts if the cluster has a single shard,
            /// if its database has `policy=noeviction` or `volatile`, or if its key is a queue's.
            gateway_outage_timeout: Option<Millis> = Some(Millis::ZERO),
                OptionalInt(Int(0..=i64::MAX), Settings::CACHE_OUTAGE_TIMEOUT),
                AtRuntime + OURS + SHARED;

            /// Lets a gateway client's transaction without WATCH have keys of several slots. Each
            /// slot's commands are atomic, but the whole transaction is not.
            gateway_split_transactions: bool = false, YesNo, AtRuntime + OURS + SHARED;

            /// Lets a gateway client's RENAME, and its scripts that only scan and delete, use keys
            /// of several slots. The gateway sends a series of ordinary requests, so the RENAME or
            /// script is not atomic. RENAME still needs one slot with `min-replicas-to-ack`, and
            /// for a key that `maxmemory-policy` may not evict.
            gateway_stepwise: bool = false, YesNo, AtRuntime + OURS + SHARED;

            /// Lets a busy replica's gateway answer reads from its own data, and never with an
            /// older value than the primary's. Writes then wait for each such replica. It needs
            /// `cluster-single-shard` and `min-replicas-to-ack`, and has no effect with
            /// `linearizable-reads`.
            gateway_local_reads: bool = false, YesNo, AtRuntime + OURS + SHARED;

            /// Whether the gateway answers CLUSTER as one primary with all slots. With `no` it
            /// replies as a standalone server does, so that no library takes it for a cluster.
            /// With `cluster-single-shard yes`, the default is `no`.
            gateway_cluster_commands: bool = true, YesNo, AtRuntime + OURS + SHARED;

            /// The `host:port` that the gateway gives to cluster clients, such as a load
            /// balancer's. By default it is the local address of the client's connection.
            gateway_announce: Option<Vec<u8>> = None, OptionalText, AtRuntime + OURS;
        } }
    };
}
pub(super) use gateway;

impl Settings {
    pub const CACHE_OUTAGE_TIMEOUT: Millis = Millis(500);

    #[must_use]
    pub fn has_gateway(&self) -> bool {
        self.gateway_port != 0 || self.gateway_tls_port != 0
    }

    /// Whether a connection goes on without a dead or hung primary, so that the failure stays in
    /// its shard.
    #[must_use]
    pub fn contains_outages(&self) -> bool {
        self.gateway_outage_timeout != Some(Millis::ZERO)
    }

    /// Whether this node grants or requests read leases.
    #[inline]
    #[must_use]
    pub fn uses_read_leases(&self) -> bool {
        self.gateway_local_reads
            && self.cluster_single_shard
            && self.min_replicas_to_ack > 0
            && !self.linearizable_reads
    }

    /// Whether this node serves local reads as a replica. Its data must change only with its
    /// primary's, and a miss must need no keyspace event, because gateways subscribe on the
    /// primary.
    #[inline]
    #[must_use]
    pub fn reads_locally(&self) -> bool {
        self.uses_read_leases()
            && self.replica_read_only
            && self.replica_ignore_maxmemory
            && !self.notify_keyspace_events.contains(EventClass::KEY_MISS)
    }

    /// The effective value of `gateway-outage-timeout`.
    #[must_use]
    pub fn outage_timeout(&self) -> Millis {
        match self.gateway_outage_timeout.unwrap_or(Self::CACHE_OUTAGE_TIMEOUT) {
            Millis::ZERO => self.gateway_timeout,
            timeout => timeout.min(self.gateway_timeout),
        }
    }

    /// The time from the start of an outage for which a request waits if it should outlast an
    /// ordinary failover. `None` if the user has set `gateway-outage-timeout`.
    #[must_use]
    pub fn failover_wait(&self) -> Option<Millis> {
        const NODE_TIMEOUTS: u64 = 3;
        let wait = Millis(self.cluster_node_timeout.0.saturating_mul(NODE_TIMEOUTS));
        let wait = wait.max(Self::CACHE_OUTAGE_TIMEOUT).min(self.gateway_timeout);
        self.gateway_outage_timeout.is_none().then_some(wait)
    }

    /// Whether both settings have the same values of `cluster-secret` and its alternate.
    #[must_use]
    pub fn has_secrets_of(&self, other: &Settings) -> bool {
        self.cluster_secret == other.cluster_secret
            && self.cluster_secret_alternate == other.cluster_secret_alternate
    }

    /// The secret that this node proves in PEER LOGIN. If only `cluster-secret-alternate` is set,
    /// that one is used, although the cluster bus then requires no proof.
    #[must_use]
    pub fn peer_secret(&self) -> Option<&[u8]> {
        self.cluster_secret.as_deref().or(self.cluster_secret_alternate.as_deref())
    }
}

/// Splits `host:port` or `[address]:port`.
#[must_use]
pub fn split_endpoint(text: &[u8]) -> Option<(&str, u16)> {
    let (host, port) = std::str::from_utf8(text).ok()?.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:%".contains(&byte);
    let port = port.parse().ok().filter(|&port| port != 0)?;
    (!host.is_empty() && host.bytes().all(is_valid)).then_some((host, port))
}
