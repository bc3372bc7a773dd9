//! Translation of the server's settings into those of the cluster state machine.

use crate::base::Millis;
use crate::cluster::frame::is_ip_text;
use crate::cluster::{self, EndpointType};
use crate::config::Settings;
use crate::config::table::PreferredEndpoint;

/// What is added to the client port when `cluster-port` is not set.
const BUS_PORT_OFFSET: u16 = 10_000;

/// The bus port; `None` if the derived port would exceed 65535.
pub(super) fn bus_port(settings: &Settings) -> Option<u16> {
    match settings.cluster_port {
        0 => settings.port.checked_add(BUS_PORT_OFFSET),
        port => Some(port),
    }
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

/// Builds the state machine's settings.
pub(super) fn settings(settings: &Settings, bus_port: u16) -> cluster::Settings {
    let text = |args: &Option<Vec<u8>>| {
        args.as_deref().map(|args| String::from_utf8_lossy(args).into_owned()).unwrap_or_default()
    };
    cluster::Settings {
        port: settings.port,
        bus_port,
        announce_ip: announced_ip(settings),
        announce_port: settings.cluster_announce_port,
        announce_tls_port: settings.cluster_announce_tls_port,
        announce_bus_port: settings.cluster_announce_bus_port,
        announce_hostname: text(&settings.cluster_announce_hostname),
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
        replicas_to_ack: settings.min_replicas_to_ack,
        job_timeout: Millis::from_secs(u64::from(settings.repl_timeout)),
        job_pause_max: Millis(settings.cluster_slot_migration_write_pause_timeout),
        jobs_remembered: usize::try_from(settings.cluster_slot_migration_log_max_len)
            .unwrap_or(usize::MAX),
        can_replicate: true,
        ..cluster::Settings::default()
    }
}
