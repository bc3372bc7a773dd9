//! The check of a short request that stores a large value, as SETBIT, COPY and SUNIONSTORE can.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use super::Ctx;
use crate::keyspace::Key;
use crate::spec::{CmdError, CmdResult};
use crate::types::memory::allocated;

/// Smaller values get OOM only from a node or database that is full, as any write does.
const SMALL: usize = 64 * 1024;

/// The sum of all [`Claim`]s.
static CLAIMED: AtomicU64 = AtomicU64::new(0);

/// Memory that a command is about to allocate. Until this is dropped, no other worker takes it.
#[derive(Default)]
pub(super) struct Claim(u64);

impl Drop for Claim {
    #[inline]
    fn drop(&mut self) {
        if self.0 > 0 {
            CLAIMED.fetch_sub(self.0, SeqCst);
        }
    }
}

impl Ctx<'_> {
    /// Checks that a string may grow from `old` to `new` bytes.
    ///
    /// # Errors
    /// OOM.
    #[inline]
    pub(super) fn make_room(&self, old: usize, new: usize) -> CmdResult<Claim> {
        self.check_fits(new)?;
        if new <= SMALL || allocated(new) <= allocated(old) {
            return Ok(Claim::default());
        }
        // The old block exists until its bytes have been copied.
        self.claim(self.client.db, new - old, allocated(new))
    }

    /// Checks that a key of database `db` may get a new value of this size, which the command has
    /// yet to allocate.
    ///
    /// # Errors
    /// OOM.
    #[inline]
    pub(super) fn make_room_for(&self, db: u8, key: &Key<'_>, bytes: usize) -> CmdResult<Claim> {
        if bytes <= SMALL { Ok(Claim::default()) } else { self.claim_for(db, key, bytes, bytes) }
    }

    /// The same for a value that the command has built, and whose memory is `bytes`.
    ///
    /// # Errors
    /// OOM.
    #[inline]
    pub(super) fn check_result(&self, key: &Key<'_>, bytes: usize) -> CmdResult<()> {
        if bytes <= SMALL {
            Ok(())
        } else {
            self.claim_for(self.client.db, key, bytes, 0).map(drop)
        }
    }

    fn claim_for(&self, db: u8, key: &Key<'_>, size: usize, bytes: usize) -> CmdResult<Claim> {
        self.check_fits_database(db, size)?;
        let replaced = self.db.peek(key).map_or(0, |entry| entry.total_bytes());
        self.claim(db, size.saturating_sub(replaced), bytes)
    }

    /// Claims the memory of a command that adds `added` bytes to a database, and allocates `bytes`.
    #[cold]
    fn claim(&self, db: u8, added: usize, bytes: usize) -> CmdResult<Claim> {
        let claim = Claim(bytes as u64);
        let others = CLAIMED.fetch_add(claim.0, SeqCst);
        if added > 0 {
            self.check_addition(db, added as u64 + others)?;
        }
        let own = self.db.growth(db).max(0).cast_unsigned();
        let is_exempt = self.client.carries_dataset();
        if is_exempt || self.server.has_room_for(own + others + claim.0, self.settings) {
            return Ok(claim);
        }
        self.stats.by_database.of(db).rejected_writes.add(1);
        Err(CmdError::text(
            "OOM The value does not fit into the free memory below the container's limit",
        ))
    }
}
