//! The availability checker: a shard serves while a quorum of its nodes is intact and connected,
//! whatever has happened to the others.
//!
//! The progress checkers end every fault before they judge. This one ends only the faults of a
//! random quorum. The shard's other nodes stay down or partitioned until it has served again.

use std::collections::BTreeSet;

use protocols::base::{GroupId, Millis};

use super::history::Key;
use super::{Deployment, up_to};

/// A deployment in which faults can last until they are ended.
pub trait LastingFaults: Deployment {
    /// The time within which a quorum must serve.
    const SERVES_WITHIN: Millis;
    /// A time after which the failure of a node has been detected.
    const DETECTED_WITHIN: Millis;

    /// The nodes that hold data, including those that are down.
    fn servers(&self) -> Vec<usize>;
    /// Ends all faults, except that each node of `absent` stays down, is killed or is partitioned.
    /// A minority of the sentinels may share their fate.
    fn heal_all_but(&mut self, absent: BTreeSet<usize>);
    fn run(&mut self, span: Millis);
    /// The keys for which no operation that ran after `since` has been acknowledged.
    fn unserved(&self, since: Millis) -> Vec<Key>;
    fn fail(&self, what: &str) -> !;
}

/// A shard as the operator has set it up. No operator may change its nodes, slots or W afterwards.
pub struct Shard {
    group: GroupId,
    /// The number of nodes that it was given.
    given: usize,
    /// `min-replicas-to-ack`.
    wanted: usize,
    keys: Vec<Key>,
}

impl Shard {
    /// The settled shard of `node`, which has these keys.
    pub fn of(world: &mut impl LastingFaults, node: usize, keys: Vec<Key>) -> Shard {
        let store = world.store(node);
        let group = store.member.active_group().expect("the shard is settled");
        let mut shard = Shard { group, given: 0, wanted: store.wanted, keys };
        shard.given = shard.nodes(world).len();
        shard
    }

    /// Whether every node has the member list that names all of them, and no other list.
    pub fn is_complete(&self, world: &mut impl LastingFaults) -> bool {
        self.nodes(world).into_iter().all(|node| {
            let lists = world.store(node).data.membership().map(|entry| &entry.lists);
            lists.is_some_and(|it| it.next.is_none() && it.current.members.len() == self.given)
        })
    }

    /// The shard's nodes, whether or not its member list names them.
    fn nodes(&self, world: &mut impl LastingFaults) -> Vec<usize> {
        let mut nodes = world.servers();
        nodes.retain(|node| {
            world.store(*node).member.final_hard_state().group.id() == Some(self.group)
        });
        nodes
    }

    /// Leaves only a quorum of the shard's nodes, and fails unless they serve. Returns the number
    /// of absent nodes, or `None` if too few nodes are intact for a quorum.
    pub fn check<W: LastingFaults>(&self, world: &mut W) -> Option<usize> {
        let (mut intact, lossy): (Vec<usize>, Vec<usize>) =
            self.nodes(world).into_iter().partition(|node| world.store(*node).must_be_intact);
        let count = intact.len() + lossy.len();
        if count < self.given.min(2 * self.wanted + 1) {
            world.fail(&format!("unavailable: replica migration has left {count} nodes"));
        }
        // A quorum is max(W + 1, n - W) nodes.
        let tolerated = self.wanted.min(self.given - self.wanted - 1);
        let mut absent: BTreeSet<usize> = lossy.into_iter().collect();
        for _ in 0..tolerated.checked_sub(absent.len())? {
            absent.insert(intact.swap_remove(world.rng().index(intact.len())));
        }
        world.heal_all_but(absent.clone());
        let since = world.now();
        while world.unserved(since).iter().any(|key| self.keys.contains(key)) {
            if world.now().since(since) > W::SERVES_WITHIN {
                world.fail(&format!("unavailable: {intact:?} do not serve without {absent:?}"));
            }
            world.run(Millis(100));
        }
        // The shard may now change its member list, before other nodes are absent.
        let span = up_to(world.rng(), Millis(2 * W::DETECTED_WITHIN.0));
        world.run(span);
        Some(absent.len())
    }
}
