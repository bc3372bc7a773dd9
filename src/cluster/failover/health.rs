//! The cluster state (`cluster_state`): whether this node may serve requests.
//!
//! The cluster is down for this node just after startup, while slots are uncovered (if full
//! coverage is required), and while it reaches no [quorum](super::quorum). A
//! primary also stays down briefly after it rejoins the majority: it may have been replaced
//! meanwhile, and must learn of that before it serves. With `min-replicas-to-ack`, replicas can
//! replace a primary without the other primaries, so it is also down while they could.

use tracing::info;

use super::KEY;
use super::lease::Lease;
use super::quorum;
use super::restarted_primary::{TakeoverWait, is_waiting_without_keys};
use crate::base::{Millis, Slot};
use crate::cluster::context::Context;
use crate::cluster::frame::NodeFlags;
use crate::cluster::topology::{Node, State, Why};

/// How long a primary stays down after it started: others may have taken over while it was away.
const START_DELAY: Millis = Millis(2000);

/// The times from which the delays of the cluster state count.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// When the state was first computed.
    first: Option<Millis>,
    /// When this node last reached only a minority.
    minority_at: Option<Millis>,
    /// The state has been ok since this process started.
    has_served: bool,
}

impl Health {
    pub fn rewind(&mut self, now: Millis) {
        for time in [&mut self.first, &mut self.minority_at].into_iter().flatten() {
            *time = (*time).min(now);
        }
    }

    /// Recomputes the cluster state.
    pub fn update(&mut self, cx: &mut Context, lease: &Lease, wait: &TakeoverWait) {
        let state = self.judge_state(cx, lease, wait);
        self.has_served |= state == State::Ok;
        cx.dataset.is_from_start &= !self.has_served;
        if state != cx.state() {
            info!(%state, epoch = cx.current_epoch().0, "cluster state changed");
            cx.standing.set_state(state, KEY);
            cx.refresh_view();
        }
    }

    fn judge_state(&mut self, cx: &Context, lease: &Lease, wait: &TakeoverWait) -> State {
        let first = *self.first.get_or_insert(cx.now);
        let is_primary = cx.table.me().is_primary();
        if wait.is_waiting(cx) {
            return State::Down(Why::TakeoverWait);
        }
        if cx.lacks_shard_votes() {
            return State::Down(Why::ShardVotes);
        }
        let before = [Why::Starting, Why::TakeoverWait].map(State::Down);
        let starting = before.contains(&cx.state());
        if is_primary && starting && cx.now.since(first) < START_DELAY {
            return State::Down(Why::Starting);
        }
        let is_reachable =
            |node: &Node| !node.has(NodeFlags::FAILING) || is_waiting_without_keys(cx, node);
        let size = cx.table.size();
        if !quorum::to_serve(cx).is_met_by(quorum::count(cx, is_reachable)) {
            self.minority_at = Some(cx.now);
            // Without any primaries, the problem is coverage rather than a lost majority.
            let why = if size == 0 { Why::Uncovered } else { Why::Minority };
            return State::Down(why);
        }
        if is_isolated(cx) {
            return State::Down(Why::Isolated);
        }
        if cx.settings.single_shard && size > 1 {
            return State::Down(Why::SeveralShards);
        }
        if needs_coverage(cx) && !is_covered(cx) {
            return State::Down(Why::Uncovered);
        }
        // A sole primary needs no delay: it can have been in a minority only while a replica.
        let is_rejoining = size > 1 && !cx.is_ok() && self.is_rejoining(cx);
        if is_primary && (is_rejoining || lease.is_long_expired(cx)) {
            return State::Down(Why::Rejoining);
        }
        State::Ok
    }

    /// A cache that has just started has no old values to serve, so its lease suffices.
    fn is_rejoining(&self, cx: &Context) -> bool {
        (self.has_served || !cx.settings.deployment.prefers_miss_to_wait())
            && self.minority_at.is_some_and(|at| cx.now.since(at) < cx.settings.rejoin_delay())
    }
}

/// Whether the members that this primary does not reach may have replaced it. One that returns ends
/// that only if it still replicates from this node.
fn is_isolated(cx: &Context) -> bool {
    let was_isolated = cx.state() == State::Down(Why::Isolated);
    let has_left = |node: &Node| {
        !node.is_me() && cx.is_shard_member(node.id) && node.primary != Some(cx.my_id())
    };
    quorum::may_be_replaced(cx, |it| it.has(NodeFlags::FAILING) || (was_isolated && has_left(it)))
}

/// Whether no slot is served unless all are. That also holds while the autopilot's founder has only
/// its first slot, so that the founder can be replaced without a loss.
fn needs_coverage(cx: &Context) -> bool {
    let is_forming = || cx.table.iter().map(|node| node.slot_count).sum::<usize>() == 1;
    cx.settings.require_full_coverage
        || cx.settings.single_shard
        || (cx.settings.has_autopilot && is_forming())
}

fn is_covered(cx: &Context) -> bool {
    let owned: usize =
        cx.table.iter().filter(|node| !node.has(NodeFlags::FAIL)).map(|node| node.slot_count).sum();
    owned == Slot::COUNT
}
