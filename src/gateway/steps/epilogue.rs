//! The epilogue of a transaction: its commands for every node, such as CLIENT KILL.
//!
//! The transaction's own node sees only some clients. So each of these commands is a step after a
//! successful EXEC, and its reply takes its place among the others.

use std::collections::VecDeque;

use super::{Action, Step};
use crate::gateway::context::Context;
use crate::gateway::reply::aborted_exec;
use crate::resp::{Encoder, OwnedRequest, RawRequest, scanner};

#[derive(Clone, Debug, Default)]
pub(in crate::gateway) struct Epilogue {
    /// The commands that have yet to run.
    commands: VecDeque<OwnedRequest>,
    /// The position of each command in the transaction.
    positions: Vec<usize>,
    /// The reply to EXEC, followed by those of the commands that have run.
    replies: Vec<Vec<u8>>,
}

impl Epilogue {
    pub fn len(&self) -> usize {
        self.positions.len()
    }

    /// Adds the transaction's command at this position, and returns its memory.
    pub fn push(&mut self, position: usize, request: RawRequest<'_>) -> usize {
        let request = OwnedRequest::from(request);
        let bytes = size_of::<OwnedRequest>() + request.heap_bytes();
        self.commands.push_back(request);
        self.positions.push(position);
        bytes
    }

    pub(super) fn resume(&mut self, reply: Vec<u8>, cx: &Context<'_>) -> Action {
        if self.replies.is_empty() {
            match &reply[..] {
                [b'-', ..] => return Action::Reply(reply),
                [b'_', ..] | [b'*', b'-', ..] => {
                    return Action::Reply(aborted_exec(cx.client.proto));
                }
                _ => {}
            }
        }
        self.replies.push(reply);
        match self.commands.pop_front() {
            Some(command) => Action::Run(Step::Command(command)),
            None => Action::Reply(self.combined_reply()),
        }
    }

    fn combined_reply(&self) -> Vec<u8> {
        let (exec, own) = self.replies.split_first().expect("EXEC has its reply");
        let mut others = scanner::elements(exec);
        let mut own = self.positions.iter().zip(own).peekable();
        let mut out = Encoder::default();
        let len = scanner::len(exec) + self.len();
        out.array(len);
        for position in 0..len {
            let reply = own.next_if(|(at, _)| **at == position).map(|(_, reply)| &reply[..]);
            out.raw(reply.or_else(|| others.next()).unwrap_or_default());
        }
        out.into_bytes()
    }

    pub(super) fn has_effect(&self) -> bool {
        !self.replies.is_empty()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let commands = self.commands.iter().map(OwnedRequest::heap_bytes);
        commands.chain(self.replies.iter().map(Vec::capacity)).sum()
    }
}
