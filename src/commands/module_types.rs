//! The size check that JSON documents and Bloom filters share.

use std::sync::atomic::Ordering;

use super::Ctx;
use crate::config::Settings;
use crate::config::table::MaxmemoryPolicy;
use crate::spec::{CmdError, CmdResult};
use crate::state::memory::databases::with_margin;
use crate::state::{ClientFlags, Server};

const TOO_LARGE: CmdError = CmdError::text("ERR the value would be larger than proto-max-bulk-len");

/// The limits on the growth of a value. A short request can ask for gigabytes.
#[derive(Clone, Copy)]
pub(super) struct Room<'a> {
    server: &'a Server,
    settings: &'a Settings,
    /// The used memory that holds the request, and is freed after the command.
    request_bytes: u64,
    db: u8,
    /// The command has succeeded on another node, so it must succeed here too.
    pub is_unlimited: bool,
}

impl<'a> Room<'a> {
    #[inline]
    pub fn of(cx: &Ctx<'a>) -> Room<'a> {
        let shared = &cx.client.shared;
        // A gateway's large requests are exempt, so the used memory omits them.
        let is_exempt = cx.client.flags.contains(ClientFlags::GATEWAY) && !shared.is_gateway_link();
        let bytes = if is_exempt { 0 } else { shared.query_capacity.load(Ordering::Relaxed) };
        Room {
            server: cx.server,
            settings: cx.settings,
            db: cx.client.db,
            request_bytes: bytes,
            is_unlimited: cx.client.carries_dataset(),
        }
    }

    /// Checks that a value may grow by `added` bytes to `total`.
    ///
    /// # Errors
    /// If it would be too large for a value, for `maxmemory` or for the container.
    #[inline]
    pub fn check(&self, total: usize, added: usize) -> CmdResult<()> {
        /// Smaller growth gets OOM only from a node that is full, as any write does.
        const SMALL: usize = 64 * 1024;
        if self.is_unlimited || added == 0 {
            Ok(())
        } else if total as u64 > self.settings.proto_max_bulk_len {
            Err(TOO_LARGE)
        } else if added > SMALL && !self.has_memory_for(total, added as u64) {
            Err(CmdError::OutOfMemory)
        } else {
            Ok(())
        }
    }

    fn has_memory_for(&self, total: usize, added: u64) -> bool {
        let settings = self.settings;
        let is_limit =
            settings.maxmemory > 0 && settings.maxmemory_policy == MaxmemoryPolicy::NoEviction;
        // Unlike the sample, the accounting includes the latest batches.
        let used = self.server.keyspace.accounting().used().saturating_sub(self.request_bytes);
        !self.server.can_never_fit(total, settings.maxmemory)
            && settings.limit_of(self.db).is_none_or(|limit| {
                let unevictable = self.server.unevictable_bytes(settings, self.db);
                total as u64 <= limit && unevictable + added <= with_margin(limit)
            })
            && (!is_limit || used + added <= settings.maxmemory)
            && self.server.has_room_for(added, settings)
    }
}
