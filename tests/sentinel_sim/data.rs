//! The dataset of a simulated server with the durability guarantee: a replication log that replicas
//! acknowledge, and the shard member that decides which log prevails.

use std::collections::{BTreeMap, VecDeque};

use redpoll::base::{Millis, NodeId, Rng};
use redpoll::resp::Value;
use redpoll::shard::{
    Action, Environment, HardState, Input, LeaderEligibility, Member, MembershipEntry,
    SentinelRequest, Sentinels, ShardMessage, Term,
};

use crate::server::Place;

/// `min-replicas-to-ack`.
const WANTED: usize = 1;

#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    Write(u64),
    Record(MembershipEntry),
    /// An entry that a primary appends without a client's write.
    Ping(u64),
}

/// A replication link: the primary, its incarnation, and the term that it named in the handshake.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub primary: Place,
    pub incarnation: u64,
    pub term: Option<Term>,
}

#[derive(Clone, Debug)]
pub struct Data {
    pub me: NodeId,
    pub member: Member,
    /// The member's hard state as saved on disk.
    hard_state: HardState,
    sentinels: Sentinels,
    outbox: BTreeMap<NodeId, ShardMessage>,
    pub log: Vec<Entry>,
    pub link: Option<Link>,
    /// Writes that are not acknowledged yet, and the log offset of each.
    pub waiting: BTreeMap<u64, usize>,
    /// The latest term in which this server was checked as a primary.
    pub seen_in: Option<Term>,
}

impl Data {
    pub fn new(rng: &mut Rng) -> Data {
        let me = NodeId::random(rng);
        Data {
            me,
            member: Member::open(me, HardState::default(), rng.fork()),
            hard_state: HardState::default(),
            sentinels: Sentinels::default(),
            outbox: BTreeMap::new(),
            log: Vec::new(),
            link: None,
            waiting: BTreeMap::new(),
            seen_in: None,
        }
    }

    /// Restarts the server with its saved hard state, and with its whole log or an older prefix.
    pub fn reopen(&mut self, rng: &mut Rng) {
        let kept = if rng.chance(0.3) { self.log.len() } else { rng.index(self.log.len() + 1) };
        let mut data = Data::new(rng);
        self.log.truncate(kept);
        data.log = std::mem::take(&mut self.log);
        (data.me, data.hard_state) = (self.me, self.hard_state.clone());
        data.member = Member::open(self.me, self.hard_state.clone(), rng.fork());
        *self = data;
    }

    fn end(&self) -> u64 {
        self.log.len() as u64
    }

    pub fn append(&mut self, record: MembershipEntry) {
        self.log.push(Entry::Record(record));
        self.member.on_entry_appended(self.end());
    }

    /// Ticks the member and passes it `input`, if any, as the server's driver does.
    pub fn step(&mut self, now: Millis, is_primary: bool, input: Option<Input>) {
        let mut messages = Vec::new();
        let mut inputs = VecDeque::from([None]);
        inputs.extend(input.map(Some));
        while let Some(input) = inputs.pop_front() {
            let input = input.unwrap_or_else(|| Input::Tick(self.environment(now, is_primary)));
            let mut actions = Vec::new();
            self.member.step(now, self.end(), input, &mut actions);
            let mut leads = false;
            for action in actions {
                match action {
                    Action::Send { to, letter: message } => messages.push((to, message)),
                    Action::Write(record) => self.append(record),
                    Action::Lead => leads = true,
                    Action::Unlink => self.link = None,
                    Action::StartFailover => {}
                }
            }
            if leads {
                self.lead(false);
            }
            if !self.member.is_persisted() {
                let hard_state = self.member.hard_state().clone();
                if hard_state.requires_quorum && !self.hard_state.requires_quorum && is_primary {
                    self.sentinels.on_guarantee_started();
                }
                self.hard_state = hard_state.clone();
                inputs.push_back(Some(Input::Persisted(hard_state)));
            }
        }
        self.outbox.extend(messages);
    }

    fn environment(&self, now: Millis, is_primary: bool) -> Environment {
        Environment {
            owns: is_primary,
            is_replica: !is_primary,
            has_primary: self.link.is_some(),
            is_ready: true,
            wanted: WANTED,
            peers: self.sentinels.members(now, self.me),
            non_members: Vec::new(),
            electable: Vec::new(),
            authority: self.sentinels.authority(now, &self.hard_state),
        }
    }

    /// Handles a sentinel request. The reply has the member's status and its outgoing shard
    /// messages.
    pub fn serve(&mut self, now: Millis, is_primary: bool, request: &str) -> Value {
        let input = match request.parse().expect("a valid sentinel request") {
            SentinelRequest::Poll(visit) => {
                self.sentinels.on_poll(now, visit, self.hard_state.requires_quorum);
                None
            }
            SentinelRequest::Campaign => Some(Input::Campaign { is_called: true }),
            SentinelRequest::Message { from, letter: message } => {
                Some(Input::Received { from, letter: message })
            }
        };
        self.step(now, is_primary, input);
        let mut lines = vec![self.member.status().to_string()];
        let messages = std::mem::take(&mut self.outbox);
        lines.extend(messages.into_iter().map(|(to, message)| format!("{to} {message}")));
        Value::Array(lines.iter().map(|line| Value::bulk(line.as_bytes())).collect())
    }

    /// Promotes the server, and starts a new term if its member has a quorum of shard votes.
    pub fn lead(&mut self, was_replica: bool) {
        self.link = None;
        match self.member.lead() {
            Some(record) => self.append(record),
            None if was_replica => self.member.on_promoted_without_votes(self.end()),
            None => {}
        }
    }

    /// Whether this server would serve clients as a primary.
    pub fn serves(&self) -> bool {
        let lacks_votes = self.hard_state.requires_quorum
            && self.member.eligibility() == LeaderEligibility::Ineligible;
        !lacks_votes && !self.sentinels.know_of_lost_state(&self.hard_state)
    }

    pub fn promise(&self) -> Option<&'static str> {
        self.member.report().map(|report| report.guarantee)
    }
}
