//! The monitoring of each instance: connecting, PING, INFO and hello messages, and the detection of
//! subjective (SDOWN) and objective (ODOWN) failures.

use super::context::{Context, HELLO_CHANNEL};
use super::event::Level;
use super::exchange::{Action, ConnectionId};
use super::failover::State;
use super::group::Group;
use super::info::Role;
use super::instance::{Instance, InstanceId, Kind, Reconf};
use super::links::{Channel, ReplyKind};
use crate::base::Millis;
use crate::resp::Value;

/// The INFO period for an instance that a failover is waiting for.
const URGENT_INFO_PERIOD: Millis = Millis(100);
/// The INFO period while the primary is down, a failover runs or a replica needs attention.
pub(super) const FAST_INFO_PERIOD: Millis = Millis::from_secs(1);

/// Maximum number of hellos sent directly to another sentinel per hello period, over all groups. No
/// periodic hello is sent to it while `BACKLOG_MAX` replies are pending.
const DIRECT_HELLOS_MAX: usize = 50;
const BACKLOG_MAX: usize = 16;

/// How long a primary may wait for shard votes. They normally arrive at once or not at all.
const SHARD_VOTES_TIMEOUT: Millis = Millis::from_secs(1);

/// Whether a periodic hello is due. Another sentinel gets every hello through the servers too, so
/// the direct ones yield to pings and vote requests, which share their connection.
fn wants_hello(cx: &Context, member: &Instance) -> bool {
    let link = cx.links.get(member.link);
    let periods = link.users.div_ceil(DIRECT_HELLOS_MAX) as u64;
    let period = Millis(cx.timing.publish_period.0.saturating_mul(periods));
    let is_congested = link.is_to_sentinel() && link.pending_replies() >= BACKLOG_MAX;
    !is_congested
        && member.hello_sent_at.is_none_or(|hello_sent_at| cx.now.since(hello_sent_at) > period)
}

impl Group {
    /// Maintains the connections to an instance, and sends the commands that are due.
    pub fn run_periodic_tasks(&mut self, cx: &mut Context, id: InstanceId) {
        let now = cx.now;
        let member = self.get(id);
        let link = member.link;
        let port = member.address.port;
        for dead in cx.links.get(link).dead(now, self.options.down_after, &cx.timing) {
            cx.links.lost(dead, Some(now));
            cx.out.push(Action::Close { connection: dead });
        }
        if port > 0 && cx.links.get(link).may_connect(now, &cx.timing) {
            let host = &member.address.host;
            for connection in cx.links.connect(link, host, now) {
                cx.out.push(Action::Connect { connection, host: host.clone(), port });
            }
        }
        if !cx.links.get(link).is_open() {
            return;
        }
        if self.wants_info(cx, self.get(id)) {
            cx.ask(link, ReplyKind::Info, &[&self.options.name_of("INFO")]);
        }
        self.poll_member(cx, id);
        let period = cx.timing.ping_period.min(self.options.down_after);
        if cx.links.get(link).wants_ping(now, period) {
            cx.ask(link, ReplyKind::Ping, &[&self.call(self.get(id), "PING")]);
        }
        if wants_hello(cx, self.get(id)) {
            self.send_hello(cx, id);
        }
    }

    /// The name of a command on an instance. `rename-command` applies to servers, not to sentinels.
    pub fn call(&self, member: &Instance, command: &str) -> Vec<u8> {
        match member.kind {
            Kind::Sentinel => command.as_bytes().to_vec(),
            Kind::Primary | Kind::Replica => self.options.name_of(command),
        }
    }

    fn wants_info(&self, cx: &Context, member: &Instance) -> bool {
        if member.kind == Kind::Sentinel || cx.links.get(member.link).is_asked(&ReplyKind::Info) {
            return false;
        }
        let Some(at) = member.report.at else { return true };
        !member.is_identified(cx)
            || self.is_outdated(member)
            || cx.now.since(at) > self.info_period(cx, member)
    }

    /// Whether a replica's INFO predates the primary going down, or the start of a failover that
    /// has yet to select a replica.
    pub fn is_outdated(&self, member: &Instance) -> bool {
        let chooses = |state| matches!(state, State::WaitStart | State::SelectReplica);
        let failover = self.failover.as_ref().filter(|failover| chooses(failover.state));
        let since = self.primary().down_since.max(failover.map(|failover| failover.started_at));
        member.kind == Kind::Replica && member.report.at < since
    }

    fn info_period(&self, cx: &Context, member: &Instance) -> Millis {
        if member.kind == Kind::Primary {
            // A repair relies on a recent report from the primary.
            let is_repairing = self.of_kind(Kind::Replica).any(|it| self.needs_repair(cx, it));
            return match is_repairing || self.awaits_names {
                true => FAST_INFO_PERIOD.min(cx.timing.info_period),
                false => cx.timing.info_period,
            };
        }
        let is_moving = matches!(member.reconf, Reconf::Sent(_) | Reconf::InProgress);
        let is_promoted = self.failover.as_ref().is_some_and(|failover| {
            failover.state == State::WaitPromotion && failover.chosen == Some(member.id)
        });
        if is_moving || is_promoted || (member.is_replaced && !member.is_refusal_logged) {
            return URGENT_INFO_PERIOD;
        }
        let report = &member.report;
        let is_misconfigured = self.needs_repair(cx, member);
        let is_busy = self.primary().is_down() || self.odown_since.is_some();
        match is_busy || self.failover.is_some() || is_misconfigured || !report.is_link_up {
            true => FAST_INFO_PERIOD.min(cx.timing.info_period),
            false => cx.timing.info_period,
        }
    }

    /// Publishes a hello with this sentinel's address and its configuration of the group.
    pub fn send_hello(&mut self, cx: &mut Context, id: InstanceId) {
        let link = self.get(id).link;
        let announced = String::from_utf8_lossy(&cx.globals.announce_ip).into_owned();
        let ip = match announced.is_empty() {
            true => cx.links.get(link).local_ip.clone(),
            false => announced,
        };
        let port = match cx.globals.announce_port {
            0 => cx.environment.port,
            port => port,
        };
        let primary = self.address();
        let my_id = cx.my_id;
        let epoch = cx.epoch;
        let host = cx.shown(primary);
        let name = &self.name;
        let hello = format!(
            "{ip},{port},{my_id},{epoch},{name},{host},{},{}",
            primary.port, self.config_epoch
        );
        let publish = self.call(self.get(id), "PUBLISH");
        let command = [&publish, HELLO_CHANNEL.as_bytes(), hello.as_bytes()];
        if cx.say(link, ReplyKind::Other, &command) {
            self.get_mut(id).hello_sent_at = Some(cx.now);
        }
    }

    /// Publishes a hello on every instance of the group at once.
    pub fn broadcast_hello(&mut self, cx: &mut Context) {
        let ids: Vec<InstanceId> = self.members.keys().copied().collect();
        ids.into_iter().for_each(|id| self.send_hello(cx, id));
    }

    /// Sends the initial commands on a new connection to a server of the group.
    pub fn connected(
        &self,
        cx: &mut Context,
        member: InstanceId,
        connection: ConnectionId,
        channel: Channel,
    ) {
        let link = self.get(member).link;
        let name_of = |command: &str| self.options.name_of(command);
        let login = login(name_of("AUTH"), &self.options.auth_user, &self.options.auth_pass);
        cx.introduce(link, connection, channel, login, name_of);
    }
}

/// The AUTH command, or `None` if there is no password.
pub(super) fn login(auth: Vec<u8>, user: &[u8], password: &[u8]) -> Option<Vec<Vec<u8>>> {
    if password.is_empty() {
        return None;
    }
    let user = (!user.is_empty()).then(|| user.to_vec());
    Some([Some(auth), user, Some(password.to_vec())].into_iter().flatten().collect())
}

/// Failure detection.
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
