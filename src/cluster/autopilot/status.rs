//! A node's status, which is its reply to PEER STATUS.
//!
//! Nodes of different releases exchange it during an upgrade, so a missing field has a default.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};

use super::reason::ShardProblem;
use super::verdict::Verdict;
use crate::base::{Millis, NodeId, ReplId, Slot, SlotSet};
use crate::cluster::admin::Admin;
use crate::cluster::frame::NodeFlags;
use crate::cluster::jobs::Job;
use crate::cluster::machine::Machine;
use crate::cluster::migration::Stage;
use crate::cluster::succession::Floor;
use crate::cluster::topology::Node;
use crate::cluster::topology::nodes_conf::ranges;
use crate::config::deployment::Deployment;
use crate::shard::{self, Term};

/// The desired shape: `autopilot-shards` and `autopilot-replicas`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Shape {
    pub shards: u16,
    pub replicas: u16,
}

impl Shape {
    #[must_use]
    pub fn shard_size(self) -> usize {
        usize::from(self.replicas) + 1
    }

    #[must_use]
    pub fn nodes(self) -> usize {
        usize::from(self.shards) * self.shard_size()
    }
}

/// One line of a node table.
#[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    pub id: NodeId,
    pub hostname: String,
    /// Empty, like the ports, after another node has answered at this address.
    pub ip: String,
    pub port: u16,
    pub bus_port: u16,
    pub zone: String,
    pub is_replica: bool,
    pub primary: Option<NodeId>,
    /// The shard ID of a primary with slots.
    pub shard: Option<String>,
    pub epoch: u64,
    /// The first and last slot of each range, in ascending order.
    pub slots: Vec<(u16, u16)>,
    /// The node is marked PFAIL or FAIL, or has no address.
    pub is_failing: bool,
    pub is_connected: bool,
    /// Milliseconds since the node's last frame, if the reporting process has heard from it.
    pub silent_for: Option<u64>,
    /// The floor of a failing primary, and the milliseconds since it is known to have been in
    /// force.
    pub floor: Option<(Floor, u64)>,
    /// The node's last frame announced the node majority rule, or did not. Neither is set
    /// if no frame is known.
    pub has_node_majority: bool,
    pub lacks_node_majority: bool,
}

impl Entry {
    fn of(node: &Node, now: Millis) -> Entry {
        let is_failing = node.has(NodeFlags::FAILING | NodeFlags::NOADDR);
        let floor = node.gossip.floor.as_ref().filter(|_| is_failing);
        let silence = now.since(node.gossip.data_received);
        Entry {
            id: node.id,
            hostname: node.gossip.hostname.clone(),
            ip: node.gossip.address.ip.clone(),
            port: node.gossip.address.client_port(false),
            bus_port: node.gossip.address.bus_port,
            zone: node.gossip.announcement.zone.clone(),
            is_replica: node.is_replica(),
            primary: node.primary,
            shard: node.shard.filter(|_| node.is_voter()).map(|id| id.to_string()),
            epoch: node.config_epoch.0,
            slots: Vec::new(),
            is_failing,
            is_connected: node.is_me() || node.gossip.outbound.is_some(),
            silent_for: node.gossip.has_sent_heartbeat.then_some(silence.0),
            floor: floor.map(|known| (known.floor.clone(), now.since(known.at).0)),
            has_node_majority: node.gossip.has_node_majority == Some(true),
            lacks_node_majority: node.gossip.has_node_majority == Some(false),
        }
    }

    #[must_use]
    pub fn name(&self) -> String {
        match (if self.hostname.is_empty() { &self.ip } else { &self.hostname }, self.port) {
            (host, _) if host.is_empty() => self.id.to_string(),
            (host, 0) => host.clone(),
            (host, port) => format!("{host}:{port}"),
        }
    }

    pub(super) fn has_slots(&self) -> bool {
        !self.slots.is_empty()
    }

    pub(super) fn slot_count(&self) -> usize {
        self.slots.iter().map(|&(first, last)| (first..=last).len()).sum()
    }

    pub(super) fn each_slot(&self) -> impl Iterator<Item = Slot> {
        slots_in(&self.slots)
    }
}

/// Whether a source cannot end a grant by itself: the target has not answered in time, or the
/// source lacks the lease that it needs to take the slots back.
fn is_stalled(machine: &Machine, job: &Job, now: Millis) -> bool {
    let is_granted = job.stage == Stage::Granted && !job.is_import();
    job.stage == Stage::Unsettled || (is_granted && now >= machine.lease())
}

/// The first and last slot of each range.
pub(super) fn ranges_of(slots: &SlotSet) -> Vec<(u16, u16)> {
    ranges(slots).iter().map(|it| (it.0.number(), it.1.number())).collect()
}

pub(super) fn slots_in(ranges: &[(u16, u16)]) -> impl Iterator<Item = Slot> {
    ranges.iter().flat_map(|&(first, last)| first..=last).filter_map(Slot::new)
}

/// The part of a status that the cluster state machine does not know.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Local {
    /// `None` if the node has no autopilot.
    pub shape: Option<Shape>,
    pub is_paused: bool,
    pub is_founding: bool,
    /// `autopilot-give-up-lost` is in force, without the guarantee.
    pub gives_up_lost: bool,
    /// That setting is in force on a single shard, so the node takes the steps `DiscardData` and
    /// `RestartEmpty`.
    pub restarts_empty: bool,
    /// The node applies the node majority rule.
    pub has_node_majority: bool,
    /// `min-replicas-to-ack`.
    pub replicas_to_ack: u32,
    /// `autopilot-host`. Empty if it is unknown.
    pub host: String,
    /// The hosts that the known nodes have last reported, see
    /// [`Pilot::hosts`](super::Pilot::hosts).
    pub hosts: BTreeMap<NodeId, String>,
    /// The node has stalled repeatedly, and not long ago.
    pub is_stalling: bool,
    /// Milliseconds since the process has started.
    pub uptime: u64,
    /// Why the node refuses writes because of its disk, as text that follows its name.
    pub write_problem: Option<String>,
    pub verdict: Verdict,
    /// A cache's full sync does not count once its primary has stopped sending, because a promotion
    /// cancels it.
    pub is_loading: bool,
    /// The queues that remain after its other keys were given up do not count.
    pub has_keys: bool,
    /// The bytes of the keys that are never evicted, such as jobs.
    pub kept_bytes: u64,
    /// The further kept bytes that a migration may bring. `None` if there is no bound.
    pub kept_room: Option<u64>,
    /// The primary of the replication thread, which learns of a new one after the node table does.
    #[serde(skip)]
    pub upstream: Option<NodeId>,
    /// On a replica whose link to its primary is down: the reason.
    pub link_problem: Option<String>,
    /// The link is down because the primary refuses this replica's login.
    pub is_login_refused: bool,
    /// Set if the link is down because the data does not fit this replica's container.
    pub memory_shortage: Option<MemoryShortage>,
    pub used_memory: u64,
    pub maxmemory: u64,
    pub evicts_any_key: bool,
    /// The databases that have their own eviction policy.
    pub protected: Vec<ProtectedDatabase>,
    /// `value-compression` is on.
    pub compresses: bool,
    /// The bytes that the compressed values would take in addition on a node without compression.
    pub compression_savings: u64,
    /// A digest of the function libraries, or 0 if the node has none.
    pub functions: u64,
    /// The version of the shared configuration.
    pub shared_version: crate::config::shared::Version,
}

impl Local {
    /// The deployment that the node has reported. Its fields are those that release 0.7.0 reads.
    #[must_use]
    pub fn deployment(&self) -> Deployment {
        Deployment::of_cluster(self.replicas_to_ack, self.gives_up_lost || self.restarts_empty)
    }
}

/// A database whose keys eviction cannot free, so that a migration must fit its limit.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProtectedDatabase {
    pub db: u8,
    pub bytes: u64,
    pub limit: u64,
}

/// The container's limit that a replica has reached, and the ways to continue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryShortage {
    pub limit: u64,
    pub remedy: String,
}

/// The state of a node that has `min-replicas-to-ack`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Membership {
    /// The ID of the node's group, if it has an active one.
    pub group: Option<String>,
    pub members: BTreeSet<NodeId>,
    /// The members, and during a change those of the next list too.
    pub listed: BTreeSet<NodeId>,
    /// If the durability guarantee is not in force: the reason and the remedy.
    pub problem: Option<String>,
    /// The two parts of `problem`.
    pub problem_parts: Option<(String, String)>,
    pub lacks_quorum: bool,
    pub has_foreign_primary: bool,
    /// The number of replicas that must have a write, according to the member list.
    pub needed: usize,
    pub is_intact: bool,
    /// The node is a primary that lacks no votes.
    pub is_elected: bool,
    /// The last term in the node's log.
    pub log_term: Option<Term>,
    /// The highest term in which the node has voted, led or replicated.
    pub vote: Option<Term>,
    /// That vote is on disk.
    pub is_saved: bool,
    /// The term of an empty restart for which this node awaits the votes.
    pub pending_restart: Option<Term>,
}

impl Membership {
    fn of(machine: &Machine, report: &shard::Report) -> Membership {
        let member = machine.member_output();
        let problem = report.problem.as_ref();
        Membership {
            group: report.group.map(|id| id.to_string()),
            members: report.members.iter().copied().collect(),
            listed: report.listed.clone(),
            problem: problem.map(|it| format!("{}; {}", it.reason(), it.remedy(true))),
            problem_parts: problem.map(|it| (it.reason(), it.remedy(true))),
            lacks_quorum: problem.is_some_and(shard::Problem::blocks_writes),
            has_foreign_primary: problem == Some(&shard::Problem::ForeignPrimary),
            needed: report.needed,
            is_intact: report.is_intact,
            is_elected: machine.table().me().is_primary() && report.waiting_for.is_none(),
            log_term: report.log_term,
            vote: report.term,
            is_saved: member.is_persisted,
            pending_restart: member.pending_restart,
        }
    }
}

/// Proof that a command was planned from a recent and unchanged status of the node that gets it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    at: u64,
    digest: u64,
}

impl Token {
    pub const LIFETIME: Millis = Millis(5000);
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub me: Entry,
    pub others: Vec<Entry>,
    /// The nodes that this node has recently forgotten, and that its gossip tells others to forget.
    pub banned: BTreeSet<NodeId>,
    pub token: Token,
    pub has_lease: bool,
    /// This new primary awaits a confirmation that more than half of all nodes can give.
    pub awaits_most_nodes: bool,
    /// The number of nodes in its table, and of forgotten ones that a primary may still know.
    pub counted_nodes: usize,
    /// The node's replication offset.
    pub offset: u64,
    /// The history of that offset.
    pub replid: Option<ReplId>,
    /// This replica's data has come from a primary of its shard.
    pub has_synced: bool,
    /// For how many milliseconds this replica's data has been too old for an election.
    pub too_old_for: u64,
    /// The node has `cluster-replica-no-failover`.
    pub refuses_failover: bool,
    /// The node's `cluster_state` is `fail`.
    pub is_down: bool,
    pub is_in_manual_failover: bool,
    pub membership: Option<Membership>,
    /// The IDs of the groups that this node has left.
    pub former_groups: BTreeSet<String>,
    /// An atomic migration from or to this node is unfinished.
    pub is_migrating: bool,
    /// Each unfinished migration has granted its slots, and this source cannot end it by itself.
    pub awaits_target: bool,
    /// Why the latest migration has failed.
    pub migration_failure: Option<String>,
    /// A slot is MIGRATING or IMPORTING, or two shards claim it.
    pub has_open_slots: bool,
    /// The version of its placement. `None` if its release has no placements.
    pub placement_version: Option<u64>,
    /// A database is whole or moving.
    pub uses_placement: bool,
    pub moves_database: bool,
    pub local: Local,
}

impl Status {
    #[must_use]
    pub fn of(machine: &Machine, mut local: Local, now: Millis) -> Status {
        let table = machine.table();
        let follows_primary = local.upstream.is_some() && local.upstream == table.me().primary;
        let is_in_sync = follows_primary && !machine.is_out_of_sync();
        if table.me().is_replica() && !is_in_sync && local.link_problem.is_none() {
            local.link_problem = Some("it is not in sync with its primary".to_owned());
        }
        let jobs = machine.jobs();
        let former = &machine.shard_hard_state().group.former;
        let others = table.iter().filter(|node| !node.is_me() && !node.is_handshake());
        let failed = jobs.iter().next().filter(|job| job.stage == Stage::Failed);
        let unfinished = || jobs.iter().filter(|job| !job.stage.is_over());
        let is_migrating = unfinished().next().is_some();
        let mut status = Status {
            me: Entry::of(table.me(), now),
            others: others.map(|node| Entry::of(node, now)).collect(),
            banned: machine.banned().collect(),
            token: Token::default(),
            has_lease: now < machine.lease(),
            awaits_most_nodes: machine.awaits_most_nodes(),
            counted_nodes: machine.counted_nodes(),
            offset: table.me().gossip.replication_offset,
            replid: table.me().gossip.replid.known(),
            has_synced: machine.has_synced(),
            too_old_for: machine.data_too_old_for().0,
            refuses_failover: table.me().has(NodeFlags::NOFAILOVER),
            is_down: !machine.is_ok(),
            is_in_manual_failover: machine.is_in_manual_failover(),
            membership: machine.shard_report().map(|report| Membership::of(machine, report)),
            former_groups: former.iter().map(|group| group.id.to_string()).collect(),
            is_migrating,
            awaits_target: is_migrating && unfinished().all(|job| is_stalled(machine, job, now)),
            migration_failure: failed.map(|job| job.message.clone()),
            placement_version: Some(machine.placement().version),
            uses_placement: machine.placement().is_in_use(),
            moves_database: machine.placement().open.is_some(),
            has_open_slots: table.me().is_primary()
                && !(table.open().migrating.is_empty()
                    && table.open().importing.is_empty()
                    && machine.slot_conflicts().is_empty()),
            local,
        };
        let mut end = 0;
        for (count, owner) in table.shares() {
            let mut entries = status.others.iter_mut().chain([&mut status.me]);
            if let Some(entry) = entries.find(|entry| Some(entry.id) == owner) {
                entry.slots.push((end, end + count as u16 - 1));
            }
            end += count as u16;
        }
        status.token = Token { at: now.0, digest: status.digest() };
        status
    }

    fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for it in self.entries() {
            (it.id, it.primary, it.epoch, &it.slots, it.is_failing).hash(&mut hasher);
        }
        let listed = self.membership.as_ref().map(|it| &it.listed);
        let local = &self.local;
        (listed, self.is_migrating, local.shape, local.is_paused, local.is_founding)
            .hash(&mut hasher);
        (local.gives_up_lost, local.has_node_majority, self.has_lease).hash(&mut hasher);
        // A late step must not discard the data of a shard that has recovered.
        let membership = self.membership.as_ref().filter(|_| local.restarts_empty);
        membership.map(|it| (it.is_intact, it.is_elected, it.log_term)).hash(&mut hasher);
        hasher.finish()
    }

    /// Whether a command with `token` may run: the token has not expired, and matches the node's
    /// current status, `self`.
    ///
    /// During a manual failover, the elected replica would not claim slots that its primary has
    /// taken meanwhile, and the shard would have two primaries. So only an empty restart runs then:
    /// its survivor keeps trying such a failover, which lacks the votes.
    #[must_use]
    pub fn accepts(&self, token: Token, command: &Admin) -> bool {
        let age = self.token.at.checked_sub(token.at);
        let is_restart = matches!(command, Admin::DiscardData { .. } | Admin::RestartEmpty { .. });
        token.digest == self.token.digest
            && (!self.is_in_manual_failover || is_restart)
            && age.is_some_and(|age| age <= Token::LIFETIME.0)
    }

    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        [&self.me].into_iter().chain(&self.others)
    }

    #[must_use]
    pub fn entry(&self, id: NodeId) -> Option<&Entry> {
        self.entries().find(|entry| entry.id == id)
    }

    /// The owner of slot 0 in this node's table.
    #[must_use]
    pub fn coordinator(&self) -> Option<&Entry> {
        self.entries().find(|entry| matches!(entry.slots.first(), Some((0, _))))
    }

    /// The owners of slots in this node's table.
    pub(super) fn primaries(&self) -> BTreeSet<NodeId> {
        self.entries().filter(|entry| entry.has_slots()).map(|entry| entry.id).collect()
    }

    /// The number of slots that have an owner in this node's table.
    pub(super) fn owned_slot_count(&self) -> usize {
        self.entries().map(Entry::slot_count).sum()
    }

    /// Whether this node is a primary with slots, or a replica of one.
    pub(super) fn is_in_shard_with_slots(&self) -> bool {
        self.shard_primary().is_some_and(Entry::has_slots)
    }

    /// This node if it is a primary, and otherwise its primary.
    pub(super) fn shard_primary(&self) -> Option<&Entry> {
        self.entry(self.me.primary.unwrap_or(self.me.id))
    }

    /// Whether this node still claims slots that `dead` has taken from it. It has never learned of
    /// that node, so it ignores the UPDATE messages that would correct it.
    pub(super) fn has_missed(&self, dead: &Entry) -> bool {
        let shares_slots = || {
            let taken: SlotSet = dead.each_slot().collect();
            self.me.each_slot().any(|slot| taken.contains(slot))
        };
        self.me.epoch < dead.epoch && !self.knows(dead.id) && shares_slots()
    }

    pub(super) fn knows(&self, id: NodeId) -> bool {
        self.entry(id).is_some()
    }

    /// Whether this node has heard from another on the bus, and does not mark it as failing.
    pub(super) fn reaches(&self, id: NodeId) -> bool {
        self.entry(id).is_some_and(|entry| entry.silent_for.is_some() && !entry.is_failing)
    }

    /// Whether this node's table has the role and the slots that `other` reports of itself.
    pub(super) fn agrees_with(&self, other: &Status) -> bool {
        let Some(entry) = self.entry(other.me.id) else { return false };
        entry.primary == other.me.primary && entry.slots == other.me.slots
    }

    pub(super) fn may_have_keys(&self) -> bool {
        self.local.has_keys || self.local.is_loading
    }

    /// Whether this replica may be promoted.
    pub(super) fn may_lead(&self) -> bool {
        !self.refuses_failover && !self.local.is_loading
    }

    /// Whether this node is the source or target of a migration. A replica only records one.
    pub(super) fn runs_migration(&self) -> bool {
        self.is_migrating && !self.me.is_replica
    }

    /// Whether this node can commit, and none of its slots is moving or disputed.
    pub(super) fn is_steady(&self) -> bool {
        self.has_lease && !self.lacks_quorum() && !self.moves_slots() && !self.has_open_slots
    }

    /// Whether a migration may yet change this node's slots. Without the guarantee, a grant to a
    /// silent target does not count: the source takes it back once that target is forgotten.
    pub(super) fn moves_slots(&self) -> bool {
        self.runs_migration() && (!self.awaits_target || self.has_guarantee())
    }

    /// Whether the node has `min-replicas-to-ack`.
    pub(super) fn has_guarantee(&self) -> bool {
        self.membership.is_some()
    }

    pub(super) fn group(&self) -> Option<&str> {
        self.membership.as_ref()?.group.as_deref()
    }

    /// Whether this node is in a group, and `other` is not in it.
    pub(super) fn is_outside_group_of(&self, other: &Status) -> bool {
        self.group().is_some() && self.group() != other.group()
    }

    /// Whether this node has left the group that `other` is still in.
    pub(super) fn has_left_group_of(&self, other: &Status) -> bool {
        other.is_outside_group_of(self)
            && other.group().is_some_and(|group| self.former_groups.contains(group))
    }

    pub(super) fn shard_problem(&self) -> Option<&str> {
        self.membership.as_ref()?.problem.as_deref()
    }

    pub(super) fn shard_problem_parts(&self) -> Option<ShardProblem> {
        let (cause, remedy) = self.membership.as_ref()?.problem_parts.clone()?;
        Some(ShardProblem { cause, remedy })
    }

    /// Whether this replica refuses its primary's log.
    pub(super) fn has_foreign_primary(&self) -> bool {
        matches!(self.membership, Some(Membership { has_foreign_primary: true, .. }))
    }

    /// Whether the node has no keys, and knows no owner of a slot.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.local.has_keys && !self.entries().any(Entry::has_slots)
    }

    /// Whether this node is a primary with slots whose durability guarantee is in force.
    pub(super) fn is_leader(&self) -> bool {
        let is_in_force = self.has_guarantee() && self.shard_problem().is_none();
        is_in_force && self.has_lease && !self.me.slots.is_empty()
    }

    pub(super) fn lacks_quorum(&self) -> bool {
        self.membership.as_ref().is_some_and(|it| it.lacks_quorum)
    }
}
