//! The replica sender's part in flow control, and the measurement of its replica's lag.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::sleep;

use super::{End, ReplicaSender};
use crate::base::Millis;
use crate::engine::monotonic_millis;
use crate::replication::LogReader;
use crate::replication::flow_control::{FlowState, Observation, Policy};
use crate::replication::lag_meter::LagMeter;
use crate::replication::sync::SyncRequest;
use crate::server::ticks::{self, EACH_SECOND, EACH_TICK, TICK};

/// The interval between steps while writers wait.
const BUSY_TICK: Duration = Duration::from_millis(1);

impl ReplicaSender<'_> {
    /// Keeps updating the replica's reported lag and its permit, which limits the log's growth.
    /// Never returns.
    pub(super) async fn control_flow(&self) -> End {
        let writers = &self.server.replication.writers;
        let id = self.client.id;
        loop {
            let now = self.pace();
            if self.ask == SyncRequest::Legacy {
                // A replica that uses SYNC never acknowledges.
                self.meter.borrow_mut().acknowledge(now, self.sent().unwrap_or(0));
            }
            self.report_lag(now);
            let has_waiters = |cx: &mut Context<'_>| match writers.poll_waiting(id, cx.waker()) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            };
            tokio::select! {
                biased;
                () = poll_fn(has_waiters) => sleep(BUSY_TICK).await,
                () = self.ticks.sleep(self.period(now)) => {}
            }
        }
    }

    /// The ticks until the next step. A replica that keeps up needs few, because the sender also
    /// steps for each chunk that it has sent.
    fn period(&self, now: Millis) -> u64 {
        let keeps_up = self.output.get().is_some()
            && self.behind() == 0
            && self.meter.borrow().lag(now).time.to_duration() < TICK
            && matches!(self.pacer.borrow().state(), FlowState::Off | FlowState::Idle);
        // The pacer must see that the replica has caught up well within the timeout.
        let timeout = self.server.settings.load().repl_flow_control_timeout;
        let period_max = ticks::period_of(timeout.to_duration() / 4);
        if keeps_up { EACH_SECOND.min(period_max) } else { EACH_TICK }
    }

    /// Starts to track the replica at the offset of `reader`.
    pub(super) fn start_at(&self, reader: &LogReader) {
        if self.start.replace(Some(reader.offset())).is_none() {
            self.meter.replace(LagMeter::starting_at(reader.offset()));
        }
        self.place.replace(Some(reader.clone()));
    }

    /// Steps the pacer and publishes its permit. Returns the current time.
    pub(super) fn pace(&self) -> Millis {
        let server = self.server;
        let now = monotonic_millis();
        let Some(sent) = self.sent() else { return now };
        let end = server.log.end();
        let lag = self.lag.get();
        let settings = server.settings.load();
        self.meter.borrow_mut().record(now, end);
        // A replica cannot slow its own primary's stream, so it does not wait for sub-replicas.
        let applies =
            settings.repl_flow_control && !self.announced.rdb_only && server.log.is_active();
        let policy = Policy {
            room: lag.room(&self.limits()).filter(|_| applies),
            min_rate: settings.repl_flow_control_min_rate,
            timeout: settings.repl_flow_control_timeout,
        };
        // A replica reads nothing while it loads its full sync, but it sends keepalives.
        let keepalive = if self.is_loading.get() { self.last_received.get() } else { Millis::ZERO };
        let active_at = self.last_sent.get().max(keepalive);
        let seen = Observation { end, sent, lowest_lag: lag.lowest(), active_at };
        let permit = self.pacer.borrow_mut().step(now, &seen, &policy);
        server.replication.writers.publish(&server.log, self.client.id, permit, now);
        now
    }

    /// Updates the lag with an acknowledgement of `offset`.
    pub(super) fn measure_lag(&self, offset: u64) {
        let now = monotonic_millis();
        let mut meter = self.meter.borrow_mut();
        if self.sent().is_some() {
            meter.record(now, self.server.log.end());
            meter.acknowledge(now, offset);
            drop(meter);
            self.report_lag(now);
        }
    }

    fn report_lag(&self, now: Millis) {
        let report = (self.meter.borrow().lag(now), self.pacer.borrow().state());
        self.update_entry(|replica| (replica.lag, replica.flow) = report);
    }
}
