//! The handover of a primary's slots before it shuts down (SHUTDOWN FAILOVER).
//!
//! The primary asks a replica to run an ordinary manual failover, and keeps serving meanwhile. Once
//! it is demoted, it *drains*: it stays up while it still redirects clients, so that they learn of
//! the new primary from a reply and not from a broken connection.
//!
//! Under the autopilot, a node also waits for its shard's missing nodes, which a supervisor is
//! about to restart: a primary until it has a successor, and a replica while its shard needs it.
//! Any node waits for a full sync without which its shard would have too few copies.
//!
//! A redpoll replica is asked by an MFSTART frame, which other servers ignore if it comes from
//! their primary. A Valkey replica is asked by a command in the replication stream.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tracing::{info, warn};

use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::frame::NodeFlags;
use crate::cluster::gossip::busy;
use crate::cluster::topology::Node;

/// The time for one attempt: slightly more than the default `cluster-manual-failover-timeout`.
const ATTEMPT: Millis = Millis(5_300);
/// The longest wait for a full sync. systemd ends a reboot by force after half an hour.
const SYNC_WAIT_MAX: Millis = Millis::from_secs(25 * 60);
/// The drain ends when no client has been redirected for this long.
const DRAIN_QUIET: Millis = Millis(500);
/// The longest drain. A client that does not follow redirects must not keep the process alive.
const DRAIN_MAX: Millis = Millis(3_000);

/// A replica's connection to this primary.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaLink {
    /// The replica's node ID. Only replicas that can be asked to take over announce it.
    pub node: Option<NodeId>,
    pub is_redpoll: bool,
    pub is_online: bool,
    pub acknowledged: u64,
}

/// The facts that a step of the handover depends on.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    pub serves_slots: bool,
    /// The autopilot gives each primary a replica, so one is about to come.
    pub expects_replica: bool,
    /// This replica's link to its primary is up.
    pub is_linked: bool,
    /// This replica has data of a shard with slots.
    pub has_copy: bool,
    /// Without this node, too few reachable nodes have the data for its shard to accept writes.
    pub completes_shard: bool,
    /// Another node of the shard is in a full sync that makes progress.
    pub has_syncing_node: bool,
    /// This node's replicas that are reachable and allowed to fail over.
    pub successors: Vec<NodeId>,
    /// The nodes with `cluster-replica-no-failover`.
    pub unwilling: Vec<NodeId>,
    /// The nodes that the autopilot has found stalling.
    pub stalling: Vec<NodeId>,
    /// The nodes that have the role of a primary and are not marked FAIL.
    pub primaries: Vec<NodeId>,
    pub links: Vec<ReplicaLink>,
    /// The number of MOVED replies so far.
    pub redirects: u64,
}

/// The driver's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Wait,
    /// Call `Machine::request_handover`.
    AskOnBus(NodeId),
    /// Append `CLUSTER FAILOVER REPLICAID` to the replication stream.
    AskInStream(NodeId),
    /// The handover has succeeded or failed: continue the shutdown.
    Done,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// A replica stays while its shard needs it. It may be elected meanwhile.
    Staying,
    Choosing,
    Asked {
        replica: NodeId,
        until: Millis,
    },
    Draining {
        redirects: u64,
        quiet_at: Millis,
        until: Millis,
    },
}

/// The wait for a full sync that the shard needs. Only the first one counts, because a replica may
/// start again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncWait {
    Possible,
    Running,
    Over,
}

/// The state machine of one handover, without I/O.
#[derive(Clone, Debug)]
pub struct Handover {
    /// No retry starts after this time. The first attempt still may.
    deadline: Millis,
    /// The time that remains after a full sync.
    timeout: Millis,
    /// No full sync postpones the deadline beyond this time.
    limit: Millis,
    sync_wait: SyncWait,
    phase: Phase,
    attempts: BTreeMap<NodeId, u32>,
}

impl Handover {
    #[must_use]
    pub fn new(now: Millis, timeout: Millis) -> Handover {
        let deadline = now + timeout;
        Handover {
            deadline,
            timeout,
            limit: deadline,
            sync_wait: SyncWait::Possible,
            phase: Phase::Choosing,
            attempts: BTreeMap::new(),
        }
    }

    /// The wait of a replica, until its stop costs its shard neither data nor writes.
    #[must_use]
    pub fn of_replica(now: Millis, timeout: Millis) -> Handover {
        Handover { phase: Phase::Staying, ..Handover::new(now, timeout) }
    }

    /// Lets a full sync that the shard needs last longer than the timeout.
    #[must_use]
    pub fn outlasting_sync(self) -> Handover {
        Handover { limit: self.deadline + SYNC_WAIT_MAX, ..self }
    }

    #[must_use]
    pub fn deadline(&self) -> Millis {
        self.deadline
    }

    /// Whether the node still waits for a full sync. That postpones the deadline.
    fn awaits_sync(&mut self, now: Millis, seen: &Observation) -> bool {
        let is_needed = seen.has_syncing_node
            && seen.completes_shard
            && (seen.serves_slots || seen.has_copy)
            && matches!(self.phase, Phase::Staying | Phase::Choosing)
            && now < self.deadline;
        match (self.sync_wait, is_needed) {
            (SyncWait::Possible, true) => {
                info!("waiting for a replica's full sync before shutting down");
                self.sync_wait = SyncWait::Running;
            }
            (SyncWait::Running, true) => self.deadline = (now + self.timeout).min(self.limit),
            (SyncWait::Running, false) => self.sync_wait = SyncWait::Over,
            (SyncWait::Possible | SyncWait::Over, _) => {}
        }
        self.sync_wait == SyncWait::Running
    }

    pub fn step(&mut self, now: Millis, seen: &Observation) -> Step {
        if self.awaits_sync(now, seen) {
            return Step::Wait;
        }
        // A replica that has won announces its role at once, and its slots only after a save.
        let has_won = seen.primaries.iter().any(|id| self.attempts.contains_key(id));
        match &mut self.phase {
            Phase::Draining { redirects, quiet_at, until } => {
                if std::mem::replace(redirects, seen.redirects) != seen.redirects {
                    *quiet_at = now + DRAIN_QUIET;
                }
                if now >= (*quiet_at).min(*until) { Step::Done } else { Step::Wait }
            }
            Phase::Staying if !seen.serves_slots => {
                let is_needed = seen.has_copy && (!seen.is_linked || seen.completes_shard);
                if is_needed && now < self.deadline { Step::Wait } else { Step::Done }
            }
            _ if !seen.serves_slots => {
                info!("failover on shutdown complete: redirecting the remaining clients");
                let quiet_at = now + DRAIN_QUIET;
                let until = now + DRAIN_MAX;
                self.phase = Phase::Draining { redirects: seen.redirects, quiet_at, until };
                Step::Wait
            }
            Phase::Asked { replica, until }
                if now < *until && (has_won || seen.successors.contains(replica)) =>
            {
                Step::Wait
            }
            _ if has_won && now < self.deadline => Step::Wait,
            Phase::Staying | Phase::Asked { .. } | Phase::Choosing => self.choose(now, seen),
        }
    }

    /// Asks the most up-to-date of the replicas that were asked least often. Among those, a
    /// stalling replica comes last.
    fn choose(&mut self, now: Millis, seen: &Observation) -> Step {
        let has_time = now < self.deadline;
        if !has_time && !self.attempts.is_empty() {
            warn!("failover on shutdown failed: no replica has taken over in time");
            return Step::Done;
        }
        // Every replica receives the stream, so every replica must know the command.
        let may_use_stream = seen.links.iter().all(|link| link.node.is_some());
        let online = || seen.links.iter().filter(|link| link.is_online);
        let best = online()
            .filter(|link| link.is_redpoll || may_use_stream)
            .filter_map(|link| Some((link.node.filter(|id| seen.successors.contains(id))?, link)))
            .min_by_key(|(id, link)| {
                let attempts = self.attempts.get(id).copied();
                (attempts, seen.stalling.contains(id), Reverse(link.acknowledged))
            });
        if let Some((replica, link)) = best {
            info!(%replica, "failover on shutdown: asking a replica to take over");
            *self.attempts.entry(replica).or_default() += 1;
            self.phase = Phase::Asked { replica, until: now + ATTEMPT };
            return if link.is_redpoll {
                Step::AskOnBus(replica)
            } else {
                Step::AskInStream(replica)
            };
        }
        self.phase = Phase::Choosing;
        // In a rolling restart, the replica that has just started may still be synchronizing.
        let is_successor =
            |link: &&ReplicaLink| link.node.is_none_or(|id| seen.successors.contains(&id));
        let is_syncing = online().filter(is_successor).count() < seen.successors.len();
        // A replica that has won closes its link, and announces its slots only after a save.
        let may_have_won = seen.successors.iter().any(|id| self.attempts.contains_key(id));
        // The bus may learn of a restarted replica seconds after its replication link is up.
        let mut linked = seen.links.iter().filter_map(|link| link.node);
        let is_rejoining =
            linked.any(|id| !seen.successors.contains(&id) && !seen.unwilling.contains(&id));
        let has_only_unwilling = !seen.links.is_empty()
            && seen.links.iter().all(|it| it.node.is_none_or(|id| seen.unwilling.contains(&id)));
        let is_expected = seen.expects_replica && !has_only_unwilling;
        if has_time && (is_syncing || may_have_won || is_rejoining || is_expected) {
            return Step::Wait;
        }
        warn!("failover on shutdown failed: no replica can take over");
        Step::Done
    }
}

/// The bus's part of an [`Observation`].
pub fn observe(cx: &Context) -> Observation {
    let flagged = |flag: NodeFlags| cx.table.iter().filter(move |node| node.has(flag));
    let primaries = flagged(NodeFlags::PRIMARY).filter(|node| !node.has(NodeFlags::FAIL));
    let is_out = |node: &Node| node.has(NodeFlags::FAILING | NodeFlags::NOFAILOVER);
    let able =
        cx.table.replicas_of(cx.my_id()).filter(|it| it.gossip.outbound.is_some() && !is_out(it));
    let me = cx.table.me();
    let primary = cx.table.primary_of(cx.table.me());
    let shard = cx.table.replicas_of(primary.id).chain([primary]);
    let is_reached = |it: &&Node| it.gossip.outbound.is_some() && !it.has(NodeFlags::FAILING);
    let reached: Vec<&Node> = shard.filter(is_reached).collect();
    let has_data = |it: &Node| {
        it.is_primary() || (it.gossip.replication_offset > 0 && !busy::is_syncing(cx, it))
    };
    let copies = reached.iter().filter(|it| has_data(it)).count();
    Observation {
        has_copy: me.is_replica() && me.gossip.replication_offset > 0 && primary.slot_count > 0,
        completes_shard: copies <= cx.settings.deployment.acks as usize,
        has_syncing_node: reached.iter().any(|it| busy::is_syncing(cx, it)),
        successors: able.map(|node| node.id).collect(),
        unwilling: flagged(NodeFlags::NOFAILOVER).map(|node| node.id).collect(),
        primaries: primaries.map(|node| node.id).collect(),
        ..Observation::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(letter: &str) -> NodeId {
        letter.repeat(40).parse().expect("an ID")
    }

    fn link(letter: &str, acknowledged: u64) -> ReplicaLink {
        ReplicaLink { node: Some(id(letter)), is_redpoll: true, is_online: true, acknowledged }
    }

    fn primary(links: &[ReplicaLink]) -> Observation {
        let successors = ["a", "b"].map(id)[..links.len()].to_vec();
        Observation { serves_slots: true, successors, links: links.to_vec(), ..Default::default() }
    }

    fn first_step(deadline: u64, seen: &Observation) -> Step {
        Handover::new(Millis::ZERO, Millis(deadline)).step(Millis::ZERO, seen)
    }

    #[test]
    fn replicas_are_asked_in_turn_until_the_deadline() {
        let seen = primary(&[link("a", 1), link("b", 2)]);
        let mut handover = Handover::new(Millis::ZERO, Millis(10_000));
        let steps = [0, 5_299, 5_300, 10_599, 10_600].map(|at| handover.step(Millis(at), &seen));
        let [first, second] = [id("b"), id("a")].map(Step::AskOnBus);
        assert_eq!(steps, [first, Step::Wait, second, Step::Wait, Step::Done]);
    }

    #[test]
    fn stalling_replica_is_asked_after_the_others() {
        let seen =
            Observation { stalling: vec![id("b")], ..primary(&[link("a", 1), link("b", 2)]) };
        let mut handover = Handover::new(Millis::ZERO, Millis(10_000));
        let steps = [0, 5_300].map(|at| handover.step(Millis(at), &seen));
        assert_eq!(steps, [id("a"), id("b")].map(Step::AskOnBus));
    }

    #[test]
    fn attempt_ends_when_its_replica_is_lost() {
        let mut handover = Handover::new(Millis::ZERO, Millis(10_000));
        handover.step(Millis::ZERO, &primary(&[link("a", 1)]));
        assert_eq!(handover.step(Millis(100), &primary(&[])), Step::Done);
    }

    #[test]
    fn primary_waits_only_for_a_replica_that_is_synchronizing() {
        let syncing = primary(&[ReplicaLink { is_online: false, ..link("a", 0) }]);
        assert_eq!([1, 0].map(|time| first_step(time, &syncing)), [Step::Wait, Step::Done]);
        let older = ReplicaLink { node: None, ..link("a", 0) };
        assert_eq!(first_step(1, &primary(&[older])), Step::Done);
        assert_eq!(first_step(0, &primary(&[link("a", 0)])), Step::AskOnBus(id("a")));
    }

    #[test]
    fn primary_waits_for_a_connected_replica_that_the_bus_does_not_list_yet() {
        let listed = primary(&[link("a", 0)]);
        let unlisted = Observation { successors: Vec::new(), ..listed.clone() };
        let mut handover = Handover::new(Millis::ZERO, Millis(1_000));
        assert_eq!(handover.step(Millis::ZERO, &unlisted), Step::Wait);
        assert_eq!(handover.step(Millis(999), &listed), Step::AskOnBus(id("a")));
        assert_eq!(first_step(0, &unlisted), Step::Done);
        assert_eq!(
            first_step(1, &Observation { unwilling: vec![id("a")], ..unlisted }),
            Step::Done
        );
    }

    #[test]
    fn primary_waits_for_the_slot_claim_of_a_promoted_replica() {
        let both = primary(&[link("a", 2), link("b", 1)]);
        for successors in [vec![], vec![id("b")]] {
            let mut handover = Handover::new(Millis::ZERO, Millis(10_000));
            assert_eq!(handover.step(Millis::ZERO, &both), Step::AskOnBus(id("a")));
            let links = both.links[1..][..successors.len()].to_vec();
            let won = Observation { successors, links, primaries: vec![id("a")], ..both.clone() };
            let steps = [100, 9_999, 10_000].map(|at| handover.step(Millis(at), &won));
            assert_eq!(steps, [Step::Wait, Step::Wait, Step::Done]);
        }
    }

    #[test]
    fn primary_under_the_autopilot_waits_for_a_missing_replica() {
        let alone = Observation { expects_replica: true, ..primary(&[]) };
        assert_eq!([1, 0].map(|time| first_step(time, &alone)), [Step::Wait, Step::Done]);
        let links = vec![link("a", 0)];
        let unwilling = Observation { links, unwilling: vec![id("a")], ..alone };
        assert_eq!(first_step(1, &unwilling), Step::Done);
    }

    #[test]
    fn replica_stays_while_its_shard_needs_it_and_hands_over_once_elected() {
        let step = |deadline, seen| {
            Handover::of_replica(Millis::ZERO, Millis(deadline)).step(Millis::ZERO, seen)
        };
        let spare = Observation { has_copy: true, is_linked: true, ..Default::default() };
        let last = Observation { is_linked: false, ..spare.clone() };
        let empty = Observation { has_copy: false, ..last.clone() };
        let quorum = Observation { completes_shard: true, ..spare.clone() };
        let elected = primary(&[link("a", 0)]);
        assert_eq!([step(1, &spare), step(1, &empty), step(0, &last)], [Step::Done; 3]);
        assert_eq!([step(1, &last), step(1, &quorum)], [Step::Wait; 2]);
        assert_eq!(step(1, &elected), Step::AskOnBus(id("a")));
    }

    /// The time at which a node stops waiting. A sync runs at the times that `syncs` selects.
    fn end_of_wait(mut handover: Handover, seen: &Observation, syncs: fn(u64) -> bool) -> u64 {
        let waits = |at: &u64| {
            let seen = Observation { has_syncing_node: syncs(*at), ..seen.clone() };
            handover.step(Millis(*at), &seen) == Step::Wait
        };
        (0..).step_by(1000).take_while(waits).count() as u64 * 1000
    }

    #[test]
    fn node_waits_for_one_sync_that_its_shard_needs() {
        let timeout = Millis(10_000);
        let as_primary = || Handover::new(Millis::ZERO, timeout).outlasting_sync();
        let needed = Observation { completes_shard: true, ..primary(&[link("a", 0)]) };
        assert_eq!(end_of_wait(as_primary(), &needed, |at| at < 120_000), 120_000);
        assert_eq!(end_of_wait(as_primary(), &primary(&[link("a", 0)]), |_| true), 0);
        assert_eq!(end_of_wait(as_primary(), &needed, |_| true), 10_000 + SYNC_WAIT_MAX.0);
        assert_eq!(end_of_wait(Handover::new(Millis::ZERO, timeout), &needed, |_| true), 10_000);
        let at_once = Handover::new(Millis::ZERO, Millis::ZERO).outlasting_sync();
        assert_eq!(end_of_wait(at_once, &needed, |_| true), 0);

        let as_replica = Handover::of_replica(Millis::ZERO, timeout).outlasting_sync();
        let needed = Observation { has_copy: true, completes_shard: true, ..Default::default() };
        let starts_again = |at| at >= 5000 && at != 60_000;
        assert_eq!(end_of_wait(as_replica, &needed, starts_again), 69_000);
    }

    #[test]
    fn stream_is_used_only_if_every_replica_knows_the_command() {
        let valkey = ReplicaLink { is_redpoll: false, ..link("a", 9) };
        let older = ReplicaLink { node: None, ..valkey };
        assert_eq!(first_step(1, &primary(&[valkey, link("b", 1)])), Step::AskInStream(id("a")));
        assert_eq!(first_step(1, &primary(&[valkey, older])), Step::Done);
        assert_eq!(first_step(1, &primary(&[older, link("b", 1)])), Step::AskOnBus(id("b")));
    }

    #[test]
    fn drain_lasts_while_clients_are_redirected_but_is_bounded() {
        let end = |redirects_until: u64| {
            let mut handover = Handover::new(Millis::ZERO, Millis::ZERO);
            (0..10_000).step_by(100).find(|&at| {
                let seen = Observation { redirects: redirects_until.min(at), ..Default::default() };
                handover.step(Millis(at), &seen) == Step::Done
            })
        };
        assert_eq!([0, 1_000, 9_000].map(end), [Some(500), Some(1_500), Some(3_000)]);
    }
}
