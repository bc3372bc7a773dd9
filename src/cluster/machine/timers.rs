//! The state machine's clock, and the cron that runs every 100 ms.

use tracing::debug;

use super::Machine;
use crate::base::Millis;
use crate::cluster::failover::replica_migration;
use crate::cluster::gossip::{failure, introduction};
use crate::cluster::migration;
use crate::cluster::settings::CRON_PERIOD;
use crate::cluster::shard_bridge::messages;
use crate::shard::Reason;

/// The interval, in cron runs, for sampling a few nodes and pinging the one with the oldest PONG.
const RANDOM_PING_EVERY: u64 = 10;
/// The interval, in cron runs, for checking replica migration, which waits several seconds anyway.
const MIGRATE_EVERY: u64 = 5;
/// The interval, in cron runs, for probing unreachable nodes by their hostnames.
const NAMES_EVERY: u64 = 10;

impl Machine {
    /// Starts a step: advances the machine's clock, and handles clock jumps and lease expiry.
    pub(super) fn begin(&mut self, now: Millis) {
        if now < self.cx.now {
            self.rewind(now);
        }
        failure::discount_pause(&mut self.cx, now);
        self.lease.detect_expiry(&mut self.cx, now);
        self.cx.now = now;
    }

    /// Handles a backward clock jump: clamps timestamps to `now`, and shortens deadlines to match.
    fn rewind(&mut self, now: Millis) {
        debug!(by = self.cx.now.since(now).0, "clock jumped backward");
        self.next_cron = self.next_cron.min(now + CRON_PERIOD);
        self.cx.table.rewind(now);
        self.bus.rewind(&self.cx, now);
        self.health.rewind(now);
        self.candidacy.rewind(now);
        self.manual.rewind(now + self.cx.settings.manual_failover_timeout);
        self.wait.rewind(now);
        self.broken_link.rewind(now);
        self.cx.persisted.rewind(now);
        self.jobs.rewind(now);
        self.log.rewind(now);
        self.lease.rewind(now, self.cx.settings.node_timeout);
        self.tasks.rewind(now);
        self.databases.rewind(now);
    }

    fn cron(&mut self) {
        self.cron_count += 1;
        self.floor.tick(&mut self.cx, &mut self.bus, &self.lease);
        self.bus.maintain_links(&mut self.cx);
        if self.cron_count.is_multiple_of(RANDOM_PING_EVERY) {
            self.bus.ping_at_random(&mut self.cx);
            introduction::introduce_orphan(&mut self.cx, &mut self.bus);
        }
        self.bus.ping_peers(&mut self.cx);
        self.wait.tick(&mut self.cx, &mut self.bus);
        self.manual.tick(&mut self.cx);
        self.shard_failover.tick(&mut self.cx, &mut self.bus);
        if let Some(primary) = self.broken_link.tick(&self.cx, self.primary_to_relieve()) {
            self.begin_failover(primary, false);
        }
        self.campaign();
        self.review_move();
        messages::announce_leadership(&mut self.cx, &self.bus);
        if self.bridge.must_break_cycle(&self.cx) {
            self.take_over();
        }
        if self.cron_count.is_multiple_of(MIGRATE_EVERY)
            && let Some(orphan) = replica_migration::choose_orphan(&mut self.cx, &self.bridge)
        {
            self.move_to(orphan, Reason::Migration);
        }
        self.lease.renew(&mut self.cx, &mut self.bus);
        if !self.cx.is_ok() {
            self.cx.refresh_state();
        }
    }

    /// Runs the periodic tasks if they are due. Only [`Input::Tick`] calls this.
    pub(super) fn run_due(&mut self) {
        if self.cx.now >= self.next_cron {
            self.next_cron = self.cx.now + CRON_PERIOD;
            self.cron();
            self.bus.expire_probes(&mut self.cx);
            if self.cron_count.is_multiple_of(NAMES_EVERY) {
                self.bus.probe_hostnames(&mut self.cx);
            }
            self.tick_slots();
        }
    }

    /// The time at which the driver must send the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        self.next_cron
    }

    /// The periodic work of migrations and ownership transfers.
    fn tick_slots(&mut self) {
        migration::tick(&mut self.parts());
        if self.log.tick(&mut self.cx, &mut self.bus, &mut self.jobs) {
            if let Some(primary) = self.log.shard_to_join(&self.cx, &self.jobs) {
                self.become_replica_of(primary);
            }
            self.log.tick_twin(&mut self.cx);
        }
        self.tasks.tick(&mut self.cx, &self.jobs);
        self.jobs.send_import_keepalives(&mut self.cx);
    }
}
