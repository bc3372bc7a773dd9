//! The role state machine: [`Role::step`] handles an [`Input`] and appends the resulting
//! [`Action`]s.
//!
//! The step and its actions happen while no command runs, so a batch runs entirely on a primary or
//! entirely on a replica.

use super::{Failover, Role, Upstream};
use crate::base::{Millis, ReplId};
use crate::keyspace::Expiry;
use crate::replication::ReplicationIds;

/// An event that changes the role. `end` is the log's end offset at that moment, and `name` is a
/// new replication ID.
#[derive(Clone, Debug)]
pub enum Input {
    /// Become a replica of this primary. If `is_same_shard`, the data keeps its age.
    ReplicateFrom { host: String, port: u16, end: u64, is_same_shard: bool },
    /// Become a primary, under a new replication ID.
    Promote { name: ReplId, end: u64 },
    /// This primary starts a new term of its shard, under a new replication ID.
    BeginTerm { name: ReplId, end: u64 },
    /// Start a coordinated failover: pause writes until a replica has caught up.
    StartFailover,
    /// Ask this replica to become the primary, and replicate from it.
    FailOverTo { host: String, port: u16, end: u64 },
    /// The replica has become the primary.
    FailoverDone,
    /// The failover is aborted, and this node stays the primary.
    AbortFailover,
    /// The primary has accepted a partial resync, under a new replication ID if it named one.
    Resumed { id: Option<ReplId>, end: u64 },
    /// The dataset is about to be flushed, so no partial resync is possible any more.
    Dropped,
    /// A full sync has replaced the dataset. `is_shared` is false if the primary sent no
    /// replication ID, so that no other node has `id`.
    FullSyncDone { id: ReplId, is_shared: bool, offset: u64 },
    /// A snapshot was loaded at startup. A primary has lost the writes after the snapshot, so it
    /// takes a new replication ID. Replicas that are not ahead of the snapshot can still do a
    /// partial resync.
    Restored { id: ReplId, offset: u64, new_name: ReplId },
    /// Start the backlog at `end`. A primary takes a new replication ID, because its earlier writes
    /// are in no log.
    CreateBacklog { name: ReplId, end: u64 },
    /// Drop the backlog, because the primary has had no replica for a long time. Its further writes
    /// are in no log.
    DropBacklog { name: ReplId },
    /// Change the replication ID and forget the old one, which rules out partial resyncs.
    ChangeReplId { name: ReplId },
}

/// An effect of a role change. The driver performs them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Set or clear the `replicaof` setting.
    NamePrimary(Option<(String, u16)>),
    /// Recompute where propagated commands go; see [`Role::logging`].
    UpdateLogging,
    /// Set how expired keys are treated.
    Expire(Expiry),
    /// Discard the state that was kept for the primary's stream.
    LeaveStream,
    /// Unblock the clients that wait for something that only a primary provides.
    Demote,
    /// Disconnect these replicas, so that they reconnect and learn the new replication ID.
    Disconnect(Vec<u64>),
    PauseWrites,
    ResumeWrites,
}

impl Role {
    /// Handles one input and appends the resulting actions to `out`.
    pub fn step(&mut self, now: Millis, input: Input, out: &mut Vec<Action>) {
        self.apply(now, input, out);
        if cfg!(debug_assertions) {
            self.check();
        }
    }

    fn apply(&mut self, now: Millis, input: Input, out: &mut Vec<Action>) {
        match input {
            Input::ReplicateFrom { host, port, end, is_same_shard } => {
                let matched_at = self.upstream.as_ref().and_then(Upstream::last_match);
                self.replicate_from(now, host, port, end, out);
                self.set_matched_at(matched_at.filter(|_| is_same_shard));
            }
            Input::Promote { name, end } => {
                if self.promote(now, out) {
                    self.identity.shift(name, end);
                    self.disconnect_all(out);
                }
                // The request was queued before the failover began. The link that would have ended
                // the failover is gone now.
                if self.failover == Failover::InProgress {
                    self.end_failover(out);
                }
            }
            Input::BeginTerm { name, end } => {
                self.identity.shift_or_rename(name, end);
                self.disconnect_all(out);
            }
            Input::StartFailover => {
                self.failover = Failover::WaitingForSync;
                out.push(Action::PauseWrites);
            }
            Input::FailOverTo { host, port, end } => {
                self.failover = Failover::InProgress;
                self.replicate_from(now, host, port, end, out);
            }
            Input::FailoverDone => self.end_failover(out),
            Input::AbortFailover => {
                if self.failover == Failover::InProgress {
                    self.promote(now, out);
                }
                self.end_failover(out);
            }
            Input::Resumed { id, end } => self.resume(id, end, out),
            Input::Dropped => {
                self.can_partial_resync = false;
                self.backlog_after = None;
                self.set_matched_at(None);
                self.disconnect_all(out);
            }
            Input::FullSyncDone { id, is_shared, offset } => {
                self.finish_full_sync(id, is_shared, offset, out)
            }
            Input::Restored { id, offset, new_name } => self.restore(id, offset, new_name, out),
            Input::CreateBacklog { name, end } if self.backlog_after.is_none() => {
                if !self.is_replica() {
                    self.identity = ReplicationIds::of_primary(name);
                }
                self.keep_backlog(end, out);
            }
            Input::CreateBacklog { .. } => {}
            Input::DropBacklog { name } => self.drop_backlog(name, out),
            Input::ChangeReplId { name } => self.identity = ReplicationIds::of_primary(name),
        }
    }

    fn replicate_from(
        &mut self,
        now: Millis,
        host: String,
        port: u16,
        end: u64,
        out: &mut Vec<Action>,
    ) {
        let was_primary = !self.is_replica();
        // The new primary may continue this primary's stream, which allows a partial resync.
        self.can_partial_resync |= was_primary && self.backlog_after.is_some();
        self.alone_since = None;
        out.push(Action::NamePrimary(Some((host.clone(), port))));
        self.upstream = Some(Upstream::new(host, port, now, end));
        out.extend([Action::UpdateLogging, Action::Expire(Expiry::Hide)]);
        if was_primary {
            out.push(Action::Demote);
        }
    }

    fn end_failover(&mut self, out: &mut Vec<Action>) {
        self.failover = Failover::None;
        out.push(Action::ResumeWrites);
    }

    fn set_matched_at(&mut self, matched_at: Option<Millis>) {
        self.upstream.iter_mut().for_each(|upstream| upstream.matched_at = matched_at);
    }

    /// Makes this node a primary. Returns false if it already is one.
    fn promote(&mut self, now: Millis, out: &mut Vec<Action>) -> bool {
        if self.upstream.take().is_none() {
            return false;
        }
        self.alone_since = self.replicas.is_empty().then_some(now);
        out.extend([Action::NamePrimary(None), Action::LeaveStream, Action::UpdateLogging]);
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

    fn finish_full_sync(
        &mut self,
        id: ReplId,
        is_shared: bool,
        offset: u64,
        out: &mut Vec<Action>,
    ) {
        self.disconnected.clear();
        self.identity = ReplicationIds::of_primary(id);
        self.can_partial_resync = is_shared;
        self.backlog_after = Some(offset);
        if let Some(upstream) = &mut self.upstream {
            upstream.received = offset;
        }
        self.disconnect_all(out);
    }

    fn restore(&mut self, id: ReplId, offset: u64, new_name: ReplId, out: &mut Vec<Action>) {
        self.disconnected.clear();
        self.identity = ReplicationIds::of_primary(id);
        if self.is_replica() {
            self.can_partial_resync = true;
        } else {
            self.identity.shift(new_name, offset);
            self.backlog_after = Some(offset);
        }
        out.push(Action::UpdateLogging);
    }

    fn keep_backlog(&mut self, end: u64, out: &mut Vec<Action>) {
        self.backlog_after = Some(end);
        out.push(Action::UpdateLogging);
    }

    fn drop_backlog(&mut self, name: ReplId, out: &mut Vec<Action>) {
        if self.is_replica() || !self.replicas.is_empty() {
            return;
        }
        self.disconnected.clear();
        self.backlog_after = None;
        self.alone_since = None;
        self.identity = ReplicationIds::of_primary(name);
        out.push(Action::UpdateLogging);
    }

    fn disconnect_all(&self, out: &mut Vec<Action>) {
        if !self.replicas.is_empty() {
            out.push(Action::Disconnect(self.replicas.keys().copied().collect()));
        }
    }
}
