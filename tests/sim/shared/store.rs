//! A simulated server's dataset, data file, replication role and shard member.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use redpoll::base::{Millis, NodeId, ReplId, Rng};
use redpoll::shard::{HardState, Host, Log, Member, MemberEvent, Term, VERSION};

use super::log::Dataset;
use super::replication::{Acknowledgement, Link};

/// How a server saves its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// Snapshots, and a final one at a clean shutdown.
    Snapshots,
    /// An AOF with `appendfsync everysec`.
    Everysec,
    /// An AOF with `appendfsync always`.
    Always,
}

/// A request to the replication thread, which changes the role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleOrder {
    Reconnect,
    /// `is_awaited` is set if the cluster state machine waits for the result.
    Promote {
        is_awaited: bool,
    },
    ReplicateFrom(usize),
}

#[derive(Clone, Debug)]
pub struct Store {
    pub me: NodeId,
    pub member: Member,
    pub data: Dataset,
    /// `min-replicas-to-ack`.
    pub wanted: usize,
    pub persistence: Persistence,
    /// The offset up to which the data file is fsynced.
    pub synced: u64,
    /// The data in the file, while a full sync has replaced the dataset but not yet the file.
    pub old_file: Option<Dataset>,
    /// The node that this server replicates from. `None` for a primary.
    pub upstream: Option<usize>,
    /// Role changes that have not taken effect, each with the time at which it does.
    pub orders: VecDeque<(Millis, RoleOrder)>,
    /// A number that changes whenever the server drops its replicas and its waiting clients.
    pub session: u64,
    pub link: Option<Link>,
    pub connect_at: Millis,
    /// Acknowledgements on their way to this primary.
    pub arriving: Vec<Acknowledgement>,
    /// The offset that each replica has acknowledged in this session.
    pub acknowledged: BTreeMap<usize, u64>,
    /// The commit offset, as the server's durability tracker has it.
    pub committed: u64,
    /// The offset up to which appended entries have been reported as protocol steps.
    pub reported: u64,
    /// The highest version of the shard protocol that the process speaks.
    pub version: u8,
    /// The version of the program that the next start runs.
    pub installed: u8,
    pub is_shutting_down: bool,
    /// Whether the manual promises that this node is intact. The member's own answer may be worse.
    pub must_be_intact: bool,
}

impl Host for Store {
    fn with_member<R>(&mut self, work: impl FnOnce(&mut Member, &mut dyn Log) -> R) -> R {
        let result = work(&mut self.member, &mut self.data);
        self.committed = self.committed.max(self.member.commit_offset().unwrap_or(0));
        result
    }
}

/// A summary for failure reports.
impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Store { persistence, wanted, upstream, committed, must_be_intact, member, .. } = self;
        let (end, lineage) = (self.end(), self.data.lineage().map(|it| it % 1000));
        let entry = self.data.membership().map_or(String::new(), ToString::to_string);
        let report = member.report().map(|it| (it.guarantee, it.is_intact, it.problem));
        writeln!(
            f,
            "store {} of {upstream:?}: {persistence:?} v{} W={wanted} lineage {lineage:?} end {end} \
             committed {committed} must be intact: {must_be_intact} {report:?} {entry}",
            self.me, self.version
        )?;
        write!(f, "{:?} {member:?}", self.data.keys)
    }
}

/// The replication ID of every log. The simulator compares the logs themselves to find a prefix.
fn replid() -> ReplId {
    ReplId::random(&mut Rng::from_seed(1))
}

impl Store {
    /// A primary without data.
    pub fn open(me: NodeId, hard_state: HardState, wanted: usize, mut rng: Rng) -> Store {
        Store {
            me,
            data: Dataset::new(rng.fork()),
            member: Member::open(me, hard_state, rng),
            wanted,
            persistence: Persistence::Snapshots,
            synced: 0,
            old_file: None,
            upstream: None,
            orders: VecDeque::new(),
            session: 0,
            link: None,
            connect_at: Millis::ZERO,
            arriving: Vec::new(),
            acknowledged: BTreeMap::new(),
            committed: u64::MAX,
            reported: 0,
            version: VERSION,
            installed: VERSION,
            is_shutting_down: false,
            must_be_intact: false,
        }
    }

    /// Makes a process that has just started run an older version. Version 1 refuses a hard state
    /// with a group, and the operator then installs the current version again.
    pub fn run_version(&mut self, version: u8) {
        if self.member.final_hard_state().group.current.is_none() {
            (self.version, self.installed) = (version, version);
            self.member.limit_version(version);
        }
    }

    pub fn end(&self) -> u64 {
        self.data.end()
    }

    pub fn notify(&mut self, event: MemberEvent) {
        self.with_member(|member, log| member.on_event(event, log));
    }

    /// The state of the durability guarantee, as INFO reports it.
    pub fn guarantee(&self) -> Option<&'static str> {
        self.member.report().map(|report| report.guarantee)
    }

    /// Whether this node leads, reports the guarantee as active, and is not turning it off.
    pub fn is_guaranteed(&self) -> bool {
        let next = self.data.membership().and_then(|entry| entry.lists.next.as_ref());
        let is_ending = next.is_some_and(|next| next.members.is_empty());
        self.member.leader_term().is_some() && self.guarantee() == Some("kept") && !is_ending
    }

    /// Whether the reply to a write that ends at `offset` may be sent.
    pub fn is_durable(&self, offset: u64) -> bool {
        let replicas = self.acknowledged.values().filter(|it| **it >= offset).count();
        let is_on_disk = self.persistence != Persistence::Always || self.synced >= offset;
        self.wanted == 0 || self.committed >= offset && replicas >= self.wanted && is_on_disk
    }

    /// What keeps this server from being a settled part of its shard, if anything does.
    pub fn problem(&self) -> Option<&'static str> {
        let is_primary = self.upstream.is_none();
        Some(if !is_primary && !self.link.as_ref().is_some_and(Link::is_up) {
            "has no link to its primary"
        } else if !self.member.report().is_some_and(|report| report.is_intact) {
            "is not intact"
        } else if is_primary && !self.is_guaranteed() {
            "does not keep the guarantee"
        } else if self.version >= 2 && self.member.active_group().is_none() {
            "has not activated version 2"
        } else if is_primary && !self.commits() {
            "does not commit"
        } else {
            return None;
        })
    }

    /// Whether this server leads, and all but its latest entries are durable.
    fn commits(&self) -> bool {
        self.member.leader_term().is_some() && self.is_durable(self.end().saturating_sub(30).max(1))
    }

    /// Asks the replication thread for a role change, which takes effect at `due`.
    pub fn order(&mut self, due: Millis, order: RoleOrder) {
        self.orders.push_back((due, order));
    }

    /// Makes the server a primary. Returns the term that it starts, if any.
    pub fn promote(&mut self) -> Option<Term> {
        let was_replica = self.upstream.take().is_some();
        let mut starts_term = None;
        self.link = None;
        let end = self.end();
        self.member.promote(was_replica, end, &mut self.data, |starts| starts_term = Some(starts));
        if starts_term.is_some() {
            self.committed = 0;
        }
        if was_replica || starts_term.is_some() {
            self.end_session();
            self.reported = end;
        }
        self.member.leader_term().filter(|_| starts_term == Some(true))
    }

    pub fn replicate_from(&mut self, primary: usize) {
        if self.upstream.replace(primary) != Some(primary) {
            (self.link, self.connect_at) = (None, Millis::ZERO);
            self.end_session();
        }
    }

    fn end_session(&mut self) {
        self.session += 1;
        self.acknowledged.clear();
    }
}

/// Shutdown, crash and restart.
impl Store {
    pub fn begin_shutdown(&mut self) {
        self.is_shutting_down = true;
        self.notify(MemberEvent::ShutdownStarted(replid()));
    }

    /// Saves the data, and returns the hard state to persist at exit.
    pub fn finish_shutdown(&mut self) -> HardState {
        (self.synced, self.old_file) = (self.end(), None);
        self.notify(match self.persistence {
            Persistence::Snapshots => MemberEvent::SnapshotSaved,
            Persistence::Everysec | Persistence::Always => MemberEvent::AofSynced,
        });
        self.member.final_hard_state()
    }

    /// Sets the persistence of a server that has no data worth saving yet.
    pub fn configure(&mut self, persistence: Persistence) {
        self.persistence = persistence;
    }

    /// Changes `appendfsync`. Returns false if the server has no AOF.
    pub fn set_fsync(&mut self, persistence: Persistence) -> bool {
        let has_aof = self.persistence != Persistence::Snapshots;
        if has_aof {
            self.configure(persistence);
        }
        has_aof
    }

    pub fn crash(&mut self) {
        self.must_be_intact &= !self.loses_data_in_crash();
    }

    /// Whether a crash leaves this node recovering.
    pub fn loses_data_in_crash(&self) -> bool {
        true
    }

    /// Starts a new process from the hard state and the data file. The file has everything that was
    /// fsynced, and a random part of the rest.
    pub fn restart(&mut self, me: NodeId, hard_state: HardState, mut rng: Rng) {
        let file = self.old_file.as_ref().unwrap_or(&self.data);
        let unsynced = file.end().saturating_sub(self.synced);
        let lost = if rng.chance(0.3) { 0 } else { rng.below(unsynced + 1) };
        let data = file.until(file.end() - lost, rng.fork());
        let version = self.installed;
        *self = Store {
            synced: data.end(),
            reported: data.end(),
            data,
            persistence: self.persistence,
            session: self.session + 1,
            must_be_intact: self.must_be_intact,
            ..Store::open(me, hard_state, self.wanted, rng)
        };
        self.run_version(version);
        let point = (self.persistence == Persistence::Snapshots).then(|| (replid(), self.end()));
        self.notify(MemberEvent::Loaded(point));
    }
}

/// Whether the manual lets the shard of these servers wait for GIVE-UP-DATA: none of them commits,
/// and those that must be intact are no election quorum.
pub fn has_lost_quorum(shard: &[&Store]) -> bool {
    let position = |store: &&&Store| (store.data.membership().map(|it| it.term), store.end());
    let Some(best) = shard.iter().max_by_key(position) else { return false };
    let is_intact = |it: &&&Store| it.must_be_intact && it.data.lineage() == best.data.lineage();
    let intact: BTreeSet<NodeId> = shard.iter().filter(is_intact).map(|store| store.me).collect();
    let entry = best.data.membership().filter(|entry| !entry.lists.is_off());
    shard.iter().any(|store| store.member.requires_quorum())
        && !entry.is_some_and(|entry| entry.lists.has_quorum(&intact))
        && !shard.iter().any(|store| store.commits())
}
