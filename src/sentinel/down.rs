//! Who is down: in this sentinel's own view, and in the view of enough of them.

use super::context::Context;
use super::event::Level;
use super::group::Group;
use super::info::Role;
use super::instance::{Instance, InstanceId, Kind};
use super::links::Question;
use crate::base::Millis;
use crate::resp::Value;

/// Words come within a moment, or not at all.
const WORDS_PATIENCE: Millis = Millis::from_secs(1);

impl Group {
    /// Looks at one instance by itself.
    pub fn judge(&mut self, cx: &mut Context, id: InstanceId) {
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
        self.tell(cx, Level::Warning, if is_down { "+sdown" } else { "-sdown" }, id);
    }

    /// Whether an instance is of no use now.
    pub fn seems_down(&self, cx: &Context, member: &Instance) -> bool {
        let down_after = self.options.down_after;
        let allowance = if member.is_down() { Millis::ZERO } else { cx.stall };
        if cx.links.get(member.link).silence(cx.now) > down_after + allowance {
            return true;
        }
        // A primary that says for long that it is a replica is of no use to anybody.
        let patience = down_after + cx.timing.info_period + cx.timing.info_period;
        let is_demoted = member.kind == Kind::Primary
            && member.report.role == Role::Replica
            && cx.now.since(member.report.role_since) > patience;
        let period = self.options.reboot_down_after;
        let is_loading = period > Millis::ZERO
            && member.rebooted.is_some_and(|since| cx.now.since(since) > period);
        // One that has not got the words of its group serves nobody.
        let waits_since = member.member.as_ref().and_then(|member| member.waits_since);
        let is_leaderless =
            waits_since.is_some_and(|since| cx.now.since(since) > down_after.min(WORDS_PATIENCE));
        is_demoted || is_loading || (is_leaderless && member.kind == Kind::Primary)
    }

    /// Whether enough sentinels hold the primary for down.
    pub fn judge_together(&mut self, cx: &mut Context) {
        let agreeing =
            1 + self.of_kind(Kind::Sentinel).filter(|other| other.opinion.is_down).count();
        let is_agreed = self.primary().is_down() && agreeing >= self.quorum as usize;
        if is_agreed == self.agreed_down.is_some() {
            return;
        }
        self.agreed_down = is_agreed.then_some(cx.now);
        match is_agreed {
            true => {
                let more = format!("#quorum {agreeing}/{}", self.quorum);
                self.tell_more(cx, Level::Warning, "+odown", self.primary, &more);
            }
            false => self.tell(cx, Level::Warning, "-odown", self.primary),
        }
    }

    /// An instance answered a ping.
    pub fn ponged(&mut self, cx: &mut Context, id: InstanceId, reply: &Value) {
        let member = self.get_mut(id);
        if reply.text().is_some_and(|text| text.starts_with(b"PONG")) {
            member.rebooted = None;
        }
        let is_busy = reply.error().is_some_and(|text| text.starts_with(b"BUSY"));
        if is_busy && member.is_down() && !member.script_killed && member.kind != Kind::Sentinel {
            member.script_killed = true;
            let link = member.link;
            cx.ask(link, Question::Other, &[&self.options.name_of("SCRIPT"), b"KILL"]);
        }
    }
}

/// Whether an answer to a ping says that the process is there, be it busy with its data.
pub(super) fn is_well(reply: &Value) -> bool {
    let text = reply.text().or(reply.error()).unwrap_or_default();
    [&b"PONG"[..], b"LOADING", b"MASTERDOWN"].iter().any(|word| text.starts_with(word))
}
