//! How the role changes: [`Role::step`] takes an [`Input`] and appends the [`Action`]s that go with
//! it. Both happen while no command runs, so a batch runs as a whole on a primary or on a replica.

use super::{Failover, Role, Upstream};
use crate::base::{Millis, ReplId};
use crate::keyspace::Expiry;
use crate::replication::Identity;

/// What changes the role. `end` is how many bytes the history has at that moment.
#[derive(Clone, Debug)]
pub enum Input {
    /// This primary is to be followed.
    Follow { host: String, port: u16, end: u64 },
    /// Nobody is to be followed any more; the history goes on under this name.
    Lead { name: ReplId, end: u64 },
    /// This primary leads another term of its shard: the history goes on under this name.
    BeginTerm { name: ReplId, end: u64 },
    /// The role is to be handed to a replica as soon as one has everything.
    HandOver,
    /// This one is asked to take over, and followed.
    HandTo { host: String, port: u16, end: u64 },
    /// It has taken over.
    HandedOver,
    /// No replica takes over: this node is what it was.
    KeepRole,
    /// The primary's stream goes on where this node's history ends, under this name if it says one.
    Resumed { id: Option<ReplId>, end: u64 },
    /// The dataset is about to be dropped, and with it whatever could be gone on from.
    Dropped,
    /// A full copy is the dataset now. A history that the primary has not named is shared with
    /// nobody.
    Copied { id: ReplId, is_shared: bool, offset: u64 },
    /// A snapshot was loaded before anybody was served. What a primary did after it is lost, so its
    /// history goes on under another name, but former replicas that have no more than the snapshot
    /// may go on.
    Restored { id: ReplId, offset: u64, new_name: ReplId },
    /// Replicas may want to go on from here: what follows is kept. The history of a primary gets
    /// this name, since what was written before is in nobody's log.
    KeepBacklog { name: ReplId, end: u64 },
    /// A primary has had no replica for long. What it writes from now on is in nobody's log.
    DropBacklog { name: ReplId },
    /// The history is another one, whatever others believe.
    Rename { name: ReplId },
}

/// What follows from a change, to be done in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The settings are to name this primary, or none.
    NamePrimary(Option<(String, u16)>),
    /// Who gets what is written here may have changed, see [`Role::logging`].
    Relog,
    /// What becomes of expired keys.
    Expire(Expiry),
    /// What was kept for the sake of a primary's stream is worth nothing any more.
    LeaveStream,
    /// Clients that wait for what only a primary does are to hear that this is none.
    Demote,
    /// These replicas are cut off: they come back and hear of the history's new name.
    Disconnect(Vec<u64>),
    HoldWrites,
    ReleaseWrites,
}

impl Role {
    /// Takes one input and appends what follows from it.
    pub fn step(&mut self, now: Millis, input: Input, out: &mut Vec<Action>) {
        match input {
            Input::Follow { host, port, end } => self.follow(now, host, port, end, out),
            Input::Lead { name, end } => {
                if self.lead(now, out) {
                    self.identity.shift(name, end);
                    self.disconnect_all(out);
                }
            }
            Input::BeginTerm { name, end } => {
                self.identity.shift_or_rename(name, end);
                self.disconnect_all(out);
            }
            Input::HandOver => {
                self.failover = Failover::WaitingForSync;
                out.push(Action::HoldWrites);
            }
            Input::HandTo { host, port, end } => {
                self.failover = Failover::InProgress;
                self.follow(now, host, port, end, out);
            }
            Input::HandedOver => {
                self.failover = Failover::None;
                out.push(Action::ReleaseWrites);
            }
            Input::KeepRole => {
                if std::mem::take(&mut self.failover) == Failover::InProgress {
                    self.lead(now, out);
                }
                out.push(Action::ReleaseWrites);
            }
            Input::Resumed { id, end } => self.resume(id, end, out),
            Input::Dropped => {
                (self.has_history, self.backlog_after) = (false, None);
                self.disconnect_all(out);
            }
            Input::Copied { id, is_shared, offset } => self.take_copy(id, is_shared, offset, out),
            Input::Restored { id, offset, new_name } => self.restore(id, offset, new_name, out),
            Input::KeepBacklog { name, end } if self.backlog_after.is_none() => {
                if !self.is_replica() {
                    self.identity = Identity::of_primary(name);
                }
                self.keep_backlog(end, out);
            }
            Input::KeepBacklog { .. } => {}
            Input::DropBacklog { name } => self.drop_backlog(name, out),
            Input::Rename { name } => self.identity = Identity::of_primary(name),
        }
    }

    fn follow(&mut self, now: Millis, host: String, port: u16, end: u64, out: &mut Vec<Action>) {
        let was_primary = !self.is_replica();
        // A primary's own history may be what the new one goes on with.
        self.has_history |= was_primary && self.backlog_after.is_some();
        self.alone_since = None;
        out.push(Action::NamePrimary(Some((host.clone(), port))));
        self.upstream = Some(Upstream::new(host, port, now, end));
        out.extend([Action::Relog, Action::Expire(Expiry::Hide)]);
        if was_primary {
            out.push(Action::Demote);
        }
    }

    /// Whether that changes anything.
    fn lead(&mut self, now: Millis, out: &mut Vec<Action>) -> bool {
        if self.upstream.take().is_none() {
            return false;
        }
        self.alone_since = self.replicas.is_empty().then_some(now);
        out.extend([Action::NamePrimary(None), Action::LeaveStream, Action::Relog]);
        out.push(Action::Expire(Expiry::Delete));
        true
    }

    fn resume(&mut self, id: Option<ReplId>, end: u64, out: &mut Vec<Action>) {
        if self.backlog_after.is_none() {
            self.keep_backlog(end, out);
        }
        if let Some(upstream) = &mut self.upstream {
            upstream.received = end;
        }
        if let Some(id) = id.filter(|&id| id != self.identity.id) {
            self.identity.shift(id, end);
            self.disconnect_all(out);
        }
    }

    fn take_copy(&mut self, id: ReplId, is_shared: bool, offset: u64, out: &mut Vec<Action>) {
        self.parted.clear();
        self.identity = Identity::of_primary(id);
        self.has_history = is_shared;
        self.backlog_after = Some(offset);
        if let Some(upstream) = &mut self.upstream {
            upstream.received = offset;
        }
        self.disconnect_all(out);
    }

    fn restore(&mut self, id: ReplId, offset: u64, new_name: ReplId, out: &mut Vec<Action>) {
        self.parted.clear();
        self.identity = Identity::of_primary(id);
        if self.is_replica() {
            self.has_history = true;
        } else {
            self.identity.shift(new_name, offset);
            self.backlog_after = Some(offset);
        }
        out.push(Action::Relog);
    }

    fn keep_backlog(&mut self, end: u64, out: &mut Vec<Action>) {
        self.backlog_after = Some(end);
        out.push(Action::Relog);
    }

    fn drop_backlog(&mut self, name: ReplId, out: &mut Vec<Action>) {
        if self.is_replica() || !self.replicas.is_empty() {
            return;
        }
        self.parted.clear();
        (self.backlog_after, self.alone_since) = (None, None);
        self.identity = Identity::of_primary(name);
        out.push(Action::Relog);
    }

    fn disconnect_all(&self, out: &mut Vec<Action>) {
        if !self.replicas.is_empty() {
            out.push(Action::Disconnect(self.replicas.keys().copied().collect()));
        }
    }
}
