//! Failure detection: subjectively down (SDOWN) and objectively down (ODOWN).

use super::context::Context;
use super::event::Level;
use super::group::Group;
use super::info::Role;
use super::instance::{Instance, InstanceId, Kind};
use super::links::ReplyKind;
use crate::base::Millis;
use crate::resp::Value;

/// How long a primary may wait for shard votes. They normally arrive at once or not at all.
const SHARD_VOTES_TIMEOUT: Millis = Millis::from_secs(1);

impl Group {
    /// Updates the SDOWN state of one instance.
    pub fn check_sdown(&mut self, cx: &mut Context, id: InstanceId) {
        let is_down = self.seems_down(cx, self.get(id));
        let now = cx.now;
        let member = self.get_mut(id);
        if is_down == member.is_down() {
            return;
        }
        member.down_since = is_down.then_some(now);
        member.script_killed = false;
        if is_down {
            member.went_down = Some(now);
        }
        self.emit(cx, Level::Warning, if is_down { "+sdown" } else { "-sdown" }, id);
    }

    /// Whether an instance meets a condition for SDOWN.
    pub fn seems_down(&self, cx: &Context, member: &Instance) -> bool {
        let down_after = self.options.down_after;
        let allowance = if member.is_down() { Millis::ZERO } else { cx.stall };
        if cx.links.get(member.link).silence(cx.now) > down_after + allowance {
            return true;
        }
        // A primary that keeps reporting the replica role serves no writes.
        let timeout = down_after + cx.timing.info_period + cx.timing.info_period;
        let is_demoted = member.kind == Kind::Primary
            && member.report.role == Role::Replica
            && cx.now.since(member.report.role_since) > timeout;
        let period = self.options.reboot_down_after;
        let is_loading = period > Millis::ZERO
            && member.rebooted.is_some_and(|since| cx.now.since(since) > period);
        // A primary that has not won its shard votes serves no clients.
        let waits_since = member.member.as_ref().and_then(|member| member.waits_since);
        let is_leaderless = waits_since
            .is_some_and(|since| cx.now.since(since) > down_after.min(SHARD_VOTES_TIMEOUT));
        is_demoted || is_loading || (is_leaderless && member.kind == Kind::Primary)
    }

    /// Updates the primary's ODOWN state: whether a quorum of sentinels reports it as down.
    pub fn check_odown(&mut self, cx: &mut Context) {
        let agreeing =
            1 + self.of_kind(Kind::Sentinel).filter(|other| other.down_report.is_down).count();
        let is_agreed = self.primary().is_down() && agreeing >= self.quorum as usize;
        if is_agreed == self.odown_since.is_some() {
            return;
        }
        self.odown_since = is_agreed.then_some(cx.now);
        match is_agreed {
            true => {
                let more = format!("#quorum {agreeing}/{}", self.quorum);
                self.emit_with(cx, Level::Warning, "+odown", self.primary, &more);
            }
            false => self.emit(cx, Level::Warning, "-odown", self.primary),
        }
    }

    /// Handles an instance's reply to PING.
    pub fn on_ping_reply(&mut self, cx: &mut Context, id: InstanceId, reply: &Value) {
        let member = self.get_mut(id);
        if reply.text().is_some_and(|text| text.starts_with(b"PONG")) {
            member.rebooted = None;
        }
        let is_busy = reply.error().is_some_and(|text| text.starts_with(b"BUSY"));
        if is_busy && member.is_down() && !member.script_killed && member.kind != Kind::Sentinel {
            member.script_killed = true;
            let link = member.link;
            cx.ask(link, ReplyKind::Other, &[&self.options.name_of("SCRIPT"), b"KILL"]);
        }
    }
}

/// Whether a reply to PING shows that the instance is available. LOADING and MASTERDOWN count.
pub(super) fn is_valid_ping_reply(reply: &Value) -> bool {
    let text = reply.text().or(reply.error()).unwrap_or_default();
    [&b"PONG"[..], b"LOADING", b"MASTERDOWN"].iter().any(|prefix| text.starts_with(prefix))
}
