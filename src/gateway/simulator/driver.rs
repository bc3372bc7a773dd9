//! The model of the router's driver: a gateway's worker, and its connections.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Wake, Waker};

use bytes::{Buf, BytesMut};

use super::client::{Client, LARGE};
use super::cluster::{Health, NODES};
use super::wire::{SharedWire, Wire, portion, tick_of};
use super::world::{Environment, Flaw};
use crate::acl::User;
use crate::base::Millis;
use crate::cluster::ClusterView;
use crate::commands::Table;
use crate::commands::scripting::stepwise::RunningScripts;
use crate::gateway::router::HELD_MAX;
use crate::gateway::trunk::{End, LinkId, silence};
use crate::gateway::{
    self, Closure, Context, HOME, Layout, LinkFailure, Next, Outages, RoundPool, Router,
};
use crate::resp::{BufferPool, Proto};
use crate::state::clients::client::Origin;
use crate::state::{self, ClientShared, Server};

/// The most bytes that the router gets from a link at once.
const READ_MAX: usize = 8 * 1024;
/// Without retries, each link adds at most a read and a reply to [`HELD_MAX`].
const HELD_BOUND: usize = HELD_MAX + NODES * (READ_MAX + LARGE);

pub struct Gateway {
    node: usize,
    server: Arc<Server>,
    layout: Rc<Layout>,
    /// The version of the cluster that `layout` shows.
    version: u64,
    outages: Rc<RefCell<Outages>>,
    pub scripts: RunningScripts,
    trunks: BTreeMap<usize, SharedWire>,
    /// When the worker next watches its trunks for silence.
    watch_at: Millis,
}

impl Gateway {
    pub fn new(
        node: usize,
        server: Arc<Server>,
        template: &ClusterView,
        env: &Environment,
    ) -> Self {
        let layout = Rc::new(Layout::new(Arc::new(env.cluster.view(template, node)), None));
        let outages = Rc::default();
        let trunks = BTreeMap::new();
        Gateway {
            node,
            server,
            layout,
            version: env.cluster.version,
            outages,
            scripts: RunningScripts::default(),
            trunks,
            watch_at: env.now,
        }
    }

    /// The number of retries of all connections.
    pub fn retries(&self) -> u64 {
        self.server.stats.gateway.retries.load(Ordering::Relaxed)
    }

    /// Does the periodic work. With `template`, the gateway gets the latest view first.
    pub fn tick(&mut self, template: Option<&ClusterView>, env: &Environment) {
        if let Some(template) = template.filter(|_| self.version != env.cluster.version) {
            let view = Arc::new(env.cluster.view(template, self.node));
            // A real slot does not leave and return between two views.
            let mut layout = Layout::new(view, None);
            layout.slots_version = env.cluster.moves;
            self.layout = Rc::new(layout);
            self.version = env.cluster.version;
        }
        if env.flaw == Some(Flaw::OutagesAreForgotten) {
            self.outages.take();
        }
        self.outages.borrow_mut().follow(&self.layout, &env.settings, env.now);
        let watches = env.settings.contains_outages() && env.now >= self.watch_at;
        if watches {
            self.watch_at = env.now + Millis(silence::TICK.as_millis() as u64);
        }
        for wire in env.wires.iter().filter(|it| it.borrow().from == self.node) {
            let wire = &mut *wire.borrow_mut();
            let node = &env.cluster.nodes[wire.node];
            if self.layout.reachable(node.id).is_none() {
                wire.cut();
            } else if watches && !wire.is_home && !wire.gateway_end.is_lost() {
                let has_answered = node.answers_on_bus() && env.flaw != Some(Flaw::BusIsIgnored);
                wire.gateway_end
                    .watch(env.settings.outage_timeout().to_duration(), || has_answered);
                if !env.is_disturbed {
                    wire.gateway_end.probe(); // the heartbeat
                }
            }
        }
    }

    /// Opens a link. `None` means that the node does not answer.
    fn open(
        &mut self,
        node: usize,
        login: &str,
        env: &mut Environment,
    ) -> Result<Option<OpenLink>, LinkFailure> {
        let trunk = self.trunks.get(&node).filter(|it| it.borrow().gateway_end.takes_links());
        let wire = match (trunk, env.cluster.nodes[node].health) {
            (Some(trunk), _) if node != self.node => Rc::clone(trunk),
            (_, Health::Hung) => return Ok(None),
            (_, Health::Dead) => return Err(LinkFailure::Unreachable("refused".to_owned())),
            _ => {
                env.trunks_opened += 1;
                let name = env.trunks_opened;
                let wire = Rc::new(RefCell::new(Wire::new(self.node, node, name, env.now)));
                env.wires.push(Rc::clone(&wire));
                self.trunks.insert(node, Rc::clone(&wire));
                wire
            }
        };
        let id = wire.borrow_mut().gateway_end.open(login.as_bytes());
        let [unread, unsent] = [(); 2].map(|()| BytesMut::new());
        Ok(Some(OpenLink { wire, id, unread, unsent, is_awaited: false }))
    }
}

struct OpenLink {
    wire: SharedWire,
    id: LinkId,
    unread: BytesMut,
    unsent: BytesMut,
    is_awaited: bool,
}

impl OpenLink {
    fn loss(&self) -> LinkFailure {
        LinkFailure::Lost { trunk: self.wire.borrow().gateway_end.name }
    }
}

impl Drop for OpenLink {
    fn drop(&mut self) {
        self.wire.borrow_mut().gateway_end.close(self.id, true);
    }
}

#[derive(Default)]
enum Transport {
    #[default]
    None,
    /// The link fails at this time unless its node answers.
    Opening(Millis),
    Open(OpenLink),
}

impl gateway::Transport for Transport {
    fn loss(&self) -> Option<LinkFailure> {
        if let Transport::Open(link) = self { Some(link.loss()) } else { None }
    }

    fn probe(&self, now: Millis) -> Option<Millis> {
        let Transport::Open(link) = self else { return None };
        link.wire.borrow_mut().gateway_end.ask(link.id, tick_of(now), now.0).map(Millis)
    }
}

#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Whether the visit of a link has made progress, or else the link's failure.
type Visited = Result<bool, LinkFailure>;

/// The result of a connection's turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    Idle,
    Progressed,
    Closed,
}

/// A planned end of a gateway's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Exit,
    StepAside,
}

pub struct Connection {
    pub client: Client,
    /// The index of its gateway.
    pub gateway: usize,
    /// The client does not read, so the connection gets no turns.
    pub is_stalled: bool,
    pub has_left: bool,
    /// Its gateway exits or steps aside, which the next turn tells the router.
    pub stop: Option<Stop>,
    /// The router has declined to read a link.
    pub was_throttled: bool,
    pub was_silent: bool,
    /// The router has had a reason to close the connection although outages are contained.
    pub has_excuse: bool,
    home: state::Client,
    router: Router<Transport>,
    rounds: RoundPool,
    /// Something has happened for which a real driver would advance the router.
    has_event: bool,
    /// Set by the links' waker, and for a link that is left unread.
    woken: Arc<Flag>,
    /// The gateway's number of retries when the router was last idle.
    retries_before: u64,
}

impl Connection {
    pub fn new(client: Client, index: usize, gateway: &Gateway) -> Connection {
        let shared = Arc::new(ClientShared::new(1, Origin::here(), Millis(1)));
        let home = state::Client::new(shared, true);
        Connection {
            client,
            gateway: index,
            is_stalled: false,
            has_left: false,
            stop: None,
            was_throttled: false,
            was_silent: false,
            has_excuse: false,
            router: Router::new(Rc::clone(&gateway.layout), Rc::clone(&gateway.outages), &home),
            home,
            rounds: RoundPool::default(),
            has_event: false,
            woken: Arc::default(),
            retries_before: 0,
        }
    }

    pub fn is_done(&self) -> bool {
        self.client.is_done() && !self.router.is_busy()
    }

    /// Whether the router restores the client's subscriptions.
    pub fn is_shared(&self) -> bool {
        self.router.restores_subscriptions()
    }

    pub fn is_blocked(&self) -> bool {
        self.router.is_blocked()
    }

    pub fn is_cancelling(&self) -> bool {
        self.router.is_cancelling()
    }

    pub fn has_steps(&self) -> bool {
        self.router.has_steps()
    }

    pub fn turn(&mut self, gateway: &mut Gateway, env: &mut Environment) -> Turn {
        if !self.router.is_busy() {
            self.retries_before = gateway.retries();
        }
        self.router.set_portion(match env.portion_max {
            Some(max) => 1 + env.rng.index(max),
            None if env.rng.chance(0.1) => 1,
            None => usize::MAX,
        });
        let pipeline = self.client.send(&mut env.rng, &mut env.checker);
        let len = portion(self.client.unsent.len(), &mut env.rng);
        self.router.parser.feed(self.client.unsent.drain(..len).as_slice());
        let whole = pipeline.filter(|_| self.client.unsent.is_empty());
        env.checker.pipelines.extend(whole.map(|numbers| (self.client.id, numbers)));
        if !Rc::ptr_eq(&gateway.layout, self.router.layout()) {
            let layout = Rc::clone(&gateway.layout);
            self.with_router(gateway, env, |router, cx| router.adopt(layout, cx));
            self.has_event = true;
        }
        if env.checker.steps.stopped.contains(&self.client.id) && !self.router.is_closing() {
            self.router.stop();
            self.has_excuse = true;
            self.has_event = true;
        }
        if let Some(stop) = self.stop {
            match stop {
                Stop::Exit if env.flaw == Some(Flaw::StopsEndRounds) => self.router.close_now(),
                Stop::Exit => self.router.stop(),
                Stop::StepAside => self.router.step_aside(),
            }
            self.has_event = true;
        }
        if env.flaw == Some(Flaw::ReplyModesAreForgotten) {
            self.router.forget_reply_mode();
        }
        let mut has_progressed = len > 0;
        if self.router.measured().is_some() && (!env.is_disturbed || env.rng.chance(0.5)) {
            self.router.repeat();
            self.has_event = true;
        }
        let all = (HOME..self.router.links.len()).rev();
        let is_woken = self.woken.0.swap(false, Ordering::Relaxed);
        let has_read = self.each_link(all, gateway, env, Connection::read);
        assert!(is_woken || !has_read, "client {} had input without an event", self.client.id);
        has_progressed |= has_read;
        self.has_event |= has_progressed || is_woken;
        if env.flaw == Some(Flaw::GapsAreForgotten) {
            self.router.forget_gap();
        }
        self.advance(gateway, env);
        let changed = self.router.links.take_changed();
        has_progressed |= self.each_link(changed, gateway, env, Connection::write);
        self.check_unchanged_links();
        has_progressed |= !self.router.out.is_empty();
        self.router.out.drain(|bytes| {
            let is_hidden = env.flaw == Some(Flaw::PartialFailuresAreHidden)
                && bytes.starts_with(b"-NOACK Only a part")
                && self.client.awaits_steps();
            self.client
                .receive(if is_hidden { b"-LOADING now\r\n" } else { bytes }, &mut env.checker);
        });
        let held = self.router.held_bytes();
        // A router that streams holds no whole reply: only the last read of each link.
        let bound = env.portion_max.map_or(HELD_BOUND, |max| 2 * max + NODES * READ_MAX);
        let is_bounded = held <= bound || gateway.retries() != self.retries_before;
        assert!(is_bounded, "the router holds too much: {held} bytes");
        has_progressed |= self.router.measured().is_some();
        let holds = &mut env.checker.holds;
        if self.has_left && holds.waiting.contains(&self.client.id) {
            holds.tally.departed += usize::from(holds.departed.insert(self.client.id));
        }
        match self.router.next(self.has_left && env.flaw != Some(Flaw::HangUpsAreIgnored)) {
            Next::Finish
                if self.client.is_dedicated && env.flaw == Some(Flaw::ClosingIsIgnored) => {}
            Next::Finish | Next::Close => return Turn::Closed,
            Next::Cancel if env.flaw == Some(Flaw::StopsDoNotWait) => return Turn::Closed,
            Next::Cancel => self.abandon_links(),
            Next::Continue | Next::Idle => {}
        }
        if has_progressed { Turn::Progressed } else { Turn::Idle }
    }

    fn advance(&mut self, gateway: &Gateway, env: &mut Environment) {
        if let Some(identity) = env.identities.remove(&self.client.id) {
            self.home.set_proto(if identity.is_resp3 { Proto::Resp3 } else { Proto::Resp2 });
            if identity.user > 0 && env.flaw != Some(Flaw::LinksKeepTheirUser) {
                let mut user = User::clone(gateway.server.acl.users().default_user());
                user.id = identity.user as u64;
                self.home.become_user(Arc::new(user));
            }
        }
        let deadline = self.router.deadline().filter(|_| env.flaw != Some(Flaw::TimersAreIgnored));
        let has_event =
            std::mem::take(&mut self.has_event) | deadline.is_some_and(|it| it <= env.now);
        let before = self.visible_state();
        self.with_router(gateway, env, |router, cx| while router.advance(cx) {});
        assert!(
            has_event || self.visible_state() == before,
            "client {} had work without an event",
            self.client.id
        );
    }

    fn visible_state(&self) -> impl PartialEq + use<> {
        let requests: Vec<_> = self.router.links.iter().map(|link| link.out.len()).collect();
        (requests, self.router.out.len(), self.router.next(false))
    }

    /// Checks that the driver has had to visit no link besides the changed ones.
    fn check_unchanged_links(&mut self) {
        let changed: Vec<_> = self.router.links.take_changed().collect();
        for (at, link) in self.router.links.iter().enumerate().filter(|it| !changed.contains(&it.0))
        {
            let is_current = match &link.transport {
                Transport::Open(open) => open.is_awaited == self.router.awaits_prompt_reply(at),
                Transport::None | Transport::Opening(_) => at == HOME,
            };
            assert!(is_current && link.out.is_empty(), "link {at} had work without an event");
        }
        changed.into_iter().for_each(|at| self.router.links.keep_changed(at));
    }

    fn with_router(
        &mut self,
        gateway: &Gateway,
        env: &mut Environment,
        step: impl FnOnce(&mut Router<Transport>, &mut Context<'_>),
    ) {
        let was_open = !self.router.is_closing();
        let is_exposed = self.router.is_blocked() || self.router.streaming_link().is_some();
        let cx = &mut Context {
            server: &gateway.server,
            settings: &env.settings,
            table: Table::get(),
            client: &mut self.home,
            pass_home: &mut |_, _, _| false,
            read_unix_clock: Default::default,
            buffers: &mut BufferPool::default(),
            rounds: &mut self.rounds,
            scripts: &gateway.scripts,
            rng: &mut env.rng,
            now: env.now,
        };
        step(&mut self.router, cx);
        let is_exposed = is_exposed || (self.client.subscriber.is_some() && !self.is_shared());
        self.has_excuse |= is_exposed && was_open && self.router.is_closing();
        // The report of a gap fails no request that is in progress.
        self.has_excuse |=
            self.router.closure() == Some(Closure::MissedMessages) && !self.router.is_busy();
    }

    /// Visits some links, and reports their failures. Returns whether a visit has made progress.
    fn each_link(
        &mut self,
        indexes: impl Iterator<Item = usize>,
        gateway: &mut Gateway,
        env: &mut Environment,
        visit: impl Fn(&mut Self, usize, &mut Gateway, &mut Environment) -> Visited,
    ) -> bool {
        let mut has_progressed = false;
        for at in indexes {
            has_progressed |= visit(self, at, gateway, env).unwrap_or_else(|failure| {
                let failure = match (failure, env.flaw) {
                    (LinkFailure::Lost { .. }, Some(Flaw::LostRequestsAreRetried)) => {
                        LinkFailure::Unreachable("lost".to_owned())
                    }
                    (failure, _) => failure,
                };
                self.with_router(gateway, env, |router, cx| router.fail(at, &failure, cx));
                self.has_event = true;
                if env.flaw == Some(Flaw::RestorationsAreConfirmed) {
                    self.router.out.raw(b">1\r\n$9\r\nsubscribe\r\n");
                }
                true
            });
        }
        has_progressed
    }

    fn read(
        &mut self,
        at: usize,
        gateway: &mut Gateway,
        env: &mut Environment,
    ) -> Result<bool, LinkFailure> {
        let waker = Waker::from(Arc::clone(&self.woken));
        if self.follow_silence(at, gateway, env) {
            waker.wake();
            return Ok(true);
        }
        if !self.router.wants(at) && env.flaw != Some(Flaw::AllLinksAreRead) {
            self.was_throttled = true;
            waker.wake();
            return Ok(false);
        }
        // The memory account has no room for a merged reply.
        if self.router.held_bytes() > 0 && env.rng.chance(0.1) {
            self.has_event |= self.router.measure();
        }
        // The client's socket is full in this turn.
        if env.is_disturbed && self.router.would_hold(at) && env.rng.chance(0.3) {
            self.router.leave_unread(at, env.now);
            waker.wake();
            return Ok(false);
        }
        let transport = &mut self.router.links.unmarked(at).transport;
        let Transport::Open(link) = transport else { return Ok(false) };
        if link.unread.is_empty() {
            let read = link.wire.borrow_mut().gateway_end.read(link.id, &waker);
            match read {
                Poll::Pending => return Ok(false),
                Poll::Ready(Ok(bytes)) => link.unread.extend_from_slice(&bytes),
                Poll::Ready(Err(End::Closed)) if at == HOME => return Err(LinkFailure::Ended),
                Poll::Ready(Err(End::Closed)) => return Err(LinkFailure::Closed),
                Poll::Ready(Err(End::Lost)) => return Err(link.loss()),
                Poll::Ready(Err(End::Refused(_))) => {
                    return Err(LinkFailure::Unreachable("outdated".to_owned()));
                }
            }
        }
        let bytes = link.unread.split_to(link.unread.len().min(READ_MAX));
        // Unlike a real driver, the model takes only a part of what has arrived.
        waker.wake();
        if env.flaw == Some(Flaw::StepRepliesAreRelayed) && self.has_steps() && bytes == ":1\r\n" {
            self.router.out.raw(&bytes);
        }
        self.router.receive(at, &bytes, env.now).expect("the node's frames are valid");
        Ok(true)
    }

    /// Returns whether the link's node has become silent, or has answered again.
    fn follow_silence(&mut self, at: usize, gateway: &Gateway, env: &mut Environment) -> bool {
        let link = &self.router.links[at];
        let Transport::Open(open) = &link.transport else { return false };
        let is_silent = open.wire.borrow().gateway_end.is_silent()
            && open.wire.borrow_mut().gateway_end.unread(open.id) + open.unread.len() == 0
            && env.flaw != Some(Flaw::SilenceIsIgnored);
        let has_changed = is_silent != link.is_silent();
        if has_changed {
            self.was_silent = true;
            self.with_router(gateway, env, |router, cx| router.set_silent(at, is_silent, cx));
        }
        has_changed
    }

    fn write(
        &mut self,
        at: usize,
        gateway: &mut Gateway,
        env: &mut Environment,
    ) -> Result<bool, LinkFailure> {
        let written = self.write_link(at, gateway, env);
        if !matches!(&self.router.links[at].transport, Transport::Open(it) if it.unsent.is_empty())
        {
            self.router.links.keep_changed(at);
        }
        written
    }

    fn write_link(
        &mut self,
        at: usize,
        gateway: &mut Gateway,
        env: &mut Environment,
    ) -> Result<bool, LinkFailure> {
        let waker = Waker::from(Arc::clone(&self.woken));
        let is_awaited = self.router.awaits_prompt_reply(at);
        let link = self.router.links.unmarked(at);
        if let Transport::None = link.transport {
            let left = gateway.outages.borrow().time_left(Some(link.node), &env.settings, env.now);
            link.transport = Transport::Opening(env.now + left);
        }
        if let Transport::Opening(deadline) = link.transport {
            let user = self.home.user.as_ref().map_or(0, |user| user.id);
            let login = format!("{} {user}", self.client.id);
            match gateway.open(env.cluster.index_of(link.node), &login, env)? {
                Some(open) => {
                    link.transport = Transport::Open(open);
                    waker.wake_by_ref();
                }
                None if env.now < deadline => {}
                None => return Err(LinkFailure::Unreachable("timed out".to_owned())),
            }
        }
        let Transport::Open(open) = &mut link.transport else { return Ok(false) };
        open.wire.borrow_mut().gateway_end.set_awaited(open.id, is_awaited);
        open.is_awaited = is_awaited;
        link.out.drain(|bytes| open.unsent.extend_from_slice(bytes));
        if open.unsent.is_empty() {
            return Ok(false);
        }
        let slices = [IoSlice::new(&open.unsent)];
        let written = open.wire.borrow_mut().gateway_end.write(open.id, &slices, &waker);
        // The next read reports the end of the link.
        let Poll::Ready(Ok(len)) = written else { return Ok(false) };
        open.unsent.advance(len);
        Ok(true)
    }

    fn abandon_links(&self) {
        for link in self.router.links.iter().filter(|link| link.has_parts()) {
            if let Transport::Open(open) = &link.transport {
                open.wire.borrow_mut().gateway_end.abandon(open.id);
            }
        }
    }
}
