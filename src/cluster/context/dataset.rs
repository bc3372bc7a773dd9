//! This node's dataset as the driver reports it, and the validity of a replica's data.

use super::Context;
use crate::base::{Millis, SlotSet};
use crate::cluster::frame::{Contents, NodeFlags};
use crate::cluster::io::Stream;
use crate::cluster::succession::{Data, Lineage, Occasion, may_lead};

/// The time in which a process that was paused reads what its link has buffered.
const DRAIN_TIME: Millis = Millis(1000);

/// The state of the dataset.
#[derive(Clone, Debug, Default)]
pub struct Dataset {
    pub is_loaded: bool,
    /// It was not empty when it was loaded, and this node has not changed its shard since.
    pub had_keys: bool,
    /// This node has been a primary since its start, and has not served yet.
    pub is_from_start: bool,
    /// The data is of another shard, so its offset means nothing in this one.
    pub is_foreign: bool,
    pub contents: Contents,
    /// This replica has lost its link, and has queues that would outlast its other keys.
    pub has_stranded_queues: bool,
    pub stream: Stream,
    pub lineage: Lineage,
    /// On a replica: the time since it last received a byte from a primary of its shard, or noticed
    /// the end of that link. It is [`Millis::MAX`] if the data did not come from one.
    pub age: Millis,
    /// When `age` was reported, the primary's header on the bus had a higher offset than this node.
    pub is_behind: bool,
    /// Until replication has switched to the primary role: the slots whose keys this node has
    /// dropped. The old primary's stream may still write to them, so they are dropped again.
    pub dropped_while_promoting: Option<SlotSet>,
    /// The offset and the time of the stream's latest progress. Unlike `age`, it ignores a link's
    /// timeout, and bytes that have waited for a paused process. Neither makes the data any newer.
    progress: Option<(u64, Millis)>,
    reported_at: Millis,
    /// When the latest pause of this process ended.
    resumed_at: Millis,
}

impl Dataset {
    pub fn at_start(is_primary: bool, lineage: Lineage) -> Dataset {
        Dataset { is_from_start: is_primary, lineage, ..Dataset::default() }
    }

    /// Whether the data has come from a primary of this node's shard.
    pub fn has_synced(&self) -> bool {
        self.age < Millis::MAX
    }

    /// Takes the driver's periodic report. A gap of more than `pause` between two is a pause.
    pub fn record(&mut self, now: Millis, offset: u64, age: Millis, pause: Millis) {
        if now.since(self.reported_at) > pause || now < self.resumed_at {
            self.resumed_at = now;
        }
        self.reported_at = now;
        self.age = age;
        let received_at = now.since(age);
        let was_buffered = received_at < self.resumed_at + DRAIN_TIME;
        self.progress = match self.progress {
            _ if !self.has_synced() => None,
            Some((known, at)) if known == offset || was_buffered => Some((known, at.min(now))),
            _ => Some((offset, received_at)),
        };
    }

    /// Keeps the stream up to `offset` from counting as progress. A replica in a minority may be
    /// following a primary that the majority has replaced.
    pub fn discount(&mut self, offset: u64) {
        self.progress = self.progress.map(|(_, at)| (offset, at));
    }

    /// Records that a demoted primary's data may be of any age, until it has synced.
    pub fn forget_progress(&mut self) {
        self.progress = None;
    }

    /// The time since the stream's latest progress.
    fn stalled_for(&self, now: Millis) -> Millis {
        self.progress.map_or(Millis::MAX, |(_, at)| now.since(at))
    }
}

impl Context {
    /// This node's data, without regard to its age.
    pub fn own_data(&self) -> Data {
        let own = &self.table.me().gossip;
        Data { replid: own.replid.known(), offset: own.replication_offset, is_too_old: false }
    }

    /// Whether this replica has synced with its present primary, and still has that link.
    pub fn is_linked(&self) -> bool {
        let primary = self.table.me().primary;
        primary.is_some() && self.dataset.stream.linked_to == primary
    }

    /// The time since this replica's data is last known to have reached its primary's floor.
    fn floor_age(&self) -> Millis {
        let known = self.table.primary_of(self.table.me()).gossip.floor.as_ref();
        let reached = known.filter(|known| {
            may_lead(self.own_data(), Occasion::Failure(Some(&known.floor))).is_ok()
        });
        reached.map_or(Millis::MAX, |known| self.now.since(known.at))
    }

    /// Whether this replica's stream has made no progress for a node timeout.
    pub fn is_stream_stalled(&self) -> bool {
        self.dataset.stalled_for(self.now) >= self.settings.node_timeout
    }

    /// Whether this replica's primary has been silent for a node timeout, although the link may
    /// still be open. An idle primary sends only a periodic PING on that link. So the bus must
    /// show that the primary is failing or has sent more, unless that PING is overdue too.
    pub fn is_primary_silent(&self) -> bool {
        let Some(primary) = self.table.me().primary.and_then(|id| self.table.get(id)) else {
            return false;
        };
        let idle_time = match primary.has(NodeFlags::FAILING) || self.dataset.is_behind {
            true => Millis::ZERO,
            false => self.settings.repl_ping_replica_period,
        };
        self.dataset.has_synced() && self.dataset.age.since(idle_time) > self.settings.node_timeout
    }

    /// For how long this replica's data has been older than `cluster-replica-validity-factor`
    /// allows. In a cache, data that reaches the floor is as young as that floor. So the age
    /// decides there only if the nodes that knew the latest floor have all restarted.
    pub fn data_too_old_for(&self) -> Millis {
        let factor = u64::from(self.settings.replica_validity_factor);
        if factor == 0 || !self.table.me().is_replica() {
            return Millis::ZERO;
        }
        let age = match self.settings.deployment.enforces_floor() {
            true => self.dataset.stalled_for(self.now).min(self.floor_age()),
            false => self.dataset.age,
        };
        // The node timeout in which the failure is detected does not count towards the age.
        let timeouts = Millis(self.settings.node_timeout.0.saturating_mul(factor + 1));
        age.since(timeouts).since(self.settings.repl_ping_replica_period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stall after reports of a time, an offset and an age, all times in seconds.
    fn stall(reports: &[(u64, u64, u64)]) -> u64 {
        let mut dataset = Dataset::default();
        for &(now, offset, age) in reports {
            dataset.record(Millis::from_secs(now), offset, Millis::from_secs(age), Millis(5000));
        }
        dataset.stalled_for(dataset.reported_at).as_secs()
    }

    #[test]
    fn timeout_of_the_link_does_not_make_the_data_newer() {
        assert_eq!(stall(&[(10, 1, 0), (14, 1, 4), (15, 1, 0)]), 5);
        assert_eq!(stall(&[(10, 1, 0), (14, 1, 4), (15, 2, 0)]), 0);
    }

    #[test]
    fn bytes_that_have_waited_for_a_paused_process_do_not_make_the_data_newer() {
        assert_eq!(stall(&[(10, 1, 0), (100, 2, 0), (103, 2, 3)]), 93);
        assert_eq!(stall(&[(10, 1, 0), (100, 2, 0), (103, 3, 0)]), 0);
    }
}
