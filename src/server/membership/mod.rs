//! The I/O around the shard member. This file has the part that clusters and standalone servers
//! share. The protocol and its driver are in `shard/`.

mod file;
mod standalone;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub(super) use self::file::{HardStateError, HardStateFile, path_for};
pub(super) use self::standalone::StandaloneMember;
use super::replication::Order;
use crate::shard::{HardState, MemberEvent, RoleChanges};
use crate::state::Server;
use crate::state::conditions::Condition;
use crate::state::persistence::aof::Flush;
use crate::state::replication::shard::MemberHandle;

/// How long the exit waits for the AOF's last fsync before the member stops counting as intact.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
const FORCED_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Ends a run of the member's driver: wakes a link that waits for a save, and passes the role
/// changes to `order`, which sends them to the replication thread.
pub(super) fn finish_step(member: MemberHandle<'_>, changes: RoleChanges, order: impl Fn(Order)) {
    member.notify_persisted();
    if changes.disconnect {
        order(Order::Reconnect);
    }
    if changes.promote {
        order(Order::StartTerm);
    }
}

/// The hard state to save at exit. A node with an AOF restarts from that file, so the node is
/// intact only if the AOF holds every acknowledged write. This function has the AOF fsynced,
/// whatever `appendfsync` is.
pub(super) fn final_hard_state(server: &Server) -> Option<HardState> {
    let member = server.member()?;
    let aof = &server.aof;
    let is_loading = server.conditions.load().contains(Condition::LOADING);
    if server.settings.load().appendonly && member.requires_quorum() && !is_loading {
        member.begin_shutdown();
        let before = aof.flush();
        let timeout = if before == Flush::Waived { FORCED_FLUSH_TIMEOUT } else { FLUSH_TIMEOUT };
        let until = Instant::now() + timeout;
        aof.set_flush(Flush::Requested);
        while aof.flush() == Flush::Requested && Instant::now() < until {
            std::thread::sleep(POLL_INTERVAL);
        }
        // If the AOF is incomplete, a restart loads the final snapshot instead.
        if aof.flush() == Flush::Done || aof.has_final_snapshot.load(Ordering::Acquire) {
            server.notify_member(MemberEvent::DataSaved);
        }
        aof.set_flush(before);
    }
    Some(member.final_hard_state())
}
