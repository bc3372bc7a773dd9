//! Edits that come from Valkey.
//!
//! Valkey propagates JSON commands as it got them, but gives some of them another effect. A replica
//! refuses each edit whose effect may differ, and then takes a full sync. It cannot apply Valkey's
//! rules instead, because its AOF and its own replicas get the same command.

use std::sync::Once;
use std::sync::atomic::Ordering;

use crate::commands::Ctx;
use crate::spec::{CmdError, CmdResult};
use crate::state::conditions::Condition;

/// The end of the text marks the error as one that stops the replication stream.
const DIFFERS: CmdError = CmdError::text(
    "ERR this JSON command may have another effect in Valkey, which redpoll does not support",
);

/// Where a command comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A client, Redis or redpoll.
    Other,
    ValkeyPrimary,
    /// An AOF whose base is from Valkey. This node may have appended the command itself.
    ValkeyFile,
}

impl Source {
    #[inline]
    pub fn of(cx: &Ctx<'_>) -> Source {
        if !cx.client.is_trusted() || !cx.server.replication.follows_valkey.load(Ordering::Relaxed)
        {
            Source::Other
        } else if cx.server.conditions.load().contains(Condition::LOADING) {
            Source::ValkeyFile
        } else {
            Source::ValkeyPrimary
        }
    }

    /// # Errors
    /// If the command is from a Valkey primary, unless it has the same effect there.
    #[inline]
    pub fn require(self, has_same_effect: bool) -> CmdResult<()> {
        static WARNED: Once = Once::new();
        match self {
            _ if has_same_effect => {}
            Source::Other => {}
            Source::ValkeyPrimary => {
                tracing::warn!(
                    "a JSON command may have had another effect on the Valkey primary, so this \
                     replica needs a full sync; `redpoll cluster import` has no such limit"
                );
                return Err(DIFFERS);
            }
            Source::ValkeyFile => WARNED.call_once(|| {
                tracing::warn!(
                    "the AOF is from Valkey, where one of its JSON commands may have had another \
                     effect: rewrite the AOF on Valkey before you copy it"
                );
            }),
        }
        Ok(())
    }
}
