//! Redirects from a replica to its primary outside a cluster, for clients that have sent
//! CLIENT CAPA redirect.

use super::Refusal;
use crate::commands::Ctx;
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::ClientFlags;
use crate::state::conditions::Condition;

/// Checks whether a command with these flags must be redirected to the primary.
///
/// # Errors
/// REDIRECT, with the primary's address.
pub fn check(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    let client = cx.client.flags;
    if !client.contains(ClientFlags::REDIRECTS)
        || !cx.conditions.contains(Condition::REPLICA)
        || cx.server.cluster.is_some()
        || cx.client.is_trusted()
    {
        return Ok(());
    }
    let reads_primary = flags.contains(Flags::READONLY) && !client.contains(ClientFlags::READONLY);
    if !flags.contains(Flags::WRITE) && !reads_primary {
        return Ok(());
    }
    let role = cx.server.replication.lock();
    role.upstream.as_ref().map_or(Ok(()), |primary| {
        Err(CmdError::owned(format!("REDIRECT {}:{}", primary.host, primary.port)))
    })
}

/// As [`check`], for a new request. It waits during FAILOVER, because the target is still a replica
/// and would send the client back.
pub(super) fn admit(cx: &Ctx<'_>, flags: Flags) -> Result<(), Refusal> {
    let is_failing_over = cx.conditions.contains(Condition::MANUAL_FAILOVER);
    check(cx, flags)
        .map_err(|error| if is_failing_over { Refusal::Paused } else { Refusal::Redirect(error) })
}
