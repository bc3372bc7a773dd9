//! Agreement among sentinels on a group's primary, as their hello messages show it.
//!
//! Normally, only a higher config epoch or an operator changes a sentinel's primary. Two primaries
//! under one config epoch are a conflict, and the conflict alone changes nothing. At config epoch 0
//! it comes from the configuration, which only the operator can correct. Above 0 it can come from
//! two failovers in one epoch (SENTINEL FAILOVER needs no votes). The side that has the majority
//! then holds an election, and the winner announces its primary under the new epoch.
//!
//! With the durability guarantee, shard votes protect the data whichever primary the sentinels
//! name. If no side has a majority, they therefore adopt the primary of the sentinel with the
//! lowest ID.

use super::address::Address;
use super::context::Context;
use super::event::Level;
use super::failover::Failover;
use super::group::Group;
use super::instance::{Instance, InstanceId, Kind};
use crate::base::{Epoch, Millis};

/// A hello stays valid for this many hello periods. A conflict must last as long to be acted on.
const HELLO_PERIODS: u64 = 3;

/// Another sentinel's configuration of a group.
#[derive(Clone, Debug)]
pub(super) struct View {
    primary: Address,
    config_epoch: Epoch,
    /// Since when the view has conflicted with this sentinel's.
    conflicts_since: Option<Millis>,
    is_logged: bool,
}

fn hello_span(cx: &Context) -> Millis {
    Millis(cx.timing.publish_period.0.saturating_mul(HELLO_PERIODS))
}

impl Group {
    /// Records the configuration from another sentinel's hello, and logs a lasting conflict once.
    pub fn record_view(
        &mut self,
        cx: &mut Context,
        from: InstanceId,
        primary: Address,
        epoch: Epoch,
    ) {
        let conflicts = epoch == self.config_epoch && !self.is_primary_at(cx, &primary);
        let before = self.get_mut(from).view.take();
        let before = before.filter(|view| conflicts && view.config_epoch == epoch);
        let since = before.as_ref().and_then(|view| view.conflicts_since).unwrap_or(cx.now);
        let is_lasting = cx.now.since(since) > hello_span(cx);
        if is_lasting && !before.is_some_and(|view| view.is_logged) {
            let more = format!("#its master is {} {}", primary.host, primary.port);
            self.emit_with(cx, Level::Warning, "+config-conflict", from, &more);
        }
        let conflicts_since = conflicts.then_some(since);
        let view = View { primary, config_epoch: epoch, conflicts_since, is_logged: is_lasting };
        self.get_mut(from).view = Some(view);
    }

    /// Whether this sentinel gives up its primary for the one that `from` names in a conflict.
    pub fn yields_to(&self, cx: &Context, from: InstanceId, primary: &Address) -> bool {
        let other = self.get(from);
        self.needs_shard_votes
            && self.config_epoch > Epoch(0)
            && self.current_view(cx, other).is_some_and(|it| it.is_logged && it.primary == *primary)
            && other.run_id < Some(cx.my_id.to_string())
            && self.replica_at(cx, primary).is_some()
            && !self.is_confirmed(cx)
    }

    /// Adopts another sentinel's configuration.
    pub fn adopt_config(&mut self, cx: &mut Context, from: InstanceId, to: &Address, epoch: Epoch) {
        self.config_epoch = epoch;
        cx.save_config();
        let named = self.of_kind(Kind::Replica).find(|it| it.address.is_spelled_like(to));
        let found = named.map(|replica| replica.id).unwrap_or_else(|| {
            match cx.names.is_same(&self.primary().address, to) {
                true => self.primary,
                false => self.find_or_add(cx, to),
            }
        });
        if self.failover.as_ref().and_then(Failover::promoted) == Some(found) {
            return; // another leader has promoted the same replica
        }
        if found == self.primary {
            self.failover.take_if(|failover| failover.epoch <= epoch);
            return;
        }
        self.emit(cx, Level::Warning, "+config-update-from", from);
        let old = self.primary().address.clone();
        self.switch(cx, found, false);
        self.call_client_script(cx, false, &old);
    }

    /// Whether an address leads to the primary, directly or as an alias of its process.
    fn is_primary_at(&self, cx: &Context, address: &Address) -> bool {
        let is_alias = |id| self.get(id).is_alias_of(self.primary());
        cx.names.was_same(self.address(), address)
            || self.replica_at(cx, address).is_some_and(is_alias)
    }

    /// The recent view of another sentinel, if it has this sentinel's config epoch.
    fn current_view<'a>(&self, cx: &Context, other: &'a Instance) -> Option<&'a View> {
        let is_recent = cx.now.since(other.last_hello) <= hello_span(cx);
        other.view.as_ref().filter(|view| is_recent && view.config_epoch == self.config_epoch)
    }

    /// Whether another sentinel names a different primary under the same config epoch.
    pub fn disagrees(&self, cx: &Context, other: &Instance) -> bool {
        self.current_view(cx, other).is_some_and(|view| view.conflicts_since.is_some())
    }

    /// Whether a majority of the known sentinels has recently announced this configuration.
    pub fn is_confirmed(&self, cx: &Context) -> bool {
        self.confirmations(cx) >= self.majority()
    }

    /// How many sentinels have recently announced this configuration, including this one.
    pub fn confirmations(&self, cx: &Context) -> usize {
        let views = self.of_kind(Kind::Sentinel).filter_map(|other| self.current_view(cx, other));
        1 + views.filter(|view| view.conflicts_since.is_none()).count()
    }

    /// Whether this sentinel should hold an election to end a conflict in favour of its primary.
    pub fn should_break_tie(&self, cx: &Context) -> bool {
        let views = self.of_kind(Kind::Sentinel).filter_map(|other| self.current_view(cx, other));
        let mut rivals = views.filter(|view| view.is_logged).peekable();
        if self.config_epoch == Epoch(0) || rivals.peek().is_none() {
            return false;
        }
        let loses_data = |view: &View| match self.replica_at(cx, &view.primary) {
            Some(rival) => self.would_wipe(self.get(rival)),
            None => self.primary().report.dataset.is_empty(),
        };
        self.is_confirmed(cx) && self.is_primary_up(cx) && !rivals.any(loses_data)
    }
}
