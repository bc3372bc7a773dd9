//! The sentinel state machine, without sockets, clock or disk.
//!
//! # Driving the machine
//!
//! ```text
//! machine = Machine::load(the lines of the file that begin with `sentinel`, …)
//! loop {
//!     input = the next event, or Input::Tick at machine.next_deadline()
//!     machine.step(now, input, &mut actions)
//!     for each action, in order: perform it
//! }
//! ```
//!
//! - The driver performs actions in order, and completes a `Persist` before it starts the next
//!   action, so that no vote is sent before it is saved. If the save fails, the driver passes the
//!   remaining actions through [`Machine::not_saved`], which replaces those that depend on it.
//! - The driver answers every `Connect` with one `Connected` or `Closed`, within seconds. It may
//!   report `Closed` more than once for a connection, whichever side closed it.
//! - Replies on a connection arrive in the order of the commands.
//! - `now` comes from the same clock in all calls. If that clock jumps, or no call is made for a
//!   long time, the sentinel enters TILT mode. It then makes no decisions for a while, because its
//!   information may be stale.
//!
//! # Invariants
//! - A sentinel votes once for each group and epoch, and no epoch decreases, even across restarts.
//! - Only the winner of an epoch's election, or an operator, starts replacing a primary.
//! - A group's primary changes only for a higher config epoch, on an operator's command, or to end
//!   a conflict under the durability guarantee (see `agreement`).
//! - No server is reconfigured on the strength of its address alone.

use std::collections::BTreeMap;

use super::conf::SentinelId;
use super::context::{Context, hello_of};
use super::event::Level;
use super::exchange::{Action, ConnectionId, Input, Request, RequesterId};
use super::group::Group;
use super::links::{Channel, LinkId, Owner, ReplyKind};
use super::monitoring::is_valid_ping_reply;
use super::saves::Saves;
use crate::base::{Epoch, Millis};
use crate::resp::Value;

/// The machine ticks 10 to 19 times a second, at random, so that sentinels do not act in lockstep.
const TICKS_PER_SECOND: (u64, u64) = (10, 10);

/// One tick handles every busy group, and about this many of the others in turn. Each group is
/// handled at least once in `STRIDE_MAX` ticks.
const GROUPS_PER_TICK: usize = 200;
const STRIDE_MAX: usize = 5;
/// A longer gap between two ticks is a stall of this process.
const STALL_MIN: Millis = Millis(300);
/// If a tick overruns its period by this much or more, the next tick is delayed by the overrun (up
/// to `STALL_MIN`), so that inputs are handled in between.
const OVERRUN_MIN: Millis = Millis(20);

/// A debug build checks the invariants of this many groups after each step. Checking thousands
/// would stall it.
const GROUPS_CHECKED: usize = 8;

/// The interval at which a failed save is retried.
const SAVE_AGAIN: Millis = Millis::from_secs(1);

/// The INFO line by which a sentinel announces that it requires shard votes for a promotion.
pub(super) const SHARD_VOTES_FIELD: &str = "sentinel_asks_members:1";

/// The state of one sentinel, with all the groups that it monitors.
#[derive(Clone, Debug)]
pub struct Machine {
    pub(super) cx: Context,
    pub(super) groups: BTreeMap<String, Group>,
    /// The driver's time at the latest step.
    clock: Millis,
    went_back: bool,
    last_tick: Millis,
    next_tick: Millis,
    ticks: usize,
    /// The previous step was a tick.
    has_ticked: bool,
    /// Until this time, timeouts are extended by the length of the latest stall.
    stall_until: Millis,
    /// When a failed save is tried again.
    save_again: Millis,
    /// Requests that are waiting for a name lookup.
    pub(super) waiting: Vec<(String, RequesterId, Request)>,
}

impl Machine {
    pub(super) fn new(cx: Context, groups: BTreeMap<String, Group>, clock: Millis) -> Machine {
        let now = cx.now;
        Machine {
            cx,
            groups,
            clock,
            went_back: false,
            last_tick: now,
            next_tick: now,
            ticks: 0,
            has_ticked: false,
            stall_until: now,
            save_again: now,
            waiting: Vec::new(),
        }
    }

    /// Handles one input and appends the resulting actions to `out`.
    pub fn step(&mut self, now: Millis, input: Input, out: &mut Vec<Action>) {
        self.went_back |= now < self.clock;
        self.cx.now = self.cx.now + now.since(self.clock);
        self.clock = now;
        self.tick_if_due();
        match input {
            Input::Tick => {}
            Input::Connected { connection, local_ip, peer_ip } => {
                self.connected(connection, local_ip, peer_ip);
            }
            Input::Closed { connection } => self.closed(connection),
            Input::Received { connection, reply } => self.received(connection, &reply),
            Input::Resolved { name, ips } => self.resolved(&name, ips),
            Input::Request { by, request } => self.on_request(by, request),
            Input::ScriptStarted { job, pid } => {
                let events = self.cx.scripts.started(job, pid);
                self.emit_script_events(events.into_iter().collect());
            }
            Input::ScriptEnded { job, end } => {
                let now = self.cx.now;
                let timing = self.cx.timing.clone();
                let events = self.cx.scripts.ended(job, end, now, &timing);
                self.emit_script_events(events);
            }
        }
        if cfg!(debug_assertions) {
            let groups = self.groups.values().take(GROUPS_CHECKED);
            groups.for_each(|group| group.assert_invariants(self.current_epoch()));
        }
        self.finish(out);
    }

    /// When [`Input::Tick`] is due if nothing happens before.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        self.clock + self.next_tick.since(self.cx.now)
    }

    /// The highest epoch that this sentinel has seen.
    #[must_use]
    pub fn current_epoch(&self) -> Epoch {
        self.cx.epoch
    }

    fn tick_if_due(&mut self) {
        let now = self.cx.now;
        let overrun = now.since(self.next_tick);
        let has_slept = self.went_back || now.since(self.last_tick) > self.cx.timing.tilt_trigger;
        // Delay the next tick after a slow one. Back-to-back ticks would leave replies unread.
        if std::mem::take(&mut self.has_ticked) && overrun >= OVERRUN_MIN && !has_slept {
            self.next_tick = now + overrun.min(STALL_MIN);
        } else if now >= self.next_tick {
            self.has_ticked = true;
            self.tick();
        }
    }

    fn tick(&mut self) {
        let (least, spread) = TICKS_PER_SECOND;
        let pause = 1000 / (least + self.cx.rng.below(spread));
        self.next_tick = self.cx.now + Millis(pause);
        self.watch_clock();
        let stride = self.groups.len().div_ceil(GROUPS_PER_TICK).clamp(1, STRIDE_MAX);
        self.ticks = (self.ticks + 1) % stride;
        for (index, group) in self.groups.values_mut().enumerate() {
            if index % stride == self.ticks || group.is_busy() {
                group.tick(&mut self.cx);
            }
        }
        let now = self.cx.now;
        let timing = self.cx.timing.clone();
        let events = self.cx.scripts.tick(now, &timing, &mut self.cx.out);
        self.emit_script_events(events);
    }

    /// Detects a stall of this process or a clock change, and enters or leaves TILT mode.
    fn watch_clock(&mut self) {
        let now = self.cx.now;
        let gap = now.since(std::mem::replace(&mut self.last_tick, now));
        let slept = gap > self.cx.timing.tilt_trigger;
        if gap > STALL_MIN && !slept {
            self.cx.stall = gap.max(self.cx.stall);
            self.stall_until = now + gap;
        } else if now > self.stall_until {
            self.cx.stall = Millis::ZERO;
        }
        if std::mem::take(&mut self.went_back) || slept {
            self.cx.tilt_since = Some(now);
            self.cx.event(Level::Warning, "+tilt", "#tilt mode entered".to_owned());
        } else if self.cx.tilt_since.is_some_and(|at| now.since(at) > self.cx.timing.tilt_period) {
            self.cx.tilt_since = None;
            self.cx.event(Level::Warning, "-tilt", "#tilt mode exited".to_owned());
        }
    }

    fn emit_script_events(&mut self, events: Vec<super::scripts::ScriptEvent>) {
        events.into_iter().for_each(|(level, name, text)| self.cx.event(level, name, text));
    }

    fn connected(&mut self, connection: ConnectionId, local_ip: String, peer_ip: String) {
        let cx = &mut self.cx;
        let Some((id, channel)) = cx.links.find(connection) else {
            cx.out.push(Action::Close { connection });
            return;
        };
        let now = cx.now;
        let link = cx.links.get_mut(id);
        let place = match channel {
            Channel::Commands => &mut link.commands,
            Channel::Messages => &mut link.messages,
        };
        if let Some(place) = place {
            place.is_open = true;
            place.last_received = now;
        }
        link.local_ip = local_ip;
        if channel == Channel::Commands {
            cx.names.connected(&link.host, &peer_ip, now);
            link.peer_ip = peer_ip;
        }
        let owner = link.owner.clone();
        match owner {
            Owner::Node { group } => {
                let Some(group) = self.groups.get(&group) else { return };
                let member = group.members.values().find(|member| member.link == id);
                if let Some(member) = member.map(|member| member.id) {
                    group.connected(cx, member, connection, channel);
                }
            }
            Owner::Sentinel { .. } => {
                let login = self.login_to_sentinels();
                let same = |command: &str| command.as_bytes().to_vec();
                self.cx.introduce(id, connection, channel, login, same);
                self.cx.ask(id, ReplyKind::Capabilities, &[b"INFO", b"sentinel"]);
            }
        }
    }

    /// A connection has ended. If it never opened, its host name may have moved or vanished.
    fn closed(&mut self, connection: ConnectionId) {
        let cx = &mut self.cx;
        if let Some((id, Channel::Commands)) = cx.links.find(connection)
            && !cx.links.get(id).is_open()
        {
            let host = cx.links.get(id).host.clone();
            cx.look_up(&host);
        }
        cx.links.lost(connection, Some(cx.now));
    }

    /// The AUTH command for other sentinels: with `sentinel-user` and `sentinel-pass` if set, and
    /// otherwise with this sentinel's own password.
    fn login_to_sentinels(&self) -> Option<Vec<Vec<u8>>> {
        let globals = &self.cx.globals;
        let own = self.cx.environment.own_password.as_deref().unwrap_or_default();
        let (user, password) = match globals.sentinel_pass.is_empty() {
            false => (&*globals.sentinel_user, &*globals.sentinel_pass),
            true => (&[][..], own),
        };
        super::monitoring::login(b"AUTH".to_vec(), user, password)
    }

    fn received(&mut self, connection: ConnectionId, reply: &Value) {
        let Some((id, channel)) = self.cx.links.find(connection) else { return };
        let now = self.cx.now;
        let link = self.cx.links.get_mut(id);
        match channel {
            Channel::Messages => {
                if let Some(messages) = &mut link.messages {
                    messages.last_received = now;
                }
                if let Some(hello) = hello_of(reply) {
                    self.on_hello_from_server(id, &hello);
                }
            }
            Channel::Commands => {
                let reply_kind = link.commands.as_mut().and_then(|commands| commands.answered(now));
                if let Some(reply_kind) = reply_kind {
                    self.answered(id, &reply_kind, reply);
                }
            }
        }
    }

    fn on_ping_reply(&mut self, id: LinkId, reply: &Value) {
        let cx = &mut self.cx;
        let link = cx.links.get_mut(id);
        link.on_ping_reply(cx.now, is_valid_ping_reply(reply));
        link.is_accepted = !reply.error().is_some_and(|text| text.starts_with(b"NOAUTH"));
        cx.names.connected(&link.host, &link.peer_ip, cx.now);
        if !link.is_accepted {
            cx.hang_up(id); // only a new connection logs in again
        }
    }

    /// Drops a connection that has reached the wrong sentinel, whose votes would otherwise count
    /// twice.
    fn identified(&mut self, link: LinkId, reply: &Value) {
        let found = reply.text().and_then(|text| SentinelId::from_text(text).ok());
        if let (Some(found), Owner::Sentinel { id }) = (found, &self.cx.links.get(link).owner)
            && !found.to_string().eq_ignore_ascii_case(id)
        {
            self.cx.hang_up(link);
        }
    }

    fn answered(&mut self, link: LinkId, reply_kind: &ReplyKind, reply: &Value) {
        match reply_kind {
            ReplyKind::Ping => self.on_ping_reply(link, reply),
            ReplyKind::Identity => self.identified(link, reply),
            // In a mass failure, a ping waits behind one such request for each group, so their
            // replies count as ping replies.
            ReplyKind::DownReport { .. } if reply.items().is_some() => {
                let link = self.cx.links.get_mut(link);
                link.on_ping_reply(self.cx.now, true);
            }
            _ => {}
        }
        if *reply_kind == ReplyKind::Capabilities
            && let Value::Bulk(text) | Value::Verbatim { text, .. } = reply
        {
            let asks = text
                .windows(SHARD_VOTES_FIELD.len())
                .any(|window| window == SHARD_VOTES_FIELD.as_bytes());
            self.cx.links.get_mut(link).requires_shard_votes = Some(asks);
        }
        let group = match (reply_kind, &self.cx.links.get(link).owner) {
            (ReplyKind::DownReport { group, .. }, _) | (_, Owner::Node { group }) => group,
            (_, Owner::Sentinel { .. }) => return,
        };
        let Some(group) = self.groups.get_mut(group) else { return };
        let Some(member) = group.members.values().find(|member| member.link == link) else {
            return;
        };
        let id = member.id;
        match reply_kind {
            ReplyKind::Ping => group.on_ping_reply(&mut self.cx, id, reply),
            ReplyKind::Info => {
                if let Value::Bulk(text) | Value::Verbatim { text, .. } = reply {
                    group.on_info(&mut self.cx, id, text);
                }
            }
            ReplyKind::DownReport { primary, election, .. } => {
                group.get_mut(id).down_report.pending_on = None;
                if *primary == group.primary {
                    group.on_down_report(&mut self.cx, id, *election, reply);
                }
            }
            ReplyKind::MemberStatus => group.on_member_reply(&mut self.cx, id, reply),
            ReplyKind::Reconfiguration => {
                if let Some(error) = reply.error() {
                    let address = &group.get(id).address;
                    let error = String::from_utf8_lossy(error);
                    let text = format!("{}:{} #{error}", address.host, address.port);
                    self.cx.event(Level::Notice, "-reconf-error", text);
                }
            }
            ReplyKind::Identity | ReplyKind::Capabilities | ReplyKind::Other => {}
        }
    }

    fn resolved(&mut self, name: &str, ips: Vec<String>) {
        self.cx.looked_up(name, ips);
        let waiting = std::mem::take(&mut self.waiting);
        let (ready, waiting) = waiting.into_iter().partition(|(wanted, ..)| wanted == name);
        self.waiting = waiting;
        let ready: Vec<(String, RequesterId, Request)> = ready;
        for (_, by, request) in ready {
            self.answer(by, &request);
        }
    }

    /// Emits the step's actions, preceded by a save if one is due.
    fn finish(&mut self, out: &mut Vec<Action>) {
        let is_due = match self.cx.is_unsaved {
            true => self.cx.now >= self.save_again,
            false => self.cx.saves.is_due(self.cx.now),
        };
        let actions = std::mem::take(&mut self.cx.out);
        if std::mem::take(&mut self.cx.must_save) || is_due {
            self.cx.is_unsaved = false;
            self.cx.saves = Saves::begin(self.cx.now, self.cx.epoch, &self.groups);
            out.push(Action::Persist { lines: self.lines() });
            out.extend(actions);
        } else if self.cx.is_unsaved {
            out.extend(actions.into_iter().map(without_save));
        } else {
            out.extend(actions);
        }
    }

    /// Handles the failure of the latest `Persist`, and returns the actions to perform instead of
    /// `rest`. Until a save succeeds, the sentinel sends nothing that a restart would make it
    /// forget.
    #[must_use]
    pub fn not_saved(&mut self, rest: Vec<Action>) -> Vec<Action> {
        self.cx.is_unsaved = true;
        self.save_again = self.cx.now + SAVE_AGAIN;
        for group in self.groups.values_mut() {
            group.abort_unsaved(&mut self.cx);
        }
        let events = std::mem::take(&mut self.cx.out);
        rest.into_iter().chain(events).map(without_save).collect()
    }
}

/// The replacement for an action while the state that it depends on is not saved.
fn without_save(action: Action) -> Action {
    match action {
        // Replies are matched by their order, so some command has to be sent.
        Action::Send { connection, relies_on_save: true, .. } => {
            let command = vec![b"PING".to_vec()];
            Action::Send { connection, command, relies_on_save: false }
        }
        Action::Reply { to, unless_saved: Some(reply), .. } => {
            Action::Reply { to, reply, unless_saved: None }
        }
        action => action,
    }
}
