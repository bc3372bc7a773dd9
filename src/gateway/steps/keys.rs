//! A client's KEYS, as a [`Listing`].

use super::listing::Listing;
use super::{Action, Step, cursor_forms, find_command};
use crate::commands::permission;
use crate::gateway::context::Context;

pub(in crate::gateway) struct Keys(Listing);

impl Keys {
    /// `None` if the client may not run SCAN.
    pub fn new(pattern: &[u8], cx: &Context<'_>) -> Option<Keys> {
        let scan = find_command("scan", cx)?;
        let listing = Listing::of_keys(&scan.called, pattern, cursor_forms(cx));
        permission::check(scan, listing.request().as_raw(), cx.client).ok()?;
        Some(Keys(listing))
    }

    pub(super) fn resume(&mut self, reply: Vec<u8>) -> Action {
        let last = match reply.first() {
            None => None,
            Some(b'-') => Some(reply),
            Some(_) => self.0.add(&reply),
        };
        last.map_or_else(|| Action::Run(Step::Command(self.0.request())), Action::Reply)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.request_bytes()
    }

    pub(super) fn listing(&self) -> &Listing {
        &self.0
    }
}
