//! The state machine's clock: advancing it at each step, and handling backward jumps.

use tracing::debug;

use super::machine::{CRON_PERIOD, Machine};
use crate::base::Millis;

impl Machine {
    /// Starts a step: advances the machine's clock, and handles clock jumps and lease expiry.
    pub(super) fn begin(&mut self, now: Millis) {
        if now < self.now {
            self.rewind(now);
        }
        self.discount_pause(now);
        self.detect_lease_expiry(now);
        self.now = now;
    }

    /// Handles a backward clock jump: clamps timestamps to `now`, and shortens deadlines to match.
    fn rewind(&mut self, now: Millis) {
        debug!(by = self.now.since(now).0, "clock jumped backward");
        self.next_cron = self.next_cron.min(now + CRON_PERIOD);
        let ttl = now + self.settings.blacklist_ttl;
        self.blacklist.values_mut().for_each(|until| *until = (*until).min(ttl));
        for node in self.table.iter_mut() {
            let times = [
                &mut node.created,
                &mut node.pong_received,
                &mut node.data_received,
                &mut node.lease_granted_at,
                &mut node.failed_at,
            ];
            let optional = [
                &mut node.ping_sent,
                &mut node.healthy_at,
                &mut node.voted_at,
                &mut node.orphaned_since,
                &mut node.met_at,
            ];
            let times = times.into_iter().chain(optional.into_iter().flatten());
            let times = times.chain(&mut node.unanswered);
            let times =
                times.chain(node.lease_grant.as_mut().map(|lease_grant| &mut lease_grant.at));
            for time in times.chain(node.failure_reports.values_mut()) {
                *time = (*time).min(now);
            }
        }
        self.links.values_mut().for_each(|link| link.created = link.created.min(now));
        self.health.rewind(now);
        self.candidacy.rewind(now);
        self.manual.rewind(now + self.settings.manual_failover_timeout);
        self.takeover_wait.rewind(now);
        self.persisted.rewind(now);
        self.jobs.rewind(now);
        self.transfers.rewind(now);
        self.lease.rewind(now, self.settings.node_timeout);
        self.probes.values_mut().for_each(|probe| probe.rewind(now));
    }
}
