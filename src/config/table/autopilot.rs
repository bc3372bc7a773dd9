//! Settings of the autopilot.

use super::split_endpoint;
use crate::config::Settings;

const SEED_SEPARATORS: &[u8] = b", ";

macro_rules! autopilot {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Autopilot" {
            /// Names or addresses that together resolve to all nodes, as `host` or `host:port`.
            /// The default port is this node's. This turns the autopilot on, and
            /// `cluster-allow-replica-migration` off.
            autopilot_seeds: Vec<Vec<u8>> = Vec::new(),
                ArgList { max: 1000, if_more: "Too many seeds specified." }, AtRuntime + OURS;

            /// The number of shards that the autopilot maintains.
            autopilot_shards: u16 = 3, Int(1..=1000), AtRuntime + OURS + SHAPE;

            /// The number of replicas that the autopilot gives each primary.
            autopilot_replicas: u16 = 2, Int(0..=15), AtRuntime + OURS + SHAPE;

            /// Seconds for which a dead node keeps its place, before the autopilot replaces it.
            autopilot_replace_after: u32 = 300, Int(1..=INT_MAX), AtRuntime + OURS + SHARED;

            /// Lets the autopilot of a cache give the slots of a lost shard to empty nodes, without
            /// the keys. It excludes `appendonly` and `save` points, and implies
            /// `rdb-del-sync-files`. The node that gives up a shard logs a warning, and counts it
            /// in `autopilot_shards_given_up` of INFO.
            ///
            /// A sharded cache then also continues with most of its nodes after it has lost most of
            /// its primaries, as when a host with two of three fails. In return, a primary serves
            /// only while it reaches all primaries or half of all nodes.
            ///
            /// It excludes `min-replicas-to-ack` too, except with `cluster-single-shard`. That
            /// shard then restarts empty if too many of its members have lost their data to elect
            /// a primary, and its nodes load no snapshot at startup.
            autopilot_give_up_lost: bool = false, YesNo, AtRuntime + OURS + SHARED;

            /// The name of this node's host. The autopilot gives each shard nodes on different
            /// hosts, also within one `availability-zone`. An empty name matches no other.
            autopilot_host: Vec<u8> = Vec::new(), Text, AtRuntime + OURS;

            /// Stops the autopilot of the whole cluster, for work by hand.
            autopilot_paused: bool = false, YesNo, AtRuntime + OURS + SHARED;
        } }
    };
}
pub(super) use autopilot;

impl Settings {
    #[must_use]
    pub fn has_autopilot(&self) -> bool {
        self.autopilot_seeds.iter().flatten().any(|byte| !SEED_SEPARATORS.contains(byte))
    }

    /// The host and port of each seed, or `None` for an invalid one. Commas separate seeds too.
    pub fn seeds(&self) -> impl Iterator<Item = Option<(String, u16)>> {
        let own_port = if self.dials_peers_with_tls() { self.tls_port } else { self.port };
        let seeds = self
            .autopilot_seeds
            .iter()
            .flat_map(|it| it.split(|byte| SEED_SEPARATORS.contains(byte)));
        seeds.filter(|seed| !seed.is_empty()).map(move |seed| {
            let text = std::str::from_utf8(seed).ok()?;
            let is_ipv6 = text.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>().is_ok();
            let has_port = text.contains(':') && !is_ipv6;
            let text = if has_port { text.to_owned() } else { format!("{text}:{own_port}") };
            split_endpoint(text.as_bytes()).map(|(host, port)| (host.to_owned(), port))
        })
    }

    #[must_use]
    pub fn dials_peers_with_tls(&self) -> bool {
        self.tls_cluster || self.port == 0
    }

    /// Sets what `autopilot-seeds` implies.
    pub fn apply_autopilot(&mut self) {
        if self.has_autopilot() {
            self.cluster_allow_replica_migration = false;
        }
    }
}
