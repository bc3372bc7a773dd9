//! What servers hold that promise to lose no answered write: a log that replicas copy and
//! acknowledge, and the member of the group that decides whose log counts.

use std::collections::{BTreeMap, VecDeque};

use redpoll::base::{Millis, NodeId, Rng};
use redpoll::resp::Value;
use redpoll::shard::{
    Action, Consent, Errand, Facts, Input, Letter, Member, Notes, Record, Sentinels, Term,
};

use crate::server::Place;

/// How many replicas have to have a write.
const WANTED: usize = 1;

#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    Write(u64),
    Record(Record),
    /// What a primary writes on its own.
    Ping(u64),
}

/// A replica's link: to which life of which server, and what that said it leads.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub primary: Place,
    pub life: u64,
    pub term: Option<Term>,
}

#[derive(Clone, Debug)]
pub struct Data {
    pub me: NodeId,
    pub member: Member,
    /// What the disk has of its notes.
    notes: Notes,
    sentinels: Sentinels,
    outbox: BTreeMap<NodeId, Letter>,
    pub log: Vec<Entry>,
    pub link: Option<Link>,
    /// Writes whose clients wait, and where they are in the log.
    pub waiting: BTreeMap<u64, usize>,
    /// The latest term in which it was looked at as a leader.
    pub seen_in: Option<Term>,
}

impl Data {
    pub fn new(rng: &mut Rng) -> Data {
        let me = NodeId::random(rng);
        Data {
            me,
            member: Member::open(me, Notes::default(), rng.fork()),
            notes: Notes::default(),
            sentinels: Sentinels::default(),
            outbox: BTreeMap::new(),
            log: Vec::new(),
            link: None,
            waiting: BTreeMap::new(),
            seen_in: None,
        }
    }

    /// Another process with the notes, and with all data or what an older file has.
    pub fn reopen(&mut self, rng: &mut Rng) {
        let kept = if rng.chance(0.3) { self.log.len() } else { rng.index(self.log.len() + 1) };
        let mut data = Data::new(rng);
        self.log.truncate(kept);
        data.log = std::mem::take(&mut self.log);
        (data.me, data.notes) = (self.me, self.notes.clone());
        data.member = Member::open(self.me, self.notes.clone(), rng.fork());
        *self = data;
    }

    fn end(&self) -> u64 {
        self.log.len() as u64
    }

    pub fn append(&mut self, record: Record) {
        self.log.push(Entry::Record(record));
        self.member.wrote(self.end());
    }

    /// Has the member take an input, or look at how things stand, as a server does.
    pub fn step(&mut self, now: Millis, is_primary: bool, input: Option<Input>) {
        let mut letters = Vec::new();
        let mut inputs = VecDeque::from([None]);
        inputs.extend(input.map(Some));
        while let Some(input) = inputs.pop_front() {
            let input = input.unwrap_or_else(|| Input::Tick(self.facts(now, is_primary)));
            let mut actions = Vec::new();
            self.member.step(now, self.end(), input, &mut actions);
            let mut leads = false;
            for action in actions {
                match action {
                    Action::Tell { to, letter } => letters.push((to, letter)),
                    Action::Write(record) => self.append(record),
                    Action::Lead => leads = true,
                    Action::Unlink => self.link = None,
                    Action::Seek => {}
                }
            }
            if leads {
                self.lead(false);
            }
            if !self.member.is_noted() {
                let notes = self.member.notes().clone();
                if notes.is_bound && !self.notes.is_bound && is_primary {
                    self.sentinels.has_news();
                }
                self.notes = notes.clone();
                inputs.push_back(Some(Input::Noted(notes)));
            }
        }
        self.outbox.extend(letters);
    }

    fn facts(&self, now: Millis, is_primary: bool) -> Facts {
        Facts {
            owns: is_primary,
            is_replica: !is_primary,
            has_primary: self.link.is_some(),
            is_ready: true,
            wanted: WANTED,
            peers: self.sentinels.members(now, self.me),
            strangers: Vec::new(),
            electable: Vec::new(),
            arbiters: self.sentinels.arbiters(now, &self.notes),
        }
    }

    /// What a sentinel brings, and takes along.
    pub fn serve(&mut self, now: Millis, is_primary: bool, errand: &str) -> Value {
        let input = match errand.parse().expect("sentinels say what can be read") {
            Errand::Visit(visit) => {
                self.sentinels.visited(now, visit, self.notes.is_bound);
                None
            }
            Errand::Stand => Some(Input::Stand { is_called: true }),
            Errand::Letter { from, letter } => Some(Input::Heard { from, letter }),
        };
        self.step(now, is_primary, input);
        let mut lines = vec![self.member.answer().to_string()];
        let letters = std::mem::take(&mut self.outbox);
        lines.extend(letters.into_iter().map(|(to, letter)| format!("{to} {letter}")));
        Value::Array(lines.iter().map(|line| Value::bulk(line.as_bytes())).collect())
    }

    /// Follows nobody, and begins a term if the group agrees.
    pub fn lead(&mut self, was_replica: bool) {
        self.link = None;
        match self.member.lead() {
            Some(record) => self.append(record),
            None if was_replica => self.member.goes_on_alone(self.end()),
            None => {}
        }
    }

    /// Whether clients are served, if it is a primary.
    pub fn serves(&self) -> bool {
        let lacks_words = self.notes.is_bound && self.member.consent() == Consent::Missing;
        !lacks_words && !self.sentinels.know_better(&self.notes)
    }

    pub fn promise(&self) -> Option<&'static str> {
        self.member.report().map(|report| report.promise)
    }
}
