//! The limit on the replies to WAIT and WAITAOF after a link with writes has closed.
//!
//! No node can confirm those writes any more. The limit lasts until the client has been told and
//! then writes again, so that a client that repeats its WAIT gets no false confirmation.

use super::part::least;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WaitLimit {
    acks: Option<u32>,
    is_reported: bool,
}

impl WaitLimit {
    /// The number of replicas that are known to have the writes of the closed links.
    pub fn acks(self) -> Option<u32> {
        self.acks
    }

    /// `acks` is `None` for a link that has not written.
    pub fn note_closed_link(&mut self, acks: Option<u32>) {
        self.acks = least(self.acks, acks);
        self.is_reported &= acks.is_none();
    }

    pub fn note_wait(&mut self) {
        self.is_reported = true;
    }

    #[inline]
    pub fn note_write(&mut self) {
        if self.is_reported {
            *self = WaitLimit::default();
        }
    }
}
