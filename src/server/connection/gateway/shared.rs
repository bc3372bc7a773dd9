//! The state that a worker's gateway connections share.
//!
//! The worker's tick watches the cluster for them, so their number costs the control plane nothing.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use crate::cluster::state::{State, Why};
use crate::engine::Worker;
use crate::gateway::Layout;
use crate::state::conditions::Condition;

/// The most bytes that one read takes from a link.
const READ_LEN: usize = 128 * 1024;

#[derive(Default)]
pub(in crate::server) struct Gateways {
    layout: RefCell<Option<Rc<Layout>>>,
    /// The tasks, by client ID.
    wakers: RefCell<BTreeMap<u64, Waker>>,
    /// The version of the view for which all tasks were last woken.
    woken_for: Cell<u64>,
    /// Since when the node has lacked a majority, its lease or its write quorum.
    lacking_since: Cell<Option<Instant>>,
    is_isolated: Cell<bool>,
    read_buffer: RefCell<Vec<u8>>,
}

impl Gateways {
    /// The layout of the latest view. `None` outside a cluster.
    #[inline]
    pub(super) fn layout(&self, worker: &mut Worker) -> Option<Rc<Layout>> {
        let (view, mut layout) = (worker.view()?, self.layout.borrow_mut());
        if !layout.as_ref().is_some_and(|layout| Arc::ptr_eq(&layout.view, view)) {
            *layout = Some(Rc::new(Layout::new(Arc::clone(view), layout.as_deref())));
        }
        layout.clone()
    }

    pub(super) fn register(&self, client: u64, waker: Waker) {
        self.wakers.borrow_mut().insert(client, waker);
    }

    pub(super) fn unregister(&self, client: u64) {
        self.wakers.borrow_mut().remove(&client);
    }

    pub(super) fn read_buffer(&self) -> RefMut<'_, Vec<u8>> {
        let mut buffer = self.read_buffer.borrow_mut();
        buffer.resize(READ_LEN, 0);
        buffer
    }

    /// Whether the connections must close, so that their load balancer chooses another node.
    pub(super) fn is_isolated(&self) -> bool {
        self.is_isolated.get()
    }

    /// Wakes the connections if the view has changed, or the node is isolated.
    pub(in crate::server) fn tick(&self, worker: &mut Worker) {
        let is_used = worker.settings().has_gateway() || !self.wakers.borrow().is_empty();
        let Some((version, state)) = worker.view().map(|it| (it.version, it.state)) else { return };
        let (server, settings, _) = worker.parts();
        let is_lacking = is_used
            && (matches!(state, State::Down(Why::Minority | Why::ShardVotes))
                || server.conditions.load().contains(Condition::LEASE_EXPIRED)
                || crate::server::readiness::lacks_write_quorum(server));
        let since = is_lacking.then(|| self.lacking_since.get().unwrap_or_else(Instant::now));
        self.lacking_since.set(since);
        let is_isolated =
            since.is_some_and(|it| it.elapsed() > settings.gateway_timeout.to_duration());
        if !self.is_isolated.replace(is_isolated) && is_isolated && worker.index == 0 {
            tracing::warn!(
                "closing gateway connections: this node has had no majority, lease or write \
                 quorum for gateway-timeout"
            );
        }
        if self.woken_for.replace(version) != version || is_isolated {
            self.wakers.borrow().values().for_each(Waker::wake_by_ref);
        }
    }
}
