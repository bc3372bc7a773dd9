//! Transactions. The gateway queues the commands itself and sends them all at EXEC, so that it can
//! retry the whole transaction on another node.

use super::keys::join;
use super::{Call, Modes, OK, Planned, Planner, owner_of};
use crate::base::{NodeId, Slot};
use crate::commands::gateway::check_nested;
use crate::gateway::round::{Kind, Payload, Reply, Target};
use crate::resp::Encoder;
use crate::spec::{CmdError, CmdResult, Flags, Route};

/// The requests since MULTI.
#[derive(Debug)]
pub(super) struct Transaction {
    encoded: Encoder,
    count: usize,
    slot: Option<Slot>,
    /// The flags of all commands together.
    flags: Flags,
    has_failed: bool,
}

/// The client's watched keys.
#[derive(Clone, Copy, Debug)]
pub(in crate::gateway) struct Watch {
    slot: Option<Slot>,
    /// The node that watches all of these keys. If there is none, EXEC replies nil.
    node: Option<NodeId>,
}

impl Watch {
    pub(super) fn is_on(self, node: NodeId) -> bool {
        self.node == Some(node)
    }
}

impl Modes {
    /// Records that a node has run WATCH for this target.
    pub fn add_watch(&mut self, target: Target, node: NodeId) {
        let slot = if let Target::Slot(slot) = target { Some(slot) } else { None };
        let watch = self.watch.get_or_insert(Watch { slot, node: Some(node) });
        watch.node.take_if(|known| *known != node);
    }

    /// Records that a node no longer watches keys for the client.
    pub fn lose_watch(&mut self, node: NodeId) {
        if let Some(watch) = &mut self.watch {
            watch.node.take_if(|known| *known == node);
        }
    }

    pub fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |it| it.encoded.heap_bytes())
    }
}

impl Planner<'_, '_> {
    pub(super) fn multi(&mut self, call: &Call<'_>) -> Planned {
        if self.modes.transaction.is_some() {
            return self.fail(&CmdError::text("ERR MULTI calls can not be nested"));
        }
        let (mut encoded, slot) = (Encoder::default(), self.modes.watch.and_then(|it| it.slot));
        encoded.request(call.request.args());
        let transaction =
            Transaction { encoded, count: 1, slot, flags: Flags::empty(), has_failed: false };
        self.modes.transaction = Some(Box::new(transaction));
        self.reply(OK)
    }

    #[inline(never)]
    pub(super) fn queue(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        check_nested(call.command, self.is_sharded())?;
        let slot = self.slot_of(call)?;
        if let Some(transaction) = self.modes.transaction.as_mut().filter(|it| !it.has_failed) {
            transaction.slot = join(transaction.slot, slot)?;
            transaction.encoded.request(call.request.args());
            transaction.count += 1;
            transaction.flags |= call.command.flags;
            if transaction.encoded.len() as u64 > self.cx.settings.client_query_buffer_limit {
                return Ok(Planned::Fatal);
            }
        }
        Ok(self.reply(b"+QUEUED\r\n"))
    }

    pub(super) fn exec(&mut self, call: &Call<'_>) -> Planned {
        let Some(mut transaction) = self.modes.transaction.take() else {
            return self.fail(&CmdError::text("ERR EXEC without MULTI"));
        };
        if transaction.has_failed {
            self.modes.watch = None;
            return self.fail(&CmdError::ExecAbort);
        }
        let owner = Some(owner_of(transaction.slot));
        let (kind, target) = match (self.modes.watch, transaction.slot) {
            (Some(watch), _) => (Kind::WatchedExec, watch.node.map(Target::Node)),
            (None, None) => (Kind::First, owner),
            _ if transaction.flags.contains(Flags::PUBSUB) => (Kind::Barrier, owner),
            _ => (Kind::Slots, owner),
        };
        if !self.round.admits(kind) {
            self.modes.transaction = Some(transaction);
            return Planned::Later;
        }
        transaction.encoded.request(call.request.args());
        let payload = Payload::Encoded(transaction.encoded.into_bytes(), transaction.count + 1);
        self.add((kind, transaction.flags), Reply::Relayed, target.map(|target| (target, payload)))
    }

    pub(super) fn discard(&mut self) -> Planned {
        match self.modes.transaction.take() {
            Some(_) => self.unwatch(),
            None => self.fail(&CmdError::text("ERR DISCARD without MULTI")),
        }
    }

    pub(super) fn watch(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        if self.modes.transaction.is_some() {
            return Ok(self.fail(&CmdError::text("ERR WATCH inside MULTI is not allowed")));
        }
        let slot = join(self.modes.watch.and_then(|it| it.slot), self.slot_of(call)?)?;
        Ok(self.relay(call, Kind::Watch, owner_of(slot)))
    }

    /// Forgets the watched keys. Their node gets the UNWATCH together with its next request.
    pub(super) fn unwatch(&mut self) -> Planned {
        self.modes.watch = None;
        self.reply(OK)
    }

    /// Fails the open transaction because a request was rejected. Returns that request's error.
    pub(super) fn abort_transaction(
        &mut self,
        call: Option<&Call<'_>>,
        error: CmdError,
    ) -> CmdError {
        if call.is_none_or(|call| call.command.route != Route::Exec) {
            self.modes.transaction.iter_mut().for_each(|it| it.has_failed = true);
            return error;
        }
        if self.modes.transaction.take().is_some() {
            self.modes.watch = None;
        }
        error.of_exec()
    }
}
