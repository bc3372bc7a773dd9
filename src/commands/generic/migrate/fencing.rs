//! The target's side of a fenced key-by-key migration: three options of RESTORE-ASKING.
//!
//! [`crate::cluster::key_transfers`] describes the protocol. As options of that command they need
//! no further permission, and other servers refuse them as a syntax error.

use crate::commands::{Ctx, Reply};
use crate::keyspace::Key;
use crate::spec::{CmdError, CmdResult, Event};
use crate::state::control::migrate_client::NOT_IMPORTING;

const FENCED_OUT: CmdError =
    CmdError::text("ERR Another connection has taken over the migration of this slot");

/// A step of a fenced migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands::generic) enum FencingStep {
    /// `FENCE`: take the fence of the key's slot. The key and the payload are not used.
    Fence,
    /// `FENCED`: restore the key, if the connection holds the fence.
    Restore,
    /// `REVOKE`: delete the key, if the connection holds the fence.
    Revoke,
}

impl FencingStep {
    /// Performs the step. Returns the reply, or `None` if the key is to be restored.
    pub(in crate::commands::generic) fn run(
        self,
        cx: &mut Ctx<'_>,
        key: &Key<'_>,
    ) -> CmdResult<Option<Reply>> {
        // Once this node owns the slot, the source must not change its keys.
        if cx.view.is_none_or(|view| view.importing_from(key.slot).is_none()) {
            return Err(CmdError::text(NOT_IMPORTING));
        }
        let transfers = &cx.server.key_transfers;
        let connection = cx.client.shared.id;
        if self == FencingStep::Fence {
            transfers.lock().fence(key.slot, connection);
            return Ok(Some(Reply::Ok));
        }
        if !transfers.lock().holds_fence(key.slot, connection) {
            return Err(FENCED_OUT);
        }
        if self == FencingStep::Restore {
            return Ok(None);
        }
        if cx.db.remove(key) {
            cx.changed(key, Event::DEL);
            cx.propagate(&[b"DEL", key.bytes]);
        }
        Ok(Some(Reply::Ok))
    }
}
