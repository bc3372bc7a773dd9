//! The simulated dataset: a replication log that clients write to and replicas acknowledge, and the
//! shard member that decides which log prevails.
//!
//! It is used only in runs where writes wait for replicas (`World::keeps_data`). Other runs model
//! only offsets and the age of the data.

use std::collections::{BTreeMap, VecDeque};

use redpoll::base::{Millis, NodeId, ReplId, Rng};
use redpoll::cluster::shard_bridge::MemberOutput;
use redpoll::cluster::state::State;
use redpoll::cluster::{Admin, Input, Machine};
use redpoll::shard::{self, Action, Environment, HandshakeReply, Member, MembershipEntry, Term};

use super::{Event, World};

/// How often clients write and replicas read.
const EVERY: Millis = Millis(20);
/// The most entries that a replica receives at once.
const TAKEN_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    Write(u64),
    Record(MembershipEntry),
    /// An entry that a primary appends without a client's write.
    Ping(u64),
}

/// A replication link: the primary, its incarnation, and the term that it named in the handshake.
#[derive(Clone, Copy, Debug)]
struct Link {
    primary: usize,
    incarnation: u64,
    term: Option<Term>,
}

pub struct Data {
    pub member: Member,
    pub log: Vec<Entry>,
    /// The node has the primary role, so clients' writes go into its log.
    is_primary: bool,
    link: Option<Link>,
    for_member: VecDeque<shard::Input>,
    /// Writes that are not acknowledged yet, and the log offset of each.
    waiting: BTreeMap<u64, usize>,
    /// The node was shut down cleanly and saved its whole log.
    was_shut_down_cleanly: bool,
}

/// The replication ID of every log. The simulator compares the logs themselves to find a prefix.
fn history() -> ReplId {
    ReplId::random(&mut Rng::from_seed(1))
}

impl Data {
    pub fn new(machine: &Machine, rng: Rng) -> Data {
        Data {
            member: Member::open(machine.my_id(), machine.shard_hard_state().clone(), rng),
            log: Vec::new(),
            is_primary: machine.table().me().is_primary(),
            link: None,
            for_member: VecDeque::new(),
            waiting: BTreeMap::new(),
            was_shut_down_cleanly: false,
        }
    }

    pub fn hear(&mut self, input: shard::Input) {
        self.for_member.push_back(input);
    }

    fn append(&mut self, record: MembershipEntry) {
        self.log.push(Entry::Record(record));
        self.member.on_entry_appended(self.log.len() as u64);
    }
}

/// Shutdown and restart of the dataset.
impl World {
    pub(super) fn reopen_data(&mut self, node: usize) {
        let rng = self.rng.fork();
        let machine = self.nodes[node].machine.as_ref().expect("it starts");
        let mut data = Data::new(machine, rng);
        if let Some(before) = self.nodes[node].data.take() {
            data.log = before.log;
            if before.was_shut_down_cleanly {
                data.member.loaded(Some((history(), data.log.len() as u64)));
            } else {
                // After a crash, the node has its whole log or an older prefix.
                let kept = self.rng.index(data.log.len() + 1);
                data.log.truncate(if self.rng.chance(0.3) { data.log.len() } else { kept });
            }
        }
        self.nodes[node].data = Some(data);
    }

    pub(super) fn data(&mut self, node: usize) -> &mut Data {
        self.nodes[node].data.as_mut().expect("made with the machine")
    }

    /// Shuts a node down cleanly, and restarts it after `span`.
    pub fn shut_down_for(&mut self, node: usize, span: Millis) {
        self.note(format!("node {node} is shut down"));
        let data = self.data(node);
        data.member.begin_shutdown(history(), data.log.len() as u64);
        data.member.on_snapshot_saved();
        let hard_state = data.member.final_hard_state();
        data.was_shut_down_cleanly = true;
        let now = self.local_now(node);
        let machine = self.nodes[node].machine.as_mut().expect("it runs");
        machine.step(
            now,
            Input::Member(Box::new(MemberOutput { hard_state, ..MemberOutput::default() })),
            &mut vec![],
        );
        let text = machine.saved_text();
        self.nodes[node].disk.write(text, true);
        self.crash_for(node, span);
    }
}

/// The wiring between the shard member and the cluster state machine, as in the server.
impl World {
    pub(super) fn tick_member(&mut self, node: usize) {
        if self.keeps_data == 0 {
            return;
        }
        let Some(machine) = &self.nodes[node].machine else { return };
        let facts = Environment { wanted: self.keeps_data, ..machine.shard_environment() };
        self.data(node).hear(shard::Input::Tick(facts));
        self.step_member(node);
    }

    pub(super) fn step_member(&mut self, node: usize) {
        while self.nodes[node].machine.is_some() {
            let Some(input) = self.data(node).for_member.pop_front() else { return };
            let now = self.local_now(node);
            let (output, follow_ups) = step(self.data(node), now, input);
            let owns = self.machine(node).shard_environment().owns;
            for request in &follow_ups {
                match request {
                    Action::Lead if owns => self.lead(node),
                    Action::Unlink => self.data(node).link = None,
                    _ => {}
                }
            }
            let Some(machine) = &mut self.nodes[node].machine else { return };
            let mut actions = Vec::new();
            machine.step(now, Input::Member(Box::new(output)), &mut actions);
            if follow_ups.contains(&Action::StartFailover) {
                machine.step(now, Input::LeadershipTransfer, &mut actions);
            }
            self.perform(node, actions);
        }
    }

    /// Promotes the node, and starts a new term if its member has a quorum of shard votes.
    pub(super) fn lead(&mut self, node: usize) {
        let Some(data) = &mut self.nodes[node].data else { return };
        let was_replica = !std::mem::replace(&mut data.is_primary, true);
        data.link = None;
        let end = data.log.len() as u64;
        match data.member.lead() {
            Some(record) => {
                let term = record.term;
                data.append(record);
                self.note(format!("node {node} leads term {term}"));
                self.tally.terms += 1;
                self.check_data(node);
            }
            None if was_replica => data.member.on_promoted_without_votes(end),
            None => {}
        }
    }

    /// Makes the node a replica.
    pub(super) fn follow_data(&mut self, node: usize) {
        if let Some(data) = &mut self.nodes[node].data {
            (data.is_primary, data.link) = (false, None);
            data.waiting.clear();
        }
    }

    /// Checks that a new primary has every write that was acknowledged before.
    fn check_data(&self, node: usize) {
        let (Some(shard), Some(data)) =
            (self.machine(node).table().me().shard, &self.nodes[node].data)
        else {
            return;
        };
        let Some(record) = data.member.leader_entry() else { return };
        let has = |write| data.log.contains(&Entry::Write(write));
        if let Err(lost) = self.checkers.answers.see(shard, record.term, has) {
            self.fail(&format!("node {node}: {lost}"));
        }
    }
}

fn step(data: &mut Data, now: Millis, input: shard::Input) -> (MemberOutput, Vec<Action>) {
    let (mut actions, mut messages) = (Vec::new(), Vec::new());
    let end = data.log.len() as u64;
    data.member.step(now, end, input, &mut actions);
    actions.retain(|action| match action {
        Action::Send { to, letter: message } => {
            messages.push((*to, message.clone()));
            false
        }
        Action::Write(record) => {
            data.append(record.clone());
            false
        }
        _ => true,
    });
    let lacks = data.member.report().and_then(|report| report.waiting_for);
    let (hard_state, eligibility) = (data.member.hard_state().clone(), data.member.eligibility());
    let is_called = data.member.has_pending_transfer();
    let is_persisted = data.member.is_persisted();
    (MemberOutput { hard_state, is_persisted, messages, eligibility, is_called, lacks }, actions)
}

/// Client writes and replication.
impl World {
    /// Runs periodically: each primary takes a write, and each replica reads from its primary.
    pub(super) fn work(&mut self) {
        self.schedule(EVERY, Event::Work);
        for node in self.running() {
            if self.nodes[node].paused_until >= self.now {
                continue;
            }
            if self.data(node).is_primary {
                self.take_write(node);
            } else {
                self.copy(node);
            }
        }
    }

    fn take_write(&mut self, node: usize) {
        let serves = self.nodes[node]
            .view
            .as_ref()
            .is_some_and(|view| view.state == State::Ok && view.my_primary.is_none());
        let owns = self.machine(node).table().me().slot_count > 0;
        self.writes += 1;
        let write = self.writes;
        let data = self.data(node);
        if serves && owns {
            data.log.push(Entry::Write(write));
            data.waiting.insert(write, data.log.len());
        } else if write.is_multiple_of(16) {
            data.log.push(Entry::Ping(write));
        }
    }

    fn copy(&mut self, node: usize) {
        let wanted = self.nodes[node].following;
        let link = self.data(node).link.filter(|link| {
            let there = &self.nodes[link.primary];
            there.incarnation == link.incarnation && there.machine.is_some()
        });
        let link = link.filter(|link| Some(self.id(link.primary)) == wanted);
        self.data(node).link = link;
        let link = match link {
            Some(link) => link,
            None => match wanted.and_then(|wanted| self.link(node, wanted)) {
                Some(link) => link,
                None => return,
            },
        };
        let there = &self.nodes[link.primary];
        let is_silent =
            there.paused_until >= self.now || !self.network.can_pass(link.primary, node);
        let at = self.data(node).log.len();
        let stream = &self.nodes[link.primary].data.as_ref().expect("it runs").log;
        let news: Vec<Entry> = stream.iter().skip(at).take(TAKEN_MAX).cloned().collect();
        let data = self.data(node);
        for entry in news.into_iter().filter(|_| !is_silent) {
            if let Entry::Record(record) = &entry {
                data.member.apply_entry(record.clone());
            }
            data.log.push(entry);
        }
        let end = data.log.len() as u64;
        if data.member.acknowledges(end).is_err() {
            data.link = None;
            return;
        }
        if self.network.can_pass(node, link.primary) {
            let after = Millis(1 + self.rng.below(self.faults.delay_max.0 + 1));
            let (to, incarnation, from, term) =
                (link.primary, link.incarnation, self.id(node), link.term);
            self.schedule(after, Event::Acknowledged { to, incarnation, from, term, offset: end });
        }
    }

    /// Opens a replication link, if the primary is reachable and both members accept the handshake.
    fn link(&mut self, node: usize, wanted: NodeId) -> Option<Link> {
        let primary = self.running().into_iter().find(|other| self.id(*other) == wanted)?;
        let passes = self.network.can_pass(node, primary) && self.network.can_pass(primary, node);
        let there = &self.nodes[primary];
        let hides = there.view.as_ref().is_none_or(|view| view.must_not_serve_data());
        let serves = there.data.as_ref().is_some_and(|data| data.is_primary) && !hides;
        if !passes || !serves || there.paused_until >= self.now {
            return None;
        }
        let (incarnation, now) = (there.incarnation, self.local_now(primary));
        let introduction = self.data(node).member.handshake_identity(true)?;
        let data = self.data(primary);
        let end = data.log.len() as u64;
        let term = match data.member.on_untrusted_handshake(now, introduction, end) {
            HandshakeReply::Leads(term) => Some(term),
            HandshakeReply::GuaranteeOff => None,
            HandshakeReply::Later => return None,
        };
        self.data(node).member.follow(term.map(|term| (term, end))).ok()?;
        self.tick_member(node); // persists the hard state
        if self.nodes[node].machine.is_none() || !self.data(node).member.is_persisted() {
            return None;
        }
        let stream = self.data(primary).log.clone();
        let data = self.data(node);
        if stream.starts_with(&data.log) {
            data.member.on_partial_resync();
        } else {
            data.member.on_full_sync();
            data.log = stream;
        }
        let link = Link { primary, incarnation, term };
        data.link = Some(link);
        let data = self.data(primary);
        if let Some(record) = data.member.leader_entry().cloned() {
            data.append(record);
        }
        Some(link)
    }

    /// Handles a replica's acknowledgement, and acknowledges the writes that are now committed.
    pub(super) fn acknowledged(
        &mut self,
        node: usize,
        (from, term): (NodeId, Option<Term>),
        offset: u64,
    ) {
        let shard = self.machine(node).table().me().shard;
        let data = self.data(node);
        data.member.acknowledged(from, term, offset);
        let (Some(record), Some(kept)) = (data.member.leader_entry(), data.member.commit_offset())
        else {
            return;
        };
        let term = record.term;
        let is_kept = data.member.report().is_some_and(|report| report.guarantee == "kept");
        let answered: Vec<u64> = data
            .waiting
            .iter()
            .filter(|(_, at)| **at as u64 <= kept)
            .map(|(write, _)| *write)
            .collect();
        data.waiting.retain(|write, _| !answered.contains(write));
        self.tally.answers += answered.len() as u64;
        let Some(shard) = shard else { return };
        if is_kept {
            self.checkers.answers.promise(shard);
        }
        if let Err(violation) = self.checkers.answers.give(shard, term, answered, self.writes) {
            self.fail(&format!("node {node}: {violation}"));
        }
    }

    /// The primaries that lack shard votes.
    pub fn stuck_owners(&self) -> Vec<usize> {
        let is_stuck = |node: &usize| {
            let member = &self.nodes[*node].data.as_ref().expect("it runs").member;
            member.report().is_some_and(|report| report.waiting_for.is_some())
        };
        self.running().into_iter().filter(is_stuck).collect()
    }

    /// Runs GIVE-UP-DATA on a node. The checkers forget its shard's acknowledged writes.
    pub fn give_up(&mut self, node: usize, command: &Admin) {
        let shard = self.machine(node).table().me().shard.expect("it has one");
        self.checkers.answers.give_up(shard);
        self.admin(node, command).expect("it was stuck");
        self.step_member(node);
    }

    /// Whether every slot owner reports the durability guarantee as active and acknowledges writes.
    pub fn is_guarantee_active(&self) -> bool {
        let owners = self
            .running()
            .into_iter()
            .filter(|node| self.machine(*node).table().me().slot_count > 0);
        let mut owners = owners.peekable();
        owners.peek().is_some()
            && owners.all(|node| {
                let data = self.nodes[node].data.as_ref().expect("it runs");
                let report = data.member.report();
                data.waiting.len() < 20 && report.is_some_and(|report| report.guarantee == "kept")
            })
    }
}
