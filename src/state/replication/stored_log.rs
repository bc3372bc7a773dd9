//! The shard member's part in data files: the log's state at the moment of a snapshot or a write.

use super::shard::MemberHandle;
use crate::replication::WritePosition;
use crate::shard::{Host, MemberEvent, Stamp, StoredLog};
use crate::state::Server;

impl Server {
    /// The end of the log, with the state to store in a snapshot that begins now. Call it under
    /// the exclusive lock. The leader appends entries without that lock, so callers must use this
    /// position and not read the log's end again.
    #[must_use]
    pub fn stored_log(&self) -> (WritePosition, Option<StoredLog>) {
        let Some(mut member) = self.member() else { return (self.log.write_position(), None) };
        member.with_member(|member, _| {
            let (replid, end) = (self.replication.lock().identity.id, self.log.write_position());
            (end, member.stored_log(replid, end.offset))
        })
    }

    /// The end of the log, with the stamp for an AOF write that ends there.
    #[must_use]
    pub fn stamped_end(&self) -> (WritePosition, Option<Stamp>) {
        let Some(mut member) = self.member() else { return (self.log.write_position(), None) };
        member.with_member(|member, _| {
            // Read the ID last: a newer ID is valid for older offsets, but not the reverse.
            let end = self.log.write_position();
            let replid = self.replication.lock().identity.id;
            (end, member.stamp(replid, end.offset))
        })
    }
}

impl MemberHandle<'_> {
    /// Reports an fsync up to `offset`, unless a full sync has replaced the log meanwhile.
    /// `is_current` checks that under the member's mutex.
    pub fn on_fsynced(mut self, offset: u64, is_current: impl FnOnce() -> bool) {
        self.with_member(|member, log| {
            if is_current() {
                member.on_event(MemberEvent::Fsynced(offset), log);
            }
        });
    }

    /// The part of `offset` that this replica may acknowledge; see [`Member::fsync_limit`].
    ///
    /// [`Member::fsync_limit`]: crate::shard::Member::fsync_limit
    #[must_use]
    pub fn limit_to_fsynced(mut self, offset: u64) -> u64 {
        self.with_member(|member, _| member.fsync_limit()).map_or(offset, |limit| limit.min(offset))
    }
}
