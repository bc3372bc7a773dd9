//! The state that all groups of a sentinel share: its ID, epoch, clock, links and pending actions.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::address::{Address, Names, is_ip, is_valid_host};
use super::conf::SentinelId;
use super::event::{Event, Level};
use super::exchange::{Action, ConnectionId};
use super::instance::{Instance, InstanceId, Kind};
use super::links::{Channel, LinkId, Links, Owner, ReplyKind};
use super::options::Globals;
use super::saves::Saves;
use super::scripts::Scripts;
use super::timing::Timing;
use crate::base::{Epoch, Millis, Rng};

/// The channel on which sentinels find each other.
pub(super) const HELLO_CHANNEL: &str = "__sentinel__:hello";

/// The highest valid epoch, in messages and in the file. Replies carry epochs as signed integers.
pub(super) const EPOCH_MAX: Epoch = Epoch(3 << 61);

/// Maximum number of concurrent name lookups.
const LOOKUPS_MAX: usize = 64;

/// The properties of the process that runs the sentinel.
#[derive(Clone, Debug)]
pub struct Environment {
    pub port: u16,
    /// `requirepass`, which the other sentinels are assumed to share.
    pub own_password: Option<Vec<u8>>,
    /// Whether a path names an executable program.
    pub is_executable: fn(&str) -> bool,
}

/// A crash requested with SENTINEL SIMULATE-FAILURE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SimulatedCrash {
    AfterElection,
    AfterPromotion,
}

#[derive(Clone, Debug)]
pub(super) struct Context {
    /// The sentinel's monotonic time. It never goes back, whatever the system clock does.
    pub now: Millis,
    pub timing: Timing,
    pub globals: Globals,
    pub environment: Environment,
    pub my_id: SentinelId,
    /// The highest epoch this sentinel has seen.
    pub epoch: Epoch,
    pub rng: Rng,
    pub names: Names,
    lookups: BTreeSet<String>,
    pub links: Links,
    pub scripts: Scripts,
    pub crashes: Vec<SimulatedCrash>,
    /// When the sentinel entered TILT mode, in which it makes no decisions.
    pub tilt_since: Option<Millis>,
    /// How long this process recently stalled. Replies may have waited unread for that long.
    pub stall: Millis,
    /// Whether the state must be saved before the actions of this step are performed.
    pub must_save: bool,
    pub saves: Saves,
    /// The latest save failed, so nothing that depends on it may be sent.
    pub is_unsaved: bool,
    pub out: Vec<Action>,
    last_instance: u64,
}

impl Context {
    pub fn new(environment: Environment, my_id: SentinelId, rng: Rng) -> Context {
        Context {
            now: Millis::ZERO,
            timing: Timing::default(),
            globals: Globals::default(),
            environment,
            my_id,
            epoch: Epoch(0),
            rng,
            names: Names::default(),
            lookups: BTreeSet::new(),
            links: Links::default(),
            scripts: Scripts::default(),
            crashes: Vec::new(),
            tilt_since: None,
            stall: Millis::ZERO,
            must_save: true,
            saves: Saves::default(),
            is_unsaved: false,
            out: Vec::new(),
            last_instance: 0,
        }
    }

    pub fn event(&mut self, level: Level, name: &'static str, text: String) {
        self.out.push(Action::Event(Event { level, name, text }));
    }

    /// The host as it is announced to clients and other sentinels.
    pub fn shown(&self, address: &Address) -> String {
        match self.globals.announce_hostnames {
            true => address.host.clone(),
            false => self.names.ip(&address.host).to_owned(),
        }
    }

    /// Whether a host that a peer has named can be compared with other hosts. An unknown name
    /// starts a lookup, and can be used when the peer names it again.
    pub fn can_use(&mut self, host: &str) -> bool {
        if self.names.needs_lookup(host, self.now) {
            self.look_up(host);
        }
        self.names.knows(host)
    }

    /// Starts a lookup, if `resolve-hostnames` allows it. Returns whether a result will follow.
    pub fn look_up(&mut self, name: &str) -> bool {
        if !self.globals.resolve_hostnames || !is_valid_host(name) || is_ip(name) {
            return false;
        }
        if self.lookups.contains(name) {
            return true;
        }
        if self.lookups.len() >= LOOKUPS_MAX {
            return false;
        }
        self.lookups.insert(name.to_owned());
        self.out.push(Action::Resolve { name: name.to_owned() });
        true
    }

    pub fn looked_up(&mut self, name: &str, ips: Vec<String>) {
        self.lookups.remove(name);
        self.names.resolved(name, ips, self.now);
    }

    pub fn close(&mut self, connections: Vec<ConnectionId>) {
        let close = |connection| Action::Close { connection };
        self.out.extend(connections.into_iter().map(close));
    }

    /// Closes a link's connections; new ones are opened at once.
    pub fn reconnect(&mut self, link: LinkId) {
        let open = self.links.disconnect(link);
        self.close(open);
    }

    /// Closes a link's connections as if they had failed: new ones are opened after a pause.
    pub fn hang_up(&mut self, link: LinkId) {
        let link = self.links.get(link);
        let open = link.commands.iter().chain(&link.messages).map(|open| open.id);
        let open: Vec<ConnectionId> = open.collect();
        for connection in &open {
            self.links.lost(*connection, Some(self.now));
        }
        self.close(open);
    }

    /// Sends a command on a link. Returns false if it cannot be sent now.
    pub fn ask(&mut self, link: LinkId, reply_kind: ReplyKind, command: &[&[u8]]) -> bool {
        self.send(link, reply_kind, command, false)
    }

    /// Like [`Context::ask`], for a command whose contents must have been saved first.
    pub fn say(&mut self, link: LinkId, reply_kind: ReplyKind, command: &[&[u8]]) -> bool {
        self.send(link, reply_kind, command, true)
    }

    fn send(&mut self, link: LinkId, about: ReplyKind, command: &[&[u8]], relies: bool) -> bool {
        let Some(connection) = self.links.ask(link, about, self.now) else { return false };
        let command = command.iter().map(|arg| arg.to_vec()).collect();
        self.out.push(Action::Send { connection, command, relies_on_save: relies });
        true
    }

    /// Sends the initial commands on a new connection: AUTH, CLIENT SETNAME, and SUBSCRIBE or PING.
    pub fn introduce(
        &mut self,
        link: LinkId,
        connection: ConnectionId,
        channel: Channel,
        login: Option<Vec<Vec<u8>>>,
        name_of: impl Fn(&str) -> Vec<u8>,
    ) {
        let suffix = if channel == Channel::Commands { "cmd" } else { "pubsub" };
        let name = format!("sentinel-{}-{suffix}", &self.my_id.to_string()[..8]);
        let mut commands: Vec<Vec<Vec<u8>>> = login.into_iter().collect();
        commands.push(vec![name_of("CLIENT"), b"SETNAME".to_vec(), name.into_bytes()]);
        match channel {
            Channel::Messages => {
                commands.push(vec![name_of("SUBSCRIBE"), HELLO_CHANNEL.as_bytes().to_vec()]);
                let send = |command| Action::Send { connection, command, relies_on_save: false };
                self.out.extend(commands.into_iter().map(send));
            }
            Channel::Commands => {
                for command in &commands {
                    let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
                    self.ask(link, ReplyKind::Other, &args);
                }
                if self.links.get(link).is_to_sentinel() {
                    self.ask(link, ReplyKind::Identity, &[b"SENTINEL", b"myid"]);
                }
                self.ask(link, ReplyKind::Ping, &[&name_of("PING")]);
            }
        }
    }

    /// Creates the instance for a server of a group, with its own link.
    pub fn new_instance(&mut self, kind: Kind, group: &str, address: Address) -> Instance {
        let link = self.links.add(Owner::Node { group: group.to_owned() }, self.now);
        self.new_instance_on(kind, address, link)
    }

    /// Creates one group's instance for another sentinel. All groups share one link to that
    /// sentinel.
    pub fn new_sentinel(&mut self, id: &str, address: Address) -> Instance {
        let link = self.links.share(id, self.now);
        let mut sentinel = self.new_instance_on(Kind::Sentinel, address, link);
        sentinel.run_id = Some(id.to_owned());
        sentinel
    }

    fn new_instance_on(&mut self, kind: Kind, address: Address, link: LinkId) -> Instance {
        self.last_instance += 1;
        Instance::new(InstanceId(self.last_instance), kind, address, link, self.now)
    }

    /// Releases the link of an instance that has been removed.
    pub fn forget(&mut self, instance: &Instance) {
        let closed = self.links.release(instance.link);
        self.close(closed);
    }

    pub fn crash_if_wanted(&mut self, at: SimulatedCrash) {
        if self.crashes.contains(&at) {
            self.out.push(Action::Crash);
        }
    }
}

/// The payload of a pub/sub message on the hello channel.
pub(super) fn hello_of(message: &crate::resp::Value) -> Option<Bytes> {
    let [kind, channel, payload] = message.items()? else { return None };
    let is_hello = kind.text()? == b"message" && channel.text()? == HELLO_CHANNEL.as_bytes();
    is_hello.then(|| Bytes::copy_from_slice(payload.text().unwrap_or_default()))
}
