//! How a replica of a failed primary stands for election.
//!
//! Nobody waits without a reason. The best replica of a shard asks for votes as soon as its primary
//! has failed, and tells every voter so on the link on which it then asks: none has yet to hear of
//! it. Its siblings come later, by how much data they have.
//!
//! A primary votes once in an epoch, so candidates of several shards that ask at the same time can
//! all lose, the more so the fewer voters are left. Shards are therefore succeeded in the order of
//! their primaries' names, each as soon as the one before has been. Whoever hears of a rival does
//! not wait long for votes that may have gone there, and asks again in another epoch.

use std::collections::{BTreeMap, BTreeSet};

use tracing::info;

use super::failover::is_manual;
use super::flags::{MessageFlags, NodeFlags};
use super::frame::{Body, Header, HeartbeatKind};
use super::machine::Machine;
use super::node::Node;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Slot};

/// How long a replica gives each sibling that has more data, at most: the node timeout if that is
/// shorter.
const RANK_DELAY: Millis = Millis(1000);
/// How long it gives those that succeed a primary which comes first.
const PLACE_DELAY: Millis = Millis(400);
/// How long it waits to hear how much data its siblings have.
const OFFSETS_DELAY: Millis = Millis(300);
/// After its primary's last byte a sibling has run it, and says so in its next frames.
const OFFSETS_SETTLE: Millis = Millis(200);
/// How long it waits for links to all who may vote. Others that were asked before vote for no
/// replica of the same primary for a long time, in another epoch either.
const LINKS_DELAY: Millis = Millis(500);
/// After so long without a majority a candidate stands again; each time after twice as long: voters
/// write their votes to a disk that may be slow.
const VOTES_PATIENCE: Millis = Millis(500);
/// The same when a rival has asked, too.
const RIVAL_PATIENCE: Millis = Millis(100);
/// What keeps those apart that have lost to each other, doubled each time.
const JITTER: u64 = 50;
/// Votes do not count for longer, if the node timeout is short.
const VOTES_LIFE_MIN: Millis = Millis(2000);

/// A request for votes.
#[derive(Clone, Debug)]
struct Attempt {
    asked: Millis,
    voters: BTreeSet<NodeId>,
}

/// This replica's attempts to be elected.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidacy {
    /// Since when it wants to stand, or to stand again.
    since: Option<Millis>,
    /// How much longer than others it waits, in milliseconds.
    jitter: u64,
    /// When the votes it has asked for are given up.
    patient_until: Option<Millis>,
    /// Attempts in a row that have failed.
    failures: u32,
    /// Votes may be late: they count for the epoch in which they were given.
    attempts: BTreeMap<Epoch, Attempt>,
}

impl Candidacy {
    pub fn rewind(&mut self, now: Millis) {
        self.since = self.since.map(|at| at.min(now));
        self.patient_until = self.patient_until.map(|at| at.min(now + VOTES_LIFE_MIN));
        self.attempts.values_mut().for_each(|attempt| attempt.asked = attempt.asked.min(now));
    }

    /// Stops waiting for the votes of the latest attempt at `now`.
    pub fn retry_at(&mut self, now: Millis) {
        self.patient_until = self.patient_until.map(|at| at.min(now));
    }

    fn begin(&mut self, now: Millis, jitter: u64) {
        (self.since, self.jitter, self.patient_until) = (Some(now), jitter, None);
    }
}

/// Whether another node, a replica, may take over from its primary.
fn may_succeed(node: &Node) -> bool {
    !node.is_me() && !node.has(NodeFlags::NOFAILOVER | NodeFlags::FAILING)
}

impl Machine {
    /// Takes the next step towards being elected, if there is a reason to.
    pub(super) fn run_candidate(&mut self) {
        let Some(primary) = self.primary_to_replace() else {
            self.candidacy = Candidacy::default();
            return;
        };
        let manual = is_manual(self);
        // Words say more of the data than their age.
        if !manual && self.is_led_by_vote() && self.is_data_too_old() {
            return;
        }
        match (self.candidacy.since, self.candidacy.patient_until) {
            (_, Some(until)) if self.now < until => return,
            (_, Some(_)) => self.stand_again(),
            (None, None) => {
                self.candidacy.begin(self.now, 0);
                self.send_pongs(|node| node.primary == Some(primary)); // with fresh offsets
            }
            (Some(_), None) => {}
        }
        let since = self.candidacy.since.expect("begun above");
        let yielding = if manual { Millis::ZERO } else { self.yielding(primary) };
        if self.now.since(since) >= yielding + Millis(self.candidacy.jitter) {
            self.take_next_step(primary, manual);
        }
    }

    /// The shard's words come before the votes.
    fn take_next_step(&mut self, primary: NodeId, manual: bool) {
        if !self.has_words(manual) {
            return;
        }
        if self.manual.skips_votes {
            self.take_over();
        } else {
            self.ask_for_votes(primary, manual);
        }
    }

    /// The primary that this node, its replica, is to replace now.
    fn primary_to_replace(&self) -> Option<NodeId> {
        let me = self.table.me();
        let primary = self.table.get(me.primary?)?;
        let forbidden = self.settings.replica_no_failover && !is_manual(self);
        let wanted = self.is_gone(primary) || is_manual(self);
        // Without slots it may have been given keys of one that is on its way.
        let is_granted = self.table.arriving.values().any(|arrival| arrival.granted.is_some());
        let has_data = primary.slot_count > 0 || is_granted || !self.table.importing.is_empty();
        (wanted && !forbidden && has_data).then_some(primary.id)
    }

    fn is_data_too_old(&self) -> bool {
        let factor = u64::from(self.settings.replica_validity_factor);
        let timeout = self.settings.node_timeout.0;
        // The time it took to notice that the primary is gone does not count.
        let age = self.data_age.0.saturating_sub(timeout);
        let limit = self.settings.repl_ping_replica_period + Millis(timeout.saturating_mul(factor));
        factor != 0 && age > limit.0 && !self.has_more_than_its_primary()
    }

    /// Its primary has come back without data, and it has loaded some: no age is too old then.
    fn has_more_than_its_primary(&self) -> bool {
        let primary = self.table.me().primary.and_then(|id| self.table.get(id));
        self.has_loaded && primary.is_some_and(|primary| self.has_confessed(primary))
    }

    /// For how long others should have been elected, as far as is known now: some may have been, or
    /// have turned out to have more data.
    fn yielding(&self, primary: NodeId) -> Millis {
        let times = |delay: Millis, count: usize| Millis(delay.0 * count as u64);
        let rank = times(RANK_DELAY.min(self.settings.node_timeout), self.rank(primary));
        let offsets = if self.knows_offsets(primary) { Millis::ZERO } else { OFFSETS_DELAY };
        let links = if self.reaches_voters() { Millis::ZERO } else { LINKS_DELAY };
        offsets.max(links).max(rank + times(PLACE_DELAY, self.place_among_failed(primary)))
    }

    /// Whether all can be asked who may answer. A primary that has come back without data votes for
    /// its own successor.
    fn reaches_voters(&self) -> bool {
        let may_answer = |node: &Node| !node.has(NodeFlags::FAILING) || self.has_confessed(node);
        let mut voters = self.table.iter().filter(|node| node.is_voter() && may_answer(node));
        voters.all(|node| node.outbound.is_some())
    }

    /// Whether it has said lately that it came back without data.
    pub(super) fn has_confessed(&self, primary: &Node) -> bool {
        let patience = self.settings.twice_timeout();
        primary.confessed_at.is_some_and(|at| self.now.since(at) <= patience)
    }

    /// The other replicas of the primary that may take over.
    fn siblings(&self, primary: NodeId) -> impl Iterator<Item = &Node> {
        self.table.replicas_of(primary).filter(|node| may_succeed(node))
    }

    /// How many of them have more data, or come before this node otherwise.
    fn rank(&self, primary: NodeId) -> usize {
        let standing = |node: &Node| (node.replication_offset, std::cmp::Reverse(node.id));
        let mine = standing(self.table.me());
        self.siblings(primary).filter(|node| standing(node) > mine).count()
    }

    /// Whether each of them has spoken since nothing has come from the primary.
    fn knows_offsets(&self, primary: NodeId) -> bool {
        let ended = Millis(self.now.0.saturating_sub(self.data_age.0)) + OFFSETS_SETTLE;
        self.siblings(primary).all(|node| node.data_received >= ended)
    }

    /// How many other primaries have failed that come first and have somebody to succeed them.
    fn place_among_failed(&self, primary: NodeId) -> usize {
        let patience = self.settings.twice_timeout();
        let is_recent =
            |node: &Node| node.has(NodeFlags::PFAIL) || self.now.since(node.failed_at) < patience;
        let has_failed = |node: &&Node| node.has(NodeFlags::FAILING) && is_recent(node);
        let before = self.table.iter().take_while(|node| node.id < primary);
        let mut failed: BTreeSet<NodeId> =
            before.filter(|node| node.is_voter()).filter(has_failed).map(|node| node.id).collect();
        if failed.is_empty() {
            return 0;
        }
        let all = failed.len();
        // One look at the table, however many have failed.
        for primary in
            self.table.iter().filter(|node| may_succeed(node)).filter_map(|node| node.primary)
        {
            failed.remove(&primary);
        }
        all - failed.len()
    }

    fn ask_for_votes(&mut self, primary: NodeId, manual: bool) {
        let epoch = self.current_epoch.next();
        self.raise_epoch(epoch);
        let patience = Millis(VOTES_PATIENCE.0 << self.candidacy.failures.min(10));
        let patience = patience.min(self.votes_life());
        self.candidacy.patient_until = Some(self.now + patience);
        let attempt = Attempt { asked: self.now, voters: BTreeSet::new() };
        self.candidacy.attempts.insert(epoch, attempt);
        info!(epoch = epoch.0, manual, "asking for votes");
        if !manual {
            self.send_to_all(Node::is_voter, Body::Fail(primary), MessageFlags::empty());
        }
        self.request_updates(primary);
        // With the words of its shard a replica may always take over.
        let is_forced = manual || !self.is_led_by_vote();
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

    /// The latest attempt is taken for lost.
    fn stand_again(&mut self) {
        let (now, life) = (self.now, self.votes_life());
        self.candidacy.attempts.retain(|_, attempt| now.since(attempt.asked) <= life);
        let jitter = self.rng.below(JITTER << self.candidacy.failures.min(5));
        self.candidacy.failures += 1;
        info!(failures = self.candidacy.failures, "not elected: standing again");
        self.candidacy.begin(now, jitter);
    }

    fn votes_life(&self) -> Millis {
        self.settings.twice_timeout().max(VOTES_LIFE_MIN)
    }

    /// Another replica asks for votes while this one may have: they may have parted them.
    pub(super) fn meet_rival(&mut self, header: &Header) {
        let latest = self.candidacy.attempts.last_key_value();
        let parts = latest.is_some_and(|(epoch, _)| header.current_epoch >= *epoch);
        if let Some(until) = self.candidacy.patient_until.as_mut().filter(|_| parts) {
            *until = (*until).min(self.now + RIVAL_PATIENCE);
        }
    }

    /// A primary votes for this node. Each counts once.
    pub(super) fn vote_granted(&mut self, voter: NodeId, header: &Header) {
        let counts = self.table.get(voter).is_some_and(Node::is_voter);
        let (epoch, life) = (header.current_epoch, self.votes_life());
        let Some(attempt) = self.candidacy.attempts.get_mut(&epoch).filter(|_| counts) else {
            return;
        };
        if let Some(voter) = self.table.get_mut(voter) {
            voter.vouched_at = voter.vouched_at.max(attempt.asked);
        }
        attempt.voters.insert(voter);
        let votes = attempt.voters.len();
        let is_late = self.now.since(attempt.asked) > life;
        if votes > self.table.size() / 2
            && !is_late
            && let Some(primary) = self.primary_to_replace()
        {
            info!(epoch = epoch.0, votes, "elected");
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
