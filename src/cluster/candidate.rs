//! Failover election, candidate side: when and how a replica of a failed primary requests votes.
//!
//! There is no fixed delay. The most up-to-date replica requests votes as soon as its primary is
//! marked FAIL. It first sends each voter a FAIL message on the same link, so every voter knows of
//! the failure when the request arrives. The other replicas wait according to their rank, which is
//! the order of their replication offsets.
//!
//! A primary votes once per epoch, so simultaneous candidates from several shards can split the
//! vote and all lose. That is more likely when few voters remain. Shards therefore fail over in the
//! order of their primaries' IDs, each as soon as the previous one has finished. A candidate that
//! sees a rival's request shortens its vote timeout, and retries in a new epoch.

use std::collections::{BTreeMap, BTreeSet};

use tracing::info;

use super::failover::is_manual;
use super::flags::{MessageFlags, NodeFlags};
use super::frame::{Body, Header, HeartbeatKind};
use super::machine::Machine;
use super::node::Node;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Slot};

/// The election delay per better-ranked replica of the same primary, capped at the node timeout.
const RANK_DELAY: Millis = Millis(1000);
/// The election delay per other failed primary whose shard is ahead in the failover order.
const SHARD_ORDER_DELAY: Millis = Millis(400);
/// How long a candidate waits for fresh replication offsets from the other replicas.
const OFFSETS_DELAY: Millis = Millis(300);
/// The time after the primary's last byte by which the other replicas have applied it, so that
/// their frames carry their final offsets.
const OFFSETS_SETTLE: Millis = Millis(200);
/// How long a candidate waits for links to all reachable voters. Starting without them is costly: a
/// voter that has voted refuses other replicas of that primary for a long time, in any epoch.
const LINKS_DELAY: Millis = Millis(500);
/// How long a candidate waits for a majority before it retries. The timeout doubles with each
/// attempt, because voters persist their votes on disks that may be slow.
const VOTE_TIMEOUT: Millis = Millis(500);
/// The remaining vote timeout once a rival has also requested votes.
const SPLIT_VOTE_TIMEOUT: Millis = Millis(100);
/// The maximum random delay before a retry, in milliseconds. It separates candidates after a split
/// vote, and doubles with each attempt.
const JITTER: u64 = 50;
/// The minimum time for which votes stay valid, however short the node timeout is.
const VOTE_VALIDITY_MIN: Millis = Millis(2000);

/// One round of vote requests, and the votes received for it.
#[derive(Clone, Debug)]
struct Attempt {
    asked: Millis,
    voters: BTreeSet<NodeId>,
}

/// This replica's attempts to be elected.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidacy {
    /// When the delay before the first or the next attempt began.
    since: Option<Millis>,
    /// The random part of that delay, in milliseconds.
    jitter: u64,
    /// When the latest attempt times out.
    deadline: Option<Millis>,
    /// The number of consecutive failed attempts.
    failures: u32,
    /// The recent attempts by epoch. A late vote counts for the epoch in which it was granted.
    attempts: BTreeMap<Epoch, Attempt>,
}

impl Candidacy {
    pub fn rewind(&mut self, now: Millis) {
        self.since = self.since.map(|at| at.min(now));
        self.deadline = self.deadline.map(|at| at.min(now + VOTE_VALIDITY_MIN));
        self.attempts.values_mut().for_each(|attempt| attempt.asked = attempt.asked.min(now));
    }

    /// Stops waiting for the votes of the latest attempt at `now`.
    pub fn retry_at(&mut self, now: Millis) {
        self.deadline = self.deadline.map(|at| at.min(now));
    }

    fn begin(&mut self, now: Millis, jitter: u64) {
        (self.since, self.jitter, self.deadline) = (Some(now), jitter, None);
    }
}

/// Whether `node` is another replica that is eligible for automatic failover.
fn is_eligible_sibling(node: &Node) -> bool {
    !node.is_me() && !node.has(NodeFlags::NOFAILOVER | NodeFlags::FAILING)
}

impl Machine {
    /// Advances this replica's election, if its primary needs to be replaced.
    pub(super) fn run_candidate(&mut self) {
        let Some(primary) = self.primary_to_replace() else {
            self.candidacy = Candidacy::default();
            return;
        };
        let manual = is_manual(self);
        // If the durability guarantee is on, shard votes replace the check of the data's age.
        if !manual && self.is_guarantee_off() && self.is_data_too_old() {
            return;
        }
        match (self.candidacy.since, self.candidacy.deadline) {
            (_, Some(until)) if self.now < until => return,
            (_, Some(_)) => self.schedule_retry(),
            (None, None) => {
                self.candidacy.begin(self.now, 0);
                self.send_pongs(|node| node.primary == Some(primary)); // with fresh offsets
            }
            (Some(_), None) => {}
        }
        let since = self.candidacy.since.expect("begun above");
        let election_delay = if manual { Millis::ZERO } else { self.election_delay(primary) };
        if self.now.since(since) >= election_delay + Millis(self.candidacy.jitter) {
            self.take_next_step(primary, manual);
        }
    }

    /// Obtains the shard votes first, then requests failover votes or, for TAKEOVER, skips them.
    fn take_next_step(&mut self, primary: NodeId, manual: bool) {
        if !self.ensure_shard_votes(manual) {
            return;
        }
        let has_slots = self.table.get(primary).is_some_and(|node| node.slot_count > 0);
        if self.manual.skips_votes {
            self.take_over();
        } else if !has_slots && !self.is_guarantee_off() {
            // There are no clients to route, so the shard votes suffice.
            self.bump_own_epoch();
            self.promote();
        } else {
            self.request_votes(primary, manual);
        }
    }

    /// This replica's primary, if this replica should replace it now.
    fn primary_to_replace(&self) -> Option<NodeId> {
        let me = self.table.me();
        let primary = self.table.get(me.primary?)?;
        let forbidden = self.settings.replica_no_failover && !is_manual(self);
        let wanted =
            self.needs_failover(primary) || is_manual(self) || self.is_abandoned_by(primary);
        // A primary without slots may still hold keys of a slot that it is importing.
        let is_granted = self.table.arriving.values().any(|import| import.granted.is_some());
        let has_data = primary.slot_count > 0 || is_granted || !self.table.importing.is_empty();
        let has_log = self.shard_hard_state().requires_quorum;
        (wanted && !forbidden && (has_data || has_log)).then_some(primary.id)
    }

    fn is_data_too_old(&self) -> bool {
        let factor = u64::from(self.settings.replica_validity_factor);
        let timeout = self.settings.node_timeout.0;
        // The time needed to detect the failure does not count towards the age.
        let age = self.data_age.0.saturating_sub(timeout);
        let limit = self.settings.repl_ping_replica_period + Millis(timeout.saturating_mul(factor));
        factor != 0 && age > limit.0 && !self.has_more_than_its_primary()
    }

    /// Whether the primary restarted without data while this replica loaded some. The replica's
    /// data is then better than nothing, however old it is.
    fn has_more_than_its_primary(&self) -> bool {
        let primary = self.table.me().primary.and_then(|id| self.table.get(id));
        self.has_loaded && primary.is_some_and(|primary| self.has_announced_own_failure(primary))
    }

    /// The election delay, which gives other candidates priority. It is recomputed at each step,
    /// because other shards may finish their failover and other replicas' offsets may change.
    fn election_delay(&self, primary: NodeId) -> Millis {
        let times = |delay: Millis, count: usize| Millis(delay.0 * count as u64);
        let rank = times(RANK_DELAY.min(self.settings.node_timeout), self.rank(primary));
        let offsets = if self.knows_offsets(primary) { Millis::ZERO } else { OFFSETS_DELAY };
        let links = if self.reaches_voters() { Millis::ZERO } else { LINKS_DELAY };
        offsets.max(links).max(rank + times(SHARD_ORDER_DELAY, self.failed_shards_ahead(primary)))
    }

    /// Whether this node has a link to every voter that can answer. That includes a primary that
    /// restarted without data, which votes for its own replacement.
    fn reaches_voters(&self) -> bool {
        let may_answer =
            |node: &Node| !node.has(NodeFlags::FAILING) || self.has_announced_own_failure(node);
        let mut voters = self.table.iter().filter(|node| node.is_voter() && may_answer(node));
        voters.all(|node| node.outbound.is_some())
    }

    /// Whether the primary recently announced its own FAIL, because it restarted without data.
    pub(super) fn has_announced_own_failure(&self, primary: &Node) -> bool {
        let timeout = self.settings.twice_timeout();
        primary.own_fail_at.is_some_and(|at| self.now.since(at) <= timeout)
    }

    /// The primary's other replicas that are eligible for failover.
    fn siblings(&self, primary: NodeId) -> impl Iterator<Item = &Node> {
        self.table.replicas_of(primary).filter(|node| is_eligible_sibling(node))
    }

    /// This replica's rank: the number of siblings with a higher offset, or the same offset and a
    /// lower ID.
    fn rank(&self, primary: NodeId) -> usize {
        let rank_key = |node: &Node| (node.replication_offset, std::cmp::Reverse(node.id));
        let mine = rank_key(self.table.me());
        self.siblings(primary).filter(|node| rank_key(node) > mine).count()
    }

    /// Whether every sibling has reported its offset since the primary's stream stopped.
    fn knows_offsets(&self, primary: NodeId) -> bool {
        let ended = Millis(self.now.0.saturating_sub(self.data_age.0)) + OFFSETS_SETTLE;
        self.siblings(primary).all(|node| node.data_received >= ended)
    }

    /// The number of recently failed primaries that have a lower ID and an eligible replica.
    fn failed_shards_ahead(&self, primary: NodeId) -> usize {
        let timeout = self.settings.twice_timeout();
        let is_recent =
            |node: &Node| node.has(NodeFlags::PFAIL) || self.now.since(node.failed_at) < timeout;
        let has_failed = |node: &&Node| node.has(NodeFlags::FAILING) && is_recent(node);
        let before = self.table.iter().take_while(|node| node.id < primary);
        let mut failed: BTreeSet<NodeId> =
            before.filter(|node| node.is_voter()).filter(has_failed).map(|node| node.id).collect();
        if failed.is_empty() {
            return 0;
        }
        let all = failed.len();
        // One pass over the table, however many primaries have failed.
        for primary in self
            .table
            .iter()
            .filter(|node| is_eligible_sibling(node))
            .filter_map(|node| node.primary)
        {
            failed.remove(&primary);
        }
        all - failed.len()
    }

    fn request_votes(&mut self, primary: NodeId, manual: bool) {
        let epoch = self.current_epoch.next();
        self.raise_epoch(epoch);
        let timeout = Millis(VOTE_TIMEOUT.0 << self.candidacy.failures.min(10));
        let timeout = timeout.min(self.vote_validity());
        self.candidacy.deadline = Some(self.now + timeout);
        let attempt = Attempt { asked: self.now, voters: BTreeSet::new() };
        self.candidacy.attempts.insert(epoch, attempt);
        info!(%primary, epoch = epoch.0, manual, "starting a failover election");
        if !manual {
            self.send_to_all(Node::is_voter, Body::Fail(primary), MessageFlags::empty());
        }
        self.request_updates(primary);
        // A replica with a quorum of shard votes may safely take over even from a live primary.
        let is_forced = manual || !self.is_guarantee_off();
        let flags = if is_forced { MessageFlags::FORCE_ACK } else { MessageFlags::empty() };
        self.send_to_all(|_| true, Body::AuthRequest, flags);
    }

    /// Makes the voters send an UPDATE if this replica's view of its primary is stale.
    ///
    /// The bus has no request for that, and Redis refuses a vote silently. But any node sends an
    /// UPDATE when a replica's heartbeat names other slots than it expects, and one of them has an
    /// owner with a higher config epoch. No node assigns slots from a replica's heartbeat.
    fn request_updates(&mut self, primary: NodeId) {
        let Some(node) = self.table.get(primary) else { return };
        let mut probes = Vec::new();
        // Slots that the primary has stopped claiming may belong to a node with an older epoch.
        let given_up = node.slots.without(&node.slots.without(&self.table.not_claimed));
        if !given_up.is_empty() {
            probes.push(Header { slots: given_up, config_epoch: ConfigEpoch(0), ..self.header() });
        }
        if self.candidacy.failures > 0 {
            let mut header = self.header();
            // Redis reports the owner of the lowest stale slot, so the extra slot must not be it.
            let first = header.slots.iter().next();
            let is_older = |slot: Slot| {
                self.table.owner(slot).is_none_or(|owner| owner.config_epoch <= node.config_epoch)
            };
            let fits = |slot: &Slot| {
                !header.slots.contains(*slot) && (Some(*slot) > first || is_older(*slot))
            };
            if let Some(extra) = Slot::all().rev().find(fits) {
                header.slots.insert(extra);
                probes.push(header);
            }
        }
        for header in probes {
            for link in self.links_to(Node::is_voter) {
                self.send_heartbeat_with(link, HeartbeatKind::Pong, header.clone());
            }
        }
    }

    /// Abandons the latest attempt and schedules a retry.
    fn schedule_retry(&mut self) {
        let (now, validity) = (self.now, self.vote_validity());
        self.candidacy.attempts.retain(|_, attempt| now.since(attempt.asked) <= validity);
        let jitter = self.rng.below(JITTER << self.candidacy.failures.min(5));
        self.candidacy.failures += 1;
        info!(failures = self.candidacy.failures, "failover election timed out: retrying");
        self.candidacy.begin(now, jitter);
    }

    fn vote_validity(&self) -> Millis {
        self.settings.twice_timeout().max(VOTE_VALIDITY_MIN)
    }

    /// Shortens the vote timeout when a rival requests votes in the same or a later epoch, because
    /// the vote may be split.
    pub(super) fn record_rival_request(&mut self, header: &Header) {
        let latest = self.candidacy.attempts.last_key_value();
        let parts = latest.is_some_and(|(epoch, _)| header.current_epoch >= *epoch);
        if let Some(until) = self.candidacy.deadline.as_mut().filter(|_| parts) {
            *until = (*until).min(self.now + SPLIT_VOTE_TIMEOUT);
        }
    }

    /// Counts a vote for this node, once per voter and epoch, and takes over on a majority.
    pub(super) fn vote_granted(&mut self, voter: NodeId, header: &Header) {
        let counts = self.table.get(voter).is_some_and(Node::is_voter);
        let (epoch, validity) = (header.current_epoch, self.vote_validity());
        let Some(attempt) = self.candidacy.attempts.get_mut(&epoch).filter(|_| counts) else {
            return;
        };
        if let Some(voter) = self.table.get_mut(voter) {
            voter.lease_granted_at = voter.lease_granted_at.max(attempt.asked);
        }
        attempt.voters.insert(voter);
        let votes = attempt.voters.len();
        let is_late = self.now.since(attempt.asked) > validity;
        if votes > self.table.size() / 2
            && !is_late
            && let Some(primary) = self.primary_to_replace()
        {
            info!(%primary, epoch = epoch.0, votes, "failover election won");
            self.await_confirmation(primary);
            self.win(epoch.into());
        }
    }

    fn win(&mut self, epoch: ConfigEpoch) {
        let me = self.table.me_mut();
        me.config_epoch = me.config_epoch.max(epoch);
        self.candidacy = Candidacy::default();
        self.promote();
    }
}
