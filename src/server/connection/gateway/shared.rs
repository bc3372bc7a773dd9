//! The state that a worker's gateway connections share.
//!
//! The worker's tick watches the cluster for them, so their number costs the control plane nothing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::{Duration, Instant};

use tokio::io::ReadBuf;

use super::stalling::StallCount;
use crate::base::{Millis, NodeId};
use crate::cluster::state::{State, Why};
use crate::commands::scripting::stepwise::RunningScripts;
use crate::config::Settings;
use crate::engine::Worker;
use crate::gateway::{Layout, Outages, RoundPool};
use crate::server::connection::WorkerContext;
use crate::server::connection::trunk::outgoing::Trunks;
use crate::server::ticks::{EACH_TICK, STALLS};
use crate::state::conditions::Condition;

/// The most bytes that one read takes from a link or a trunk.
const READ_LEN: usize = 128 * 1024;

#[derive(Default)]
pub(in crate::server) struct Gateways {
    layout: RefCell<Option<Rc<Layout>>>,
    pub(super) outages: Rc<RefCell<Outages>>,
    pub(super) rounds: RefCell<RoundPool>,
    pub(super) scripts: RunningScripts,
    pub(in crate::server::connection) trunks: Trunks,
    /// Since when only this node has suspected each primary.
    cut_off_since: RefCell<BTreeMap<NodeId, Instant>>,
    /// The tasks, by client ID.
    wakers: RefCell<BTreeMap<u64, Waker>>,
    /// The version of the view for which all tasks were last woken.
    woken_for: Cell<u64>,
    /// Since when the node has lacked a majority, its lease or its write quorum.
    lacking_since: Cell<Option<Instant>>,
    is_isolated: Cell<bool>,
    is_exiting: Cell<bool>,
    /// Until this time, the node has no current or recent stall.
    steady_until: Cell<Millis>,
    pub(super) stalls: StallCount,
    read_buffer: Cell<Vec<u8>>,
}

impl Gateways {
    /// The layout of the latest view. `None` outside a cluster.
    #[inline]
    pub(super) fn layout(&self, worker: &mut Worker) -> Option<Rc<Layout>> {
        let view = worker.view()?;
        let mut layout = self.layout.borrow_mut();
        if !layout.as_ref().is_some_and(|layout| Arc::ptr_eq(&layout.view, view)) {
            let new = Rc::new(Layout::new(Arc::clone(view), layout.as_deref()));
            self.follow_outages(&new, worker);
            self.trunks.follow(&new, layout.as_deref());
            *layout = Some(new);
        }
        layout.clone()
    }

    /// Whether the connections have been woken for a newer view than that of this layout.
    #[inline]
    pub(super) fn has_newer_layout(&self, layout: &Layout) -> bool {
        self.woken_for.get() > layout.view.version
    }

    fn follow_outages(&self, layout: &Layout, worker: &mut Worker) {
        let now = worker.clock.monotonic_now();
        self.outages.borrow_mut().follow(layout, worker.settings(), now);
    }

    /// For how much longer requests may wait for a node that is unavailable.
    pub(super) fn time_left(&self, node: NodeId, worker: &mut Worker) -> Duration {
        let now = worker.clock.monotonic_now();
        self.outages.borrow().time_left(Some(node), worker.settings(), now).to_duration()
    }

    pub(super) fn register(&self, client: u64, waker: Waker) {
        self.wakers.borrow_mut().insert(client, waker);
    }

    pub(super) fn unregister(&self, client: u64) {
        self.wakers.borrow_mut().remove(&client);
    }

    /// Lends the buffer for one read.
    #[inline]
    pub(in crate::server::connection) fn with_read_buffer<R>(
        &self,
        read: impl FnOnce(&mut ReadBuf<'_>) -> R,
    ) -> R {
        let mut buffer = self.read_buffer.take();
        buffer.reserve_exact(READ_LEN);
        let result = read(&mut ReadBuf::uninit(buffer.spare_capacity_mut()));
        self.read_buffer.set(buffer);
        result
    }

    /// Whether the connections must close, so that their load balancer chooses another node.
    pub(super) fn is_isolated(&self) -> bool {
        self.is_isolated.get()
    }

    /// Whether the process is about to exit, so that the connections must send no further request.
    #[inline]
    pub(in crate::server::connection) fn is_exiting(&self) -> bool {
        self.is_exiting.get()
    }

    /// Whether the node stalls or has just stalled. This usually reads only the worker's own
    /// memory.
    #[inline]
    pub(in crate::server::connection) fn has_stalled(&self, now: Millis) -> bool {
        now > self.steady_until.get() && self.check_for_stall(now)
    }

    #[cold]
    fn check_for_stall(&self, now: Millis) -> bool {
        STALLS.steady_until(now).map(|until| self.steady_until.set(until)).is_none()
    }

    /// Called on the worker's ticks, which every change of the view, the settings or the node's
    /// conditions causes. Asks for the next tick while it measures the time of a problem.
    pub(in crate::server) fn tick(&self, context: &Rc<WorkerContext>) {
        let mut worker = context.worker.borrow_mut();
        let is_used = worker.settings().has_gateway() || !self.wakers.borrow().is_empty();
        self.wake_connections(&mut worker, is_used);
        if self.lacking_since.get().is_some() {
            context.ticks().request(EACH_TICK);
        }
        // Trunks outlast the closing of the gateway's ports.
        let was_used = self.layout.borrow().is_some();
        let Some(layout) = (is_used || was_used).then(|| self.layout(&mut worker)).flatten() else {
            return;
        };
        self.follow_outages(&layout, &mut worker);
        let (server, settings, _) = worker.parts();
        self.trunks.tick(&layout, server, settings, context.ticks());
        if worker.index == 0 {
            self.report_cut_off(&layout, &mut worker);
        }
        drop(worker);
        if !(self.outages.borrow().is_empty() && self.cut_off_since.borrow().is_empty()) {
            context.ticks().request(EACH_TICK);
        }
        for id in self.outages.borrow().nodes().filter(|&id| is_used && layout.is_primary(id)) {
            layout.reachable(id).into_iter().for_each(|node| self.trunks.prepare(context, node));
        }
    }

    /// Tells the readiness probe whether a primary has been PFAIL without FAIL for two node
    /// timeouts. The other nodes then reach it, so their gateways serve more than this one.
    fn report_cut_off(&self, layout: &Layout, worker: &mut Worker) {
        let mut since = self.cut_off_since.borrow_mut();
        let start = |id| (id, since.get(&id).copied().unwrap_or_else(Instant::now));
        *since = layout.cut_off_primaries().map(start).collect();
        let (server, settings, _) = worker.parts();
        let limit = settings.cluster_node_timeout.to_duration().saturating_mul(2);
        let is_cut_off = settings.has_gateway() && since.values().any(|it| it.elapsed() > limit);
        server.stats.gateway.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    /// Wakes the connections if the view has changed, or the node is isolated, exits or steps
    /// aside.
    fn wake_connections(&self, worker: &mut Worker, is_used: bool) {
        let Some((version, state)) = worker.view().map(|it| (it.version, it.state)) else { return };
        let (server, settings, _) = worker.parts();
        let is_exiting = server.conditions.load().contains(Condition::EXITING);
        self.is_exiting.set(is_exiting);
        let is_lacking = is_used
            && (matches!(state, State::Down(Why::Minority | Why::ShardVotes))
                || server.conditions.load().contains(Condition::LEASE_EXPIRED)
                || crate::server::readiness::lacks_write_quorum(server));
        let since = is_lacking.then(|| self.lacking_since.get().unwrap_or_else(Instant::now));
        self.lacking_since.set(since);
        let is_isolated = since.is_some_and(|it| it.elapsed() > isolation_limit(settings));
        if !self.is_isolated.replace(is_isolated) && is_isolated && worker.index == 0 {
            tracing::warn!(
                "closing gateway connections: this node has had no majority, lease or write \
                 quorum for too long"
            );
        }
        let must_close = self.stalls.update(&worker.server) || is_isolated || is_exiting;
        if self.woken_for.replace(version) != version || must_close {
            self.wakers.borrow().values().for_each(Waker::wake_by_ref);
        }
    }
}

/// How long an isolated node keeps its gateway connections. In a cache, the
/// other nodes serve again within five node timeouts, so the clients gain nothing by staying.
fn isolation_limit(settings: &Settings) -> Duration {
    let limit = settings.gateway_timeout.to_duration();
    match settings.deployment().releases_isolated_clients() {
        true => limit.min(settings.cluster_node_timeout.to_duration().saturating_mul(5)),
        false => limit,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cache_shortens_the_isolation_limit() {
        let limit = |node_timeout, min_replicas_to_ack, cluster_single_shard| {
            let settings = Settings {
                cluster_enabled: true,
                cluster_node_timeout: Millis(node_timeout),
                min_replicas_to_ack,
                cluster_single_shard,
                save: Vec::new(),
                autopilot_seeds: vec![b"node".to_vec()],
                autopilot_give_up_lost: true,
                ..Settings::default()
            };
            isolation_limit(&settings).as_secs()
        };
        assert_eq!([limit(2000, 0, false), limit(15_000, 0, false)], [10, 30]);
        assert_eq!([limit(2000, 1, true), limit(2000, 1, false)], [10, 30]);
    }
}
