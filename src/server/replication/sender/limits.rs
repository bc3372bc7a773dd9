//! The replica sender's limits: `repl-timeout` and the output buffer limit.

use std::sync::atomic::Ordering;

use super::{End, ReplicaSender};
use crate::base::Millis;
use crate::engine::monotonic_millis;
use crate::replication::lag_limits::Limits;
use crate::replication::role::DisconnectedReplica;
use crate::server::ticks::EACH_SECOND;

impl ReplicaSender<'_> {
    /// Returns when the replica has timed out or lags too far behind.
    pub(super) async fn watch_limits(&self) -> End {
        loop {
            self.ticks.sleep(EACH_SECOND).await;
            let now = monotonic_millis();
            let behind = self.behind();
            let limits = self.limits();
            self.client.output_bytes.store(behind, Ordering::Relaxed);
            if let Some(place) = &*self.place.borrow() {
                place.allow(limits.retained_max());
            }
            let mut lag = self.lag.get();
            let is_too_much = lag.exceeds_limits(now, behind, &limits);
            self.lag.set(lag);
            if is_too_much {
                let stats = &self.server.stats;
                stats.client_output_buffer_limit_disconnections.fetch_add(1, Ordering::Relaxed);
                return End::Behind;
            }
            if self.is_silent(now) {
                return End::Silent;
            }
        }
    }

    /// `repl-timeout`.
    pub(super) fn timeout(&self) -> Millis {
        Millis::from_secs(u64::from(self.server.settings.load().repl_timeout))
    }

    fn is_silent(&self, now: Millis) -> bool {
        let timeout = self.timeout();
        let role = self.server.replication.lock();
        role.replicas
            .get(&self.client.id)
            .is_some_and(|replica| replica.has_timed_out(now, timeout))
    }

    /// The bytes of the replication log that have not been sent to the replica.
    pub(super) fn behind(&self) -> u64 {
        self.sent().map_or(0, |sent| self.server.log.end().saturating_sub(sent))
    }

    pub(super) fn limits(&self) -> Limits {
        let settings = self.server.settings.load();
        let limit = settings.client_output_buffer_limit.replica;
        Limits {
            hard: limit.hard,
            soft: limit.soft,
            soft_for: Millis::from_secs(u64::from(limit.soft_seconds)),
            backlog: settings.repl_backlog_size,
            dataset: self.dataset,
        }
    }

    /// After disconnecting a lagging replica, retains its part of the log for a while, so that it
    /// can do a partial resync.
    pub(super) fn retain_for_reconnect(&self) {
        let place = self.place.take().filter(|_| self.lag.get().is_streaming());
        if let Some(place) = place {
            place.allow(self.limits().retained_for_disconnected(self.behind()));
            let (ip, port) = self.address();
            let disconnected = DisconnectedReplica { ip, port, place, since: monotonic_millis() };
            self.server.replication.lock().disconnected.push(disconnected);
        }
    }
}
