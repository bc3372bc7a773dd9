//! Reconfiguration of replicas: tracking their progress during a failover, and correcting those
//! with the wrong role or primary.

use super::address::Address;
use super::context::Context;
use super::event::Level;
use super::failover::State;
use super::group::Group;
use super::info::Role;
use super::instance::{Instance, InstanceId, Kind, Reconf};
use super::monitoring::FAST_INFO_PERIOD;
use crate::base::{Epoch, Millis};

/// A replica that reports the primary role is left alone for this many hello periods, because a
/// newer configuration may arrive that makes it the primary.
const DEMOTION_DELAY_PERIODS: u64 = 4;
/// The primary's INFO must be this recent before a server is made its replica.
const REPORT_AGE_MAX: Millis = Millis(2 * FAST_INFO_PERIOD.0);
/// The minimum time between two repairs of a server. Each repair ends with INFO, whose reply would
/// start the next one at once if the server has refused REPLICAOF.
const REPAIR_PERIOD: Millis = Millis::from_secs(1);

fn demotion_delay(cx: &Context) -> Millis {
    Millis(cx.timing.publish_period.0.saturating_mul(DEMOTION_DELAY_PERIODS))
}

impl Group {
    /// Acts on a replica's new INFO.
    pub fn on_replica_info(&mut self, cx: &mut Context, id: InstanceId) {
        let is_chosen = self.failover.as_ref().is_some_and(|failover| failover.chosen == Some(id));
        let state = self.failover.as_ref().map(|failover| failover.state);
        match self.get(id).report.role {
            Role::Primary if is_chosen && state == Some(State::WaitPromotion) => {
                self.promoted(cx, id);
            }
            Role::Primary if is_chosen => {}
            Role::Primary => self.demote(cx, id),
            Role::Replica => {
                self.get_mut(id).is_replaced = false;
                self.track_reconf(cx, id);
                self.redirect(cx, id);
            }
        }
        self.advance(cx);
    }

    /// Converts a server that wrongly reports the primary role, such as a former primary, to a
    /// replica.
    fn demote(&mut self, cx: &mut Context, id: InstanceId) {
        let delay = demotion_delay(cx);
        let replica = self.get(id);
        // The sentinel that replaced this server knows that no newer configuration exists.
        let is_settled = replica.is_replaced
            || (self.was_up_for(cx, id, delay) && cx.now.since(replica.report.role_since) > delay);
        if is_settled && self.reconfigure(cx, id) {
            self.get_mut(id).is_replaced = false;
            self.emit(cx, Level::Notice, "+convert-to-slave", id);
        }
    }

    /// Reconfigures a replica that has reported the wrong primary for longer than the failover
    /// timeout. With `min-replicas-to-ack`, writes may need this replica, so the wait is capped at
    /// the demotion delay.
    fn redirect(&mut self, cx: &mut Context, id: InstanceId) {
        let replica = self.get(id);
        let timeout = match replica.member.is_some() {
            true => self.options.failover_timeout.min(demotion_delay(cx)),
            false => self.options.failover_timeout,
        };
        let is_settled = self.was_up_for(cx, id, timeout)
            && cx.now.since(replica.report.primary_since) > timeout;
        if self.needs_repair(cx, replica) && is_settled && self.reconfigure(cx, id) {
            self.emit(cx, Level::Notice, "+fix-slave-config", id);
        }
    }

    /// Whether a reachable replica reports that it does not replicate from the primary.
    pub fn needs_repair(&self, cx: &Context, replica: &Instance) -> bool {
        let report = &replica.report;
        let is_elsewhere = |from: &Address| !cx.names.is_same(from, self.address());
        let is_misconfigured =
            report.role == Role::Primary || report.primary.as_ref().is_some_and(is_elsewhere);
        is_misconfigured && replica.is_identified(cx)
    }

    /// Makes a server a replica of the primary, if that is safe. A full sync discards the server's
    /// data, so one sentinel's configuration, which may be stale or wrong, is not reason enough.
    fn reconfigure(&mut self, cx: &mut Context, id: InstanceId) -> bool {
        let server = self.get(id);
        let is_due = server.repaired_at.is_none_or(|at| cx.now.since(at) >= REPAIR_PERIOD);
        if !is_due || self.failover.is_some() || !self.is_primary_sane(cx) {
            return false;
        }
        let is_ordered = self.forced_epoch == Some(self.config_epoch)
            && !self.of_kind(Kind::Sentinel).any(|other| self.disagrees(cx, other));
        let is_own_decision = server.is_replaced || is_ordered;
        let is_authorized = is_own_decision || self.is_confirmed(cx);
        // Discarding unrelated data also needs the quorum: a sentinel that knows no other sentinel
        // is a majority by itself, even if its primary's address is wrong.
        let data = &server.report.dataset;
        let source = &self.primary().report.dataset;
        let lacks_quorum = !is_own_decision
            && !data.is_empty()
            && !data.is_related(source)
            && self.confirmations(cx) < self.quorum as usize;
        // An elected primary gets the replica even while empty: it may need it to take any write.
        let is_elected = self.config_epoch > Epoch(0) && source.replid2.is_some();
        let refusal = match self.veto(cx, server, self.primary()) {
            None if self.would_wipe(server) && !is_elected => {
                Some("it has data and the master is empty")
            }
            None if !is_authorized => Some("no majority of sentinels confirms the master"),
            None if lacks_quorum => Some("it has other data and no quorum confirms the master"),
            veto => veto,
        };
        let was_logged =
            std::mem::replace(&mut self.get_mut(id).is_refusal_logged, refusal.is_some());
        let Some(reason) = refusal else {
            let is_sent = self.send_replicaof(cx, id, Some(self.primary));
            self.get_mut(id).repaired_at = is_sent.then_some(cx.now);
            return is_sent;
        };
        if !was_logged {
            self.emit_with(cx, Level::Warning, "-slave-reconf-refused", id, &format!("#{reason}"));
        }
        false
    }

    /// Whether the primary has just confirmed, on the current connection, that it serves as one.
    fn is_primary_sane(&self, cx: &Context) -> bool {
        let primary = self.primary();
        let report = &primary.report;
        let is_fresh = report.at.is_some_and(|at| cx.now.since(at) < REPORT_AGE_MAX);
        is_fresh && self.is_primary_up(cx)
    }

    /// Whether the primary serves as one according to its latest INFO, however old that is.
    pub fn is_primary_up(&self, cx: &Context) -> bool {
        let primary = self.primary();
        let serves = primary.report.role == Role::Primary && !primary.report.dataset.is_loading;
        serves && primary.is_identified(cx) && !primary.is_down() && self.odown_since.is_none()
    }

    fn was_up_for(&self, cx: &Context, id: InstanceId, span: Millis) -> bool {
        let member = self.get(id);
        !member.is_down() && member.went_down.is_none_or(|at| cx.now.since(at) > span)
    }

    /// Updates the progress of a replica that was pointed to the new primary.
    fn track_reconf(&mut self, cx: &mut Context, id: InstanceId) {
        let Some(promoted) = self.failover.as_ref().and_then(|failover| failover.promoted()) else {
            return;
        };
        let replica = self.get(id);
        let reconf = replica.reconf;
        let is_link_up = replica.report.is_link_up;
        let follows = replica.report.primary.as_ref();
        let is_there = follows.is_some_and(|to| cx.names.is_same(to, &self.get(promoted).address));
        if matches!(reconf, Reconf::Sent(_)) && is_there {
            self.get_mut(id).reconf = Reconf::InProgress;
            self.emit(cx, Level::Notice, "+slave-reconf-inprog", id);
        }
        if self.get(id).reconf == Reconf::InProgress && is_link_up {
            self.get_mut(id).reconf = Reconf::Done;
            self.emit(cx, Level::Notice, "+slave-reconf-done", id);
        }
    }
}
