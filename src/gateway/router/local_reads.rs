//! Local rounds: reads that a replica's gateway gives to its home session, under a read lease.
//!
//! A local round has only such reads. If the home session refuses one, its halt refuses the later
//! ones too, and they all go to the primary. So no read runs ahead of an earlier request.

use std::sync::atomic::Ordering;

use super::{Router, Transport};
use crate::gateway::context::Context;
use crate::gateway::link::Link;
use crate::gateway::part::Target;
use crate::gateway::round::Kind;

impl<T: Transport> Router<T> {
    /// Whether the next round may be local. A write that the router has given up may still run, and
    /// only a read on the same link is sure to follow it.
    #[inline]
    pub(super) fn may_read_locally(&self, cx: &Context<'_>) -> bool {
        let view = &self.layout.view;
        cx.settings.gateway_local_reads
            && view.is_single_shard
            && view.my_primary.is_some()
            && cx.settings.reads_locally()
            && self.lost_trunks.is_empty()
            && !self.links.iter().any(Link::has_late_write)
    }

    /// Sends the refused reads of a local round to the primary.
    #[cold]
    pub(super) fn forward_refused_reads(&mut self, cx: &mut Context<'_>) -> bool {
        cx.server.stats.gateway.local_refusals.fetch_add(1, Ordering::Relaxed);
        self.round.kind = Some(Kind::First);
        self.round.parts.iter_mut().for_each(|part| part.target = Target::First);
        self.dispatch(cx, 0..self.round.parts.len(), usize::MAX, None);
        true
    }
}
