//! Shared access to this node's shard member. The protocol itself is in `shard/`.
//!
//! The log's end offset is read, and replies to newly committed writes are released, while the
//! member's mutex is held. Lock order: keyspace lock, member, role, log.

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::replication::journal::encode;
use crate::shard::{Member, MembershipEntry};
use crate::state::Server;

/// The shard member behind a mutex, with a notification for when its hard state is persisted.
#[derive(Debug)]
pub struct Shard {
    member: Mutex<Member>,
    persisted: Notify,
}

impl Shard {
    #[must_use]
    pub fn new(member: Member) -> Shard {
        Shard { member: Mutex::new(member), persisted: Notify::new() }
    }

    /// Wakes the tasks that wait for the member's hard state to be persisted.
    pub fn notify_persisted(&self) {
        self.persisted.notify_waiters();
    }

    /// Waits until the member's hard state is persisted.
    pub async fn wait_until_persisted(&self) {
        loop {
            let persisted = self.persisted.notified();
            if self.member.lock().is_persisted() {
                return;
            }
            persisted.await;
        }
    }
}

impl Server {
    /// Runs `work` with the member and the log's end offset, then publishes the commit offset.
    /// Returns `None` if this process has no member.
    pub fn with_member<R>(&self, work: impl FnOnce(&mut Member, u64) -> R) -> Option<R> {
        let mut member = self.shard.get()?.member.lock();
        let result = work(&mut member, self.log.end());
        if let Some(offset) = member.commit_offset() {
            self.durability.commit(offset);
        }
        Some(result)
    }

    /// Appends a membership entry to the replication log. The caller holds the member's mutex.
    pub fn append_membership_entry(&self, member: &mut Member, record: &MembershipEntry) {
        let (mut command, text) = (Vec::new(), record.to_string());
        encode(&mut command, [&b"PING"[..], text.as_bytes()].into_iter());
        let end = self.log.append_if_active(&command);
        tracing::info!(%record, end, "shard membership entry appended");
        member.on_entry_appended(end);
    }

    /// Appends the current membership entry again, so that a newly connected replica receives it.
    pub fn repeat_membership_entry(&self) {
        self.with_member(|member, _| {
            if let Some(record) = member.leader_entry().cloned() {
                self.append_membership_entry(member, &record);
            }
        });
    }
}
