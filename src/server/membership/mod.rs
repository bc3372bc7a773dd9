//! The I/O around the shard member. This file has the part that clusters and standalone servers
//! share. The protocol and its driver are in `shard/`.

mod file;
mod standalone;

use std::time::{Duration, Instant};

pub(super) use self::file::{HardStateError, HardStateFile};
pub(super) use self::standalone::StandaloneMember;
use super::replication::Order;
use crate::config::table::Fsync;
use crate::replication::WritePosition;
use crate::shard::{HardState, MemberEvent, RoleChanges};
use crate::state::Server;
use crate::state::replication::shard::MemberHandle;

/// The time within which `appendfsync everysec` has made every earlier write durable.
const SYNCED_AFTER: Duration = Duration::from_secs(2);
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

/// The hard state to save at exit. A node with an AOF restarts from it, so it is intact only if the
/// AOF holds every acknowledged write; this function waits for that.
pub(super) fn final_hard_state(server: &Server) -> Option<HardState> {
    let member = server.member()?;
    if server.settings.load().appendonly && member.requires_quorum() {
        let end = WritePosition::in_log(member.begin_shutdown());
        let is_synced = server.settings.load().appendfsync != Fsync::No;
        let until = Instant::now() + SYNCED_AFTER;
        while is_synced && !server.durability.is_on_disk(end) && Instant::now() < until {
            std::thread::sleep(POLL_INTERVAL);
        }
        if server.durability.is_on_disk(end) {
            server.notify_member(MemberEvent::AofSynced);
        }
    }
    Some(member.final_hard_state())
}
