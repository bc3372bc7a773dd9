//! Translation of the server's settings and replication state for the cluster state machine.

use super::BusError;
use crate::base::Millis;
use crate::cluster::frame::{is_ip_text, is_name};
use crate::cluster::succession::Position;
use crate::cluster::{self, Announcement, EndpointType, History};
use crate::config::Settings;
use crate::config::table::PreferredEndpoint;
use crate::replication::role::Role;

/// What is added to the client port when `cluster-port` is not set.
const BUS_PORT_OFFSET: u16 = 10_000;

/// The port that the bus listens on. No setting changes it while the process runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct BusPort {
    pub number: u16,
    /// Whether the port must stay the same after a restart, because `tls-cluster` has changed or is
    /// about to, which can change the default bus port.
    pub is_kept: bool,
}

impl BusPort {
    /// Chooses the port at the start. `saved` is the port that `nodes.conf` says to keep.
    pub(super) fn choose(settings: &Settings, saved: Option<u16>) -> Result<BusPort, BusError> {
        let configured = Some(settings.cluster_port).filter(|port| *port != 0);
        let number = configured.or(saved).or(derived_bus_port(settings));
        let number = number.ok_or(BusError::Port(main_port(settings)))?;
        Ok(BusPort { number, is_kept: saved.is_some() || settings.cluster_allow_mixed_tls })
    }

    /// Whether `nodes.conf` must record the port, because the next start may derive another.
    fn must_be_saved(self, settings: &Settings) -> bool {
        let may_move =
            settings.cluster_allow_mixed_tls || derived_bus_port(settings) != Some(self.number);
        self.is_kept && settings.cluster_port == 0 && may_move
    }
}

/// The client port from which the bus port is derived: `tls-port` for a TLS bus, if it is set.
fn main_port(settings: &Settings) -> u16 {
    if settings.tls_cluster && settings.tls_port != 0 { settings.tls_port } else { settings.port }
}

/// The default bus port; `None` if it would exceed 65535.
fn derived_bus_port(settings: &Settings) -> Option<u16> {
    main_port(settings).checked_add(BUS_PORT_OFFSET)
}

/// The value of `cluster-announce-ip`, or the empty string if it is invalid in a frame's IP field.
/// A name that is too long is not truncated, since the result would be a wrong address.
fn announced_ip(settings: &Settings) -> String {
    let Some(text) = settings.cluster_announce_ip.as_deref() else { return String::new() };
    match std::str::from_utf8(text) {
        Ok(ip) if is_ip_text(text) => ip.to_owned(),
        _ => {
            tracing::warn!(
                bytes = text.len(),
                "cluster-announce-ip is not announced: peers take up to 45 letters, digits and \
                 `.:%_-`, and use the address that they see instead"
            );
            String::new()
        }
    }
}

fn announcement(settings: &Settings) -> Announcement {
    let zone = Some(&settings.availability_zone).filter(|zone| is_name(zone));
    if zone.is_none() {
        tracing::warn!(
            "availability-zone is not announced: peers take up to 255 printable ASCII characters, \
             without spaces, commas or equals signs"
        );
    }
    Announcement {
        ipv4: settings.cluster_announce_client_ipv4,
        ipv6: settings.cluster_announce_client_ipv6,
        port: settings.cluster_announce_client_port,
        tls_port: settings.cluster_announce_client_tls_port,
        zone: zone.map(|zone| String::from_utf8_lossy(zone).into_owned()).unwrap_or_default(),
    }
}

/// Builds the state machine's settings.
pub(super) fn settings(settings: &Settings, bus_port: BusPort) -> cluster::Settings {
    let text = |args: &Option<Vec<u8>>| {
        args.as_deref().map(|args| String::from_utf8_lossy(args).into_owned()).unwrap_or_default()
    };
    cluster::Settings {
        port: settings.port,
        tls_port: settings.tls_port,
        bus_port: bus_port.number,
        keeps_bus_port: bus_port.must_be_saved(settings),
        tls_bus: settings.tls_cluster,
        tls_replication: settings.tls_replication,
        announce_ip: announced_ip(settings),
        announce_port: settings.cluster_announce_port,
        announce_tls_port: settings.cluster_announce_tls_port,
        announce_bus_port: settings.cluster_announce_bus_port,
        announce_hostname: text(&settings.cluster_announce_hostname),
        announcement: announcement(settings),
        preferred_endpoint_type: match settings.cluster_preferred_endpoint_type {
            PreferredEndpoint::Ip => EndpointType::Ip,
            PreferredEndpoint::Hostname => EndpointType::Hostname,
            PreferredEndpoint::Unknown => EndpointType::Unknown,
        },
        node_timeout: settings.cluster_node_timeout,
        require_full_coverage: settings.cluster_require_full_coverage,
        allow_reads_when_down: settings.cluster_allow_reads_when_down,
        allow_pubsubshard_when_down: settings.cluster_allow_pubsubshard_when_down,
        allow_replica_migration: settings.cluster_allow_replica_migration,
        migration_barrier: settings.cluster_migration_barrier,
        replica_validity_factor: settings.cluster_replica_validity_factor,
        replica_no_failover: settings.cluster_replica_no_failover,
        link_sendbuf_limit: settings.cluster_link_sendbuf_limit,
        repl_ping_replica_period: Millis::from_secs(u64::from(settings.repl_ping_replica_period)),
        empty_primary_wait: u64::try_from(settings.cluster_empty_primary_wait).ok().map(Millis),
        deployment: settings.deployment(),
        single_shard: settings.cluster_single_shard,
        has_autopilot: settings.has_autopilot(),
        may_gather: std::env::var_os("REDPOLL_GATHER_ON_DEMAND").is_some(),
        job_timeout: Millis::from_secs(u64::from(settings.repl_timeout)),
        job_pause_max: Millis(settings.cluster_slot_migration_write_pause_timeout),
        jobs_remembered: usize::try_from(settings.cluster_slot_migration_log_max_len)
            .unwrap_or(usize::MAX),
        manual_failover_timeout: Millis(settings.cluster_manual_failover_timeout.into()),
        blacklist_ttl: Millis(settings.cluster_blacklist_ttl.saturating_mul(1000)),
    }
}

/// The stream to which the offset `end` refers.
pub(super) fn stream(role: &Role, end: u64, is_loaded: bool) -> cluster::Stream {
    // A node without a backlog has dropped the data of its previous ID.
    let previous = role.identity.previous.filter(|_| role.backlog_after.is_some());
    let fork = previous.map(|it| Position { replid: it.id, offset: it.until - 1 });
    let history = History { replid: role.identity.id, fork, last_write: role.last_write(end) };
    let upstream = role.upstream.as_ref().filter(|_| role.is_linked());
    cluster::Stream {
        history: is_loaded.then_some(history),
        linked_to: upstream.and_then(|it| it.node),
    }
}
