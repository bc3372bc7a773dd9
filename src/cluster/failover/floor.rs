//! The floor of a cache's primary: the writes that are too old for a failover to undo them.
//!
//! A write enters the floor once this node has served for about a node timeout after it. Every ping
//! carries the floor, and a lease ends within a node timeout of its ping. So the voters know of
//! each write that is two node timeouts older than the end of the lease.
//!
//! Only writes count, so an idle primary does not outdate its replicas. Nor does one that is
//! stalled or has no lease, because its replicas had no chance to get the writes.

use std::collections::VecDeque;

use tracing::warn;

use super::lease::Lease;
use crate::base::{Millis, NodeId, ReplId};
use crate::cluster::context::Context;
use crate::cluster::gossip::{Bus, floors};
use crate::cluster::io::{Action, History};
use crate::cluster::settings::CRON_PERIOD;
use crate::cluster::succession::{Data, Floor, Occasion, may_lead};
use crate::cluster::topology::KnownFloor;

/// A longer gap between two runs of the cron is a stall.
const STALL_MIN: Millis = Millis(500);

/// The progress of this primary's floor.
#[derive(Clone, Debug, Default)]
pub struct FloorClock {
    /// The history of the offsets below. `None` while this node has no floor of its own.
    replid: Option<ReplId>,
    offset: u64,
    /// The offsets above the floor, each with the value of `served` when it was reached. Invariant:
    /// both ascend.
    recent: VecDeque<(Millis, u64)>,
    /// The time for which this node has served.
    served: Millis,
    ticked_at: Millis,
}

impl FloorClock {
    /// Raises the floor. The cron calls this before it sends pings.
    pub fn tick(&mut self, cx: &mut Context, bus: &mut Bus, lease: &Lease) {
        let gap = cx.now.since(std::mem::replace(&mut self.ticked_at, cx.now));
        let Some(history) = history_of_cache_primary(cx) else {
            if self.replid.take().is_some() {
                floors::set_own(cx, None);
            }
            return;
        };
        if self.replid != Some(history.replid) {
            self.raise_to_last_write(cx, history);
            return bus.send_pongs(cx, |_| true);
        }
        let newest = self.recent.back().map_or(self.offset, |(_, offset)| *offset);
        let is_serving = cx.is_ok() && cx.now < lease.until();
        if is_serving {
            self.served = self.served + if gap > STALL_MIN { CRON_PERIOD } else { gap };
        }
        if history.last_write > newest {
            // Without time served, the list would grow with each run.
            self.recent.retain(|(at, _)| *at < self.served);
            self.recent.push_back((self.served, history.last_write));
        }
        let lag_max = cx.settings.lag_max();
        let due = self.recent.partition_point(|(at, _)| self.served.since(*at) >= lag_max);
        self.offset = self.recent.drain(..due).next_back().map_or(self.offset, |(_, it)| it);
        if is_serving {
            self.publish(cx, history);
        }
    }

    /// Puts all writes into the floor, because this primary is about to exit and take its keys with
    /// it. If a replica is not among the `current` ones, this pings all nodes and returns true.
    pub fn announce_last_write(
        &mut self,
        cx: &mut Context,
        bus: &mut Bus,
        current: &[NodeId],
    ) -> bool {
        let Some(history) = history_of_cache_primary(cx) else { return false };
        let me = cx.my_id();
        // A replica that has missed a failover still names the former primary.
        let replicas = cx.table.iter().filter(|node| {
            node.is_replica() && (node.primary == Some(me) || cx.table.shares_shard(me, node.id))
        });
        let lagging = replicas.filter(|node| !current.contains(&node.id)).count();
        if lagging == 0 {
            return false;
        }
        warn!(lagging, "replicas may be behind at shutdown: none takes over without all writes");
        self.raise_to_last_write(cx, history);
        cx.table.ids().into_iter().for_each(|id| bus.greet_node(cx, id));
        true
    }

    fn raise_to_last_write(&mut self, cx: &mut Context, history: History) {
        self.replid = Some(history.replid);
        self.offset = history.last_write;
        self.recent.clear();
        self.publish(cx, history);
    }

    fn publish(&self, cx: &mut Context, history: History) {
        // A replica that has yet to resync after a failover has the previous ID.
        let previous = history.fork.filter(|fork| self.offset <= fork.offset);
        let replids = [history.replid].into_iter().chain(previous.map(|it| it.replid)).collect();
        let floor = Floor { offset: self.offset, replids };
        floors::set_own(cx, Some(KnownFloor { floor, at: cx.now }));
    }
}

/// Until a restarted primary serves, the floor from before its restart stays in force.
fn history_of_cache_primary(cx: &Context) -> Option<History> {
    let has_floor = cx.settings.deployment.enforces_floor()
        && cx.table.me().is_voter()
        && !cx.dataset.is_from_start;
    cx.dataset.stream.history.filter(|_| has_floor)
}

/// Deletes the keys of a cache's restarted primary if they are from a file that is older than the
/// floor of its previous process, which the other nodes relay before they grant a lease.
pub fn discard_outdated_file(cx: &mut Context) {
    let (me, dataset) = (cx.table.me(), &cx.dataset);
    if !cx.settings.deployment.drops_outdated_keys()
        || !me.is_voter()
        || !dataset.is_from_start
        || !dataset.had_keys
    {
        return;
    }
    let file = dataset.stream.history.and_then(|history| history.fork);
    let data = file.map_or(Data::default(), |file| Data {
        replid: Some(file.replid),
        offset: file.offset,
        is_too_old: false,
    });
    if let Err(reason) = may_lead(data, Occasion::Failure(floors::in_force(cx, me))) {
        warn!(%reason, "deleting the keys that this cache's primary has loaded from its file");
        cx.dataset.had_keys = false;
        cx.emit(Action::DiscardData);
    }
}
