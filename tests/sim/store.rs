//! A simulated server's replication log and shard member. The cluster and sentinel simulators
//! share this file.

use std::collections::BTreeMap;

use redpoll::base::{NodeId, Rng};
use redpoll::shard::{HardState, Host, Log, Member, MemberEvent, MembershipEntry, Term};

/// The most entries that a replica receives at once.
const BATCH_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    Write(u64),
    Membership(MembershipEntry),
    /// An entry that a primary appends without a client's write.
    Ping(u64),
}

/// A replication link: the primary, its incarnation, and the term that it named in the handshake.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub primary: usize,
    pub incarnation: u64,
    pub term: Option<Term>,
}

#[derive(Clone, Debug)]
pub struct Store {
    pub member: Member,
    pub log: Vec<Entry>,
    /// Writes that are not acknowledged yet, and the log offset of each.
    pub waiting: BTreeMap<u64, u64>,
}

struct Entries<'a>(&'a mut Vec<Entry>);

impl Log for Entries<'_> {
    fn end(&self) -> u64 {
        self.0.len() as u64
    }

    fn append(&mut self, entry: &MembershipEntry) -> u64 {
        self.0.push(Entry::Membership(entry.clone()));
        self.end()
    }
}

impl Host for Store {
    fn with_member<R>(&mut self, work: impl FnOnce(&mut Member, &mut dyn Log) -> R) -> R {
        work(&mut self.member, &mut Entries(&mut self.log))
    }
}

impl Store {
    pub fn open(me: NodeId, hard_state: HardState, rng: Rng) -> Store {
        let member = Member::open(me, hard_state, rng);
        Store { member, log: Vec::new(), waiting: BTreeMap::new() }
    }

    pub fn end(&self) -> u64 {
        self.log.len() as u64
    }

    pub fn notify(&mut self, event: MemberEvent) {
        self.with_member(|member, log| member.on_event(event, log));
    }

    /// The state of the durability guarantee, as INFO reports it.
    pub fn guarantee(&self) -> Option<&'static str> {
        self.member.report().map(|report| report.guarantee)
    }

    /// Reports a promotion to the member. Returns the term that it starts, if any.
    pub fn promote(&mut self, was_replica: bool) -> Option<Term> {
        let mut starts_term = false;
        self.with_member(|member, log| {
            member.promote(was_replica, log.end(), log, |starts| starts_term = starts);
        });
        self.member.leader_term().filter(|_| starts_term)
    }

    /// Appends a client's write, which then waits for the commit offset.
    pub fn write(&mut self, write: u64) {
        self.log.push(Entry::Write(write));
        self.waiting.insert(write, self.end());
    }

    /// Does a partial resync if this log is a prefix of the primary's, and otherwise a full sync.
    pub fn sync(&mut self, primary_log: Vec<Entry>) {
        if primary_log.starts_with(&self.log) {
            self.notify(MemberEvent::PartialResync);
        } else {
            self.notify(MemberEvent::FullSync);
            self.log = primary_log;
        }
    }

    /// The entries that a replica whose log ends at `offset` receives next.
    pub fn batch_after(&self, offset: u64) -> Vec<Entry> {
        self.log.iter().skip(offset as usize).take(BATCH_MAX).cloned().collect()
    }

    /// Applies entries from the primary. Returns the offset to acknowledge, or `None` if the link
    /// must be closed.
    pub fn receive(&mut self, entries: Vec<Entry>) -> Option<u64> {
        for entry in entries {
            if let Entry::Membership(entry) = &entry {
                self.notify(MemberEvent::EntryReceived(entry.clone()));
            }
            self.log.push(entry);
        }
        // A simulated shutdown takes no time, so a member never merely withholds acknowledgements.
        let end = self.end();
        self.member.acknowledges(end).ok().map(|_| end)
    }

    /// Handles a replica's acknowledgement. If this node leads and has a commit offset, returns its
    /// term and the writes that it now acknowledges.
    pub fn on_acknowledged(
        &mut self,
        (from, term): (NodeId, Option<Term>),
        offset: u64,
    ) -> Option<(Term, Vec<u64>)> {
        self.notify(MemberEvent::Acknowledged { from, term, offset });
        let (term, committed) = (self.member.leader_term()?, self.member.commit_offset()?);
        let mut writes = Vec::new();
        self.waiting.retain(|write, at| {
            writes.extend((*at <= committed).then_some(*write));
            *at > committed
        });
        Some((term, writes))
    }
}
