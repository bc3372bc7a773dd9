//! Replicas that are not what they should be: those that a failover waits for, and those that have
//! gone astray and are brought back.

use super::address::Address;
use super::cadence::CLOSER_LOOK;
use super::context::Context;
use super::event::Level;
use super::failover::State;
use super::group::Group;
use super::info::Role;
use super::instance::{Instance, InstanceId, Kind, Move};
use crate::base::{Epoch, Millis};

/// A server that was a primary is left alone for so many periods of hellos: there may be news that
/// make it one again.
const NEWS_PERIODS: u64 = 4;
/// The primary's INFO must be this recent before a server is made its replica.
const REPORT_AGE_MAX: Millis = Millis(2 * CLOSER_LOOK.0);

impl Group {
    /// A replica has just said what it does.
    pub fn look_at_replica(&mut self, cx: &mut Context, id: InstanceId) {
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
                self.follow_move(cx, id);
                self.redirect(cx, id);
            }
        }
        self.go_on(cx);
    }

    /// A former primary is back: it follows the new one.
    fn demote(&mut self, cx: &mut Context, id: InstanceId) {
        let news = Millis(cx.timing.publish_period.0.saturating_mul(NEWS_PERIODS));
        let replica = self.get(id);
        // Whoever has replaced it knows that there is nothing newer.
        let is_settled = replica.is_replaced
            || (self.was_up_for(cx, id, news) && cx.now.since(replica.report.role_since) > news);
        if is_settled && self.lead_home(cx, id) {
            self.get_mut(id).is_replaced = false;
            self.tell(cx, Level::Notice, "+convert-to-slave", id);
        }
    }

    /// A replica that follows somebody else for long is told whom to follow.
    fn redirect(&mut self, cx: &mut Context, id: InstanceId) {
        let replica = self.get(id);
        let patience = self.options.failover_timeout;
        let is_settled = self.was_up_for(cx, id, patience)
            && cx.now.since(replica.report.primary_since) > patience;
        if self.needs_repair(cx, replica) && is_settled && self.lead_home(cx, id) {
            self.tell(cx, Level::Notice, "+fix-slave-config", id);
        }
    }

    /// Whether a reachable replica reports that it does not replicate from the primary.
    pub fn needs_repair(&self, cx: &Context, replica: &Instance) -> bool {
        let report = &replica.report;
        let is_elsewhere = |from: &Address| !cx.names.is_same(from, self.address());
        let is_astray =
            report.role == Role::Primary || report.primary.as_ref().is_some_and(is_elsewhere);
        is_astray && replica.is_identified(cx)
    }

    /// Makes a server a replica of the primary, if that is safe. A full sync discards the server's
    /// data, so one sentinel's configuration, which may be stale or wrong, is not reason enough.
    fn lead_home(&mut self, cx: &mut Context, id: InstanceId) -> bool {
        if self.failover.is_some() || !self.is_primary_sane(cx) {
            return false;
        }
        let server = self.get(id);
        let is_ordered = self.forced_epoch == Some(self.config_epoch)
            && !self.of_kind(Kind::Sentinel).any(|other| self.disagrees(cx, other));
        let is_own_decision = server.is_replaced || is_ordered;
        let is_authorized = is_own_decision || self.is_confirmed(cx);
        // A sentinel that has met no other one is a majority by itself, even with a wrong address.
        let (data, source) = (&server.report.dataset, &self.primary().report.dataset);
        let lacks_quorum = !is_own_decision
            && !data.is_empty()
            && !data.is_related(source)
            && self.confirmations(cx) < self.quorum as usize;
        // An elected primary may need this replica before it takes any write.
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
        let Some(reason) = refusal else { return self.tell_to_follow(cx, id, Some(self.primary)) };
        if !was_logged {
            self.tell_more(cx, Level::Warning, "-slave-reconf-refused", id, &format!("#{reason}"));
        }
        false
    }

    /// Whether the primary has just confirmed, on the current connection, that it serves as one.
    fn is_primary_sane(&self, cx: &Context) -> bool {
        let primary = self.primary();
        let report = &primary.report;
        let is_heard = report.at.is_some_and(|at| cx.now.since(at) < REPORT_AGE_MAX);
        is_heard && self.is_primary_up(cx)
    }

    /// The same by the latest report, however old it is.
    pub fn is_primary_up(&self, cx: &Context) -> bool {
        let primary = self.primary();
        let serves = primary.report.role == Role::Primary && !primary.report.dataset.is_loading;
        serves && primary.is_identified(cx) && !primary.is_down() && self.agreed_down.is_none()
    }

    fn was_up_for(&self, cx: &Context, id: InstanceId, span: Millis) -> bool {
        let member = self.get(id);
        !member.is_down() && member.went_down.is_none_or(|at| cx.now.since(at) > span)
    }

    /// How far a replica is that was told to follow the new primary.
    fn follow_move(&mut self, cx: &mut Context, id: InstanceId) {
        let Some(promoted) = self.failover.as_ref().and_then(|failover| failover.promoted()) else {
            return;
        };
        let replica = self.get(id);
        let (moving, is_in_step) = (replica.moving, replica.report.is_in_step);
        let follows = replica.report.primary.as_ref();
        let is_there = follows.is_some_and(|to| cx.names.is_same(to, &self.get(promoted).address));
        if matches!(moving, Move::Told(_)) && is_there {
            self.get_mut(id).moving = Move::Begun;
            self.tell(cx, Level::Notice, "+slave-reconf-inprog", id);
        }
        if self.get(id).moving == Move::Begun && is_in_step {
            self.get_mut(id).moving = Move::Done;
            self.tell(cx, Level::Notice, "+slave-reconf-done", id);
        }
    }
}
