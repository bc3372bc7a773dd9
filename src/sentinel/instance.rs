//! One process that a group knows: its primary, a replica or another sentinel.

use bytes::Bytes;

use super::address::Address;
use super::agreement::View;
use super::exchange::ConnectionId;
use super::info::{Dataset, Role};
use super::links::LinkId;
use super::words::Member;
use crate::base::{Epoch, Millis};

/// How the latest INFO is kept for SENTINEL INFO-CACHE.
const INFO_KEPT_MAX: usize = 64 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InstanceId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Primary,
    Replica,
    Sentinel,
}

impl Kind {
    /// As events and flags call it.
    pub fn text(self) -> &'static str {
        match self {
            Kind::Primary => "master",
            Kind::Replica => "slave",
            Kind::Sentinel => "sentinel",
        }
    }

    /// The role that is expected of a server.
    pub fn role(self) -> Option<Role> {
        match self {
            Kind::Primary => Some(Role::Primary),
            Kind::Replica => Some(Role::Replica),
            Kind::Sentinel => None,
        }
    }
}

/// How far a replica is with following the new primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Move {
    #[default]
    None,
    /// It was told to, then.
    Told(Millis),
    /// It says that it does, and is not in step yet.
    Begun,
    Done,
}

/// What a server last said about itself.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub at: Option<Millis>,
    /// The connection on which the report arrived.
    pub connection: Option<ConnectionId>,
    pub dataset: Dataset,
    pub text: Bytes,
    pub role: Role,
    /// Since when it says so.
    pub role_since: Millis,
    /// Whom a replica follows, and since when that is so.
    pub primary: Option<Address>,
    pub primary_since: Millis,
    pub is_in_step: bool,
    pub link_down_for: Millis,
    pub priority: u32,
    pub offset: u64,
    pub is_announced: bool,
    pub promises: bool,
}

impl Report {
    pub fn new(role: Role, now: Millis) -> Report {
        Report {
            at: None,
            connection: None,
            dataset: Dataset::default(),
            text: Bytes::new(),
            role,
            role_since: now,
            primary: None,
            primary_since: now,
            is_in_step: false,
            link_down_for: Millis::ZERO,
            priority: 100,
            offset: 0,
            is_announced: true,
            promises: false,
        }
    }

    /// Keeps the text, its beginning if it is long.
    pub fn keep(&mut self, text: &Bytes) {
        self.text = Bytes::copy_from_slice(&text[..text.len().min(INFO_KEPT_MAX)]);
    }
}

/// What another sentinel last said about the group's primary.
#[derive(Clone, Debug, Default)]
pub(super) struct Opinion {
    pub at: Option<Millis>,
    pub is_down: bool,
    /// Whom it voted for, and when.
    pub leader: Option<String>,
    pub leader_epoch: Epoch,
    /// The latest epoch for which it has answered this sentinel's vote request.
    pub answered_election: Epoch,
    /// The connection on which a question is pending.
    pub pending_on: Option<ConnectionId>,
}

#[derive(Clone, Debug)]
pub(super) struct Instance {
    pub id: InstanceId,
    pub kind: Kind,
    pub address: Address,
    pub run_id: Option<String>,
    pub link: LinkId,
    /// This sentinel holds it for down.
    pub down_since: Option<Millis>,
    /// When it last went down, be it back or not.
    pub went_down: Option<Millis>,
    /// When it was last told who this sentinel is.
    pub greeted: Option<Millis>,
    /// A script that keeps it busy was told to end, once in this time of being down.
    pub script_killed: bool,
    /// It came back as another process, then: what it had may be gone.
    pub rebooted: Option<Millis>,
    /// This sentinel has put another primary in its place.
    pub is_replaced: bool,
    pub moving: Move,
    pub report: Report,
    pub opinion: Opinion,
    /// Of a server that may promise something, and when it was last looked after.
    pub member: Option<Member>,
    pub visited: Option<Millis>,
    /// The latest hello of a sentinel.
    pub heard: Millis,
    /// The configuration in that hello.
    pub view: Option<View>,
    /// Sentinels have announced this process as a server of another group.
    pub is_claimed: bool,
    /// The entry is from a configuration that did not know the current primary.
    pub is_unproven: bool,
    /// A refusal to reconfigure this server has been logged.
    pub is_refusal_logged: bool,
}

impl Instance {
    pub fn new(
        id: InstanceId,
        kind: Kind,
        address: Address,
        link: LinkId,
        now: Millis,
    ) -> Instance {
        Instance {
            id,
            kind,
            address,
            run_id: None,
            link,
            down_since: None,
            went_down: None,
            greeted: None,
            script_killed: false,
            rebooted: None,
            is_replaced: false,
            moving: Move::None,
            report: Report::new(kind.role().unwrap_or(Role::Primary), now),
            opinion: Opinion::default(),
            member: None,
            visited: None,
            heard: now,
            view: None,
            is_claimed: false,
            is_unproven: false,
            is_refusal_logged: false,
        }
    }

    pub fn is_down(&self) -> bool {
        self.down_since.is_some()
    }

    /// Plays another part in its group from now on.
    pub fn becomes(&mut self, kind: Kind, now: Millis) {
        self.kind = kind;
        self.moving = Move::None;
        self.rebooted = None;
        self.down_since = None;
        self.script_killed = false;
        self.is_refusal_logged = false;
        self.is_unproven &= kind == Kind::Replica;
        let role = kind.role().expect("a server's");
        if std::mem::replace(&mut self.report.role, role) != role {
            self.report.connection = None; // the role is assumed until the next INFO
        }
        self.report.role_since = now;
        self.report.primary_since = now;
        self.report.link_down_for = Millis::ZERO;
    }
}
