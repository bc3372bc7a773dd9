//! The refusal of a request for which the memory account will never have room.

use super::{Router, Transport};
use crate::gateway::context::Context;
use crate::resp::Encoder;
use crate::spec::CmdError;
use crate::state::memory::account::FREE_MAX;

impl<T: Transport> Router<T> {
    /// Answers the oldest request with `error` instead of merging its replies. Returns false if it
    /// may have had an effect. A listing gets the error as the reply to its page.
    pub fn refuse_read(&mut self, cx: &Context<'_>, error: &CmdError) -> bool {
        let mut encoded = Encoder::default();
        encoded.error(error.wire());
        let is_refused = self.stream.is_none()
            && (!self.has_steps() || self.listed_bytes().is_some())
            && self.round.refuse_oldest(encoded.into_bytes(), &mut self.out);
        if is_refused {
            cx.count_error(&error.to_string());
        }
        is_refused
    }

    /// Frees the large request that is arriving and the open transaction, which then get `error`.
    /// Returns false if there is neither, or if earlier requests have yet to finish.
    pub fn refuse_input(&mut self, error: &CmdError) -> bool {
        if self.is_busy() || self.has_steps() || !self.batch.is_empty() {
            return false;
        }
        let is_discarded = self.parser.discard_request(FREE_MAX);
        if is_discarded {
            self.modes.refusal = Some(Box::new(error.clone()));
        }
        self.modes.free_transaction(error) || is_discarded
    }
}
