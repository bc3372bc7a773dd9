//! How long this primary may take writes without a word from the others.
//!
//! Whoever is silent for longer than the node timeout may be succeeded, and does not hear of it: it
//! was stopped, or cut off. So a primary goes by answers: more than half of the voters, itself
//! included, have to have answered pings that it sent within the node timeout. The end of that time
//! is known to those who run commands, who compare it with the clock whatever this machine is
//! doing.
//!
//! Whoever has answered, or has voted, backs nobody else for as long as that counts, see
//! [`super::pledge`].
//!
//! A primary and its successor each count themselves, so that each can have a majority: of three
//! shards, with one other voter each. A winner therefore needs the answers of more than half of the
//! others once, to pings with its new claims. Until it is confirmed like that it backs nobody.
//!
//! When a lease has run out, answers alone do not tell that nobody has taken over. But an election
//! raises the epoch of a majority: if a majority answers, and none of them knows a newer epoch,
//! there was none. Otherwise this node's replicas are heard, or have had time to speak.

use tracing::{info, warn};

use super::machine::{CRON_PERIOD, Machine};
use super::node::{Node, UNANSWERED_MAX};
use crate::base::{Epoch, Millis, NodeId};

/// In a large cluster it is enough to be in touch with so many: nodes that are cut off together are
/// few, or notice that the majority is gone.
const VOUCHERS_MAX: usize = 8;
/// How long clients wait for the end of a doubt before they are told that the cluster is down.
const CLIENTS_PATIENCE: Millis = Millis(1000);

/// Whether others have taken over is not known.
#[derive(Clone, Copy, Debug)]
struct Doubt {
    since: Millis,
    /// The newest epoch that was known then.
    epoch: Epoch,
    asked_at: Option<Millis>,
}

/// An election that this node has won, and of whose outcome too few may know.
#[derive(Clone, Copy, Debug)]
struct Victory {
    over: NodeId,
    /// When it was first told.
    claimed_at: Option<Millis>,
}

/// See the module's head.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    until: Millis,
    doubt: Option<Doubt>,
    unconfirmed: Option<Victory>,
}

impl Lease {
    /// Of a node that nobody can succeed.
    pub fn endless() -> Lease {
        Lease { until: Millis::MAX, doubt: None, unconfirmed: None }
    }

    pub fn rewind(&mut self, now: Millis, timeout: Millis) {
        if self.until != Millis::MAX {
            self.until = self.until.min(now + timeout);
        }
        if let Some(doubt) = &mut self.doubt {
            doubt.since = doubt.since.min(now);
            doubt.asked_at = doubt.asked_at.map(|at| at.min(now));
        }
        if let Some(victory) = &mut self.unconfirmed {
            victory.claimed_at = victory.claimed_at.map(|at| at.min(now));
        }
    }
}

impl Machine {
    /// Until when this node's clients may write, by the clock that it is told.
    #[must_use]
    pub fn lease(&self) -> Millis {
        self.lease.until
    }

    /// Notes that the lease has run out, before anything that was said meanwhile is read.
    pub(super) fn look_at_lease(&mut self, now: Millis) {
        if now >= self.lease.until && self.lease.doubt.is_none() {
            let epoch = self.current_epoch;
            self.lease.doubt = Some(Doubt { since: now, epoch, asked_at: None });
        }
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.lease.doubt.is_some()
    }

    /// Whether clients have waited long enough for this node to know how things stand.
    pub(super) fn is_long_in_doubt(&self) -> bool {
        let is_long = |since| self.now.since(since) >= CLIENTS_PATIENCE;
        self.lease.doubt.is_some_and(|doubt| is_long(doubt.since))
    }

    /// Whether this node was elected, and too few are known to have heard of it.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.lease.unconfirmed.is_some()
    }

    /// This node was elected to succeed a primary.
    pub(super) fn await_confirmation(&mut self, over: NodeId) {
        self.lease.unconfirmed = Some(Victory { over, claimed_at: None });
    }

    /// This node has just told everybody that it has taken over. Its votes may be old by now, if it
    /// has any.
    pub(super) fn begin_lease(&mut self) {
        if let Some(victory) = &mut self.lease.unconfirmed {
            victory.claimed_at = Some(self.now);
        }
        self.tend_lease();
        self.look_at_lease(self.now);
        if self.is_in_doubt() {
            self.tend_lease();
        }
    }

    /// This node is a replica now: whoever hears of that may back another at once.
    pub(super) fn end_lease(&mut self) {
        self.lease = Lease::endless();
        for node in self.table.iter_mut() {
            node.vouched_at = Millis::ZERO;
            node.unanswered.fill(Millis::ZERO);
        }
    }

    /// How many other voters have to answer.
    fn vouchers_needed(&self) -> usize {
        let size = self.table.size();
        if self.is_unconfirmed() { size.div_ceil(2).min(size.saturating_sub(1)) } else { size / 2 }
    }

    /// Notes when enough know that this node has won.
    pub(super) fn look_for_confirmation(&mut self) {
        let Some(Victory { over, claimed_at: Some(since) }) = self.lease.unconfirmed else {
            return;
        };
        let wanted = self.vouchers_needed().min(VOUCHERS_MAX);
        let has_yielded = self.table.get(over).is_none_or(Node::is_replica);
        if has_yielded || wanted == 0 || self.vouched_at(wanted) >= since {
            self.lease.unconfirmed = None;
        }
    }

    /// Renews the lease by what was answered, and asks for more in time.
    pub(super) fn tend_lease(&mut self) {
        if self.ledger.is_taking_over() {
            return; // nobody is served yet, and nobody knows what there is to vouch for
        }
        self.look_for_confirmation();
        let others = self.vouchers_needed();
        if !self.table.me().is_voter() || others == 0 {
            self.lease = Lease::endless();
            return;
        }
        if let Some(doubt) = self.lease.doubt {
            self.pending.state = true;
            if !self.is_reassured(doubt, others) {
                self.ask_around();
                return;
            }
            info!(after_ms = self.now.since(doubt.since).0, "a majority was heard again");
            self.lease.doubt = None;
        }
        let wanted = others.min(VOUCHERS_MAX);
        let vouched = self.vouched_at(wanted);
        self.lease.until = vouched + self.lease_span();
        if self.is_unconfirmed() || self.now.since(vouched) > self.settings.half_timeout() {
            self.ask_for_more(wanted);
        }
    }

    /// For how long an answer vouches for who asked. A little less than the node timeout, so that
    /// those who notice at the end of that that a primary is gone may vote at once.
    pub(super) fn lease_span(&self) -> Millis {
        let timeout = self.settings.node_timeout.0;
        Millis(timeout - timeout / 8)
    }

    fn other_voters(&self) -> impl Iterator<Item = &Node> {
        self.table.iter().filter(|node| node.is_voter() && !node.is_me())
    }

    /// The latest time since which so many other voters have answered.
    fn vouched_at(&self, wanted: usize) -> Millis {
        let mut times: Vec<Millis> = self.other_voters().map(|node| node.vouched_at).collect();
        if times.len() < wanted {
            return Millis::ZERO;
        }
        *times.select_nth_unstable_by(wanted - 1, |one, other| other.cmp(one)).1
    }

    fn is_reassured(&self, doubt: Doubt, others: usize) -> bool {
        if self.vouched_at(others) < doubt.since {
            return false;
        }
        let has_spoken = |node: &Node| node.vouched_at >= doubt.since;
        self.current_epoch == doubt.epoch
            || self.table.replicas_of(self.my_id()).all(has_spoken)
            || self.now.since(doubt.since) >= self.rejoin_delay()
    }

    /// Asks everybody who may know better, and again those whose answer did not count. Whoever is
    /// connected later is greeted anyway.
    fn ask_around(&mut self) {
        let now = self.now;
        let is_due =
            |doubt: &&mut Doubt| doubt.asked_at.is_none_or(|at| now.since(at) >= CRON_PERIOD);
        let Some(doubt) = self.lease.doubt.as_mut().filter(is_due) else { return };
        if doubt.asked_at.replace(now).is_none() {
            warn!("no majority was heard for a while: writes wait");
        }
        let since = doubt.since;
        let me = self.my_id();
        let knows = |node: &&Node| (node.is_voter() && !node.is_me()) || node.primary == Some(me);
        let is_asked = |node: &Node| {
            let is_enough = node.unanswered.len() == UNANSWERED_MAX;
            is_enough || node.vouched_at >= since || node.unanswered.iter().any(|at| *at >= since)
        };
        let nodes = self.table.iter().filter(knows).filter(|node| !is_asked(node));
        for id in nodes.map(|node| node.id).collect::<Vec<NodeId>>() {
            if let Some(link) = self.table.get(id).and_then(|node| node.outbound) {
                self.greet(id, link);
            }
        }
    }

    /// Gossip may have saved the pings that would have been answered.
    fn ask_for_more(&mut self, wanted: usize) {
        let is_free = |node: &&Node| node.outbound.is_some() && node.ping_sent.is_none();
        let free: Vec<NodeId> = self.other_voters().filter(is_free).map(|node| node.id).collect();
        let first = self.rng.index(free.len().max(1));
        free.iter().cycle().skip(first).take(wanted.min(free.len())).for_each(|id| self.ping(*id));
    }
}
