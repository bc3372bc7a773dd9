//! The driver of role changes: steps `replication/role/machine.rs` and performs its actions.

use std::sync::atomic::Ordering;

use super::requests::primary_address;
use crate::base::{Millis, ReplId};
use crate::commands::server::info::shard::own_counts;
use crate::engine::{monotonic_millis, unix_millis};
use crate::keyspace::KeyspaceGuard;
use crate::replication::role::{Action, Input};
use crate::state::conditions::Condition;
use crate::state::control::ReplicationRequest;
use crate::state::replication::ReplPosition;
use crate::state::replication::promotions::Promotion;
use crate::state::{ControlRequest, Lane, Mail, Request, Server};

/// How long a script that only reads may keep the replication thread waiting.
const SCRIPT_WAIT_MAX: Millis = Millis(1_000);

/// Takes the exclusive lock for the replication thread, and ends the long read-only scripts in its
/// way. While that thread waits, it can neither ping replicas nor perform a failover.
pub(super) fn lock_exclusively(server: &Server) -> KeyspaceGuard<'_> {
    server
        .keyspace
        .keyspace_lock()
        .exclusive_with(|| server.scripts.interrupt(SCRIPT_WAIT_MAX, unix_millis()))
}

/// Changes the role under the exclusive lock. `input` gets the replication offset at that time.
pub(super) fn change(server: &Server, input: impl FnOnce(u64) -> Input) {
    let guard = lock_exclusively(server);
    change_within(server, &guard, input(server.log.end()));
}

/// Like [`change`], for a caller that already holds the exclusive lock.
pub(super) fn change_within(server: &Server, _: &KeyspaceGuard<'_>, input: Input) {
    let now = monotonic_millis();
    let mut actions = Vec::new();
    server.replication.lock().step(now, input, &mut actions);
    server.refresh_role(now);
    server.set_lease_role(!server.replication.is_replica());
    actions.into_iter().for_each(|action| perform(server, action));
}

fn perform(server: &Server, action: Action) {
    match action {
        Action::NamePrimary(primary) => {
            server.control.post(ControlRequest {
                request: Request::Replication(ReplicationRequest::PrimaryChanged(primary)),
                from: None,
            });
        }
        Action::UpdateLogging => server.log_if_wanted(),
        Action::Expire(expiry) => server.keyspace.set_expiry(expiry),
        Action::LeaveStream => {
            server.own_expiries.clear();
            server.log.forget_db();
        }
        Action::Demote => {
            server.end_tenure();
            server.clients.all().iter().for_each(|client| client.post(Mail::Demoted));
        }
        Action::Disconnect(replicas) => {
            for client in replicas.iter().filter_map(|&id| server.clients.get(id)) {
                // No worker may send the new stream while the mail is on its way.
                client.mark_killed();
                client.post(Mail::StreamChanged);
            }
        }
        Action::PauseWrites => {
            server.conditions.set(Condition::MANUAL_FAILOVER, true);
            server.append_last_barrier();
        }
        Action::ResumeWrites => release_writes(server),
    }
}

/// Promotes this node to primary. If it has won a shard election, the first entry under the new
/// replication ID is the membership entry of its term. `client` is the address of the client that
/// asked for the promotion, if one did. INFO lists the promotion if it `is_failover`.
pub(super) fn promote(server: &Server, name: ReplId, client: Option<&str>, is_failover: bool) {
    let guard = lock_exclusively(server);
    let was_replica = server.replication.is_replica();
    let end = server.log.end();
    server.replication.has_only_queues.store(false, Ordering::SeqCst);
    if was_replica {
        // The cluster state machine logs its own promotions.
        if server.cluster.is_none() {
            let old = primary_address(server).map(|(host, port)| format!("{host}:{port}"));
            tracing::info!(
                old_primary = old.map(tracing::field::display),
                client = client.map(tracing::field::display),
                offset = end,
                "MASTER MODE enabled: promoted to primary"
            );
        }
        if let Some(from) = primary_address(server).filter(|_| is_failover) {
            server.replication.promotions.record(Promotion { at: unix_millis(), from });
        }
        server.stats.shard.take_over(|| own_counts(server, unix_millis()));
        if server.aof.has_dropped_data.swap(false, Ordering::AcqRel) {
            // This starts a new AOF, so that a restart does not load the dropped keys.
            server.log.restart(end);
            server.durability.reset_disk_offset();
        }
        // A member that has just restarted has no backlog. Create one, so that members at the same
        // offset can do a partial resync: new writes wait for their acknowledgements.
        let is_member = server.member().is_some_and(|member| member.requires_quorum());
        if is_member && server.replication.lock().can_partial_resync {
            change_within(server, &guard, Input::CreateBacklog { name, end });
        }
        change_within(server, &guard, Input::Promote { name, end });
    }
    if let Some(member) = server.member() {
        member.promote(was_replica, end, || {
            if !was_replica {
                change_within(server, &guard, Input::BeginTerm { name, end });
            }
        });
    }
    drop(guard);
    let unreported = server.leases.reads.take(true);
    server.count_local_reads(server.lane(Lane::Replication), &unreported, unix_millis());
}

/// Resumes paused writes.
pub(super) fn release_writes(server: &Server) {
    // A former primary keeps holding the counters, for gateways that have yet to learn its role.
    if !server.replication.is_replica() {
        server.stats.shard.release();
    }
    server.end_manual_failover();
    server.clients.all().iter().for_each(|client| client.post(Mail::Wake));
}

/// Makes this node a replica of the given primary.
pub(in crate::server) fn replicate_from(
    server: &Server,
    host: String,
    port: u16,
    is_same_shard: bool,
) {
    let guard = lock_exclusively(server);
    let end = server.log.end();
    change_within(server, &guard, Input::ReplicateFrom { host, port, end, is_same_shard });
}

/// Restores a data file's replication position before clients are served, so that a replica can
/// request a partial resync. Returns whether this node is a replica.
pub(in crate::server) fn restore(server: &Server, point: ReplPosition, new_name: ReplId) -> bool {
    let ReplPosition { id, offset, db } = point;
    let guard = server.keyspace.keyspace_lock().exclusive();
    server.log.restart(offset);
    change_within(server, &guard, Input::Restored { id, offset, new_name });
    let as_replica = server.replication.is_replica();
    if as_replica {
        server.log.set_db(Some(db));
    }
    as_replica
}

/// Releases the log retained for replicas that have not reconnected within `repl-timeout`.
pub(super) fn forget_disconnected(server: &Server, now: Millis) {
    let timeout = Millis::from_secs(u64::from(server.settings.load().repl_timeout));
    server.replication.lock().disconnected.retain(|one| now.since(one.since) <= timeout);
}
