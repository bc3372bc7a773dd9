//! The simulated dataset: a replication log that clients write to and replicas acknowledge, and the
//! shard member that decides which log prevails.
//!
//! It is used only in runs where writes wait for replicas (`World::keeps_data`). Other runs model
//! only offsets and the age of the data.

use std::collections::VecDeque;

use redpoll::base::{Millis, NodeId, ReplId, Rng};
use redpoll::cluster::state::State;
use redpoll::cluster::{Admin, Machine};
use redpoll::shard::{self, MemberEvent, Term};

use super::{Event, World};
use crate::store::{Entry, Link, Store};

/// How often clients write and replicas read.
const EVERY: Millis = Millis(20);

pub struct Data {
    pub store: Store,
    /// The node has the primary role, so clients' writes go into its log.
    is_primary: bool,
    link: Option<Link>,
    pub for_member: VecDeque<shard::Input>,
    /// The node was shut down cleanly and saved its whole log.
    was_shut_down_cleanly: bool,
}

/// The replication ID of every log. The simulator compares the logs themselves to find a prefix.
fn replid() -> ReplId {
    ReplId::random(&mut Rng::from_seed(1))
}

impl Data {
    pub fn new(machine: &Machine, rng: Rng) -> Data {
        Data {
            store: Store::open(machine.my_id(), machine.shard_hard_state().clone(), rng),
            is_primary: machine.table().me().is_primary(),
            link: None,
            for_member: VecDeque::new(),
            was_shut_down_cleanly: false,
        }
    }
}

/// Shutdown and restart of the dataset.
impl World {
    pub(super) fn reopen_data(&mut self, node: usize) {
        let rng = self.rng.fork();
        let machine = self.nodes[node].machine.as_ref().expect("it starts");
        let mut data = Data::new(machine, rng);
        if let Some(before) = self.nodes[node].data.take() {
            data.store.log = before.store.log;
            if before.was_shut_down_cleanly {
                let end = data.store.end();
                data.store.notify(MemberEvent::Loaded(Some((replid(), end))));
            } else {
                // After a crash, the node has its whole log or an older prefix.
                let kept = self.rng.index(data.store.log.len() + 1);
                data.store.log.truncate(if self.rng.chance(0.3) {
                    data.store.log.len()
                } else {
                    kept
                });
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
        data.store.notify(MemberEvent::ShutdownStarted(replid()));
        data.store.notify(MemberEvent::SnapshotSaved);
        let hard_state = data.store.member.final_hard_state();
        data.was_shut_down_cleanly = true;
        let now = self.local_now(node);
        let machine = self.nodes[node].machine.as_mut().expect("it runs");
        machine.on_member_stopped(now, hard_state);
        let text = machine.saved_text();
        self.nodes[node].disk.write(text, true);
        self.crash_for(node, span);
    }
}

/// The calls to the shard member, through the same wiring as in the server. Role changes take
/// effect at once.
impl World {
    pub(super) fn tick_member(&mut self, node: usize) {
        let Some(machine) = &self.nodes[node].machine else { return };
        let Some(tick) = machine.member_tick(self.keeps_data) else { return };
        self.data(node).for_member.push_back(tick);
        self.step_member(node);
    }

    pub(super) fn step_member(&mut self, node: usize) {
        while self.nodes[node].machine.is_some() {
            let Some(input) = self.data(node).for_member.pop_front() else { return };
            let (now, mut actions) = (self.local_now(node), Vec::new());
            let sim = &mut self.nodes[node];
            let (Some(machine), Some(data)) = (&mut sim.machine, &mut sim.data) else { return };
            let changes = machine.drive_member(now, &mut data.store, input, &mut actions);
            if changes.disconnect {
                data.link = None;
            }
            if changes.promote {
                self.lead(node);
            }
            self.perform(node, actions);
        }
    }

    /// Promotes the node, and starts a new term if its member has a quorum of shard votes.
    pub(super) fn lead(&mut self, node: usize) {
        let Some(data) = &mut self.nodes[node].data else { return };
        let was_replica = !std::mem::replace(&mut data.is_primary, true);
        data.link = None;
        if let Some(term) = data.store.promote(was_replica) {
            self.note(format!("node {node} leads term {term}"));
            self.tally.terms += 1;
            self.check_data(node);
        }
    }

    /// Makes the node a replica.
    pub(super) fn follow_data(&mut self, node: usize) {
        if let Some(data) = &mut self.nodes[node].data {
            (data.is_primary, data.link) = (false, None);
            data.store.waiting.clear();
        }
    }

    /// Checks that a new primary has every write that was acknowledged before.
    fn check_data(&self, node: usize) {
        let (Some(shard), Some(data)) =
            (self.machine(node).table().me().shard, &self.nodes[node].data)
        else {
            return;
        };
        let Some(term) = data.store.member.leader_term() else { return };
        let has = |write| data.store.log.contains(&Entry::Write(write));
        if let Err(lost) = self.checkers.answers.see(shard, term, has) {
            self.fail(&format!("node {node}: {lost}"));
        }
    }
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
            data.store.write(write);
        } else if write.is_multiple_of(16) {
            data.store.log.push(Entry::Ping(write));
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
        let at = self.data(node).store.end();
        let batch = if is_silent { vec![] } else { self.data(link.primary).store.batch_after(at) };
        let data = self.data(node);
        let Some(end) = data.store.receive(batch) else {
            data.link = None;
            return;
        };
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
        let identity = self.data(node).store.member.handshake_identity(true)?;
        let store = &mut self.data(primary).store;
        let reply = store.member.on_handshake(now, identity, false, store.log.len() as u64)?;
        self.data(node).store.member.accept_primary(reply, true).ok()?;
        self.tick_member(node); // persists the hard state
        if self.nodes[node].machine.is_none() || !self.data(node).store.member.is_persisted() {
            return None;
        }
        let stream = self.data(primary).store.log.clone();
        self.data(node).store.sync(stream);
        let link = Link { primary, incarnation, term: reply.term() };
        self.data(node).link = Some(link);
        self.data(primary).store.notify(MemberEvent::ReplicaConnected);
        Some(link)
    }

    /// Handles a replica's acknowledgement, and acknowledges the writes that are now committed.
    pub(super) fn acknowledged(&mut self, node: usize, link: (NodeId, Option<Term>), offset: u64) {
        let shard = self.machine(node).table().me().shard;
        let store = &mut self.data(node).store;
        let Some((term, writes)) = store.on_acknowledged(link, offset) else { return };
        let is_active = store.guarantee() == Some("kept");
        self.tally.answers += writes.len() as u64;
        let Some(shard) = shard else { return };
        if is_active {
            self.checkers.answers.promise(shard);
        }
        if let Err(violation) = self.checkers.answers.give(shard, term, writes, self.writes) {
            self.fail(&format!("node {node}: {violation}"));
        }
    }

    /// The primaries that lack shard votes.
    pub fn stuck_owners(&self) -> Vec<usize> {
        let is_stuck = |node: &usize| {
            let member = &self.nodes[*node].data.as_ref().expect("it runs").store.member;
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
                data.store.waiting.len() < 20 && data.store.guarantee() == Some("kept")
            })
    }
}
