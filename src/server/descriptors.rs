//! The file descriptor limit, and how many descriptors clients may use.
//!
//! Any client that connects takes a descriptor, so some are reserved. Without a free one, a node
//! could not write `nodes.conf` or a snapshot, or connect to a peer.

use std::fs;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use rlimit::Resource;

use crate::config::Settings;
use crate::config::kind::ValueError;
use crate::state::clients::client::Counting;
use crate::state::{ClientFlags, Mail, Server};

/// Descriptors reserved for files that the node opens later, not counting its links to peers.
const KEPT: u64 = 32;
/// Descriptors reserved for the HTTP thread and for probes, if the HTTP port is open.
const KEPT_FOR_HTTP: u64 = 12;
/// Descriptors reserved for the handshake threads, if the node uses TLS.
const KEPT_FOR_TLS: u64 = 16;
/// The most connections beyond `maxclients` that may be proving `cluster-secret` at a time.
pub(super) const RESERVED_MAX: usize = 16;
/// The most connections beyond `maxclients` that the node's own port admits while gateway clients
/// fill the node.
pub(super) const EXTRA_MAX: usize = 32;
/// Extra descriptors that the node requests if the hard limit allows it. They leave room for
/// pending handshakes, MIGRATE, the console, and peers that join at once.
const SPARE: u64 = 1024;
/// Clients are refused when fewer descriptors than this are free, whatever uses the others.
const LAST: u64 = 16;
/// A peer has one link to this node, and this node one to it.
const LINKS_PER_PEER: u64 = 2;
/// This many clients fit however many peers there are, so that an operator can still connect.
const CLIENTS_MIN: usize = 16;

/// The number of descriptors left for clients after the node's own reserve. It is a static because
/// the descriptor limit is process-wide.
static CAPACITY: AtomicUsize = AtomicUsize::new(usize::MAX);
/// The latest reading of the limit, which saves a system call per connection. Each tick renews it.
static KNOWN_LIMIT: AtomicU64 = AtomicU64::new(0);

/// The number of descriptors that the node itself needs.
#[derive(Clone, Copy, Debug)]
pub(in crate::server) struct Descriptors {
    /// The descriptors that were open when the node started listening.
    own: u64,
    /// The links to other nodes of the cluster, or a sentinel's connections.
    links: u64,
    workers: u64,
}

impl Descriptors {
    /// Counts the descriptors that are open now.
    pub(in crate::server) fn count(server: &Server) -> Descriptors {
        let open = fs::read_dir("/proc/self/fd").or_else(|_| fs::read_dir("/dev/fd"));
        let own = open.map_or(0, Iterator::count) as u64;
        Descriptors {
            own,
            links: bus_links(server),
            workers: server.identity.worker_threads as u64,
        }
    }

    /// The descriptors that clients must leave to the node.
    fn reserved(self, settings: &Settings) -> u64 {
        let http = if settings.http_port == 0 { 0 } else { KEPT_FOR_HTTP };
        let uses_tls = settings.tls_port != 0
            || settings.gateway_tls_port != 0
            || settings.tls_cluster
            || settings.tls_replication;
        let tls = if uses_tls { KEPT_FOR_TLS } else { 0 };
        // As with the bus, each peer has trunks to this node, and this node has trunks to it.
        let trunks = if settings.has_gateway() { self.links * self.workers } else { 0 };
        let has_peers = settings.cluster_enabled && settings.peer_secret().is_some();
        let unproved = if has_peers { RESERVED_MAX as u64 } else { 0 };
        let extra = if settings.has_gateway() { EXTRA_MAX as u64 } else { 0 };
        self.own + self.links + KEPT + http + tls + trunks + unproved + extra
    }

    /// The number of clients that fit, up to `maxclients`. Raises the process's limit if the system
    /// allows it.
    pub(in crate::server) fn clients_max(self, settings: &Settings) -> u32 {
        let wanted = settings.maxclients;
        let others = self.reserved(settings);
        let limit = raise_limit(u64::from(wanted) + others);
        u32::try_from(limit.saturating_sub(others)).unwrap_or(u32::MAX).min(wanted)
    }

    /// Adapts the reserve to the present peers and settings. If the limit cannot grow with it,
    /// fewer clients are admitted, and the newest ones beyond that number are disconnected.
    pub(in crate::server) fn tick(&mut self, server: &Server, sentinel_links: usize) {
        let settings = server.settings.load();
        let links = bus_links(server) + sentinel_links as u64;
        if std::mem::replace(&mut self.links, links) < links {
            self.clients_max(&settings);
        }
        let free = soft_limit().saturating_sub(self.reserved(&settings));
        let capacity = usize::try_from(free).unwrap_or(usize::MAX).max(CLIENTS_MIN);
        let before = CAPACITY.swap(capacity, Ordering::Relaxed);
        if capacity < before.min(settings.maxclients as usize) {
            tracing::warn!(capacity, "fewer clients than maxclients fit: increase 'ulimit -n'");
        }
        if server.clients.count() > capacity {
            close_newest(server, capacity);
        }
    }

    /// Validates a change of `maxclients`, raising the limit if necessary.
    ///
    /// # Errors
    /// If the descriptor limit does not allow that many clients.
    pub(in crate::server) fn allow(
        self,
        before: &Settings,
        after: &Settings,
    ) -> Result<(), ValueError> {
        match self.clients_max(after) {
            possible if possible < after.maxclients && after.maxclients > before.maxclients => {
                Err(ValueError::OutOfRange { low: "1".to_owned(), high: possible.to_string() })
            }
            _ => Ok(()),
        }
    }
}

fn bus_links(server: &Server) -> u64 {
    let nodes = server.cluster.as_ref().map_or(0, |view| view.load().nodes.len() as u64);
    nodes.saturating_sub(1) * LINKS_PER_PEER
}

/// Disconnects the newest clients until `capacity` are left. Replication links and clients with
/// `CLIENT NO-EVICT` stay.
fn close_newest(server: &Server, capacity: usize) {
    let clients = server.clients.filter(|client| {
        client.counting == Counting::Regular && !client.flags().contains(ClientFlags::PRIMARY)
    });
    let exempt = ClientFlags::REPLICA.union(ClientFlags::IMPORTS).union(ClientFlags::NO_EVICT);
    let newest = clients.iter().rev().filter(|client| !client.flags().intersects(exempt));
    for client in newest.take(clients.len().saturating_sub(capacity)) {
        tracing::warn!(client = client.id, "client closed: the node needs its file descriptor");
        client.post(Mail::Kill);
    }
}

/// The number of clients that the descriptor limit allows now.
pub(in crate::server) fn capacity() -> usize {
    CAPACITY.load(Ordering::Relaxed)
}

fn soft_limit() -> u64 {
    let limit = Resource::NOFILE.get_soft().unwrap_or(u64::MAX);
    KNOWN_LIMIT.store(limit, Ordering::Relaxed);
    limit
}

/// Whether a client may keep this descriptor. The system always assigns the lowest free one, so at
/// most those above it are free.
pub(in crate::server) fn may_keep(descriptor: i32) -> bool {
    let fits = |limit| u64::try_from(descriptor).is_ok_and(|descriptor| descriptor + LAST < limit);
    fits(KNOWN_LIMIT.load(Ordering::Relaxed)) || fits(soft_limit())
}

/// Raises the open file limit to `wanted` plus [`SPARE`], or as far as possible. Returns the
/// resulting limit.
fn raise_limit(wanted: u64) -> u64 {
    let Ok((soft, hard)) = Resource::NOFILE.get() else { return wanted };
    let generous = (wanted + SPARE).min(hard);
    if soft >= wanted.max(generous) {
        return soft;
    }
    // A privileged process may exceed the hard limit.
    for (new, hard) in [(wanted.max(generous), wanted.max(hard)), (generous, hard)] {
        match Resource::NOFILE.set(new, hard) {
            Ok(()) => return new,
            Err(error) => tracing::debug!(%error, new, "could not raise the open file limit"),
        }
    }
    soft
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_descriptors_that_the_node_does_not_need() {
        let descriptors = Descriptors { own: 12, links: 8, workers: 2 };
        let settings = |maxclients| Settings { maxclients, ..Settings::default() };
        let (soft, hard) = Resource::NOFILE.get().expect("there is a limit");
        assert_eq!(descriptors.clients_max(&settings(10)), 10);
        let most = descriptors.clients_max(&settings(u32::MAX));
        let (soft_now, hard_now) = Resource::NOFILE.get().expect("there is a limit");
        assert!(soft_now >= soft && hard_now >= hard);
        assert!(most == u32::MAX || u64::from(most) + 20 + KEPT == soft_now, "{most}, {soft_now}");
        if most < u32::MAX {
            let refused = descriptors.allow(&settings(1), &settings(most + 1));
            let refused = refused.expect_err("one more than there can be").to_string();
            assert!(refused.contains(&format!("between 1 and {most}")), "{refused}");
            // A value that is already too high may still be lowered.
            assert!(descriptors.allow(&settings(most + 9), &settings(most + 5)).is_ok());
        }
    }

    #[test]
    fn the_last_descriptors_are_not_for_clients() {
        let limit = Resource::NOFILE.get_soft().expect("there is a limit");
        let last = i32::try_from(limit - 1).unwrap_or(i32::MAX);
        assert!(may_keep(5));
        assert!(u64::from(last.unsigned_abs()) + 1 < limit || !may_keep(last));
        assert!(!may_keep(-1));
    }
}
