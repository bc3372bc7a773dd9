//! CLIENT REPLY. A request whose reply is suppressed runs like any other, and the round drops the
//! reply. So it keeps its order, and its failure shifts no later reply.

use super::{Call, OK, Planned, Planner};
use crate::spec::{CmdError, CmdResult};

/// The client's mode of CLIENT REPLY, after the latest request that was planned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::gateway) enum Replies {
    #[default]
    On,
    Off,
    /// CLIENT REPLY SKIP is being planned.
    SkipBegins,
    SkipsNext,
    HasSkipped,
}

impl Replies {
    /// Whether the reply to the latest request is suppressed.
    pub fn are_suppressed(self) -> bool {
        matches!(self, Replies::Off | Replies::HasSkipped)
    }

    /// Makes the latest request the next one again.
    pub fn rewind(&mut self) {
        if *self == Replies::HasSkipped {
            *self = Replies::SkipsNext;
        }
    }
}

impl Planner<'_, '_> {
    pub(super) fn client_reply(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        let (replies, reply) = match &call.request.arg(2).to_ascii_uppercase()[..] {
            b"ON" => (Replies::On, OK),
            b"OFF" => (Replies::Off, &b""[..]),
            b"SKIP" if self.modes.replies == Replies::Off => (Replies::Off, &b""[..]),
            b"SKIP" => (Replies::SkipBegins, &b""[..]),
            _ => return Err(CmdError::Syntax),
        };
        self.modes.replies = replies;
        Ok(self.reply(reply))
    }

    /// Applies the mode to the client's request that has just been planned.
    #[inline]
    pub fn apply_reply_mode(&mut self) {
        if self.modes.replies != Replies::On {
            self.advance_reply_mode();
        }
    }

    #[cold]
    fn advance_reply_mode(&mut self) {
        self.modes.replies = match self.modes.replies {
            Replies::On | Replies::HasSkipped => Replies::On,
            Replies::Off => Replies::Off,
            Replies::SkipBegins => Replies::SkipsNext,
            Replies::SkipsNext => Replies::HasSkipped,
        };
        // The reply of a request in steps follows its last step.
        if self.modes.replies.are_suppressed() && self.modes.steps.is_none() {
            self.round.suppress_last_reply();
        }
    }
}
