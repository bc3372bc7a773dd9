//! A sentinel without sockets, clock or disk.
//!
//! # How a shell drives it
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
//! - Actions are performed in order, and a `Persist` is on the disk before the next one starts: no
//!   vote leaves before it is remembered. If it fails, the actions after it go through
//!   [`Machine::not_saved`], which changes what relied on it.
//! - Every `Connect` is answered by one `Connected` or `Closed`, within seconds. A connection that
//!   ended, whoever ended it, may be reported by `Closed` more than once.
//! - Answers on a connection come in the order of what was sent on it.
//! - `now` is one clock for all calls. If it jumps, or nobody called for long, nothing is judged
//!   for a while ("tilt"): what was heard before may no longer be so.
//!
//! # Invariants
//! - One vote for each group and epoch, and no epoch goes back, over restarts as well.
//! - A primary is replaced only by who has most votes of an epoch, or by an operator.
//! - A group's primary changes only for a higher config epoch or an operator's command.
//! - No server is reconfigured on the strength of its address alone.

use std::collections::BTreeMap;

use super::conf::SentinelId;
use super::context::{Context, hello_of};
use super::down::is_well;
use super::event::Level;
use super::exchange::{Action, Asker, ConnectionId, Input, Request};
use super::group::Group;
use super::links::{Channel, LinkId, Owner, Question};
use crate::base::{Epoch, Millis};
use crate::resp::Value;

/// The clock is looked at 10 to 19 times a second, at random, so that sentinels do not act in step.
const TICKS_PER_SECOND: (u64, u64) = (10, 10);

/// One tick handles every busy group, and about this many of the others in turn. Each group is
/// handled at least once in `STRIDE_MAX` ticks.
const GROUPS_PER_TICK: usize = 200;
const STRIDE_MAX: usize = 5;
/// A longer gap between two ticks is a stall of this process.
const STALL_MIN: Millis = Millis(300);
/// When a tick overruns its period by this much, inputs get as much time before the next one.
const OVERRUN_MIN: Millis = Millis(20);

/// How often a save that failed is tried again.
const SAVE_AGAIN: Millis = Millis::from_secs(1);

/// What INFO of a sentinel says that promotes nobody whom the members of a group do not let lead.
pub(super) const MANNERS: &str = "sentinel_asks_members:1";

/// See the head of this file.
#[derive(Clone, Debug)]
pub struct Machine {
    pub(super) cx: Context,
    pub(super) groups: BTreeMap<String, Group>,
    /// What the clock said last.
    clock: Millis,
    went_back: bool,
    last_tick: Millis,
    next_tick: Millis,
    ticks: usize,
    /// The previous step was a tick.
    has_ticked: bool,
    /// Until when the latest stall is allowed for.
    stall_until: Millis,
    /// When a failed save is tried again.
    save_again: Millis,
    /// Requests that wait for what a name means.
    pub(super) waiting: Vec<(String, Asker, Request)>,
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

    /// Takes one input and appends what is to be done about it.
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
            Input::Asked { by, request } => self.asked(by, request),
            Input::ScriptStarted { job, pid } => {
                let told = self.cx.scripts.started(job, pid);
                self.tell_of_scripts(told.into_iter().collect());
            }
            Input::ScriptEnded { job, end } => {
                let (now, timing) = (self.cx.now, self.cx.timing.clone());
                let told = self.cx.scripts.ended(job, end, now, &timing);
                self.tell_of_scripts(told);
            }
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
        // Ticks that follow each other without a gap would starve the replies that they wait for.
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
        let (now, timing) = (self.cx.now, self.cx.timing.clone());
        let told = self.cx.scripts.tick(now, &timing, &mut self.cx.out);
        self.tell_of_scripts(told);
    }

    /// Notices that this process slept, or that the clock was set.
    fn watch_clock(&mut self) {
        let now = self.cx.now;
        let gap = now.since(std::mem::replace(&mut self.last_tick, now));
        let slept = gap > self.cx.timing.tilt_trigger;
        if gap > STALL_MIN && !slept {
            (self.cx.stall, self.stall_until) = (gap.max(self.cx.stall), now + gap);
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

    fn tell_of_scripts(&mut self, told: Vec<super::scripts::Told>) {
        told.into_iter().for_each(|(level, name, text)| self.cx.event(level, name, text));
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
            (place.is_open, place.heard) = (true, now);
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
                self.cx.ask(id, Question::Manners, &[b"INFO", b"sentinel"]);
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

    /// The credentials set for that, or else this sentinel's own password.
    fn login_to_sentinels(&self) -> Option<Vec<Vec<u8>>> {
        let globals = &self.cx.globals;
        let own = self.cx.environment.own_password.as_deref().unwrap_or_default();
        let (user, password) = match globals.sentinel_pass.is_empty() {
            false => (&*globals.sentinel_user, &*globals.sentinel_pass),
            true => (&[][..], own),
        };
        super::cadence::login(b"AUTH".to_vec(), user, password)
    }

    fn received(&mut self, connection: ConnectionId, reply: &Value) {
        let Some((id, channel)) = self.cx.links.find(connection) else { return };
        let now = self.cx.now;
        let link = self.cx.links.get_mut(id);
        match channel {
            Channel::Messages => {
                if let Some(messages) = &mut link.messages {
                    messages.heard = now;
                }
                if let Some(hello) = hello_of(reply) {
                    self.hear_on(id, &hello);
                }
            }
            Channel::Commands => {
                let question = link.commands.as_mut().and_then(|commands| commands.answered(now));
                if let Some(question) = question {
                    self.answered(id, &question, reply);
                }
            }
        }
    }

    fn ponged(&mut self, id: LinkId, reply: &Value) {
        let cx = &mut self.cx;
        let link = cx.links.get_mut(id);
        link.ponged(cx.now, is_well(reply));
        link.is_accepted = !reply.error().is_some_and(|text| text.starts_with(b"NOAUTH"));
        cx.names.connected(&link.host, &link.peer_ip, cx.now);
        if !link.is_accepted {
            cx.hang_up(id); // only a new connection logs in again
        }
    }

    /// Drops a connection that has reached another sentinel than the intended one, whose votes
    /// would otherwise count twice.
    fn identified(&mut self, link: LinkId, reply: &Value) {
        let found = reply.text().and_then(|text| SentinelId::from_text(text).ok());
        if let (Some(found), Owner::Sentinel { id }) = (found, &self.cx.links.get(link).owner)
            && !found.to_string().eq_ignore_ascii_case(id)
        {
            self.cx.hang_up(link);
        }
    }

    fn answered(&mut self, link: LinkId, question: &Question, reply: &Value) {
        match question {
            Question::Ping => self.ponged(link, reply),
            Question::Identity => self.identified(link, reply),
            // In a mass failure, a ping waits behind one such question for each group.
            Question::Opinion { .. } if reply.items().is_some() => {
                let link = self.cx.links.get_mut(link);
                link.ponged(self.cx.now, true);
            }
            _ => {}
        }
        if *question == Question::Manners
            && let Value::Bulk(text) | Value::Verbatim { text, .. } = reply
        {
            let asks = text.windows(MANNERS.len()).any(|words| words == MANNERS.as_bytes());
            self.cx.links.get_mut(link).asks_members = Some(asks);
        }
        let group = match (question, &self.cx.links.get(link).owner) {
            (Question::Opinion { group, .. }, _) | (_, Owner::Node { group }) => group,
            (_, Owner::Sentinel { .. }) => return,
        };
        let Some(group) = self.groups.get_mut(group) else { return };
        let Some(member) = group.members.values().find(|member| member.link == link) else {
            return;
        };
        let id = member.id;
        match question {
            Question::Ping => group.ponged(&mut self.cx, id, reply),
            Question::Info => {
                if let Value::Bulk(text) | Value::Verbatim { text, .. } = reply {
                    group.informed(&mut self.cx, id, text);
                }
            }
            Question::Opinion { primary, election, .. } => {
                group.get_mut(id).opinion.pending_on = None;
                if *primary == group.primary {
                    group.heard_opinion(&mut self.cx, id, *election, reply);
                }
            }
            Question::Errand => group.heard_member(&mut self.cx, id, reply),
            Question::Identity | Question::Manners | Question::Other => {}
        }
    }

    fn resolved(&mut self, name: &str, ips: Vec<String>) {
        self.cx.looked_up(name, ips);
        let waiting = std::mem::take(&mut self.waiting);
        let (ready, waiting) = waiting.into_iter().partition(|(wanted, ..)| wanted == name);
        self.waiting = waiting;
        let ready: Vec<(String, Asker, Request)> = ready;
        for (_, by, request) in ready {
            self.answer(by, &request);
        }
    }

    /// Saves what changed, before anybody hears of it.
    fn finish(&mut self, out: &mut Vec<Action>) {
        let is_due = match self.cx.is_unsaved {
            true => self.cx.now >= self.save_again,
            false => self.cx.saves.is_due(self.cx.now),
        };
        let actions = std::mem::take(&mut self.cx.out);
        if std::mem::take(&mut self.cx.must_save) || is_due {
            self.cx.is_unsaved = false;
            self.begin_save();
            out.push(Action::Persist { lines: self.lines() });
            out.extend(actions);
        } else if self.cx.is_unsaved {
            out.extend(actions.into_iter().map(without_save));
        } else {
            out.extend(actions);
        }
    }

    /// The latest `Persist` failed: returns what is to be done of the actions after it. Until a
    /// save succeeds, nothing is said that a restart could forget.
    #[must_use]
    pub fn not_saved(&mut self, rest: Vec<Action>) -> Vec<Action> {
        self.cx.is_unsaved = true;
        self.save_again = self.cx.now + SAVE_AGAIN;
        rest.into_iter().map(without_save).collect()
    }
}

/// What is done instead of an action while the disk does not have what it relies on.
fn without_save(action: Action) -> Action {
    match action {
        // Answers are told apart by their order, so something has to be asked.
        Action::Send { connection, relies_on_save: true, .. } => {
            let command = vec![b"PING".to_vec()];
            Action::Send { connection, command, relies_on_save: false }
        }
        Action::Answer { to, unless_saved: Some(reply), .. } => {
            Action::Answer { to, reply, unless_saved: None }
        }
        action => action,
    }
}
