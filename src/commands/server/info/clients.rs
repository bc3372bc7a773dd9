//! Who is connected.

use std::sync::atomic::Ordering;

use super::figure::{Figure, gauge};
use super::reading::Reading;
use crate::state::ClientFlags;

pub(super) const FIGURES: &[Figure] = &[
    gauge(
        "connected_clients",
        "Connections of clients and of the primary, not of replicas.",
        |it| {
            let Clients { primaries, replicas, .. } = it.clients();
            (it.server.clients.count_alive() + primaries).saturating_sub(*replicas).into()
        },
    ),
    gauge("cluster_connections", "Links to other nodes of the cluster: two to each.", |it| {
        it.view.map_or(0, |view| 2 * view.nodes.len().saturating_sub(1)).into()
    }),
    gauge("maxclients", "The setting `maxclients`.", |it| it.settings.maxclients.into()),
    gauge("client_recent_max_input_buffer", "Bytes of the largest buffer of requests.", |it| {
        it.clients().input_max.into()
    }),
    gauge("client_recent_max_output_buffer", "Bytes of the longest output that waits.", |it| {
        it.clients().output_max.into()
    }),
    gauge("blocked_clients", "Clients that wait in a blocking command or for a pause.", |it| {
        it.clients().blocked.into()
    }),
    gauge("tracking_clients", "Clients with CLIENT TRACKING on.", |it| {
        it.server.tracking.clients().into()
    }),
    gauge("clients_in_timeout_table", "Clients that wait for a limited time.", |it| {
        it.clients().timed.into()
    }),
];

/// All clients, added up.
#[derive(Default)]
pub(super) struct Clients {
    input_max: u64,
    output_max: u64,
    blocked: u64,
    timed: u64,
    primaries: usize,
    replicas: usize,
}

impl Clients {
    pub(super) fn read(reading: &Reading<'_>) -> Clients {
        let mut sum = Clients::default();
        reading.server.clients.each(|client| {
            sum.input_max = client.query_capacity.load(Ordering::Relaxed).max(sum.input_max);
            sum.output_max = client.output_bytes.load(Ordering::Relaxed).max(sum.output_max);
            let flags = client.flags();
            sum.primaries += usize::from(flags.contains(ClientFlags::PRIMARY));
            sum.replicas += usize::from(flags.contains(ClientFlags::REPLICA));
            let waits_for_keys = flags.contains(ClientFlags::UNBLOCKABLE);
            let is_postponed = flags.contains(ClientFlags::BLOCKED.union(ClientFlags::POSTPONED));
            sum.blocked += u64::from(waits_for_keys || is_postponed);
            sum.timed += u64::from(waits_for_keys && flags.contains(ClientFlags::TIMED));
        });
        sum
    }
}
