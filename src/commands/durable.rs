//! Durability waits that commands request, such as WAIT and WAITAOF.

use super::{Ctx, Reply};
use crate::base::Millis;
use crate::replication::WritePosition;
pub use crate::replication::log::GETACK;
use crate::resp::Encoder;
use crate::spec::{CmdError, CmdResult};
use crate::state::Request;
use crate::state::conditions::Condition;
use crate::state::replication::durability::{Durability, Requirement};

/// WAITAOF's error if `numlocal` is set and the AOF is disabled.
pub const AOF_DISABLED: CmdError =
    CmdError::text("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.");

/// The action to take when a durability wait ends.
#[derive(Debug)]
pub enum Report {
    /// WAIT: reply with the number of replicas that have applied the writes.
    Replicas,
    /// WAITAOF: reply with whether the writes are on the local disk, and on how many replicas'
    /// disks.
    Disks,
    /// Post this request to the control plane, now that the replicas have been informed.
    ControlRequest(Box<Request>),
}

impl Report {
    /// Writes the reply that reports the durability of the writes up to `position`.
    pub fn write(self, out: &mut Encoder, durability: &Durability, position: WritePosition) {
        let (applied, on_disk) = durability.replicas_at(position.offset);
        match self {
            Report::ControlRequest(_) => out.error(CmdError::FewReplicas.wire()),
            Report::Replicas => out.int(applied as i64),
            Report::Disks => {
                out.array(2);
                out.int(i64::from(durability.is_on_disk(position)));
                out.int(on_disk as i64);
            }
        }
    }
}

/// A durability wait that a handler passes to the engine.
#[derive(Debug)]
pub struct DurabilityRequest {
    pub need: Requirement,
    /// In monotonic time.
    pub deadline: Option<Millis>,
    pub report: Report,
}

impl Ctx<'_> {
    /// Waits until `need` is met, then performs `report`. Does not wait if it is already met or if
    /// blocking is not allowed. `deadline` is a Unix time.
    pub fn wait_durable(
        &mut self,
        need: Requirement,
        deadline: Option<Millis>,
        report: Report,
    ) -> CmdResult<Reply> {
        let durability = &self.server.durability;
        if !self.may_block || durability.is_met(&need) {
            if let Report::ControlRequest(request) = report {
                return self.post_control_request(*request);
            }
            report.write(self.out, durability, need.position);
            return Ok(Reply::Written);
        }
        // Nothing may be appended to the replication log during a manual failover. The replicas'
        // periodic acknowledgements arrive soon anyway.
        let is_still = self.server.conditions.load().contains(Condition::MANUAL_FAILOVER);
        if need.replicas + need.replica_disks + usize::from(need.connected_replicas) > 0
            && !is_still
        {
            self.server.log.append_if_active(GETACK);
        }
        let deadline = deadline.map(|at| self.clock_offset.monotonic(at));
        self.effects.durability_request = Some(DurabilityRequest { need, deadline, report });
        Ok(Reply::Deferred)
    }
}
