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

use tracing::{info, warn};

use super::lease::Lease;
use super::manual::ManualFailover;
use super::restarted_primary::{has_only_remains, is_shard_empty, is_waiting_without_keys};
use super::shard_failover;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Slot};
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, Header, HeartbeatKind, MessageFlags, NodeFlags};
use crate::cluster::gossip::{Bus, failure, floors, lease_grant, send};
use crate::cluster::io::OldData;
use crate::cluster::ownership::slot_map::{self, Announce, ClaimEpoch};
use crate::cluster::shard_bridge::{self, Bridge};
use crate::cluster::succession::{Data, Objection, Occasion, may_lead};
use crate::cluster::topology::Node;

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
pub struct Candidacy {
    /// When the delay before the first or the next attempt began.
    since: Option<Millis>,
    /// The random part of that delay, in milliseconds.
    jitter: u64,
    /// When the latest attempt times out. Invariant: set only if `since` is set.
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

    /// Ends the backoff if a voter answers after so long a silence that its link may have lost the
    /// vote request. A restarted primary waits only a few seconds for this node's election. Call
    /// this before the answer is recorded.
    pub fn on_pong(&mut self, cx: &Context, sender: NodeId) {
        let ping =
            cx.table.get(sender).filter(|it| it.is_voter()).and_then(|it| it.gossip.ping_sent);
        if ping.is_some_and(|sent| cx.now.since(sent) > cx.settings.half_timeout()) {
            self.failures = 0;
            self.jitter %= JITTER;
            self.retry_at(cx.now);
        }
    }

    fn begin(&mut self, now: Millis, jitter: u64) {
        self.since = Some(now);
        self.jitter = jitter;
        self.deadline = None;
    }

    /// Advances this replica's election, if its primary needs to be replaced. Returns whether
    /// this node must be promoted now, without failover votes.
    pub fn run(
        &mut self,
        cx: &mut Context,
        bus: &mut Bus,
        bridge: &Bridge,
        manual: &ManualFailover,
    ) -> bool {
        let Some(primary) = primary_to_replace(cx, bridge, manual) else {
            *self = Candidacy::default();
            return false;
        };
        let is_manual = manual.can_start();
        // If the durability guarantee is on, shard votes replace the check of the data.
        if !is_manual && cx.is_guarantee_off() && check_own_data(cx).is_err() {
            save_queues(cx, primary);
            return false;
        }
        let may_be_leading =
            || lease_grant::binds_member(cx) || shard_failover::has_unreached_leader(cx, primary);
        if !is_manual && may_be_leading() {
            return false;
        }
        match (self.since, self.deadline) {
            (_, Some(until)) if cx.now < until => return false,
            (_, Some(_)) => self.schedule_retry(cx),
            (None, None) => {
                self.begin(cx.now, 0);
                bus.send_pongs(cx, |node| node.primary == Some(primary)); // with fresh offsets
            }
            (Some(_), None) => {}
        }
        let since = self.since.expect("begun above");
        let election_delay = if is_manual { Millis::ZERO } else { election_delay(cx, primary) };
        let is_due = cx.now.since(since) >= election_delay + Millis(self.jitter);
        // The shard votes come first, then the failover votes, which a TAKEOVER skips.
        if !is_due || !shard_bridge::ensure_shard_votes(cx, is_manual) {
            return false;
        }
        let has_slots = cx.table.get(primary).is_some_and(|node| node.slot_count > 0);
        if manual.skips_votes() {
            skip_election(cx);
        } else if !has_slots && !cx.is_guarantee_off() {
            // There are no clients to route, so the shard votes suffice.
            slot_map::renew_claim(cx, ClaimEpoch::New, Announce::WithNextPings);
        } else if shard_failover::applies(cx) {
            warn!(%primary, "failover by shard votes: no majority of the primaries is reachable");
            slot_map::renew_claim(cx, ClaimEpoch::New, Announce::WithNextPings);
        } else {
            self.request_votes(cx, bus, primary, is_manual);
            return false;
        }
        true
    }

    fn request_votes(&mut self, cx: &mut Context, bus: &mut Bus, primary: NodeId, manual: bool) {
        if !manual {
            skip_unannounced_epoch(cx);
        }
        let epoch = cx.current_epoch().next();
        cx.raise_epoch(epoch);
        let timeout = Millis(VOTE_TIMEOUT.0 << self.failures.min(10));
        let timeout = timeout.min(vote_validity(cx));
        self.deadline = Some(cx.now + timeout);
        let attempt = Attempt { asked: cx.now, voters: BTreeSet::new() };
        self.attempts.insert(epoch, attempt);
        info!(%primary, epoch = epoch.0, manual, "starting a failover election");
        if !manual {
            bus.send_to_all(cx, Node::is_voter, Body::Fail(primary), MessageFlags::empty());
        }
        self.request_updates(cx, bus, primary);
        // A replica with a quorum of shard votes may safely take over even from a live primary.
        let is_forced = manual || !cx.is_guarantee_off();
        let flags = if is_forced { MessageFlags::FORCE_ACK } else { MessageFlags::empty() };
        bus.send_to_all(cx, |_| true, Body::AuthRequest, flags);
    }

    /// Makes the voters send an UPDATE if this replica's view of its primary is stale.
    ///
    /// The bus has no request for that, and Redis refuses a vote silently. But any node sends an
    /// UPDATE when a replica's heartbeat names an unexpected set of slots, and one of them has an
    /// owner with a higher config epoch. No node assigns slots from a replica's heartbeat.
    fn request_updates(&self, cx: &mut Context, bus: &mut Bus, primary: NodeId) {
        let Some(node) = cx.table.get(primary) else { return };
        let mut probes = Vec::new();
        // Slots that the primary has stopped claiming may belong to a node with an older epoch.
        let given_up = node.slots.intersection(cx.table.not_claimed());
        if !given_up.is_empty() {
            probes.push(Header {
                slots: given_up,
                config_epoch: ConfigEpoch(0),
                ..send::header(cx)
            });
        }
        if self.failures > 0 {
            let mut header = send::header(cx);
            // Redis reports the owner of the lowest stale slot, which must not be `extra`.
            let first = header.slots.iter().next();
            let is_older = |slot: Slot| {
                cx.table.owner(slot).is_none_or(|owner| owner.config_epoch <= node.config_epoch)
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
            for link in send::links_to(cx, Node::is_voter) {
                bus.send_heartbeat_with(cx, link, HeartbeatKind::Pong, header.clone(), None);
            }
        }
    }

    /// Abandons the latest attempt and schedules a retry.
    fn schedule_retry(&mut self, cx: &mut Context) {
        let now = cx.now;
        let validity = vote_validity(cx);
        self.attempts.retain(|_, attempt| now.since(attempt.asked) <= validity);
        let jitter = cx.rng.below(JITTER << self.failures.min(5));
        self.failures += 1;
        info!(failures = self.failures, "failover election timed out: retrying");
        self.begin(now, jitter);
    }

    /// Shortens the vote timeout when a rival requests votes in the same or a later epoch, because
    /// the vote may be split.
    ///
    /// A voter refuses the siblings of its candidate for a while after each vote, so two siblings
    /// that both retry would split the vote forever. The worse-ranked one therefore pauses long
    /// enough for that refusal to end and for its rival to ask again.
    pub fn record_rival_request(&mut self, cx: &Context, header: &Header) {
        let Some(((epoch, attempt), until)) =
            self.attempts.last_key_value().zip(self.deadline.as_mut())
        else {
            return;
        };
        let me = cx.table.me();
        let is_better_sibling = header.primary == me.primary
            && (header.offset, me.id) > (me.gossip.replication_offset, header.sender);
        if is_better_sibling && self.failures > 0 && !attempt.voters.is_empty() {
            *until = attempt.asked + vote_validity(cx) + vote_validity(cx) + VOTE_VALIDITY_MIN;
        } else if header.current_epoch >= *epoch {
            *until = (*until).min(cx.now + SPLIT_VOTE_TIMEOUT);
        }
    }

    /// Counts a vote for this node, once per voter and epoch, and returns whether it has won.
    pub fn on_vote(
        &mut self,
        cx: &mut Context,
        bridge: &Bridge,
        lease: &mut Lease,
        manual: &ManualFailover,
        header: &Header,
    ) -> bool {
        let voter = header.sender;
        let counts = cx.table.get(voter).is_some_and(Node::is_voter);
        let epoch = header.current_epoch;
        let validity = vote_validity(cx);
        let Some(attempt) = self.attempts.get_mut(&epoch).filter(|_| counts) else {
            return false;
        };
        lease_grant::record_received_grant(cx, voter, attempt.asked);
        attempt.voters.insert(voter);
        let votes = attempt.voters.len();
        let is_late = cx.now.since(attempt.asked) > validity;
        if votes > cx.table.size() / 2
            && !is_late
            && let Some(primary) = primary_to_replace(cx, bridge, manual)
        {
            info!(%primary, epoch = epoch.0, votes, "failover election won");
            lease.on_elected(cx, primary);
            slot_map::renew_claim(cx, ClaimEpoch::Given(epoch), Announce::WithNextPings);
            *self = Candidacy::default();
            return true;
        }
        false
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        assert!(self.since.is_some() || self.deadline.is_none() && self.attempts.is_empty());
    }
}

/// Whether `node` is another replica that is eligible for automatic failover.
fn is_eligible_sibling(node: &Node) -> bool {
    !node.is_me() && !node.has(NodeFlags::NOFAILOVER | NodeFlags::FAILING)
}

/// This replica's primary, if this replica should replace it now.
fn primary_to_replace(cx: &Context, bridge: &Bridge, manual: &ManualFailover) -> Option<NodeId> {
    let me = cx.table.me();
    let primary = cx.table.get(me.primary?)?;
    let forbidden = cx.settings.replica_no_failover && !manual.can_start();
    let wanted = (failure::needs_failover(cx, primary) && !is_shard_empty(cx, primary))
        || manual.can_start()
        || bridge.is_abandoned_by(cx, primary);
    // A primary without slots may still hold keys of a slot that it is importing.
    let is_granted = cx.table.open().arriving.values().any(|import| import.granted.is_some());
    let has_data = primary.slot_count > 0 || is_granted || !cx.table.open().importing.is_empty();
    let has_log = cx.shard_hard_state().requires_quorum;
    (wanted && !forbidden && (has_data || has_log)).then_some(primary.id)
}

/// Checks that this replica's data may replace its primary's, if that fails.
pub fn check_own_data(cx: &Context) -> Result<(), Objection> {
    let primary = cx.table.primary_of(cx.table.me());
    if has_only_remains(cx, cx.table.me(), primary) {
        return Ok(());
    }
    let floor = floors::in_force(cx, primary);
    // Except in a cache, any data is better than less of it, however old it is.
    let has_more = !cx.settings.deployment.enforces_floor()
        && failure::has_announced_own_failure(cx, primary)
        && (floor.is_some() || cx.dataset.had_keys || cx.dataset.has_synced());
    let is_too_old = cx.data_too_old_for() > Millis::ZERO && !has_more;
    may_lead(Data { is_too_old, ..cx.own_data() }, Occasion::Failure(floor))
}

/// Deletes this replica's outdated keys, if its queues would otherwise be lost to a primary that
/// has restarted empty.
fn save_queues(cx: &mut Context, primary: NodeId) {
    let is_due = cx.dataset.has_stranded_queues
        && cx.settings.deployment.drops_outdated_keys()
        && cx.table.get(primary).is_some_and(|it| is_waiting_without_keys(cx, it))
        && siblings(cx, primary).all(|it| floors::check_replica(cx, it).is_err());
    if is_due {
        cx.dataset.has_stranded_queues = false;
        cx.replicate_from(primary, OldData::Outdated);
    }
}

/// The election delay, which gives other candidates priority. It is recomputed at each step,
/// because other shards may finish their failover and other replicas' offsets may change.
fn election_delay(cx: &Context, primary: NodeId) -> Millis {
    let times = |delay: Millis, count: usize| Millis(delay.0 * count as u64);
    let rank = times(RANK_DELAY.min(cx.settings.node_timeout), rank(cx, primary));
    let offsets = if knows_offsets(cx, primary) { Millis::ZERO } else { OFFSETS_DELAY };
    let links = if reaches_voters(cx) { Millis::ZERO } else { LINKS_DELAY };
    offsets.max(links).max(rank + times(SHARD_ORDER_DELAY, failed_shards_ahead(cx, primary)))
}

/// Whether this node has a link to every voter that can answer. That includes a primary that
/// restarted without data, which votes for its own replacement.
fn reaches_voters(cx: &Context) -> bool {
    let may_answer =
        |node: &Node| !node.has(NodeFlags::FAILING) || failure::has_announced_own_failure(cx, node);
    let mut voters = cx.table.iter().filter(|node| node.is_voter() && may_answer(node));
    voters.all(|node| node.gossip.outbound.is_some())
}

/// The primary's other replicas that are eligible for failover.
fn siblings(cx: &Context, primary: NodeId) -> impl Iterator<Item = &Node> {
    cx.table.replicas_of(primary).filter(|node| is_eligible_sibling(node))
}

/// This replica's rank: the number of siblings that may lead and have a higher offset, or the same
/// offset and a lower ID.
fn rank(cx: &Context, primary: NodeId) -> usize {
    let rank_key = |node: &Node| (node.gossip.replication_offset, std::cmp::Reverse(node.id));
    let mine = rank_key(cx.table.me());
    let rivals = siblings(cx, primary).filter(|node| floors::check_replica(cx, node).is_ok());
    rivals.filter(|node| rank_key(node) > mine).count()
}

/// Whether every sibling has reported its offset since the primary's stream stopped.
fn knows_offsets(cx: &Context, primary: NodeId) -> bool {
    let ended = Millis(cx.now.0.saturating_sub(cx.dataset.age.0)) + OFFSETS_SETTLE;
    siblings(cx, primary).all(|node| node.gossip.data_received >= ended)
}

/// The number of recently failed primaries that have a lower ID and an eligible replica.
fn failed_shards_ahead(cx: &Context, primary: NodeId) -> usize {
    let timeout = cx.settings.twice_timeout();
    let is_recent =
        |node: &Node| node.has(NodeFlags::PFAIL) || cx.now.since(node.gossip.failed_at) < timeout;
    let has_failed = |node: &&Node| node.has(NodeFlags::FAILING) && is_recent(node);
    let before = cx.table.iter().take_while(|node| node.id < primary);
    let mut failed: BTreeSet<NodeId> =
        before.filter(|node| node.is_voter()).filter(has_failed).map(|node| node.id).collect();
    if failed.is_empty() {
        return 0;
    }
    let all = failed.len();
    // One pass over the table, however many primaries have failed.
    for primary in
        cx.table.iter().filter(|node| is_eligible_sibling(node)).filter_map(|node| node.primary)
    {
        failed.remove(&primary);
    }
    all - failed.len()
}

fn vote_validity(cx: &Context) -> Millis {
    cx.settings.twice_timeout().max(VOTE_VALIDITY_MIN)
}

/// Takes the config epoch with which this replica replaces its primary without failover votes.
pub fn skip_election(cx: &mut Context) {
    warn!("TAKEOVER: taking over from the primary without a failover election");
    if cx.table.primary_of(cx.table.me()).has(NodeFlags::FAILING) {
        skip_unannounced_epoch(cx);
    }
    slot_map::renew_claim(cx, ClaimEpoch::New, Announce::WithNextPings);
}

/// Skips the epoch that the silent primary may have taken last, as at the end of an import. With
/// equal epochs, that primary could win the collision when it returns, and erase all writes since
/// the failover. Shard votes prevent that if the shard has the durability guarantee.
fn skip_unannounced_epoch(cx: &mut Context) {
    if cx.is_guarantee_off() {
        cx.raise_epoch(cx.current_epoch().next());
    }
}
