//! Deferred replies inside a transaction's reply. The control plane replies later, and the output
//! that follows such a reply is held until then.

use std::collections::VecDeque;

use crate::commands::DeferredPosition;
use crate::resp::{Encoder, Value};
use crate::spec::CmdResult;

/// The outstanding deferred replies, in output order.
#[derive(Debug, Default)]
pub(in crate::engine) struct DeferredSlots(VecDeque<DeferredSlot>);

/// A deferred reply that is outstanding, or that arrived ahead of an earlier one.
#[derive(Debug)]
struct DeferredSlot {
    ticket: u64,
    early: Option<CmdResult<Value>>,
    /// The output that follows this reply.
    rest: Encoder,
}

impl DeferredSlots {
    /// Splits the output at the positions of the deferred replies.
    pub(in crate::engine) fn open(&mut self, missing: &[DeferredPosition], out: &mut Encoder) {
        for gap in missing.iter().rev() {
            let rest = out.split_off(gap.place);
            self.0.push_front(DeferredSlot { ticket: gap.ticket, early: None, rest });
        }
    }

    /// Whether the output written so far ends in the middle of a reply.
    pub(in crate::engine) fn are_open(&self) -> bool {
        !self.0.is_empty()
    }

    /// The encoder for new output: the one after the last deferred reply.
    pub(in crate::engine) fn end<'a>(&'a mut self, out: &'a mut Encoder) -> &'a mut Encoder {
        match self.0.back_mut() {
            Some(missing) => &mut missing.rest,
            None => out,
        }
    }

    /// The ticket of the first outstanding reply.
    pub(in crate::engine) fn first(&self) -> Option<u64> {
        self.0.front().map(|missing| missing.ticket)
    }

    /// Stores a reply that arrived out of order, which happens because different threads produce
    /// them. Returns false if no deferred reply has this ticket.
    pub(in crate::engine) fn keep(&mut self, ticket: u64, answer: CmdResult<Value>) -> bool {
        let missing = self.0.iter_mut().find(|missing| missing.ticket == ticket);
        missing.map(|missing| missing.early = Some(answer)).is_some()
    }

    /// After the first deferred reply has been written, writes the output up to the next one.
    /// Returns that one's ticket, and its reply if it has already arrived.
    pub(in crate::engine) fn close(
        &mut self,
        out: &mut Encoder,
    ) -> Option<(u64, Option<CmdResult<Value>>)> {
        out.append(self.0.pop_front()?.rest);
        let next = self.0.front_mut()?;
        Some((next.ticket, next.early.take()))
    }
}
