//! The model cluster: its true state, the changes to it, and the views that gateways get of it.

use std::collections::BTreeSet;

use super::placement::Database;
use crate::base::{NodeId, Rng, Slot};
use crate::cluster::ClusterView;
use crate::cluster::view::ViewNode;
use crate::commands::gateway::scope::Standing;

/// The hash tags of all keys, in the order of their slots.
pub const TAGS: [&str; 6] = ["{f}", "{b}", "{g}", "{c}", "{d}", "{a}"];
const SHARDS: usize = 3;
/// The nodes `2 * n` and `2 * n + 1` form a shard.
pub const NODES: usize = 2 * SHARDS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Up,
    /// It runs no request, as during a pause, but its trunks work.
    Slow,
    /// A long command stops its trunks, but it answers on the bus.
    Busy,
    Loading,
    /// Its sockets stay open, but nothing moves.
    Hung,
    Dead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    None,
    Pfail,
    Fail,
}

pub struct Node {
    pub id: NodeId,
    pub health: Health,
    pub scripts: BTreeSet<[u8; 40]>,
    /// It has a gateway, and never hangs or dies.
    has_gateway: bool,
    mark: Mark,
}

/// A node's answer to a request that it does not run: the error, and the node to ask instead.
pub type Obstacle = (&'static str, Option<NodeId>);

pub struct Cluster {
    pub nodes: Vec<Node>,
    primaries: [usize; SHARDS],
    /// The shard of each tag.
    owners: [usize; TAGS.len()],
    /// A tag whose keys have all reached a target shard, which does not own the slot yet.
    migration: Option<(usize, usize)>,
    /// A tag that no node serves for the moment.
    paused: Option<usize>,
    pub database: Database,
    /// Increases with each change that a view shows.
    pub version: u64,
    /// The number of times that a slot has changed its owner.
    pub moves: u64,
}

impl Cluster {
    pub fn new(gateways: &[usize], rng: &mut Rng) -> Cluster {
        assert!(TAGS.is_sorted_by_key(|tag| Slot::of(tag.as_bytes())));
        let node = |index| Node {
            id: NodeId::random(rng),
            health: Health::Up,
            scripts: BTreeSet::new(),
            has_gateway: gateways.contains(&index),
            mark: Mark::None,
        };
        let nodes = (0..NODES).map(node).collect();
        let primaries = [0, 2, 4];
        let owners = [0, 0, 1, 1, 2, 2];
        Cluster {
            nodes,
            primaries,
            owners,
            migration: None,
            paused: None,
            database: Database::default(),
            version: 0,
            moves: 0,
        }
    }

    pub fn index_of(&self, id: NodeId) -> usize {
        self.nodes.iter().position(|node| node.id == id).expect("a node")
    }

    pub fn owner(&self, tag: usize) -> usize {
        self.primaries[self.owners[tag]]
    }

    /// The primary that has a tag's keys.
    pub fn holder(&self, tag: usize) -> usize {
        if self.database.is_whole() {
            return self.owner(0);
        }
        let migration = self.migration.filter(|it| it.0 == tag);
        migration.map_or(self.owner(tag), |it| self.primaries[it.1])
    }

    pub fn standing(&self, node: usize, tag: usize) -> Standing {
        match (self.owner(tag) == node, self.holder(tag) == node) {
            _ if self.paused == Some(tag) => Standing::Elsewhere,
            (true, true) => Standing::Owned,
            (true, false) => Standing::Migrating,
            (false, true) => Standing::ImportingFrom(self.nodes[self.owner(tag)].id),
            (false, false) => Standing::Elsewhere,
        }
    }

    pub fn migrating_tag(&self) -> Option<usize> {
        self.migration.map(|it| it.0)
    }

    pub fn view(&self, template: &ClusterView, me: usize) -> ClusterView {
        let nodes = self.nodes.iter().enumerate().map(|(index, node)| ViewNode {
            id: node.id,
            failed: node.mark == Mark::Fail,
            is_suspected: node.mark != Mark::None,
            is_replica: !self.primaries.contains(&index),
            ..template.nodes[0].clone()
        });
        let start = |tag: usize| Slot::of(if tag == 0 { b"" } else { TAGS[tag].as_bytes() });
        let runs: Vec<_> = (0..TAGS.len()).map(|tag| (start(tag), self.owner(tag))).collect();
        let mut view = template.with(me, nodes.collect(), &runs);
        view.placement = self.database.view();
        view
    }

    /// The reason why a node does not run a request for a tag, or one without keys.
    pub fn obstacle(&self, node: usize, tag: Option<usize>, is_asking: bool) -> Option<Obstacle> {
        let id = |node: usize| Some(self.nodes[node].id);
        if self.nodes[node].health == Health::Loading {
            return Some(("LOADING now", None));
        }
        let Some(tag) = tag else {
            return (!self.primaries.contains(&node)).then_some(("TRYAGAIN replica", None));
        };
        if self.database.is_held {
            return Some(("TRYAGAIN held", None));
        }
        let tag = if self.database.is_whole() { 0 } else { tag };
        let target = self.migration.filter(|it| it.0 == tag).map(|it| self.primaries[it.1]);
        match target {
            _ if self.paused == Some(tag) => Some(("TRYAGAIN paused", None)),
            Some(target) if node == self.owner(tag) => Some(("ASK there", id(target))),
            Some(target) if node == target && is_asking => None,
            _ => (node != self.owner(tag)).then(|| ("MOVED there", id(self.owner(tag)))),
        }
    }

    /// Makes a change that must only delay requests.
    pub fn change(&mut self, rng: &mut Rng) {
        let tag = rng.index(TAGS.len());
        let shard = rng.index(SHARDS);
        let node = rng.index(NODES);
        let has_other_tag = self.owners.iter().filter(|&&it| it == self.owners[tag]).count() > 1;
        let may_move = self.migration.is_none()
            && self.owners[tag] != shard
            && has_other_tag
            && !self.database.is_moving();
        match rng.below(8) {
            0 => self.fail_over(shard),
            1 if may_move => {
                self.owners[tag] = shard;
                self.moves += 1;
            }
            2 if may_move && !(tag == 0 && self.database.is_whole()) => {
                self.migration = Some((tag, shard))
            }
            3 => self.finish_migration(),
            4 => self.paused = self.paused.xor(Some(tag)),
            5 => self.nodes[node].scripts.clear(),
            _ => match &mut self.nodes[node].health {
                health @ Health::Up => *health = [Health::Slow, Health::Busy][rng.index(2)],
                health @ (Health::Slow | Health::Busy) => *health = Health::Up,
                _ => {}
            },
        }
        self.version += 1;
    }

    /// Takes the next step of a move of the database, which never overlaps with a migration.
    pub fn move_database(&mut self, aborts: bool) {
        self.finish_migration();
        self.moves += u64::from(self.database.advance(aborts));
        self.version += 1;
    }

    fn fail_over(&mut self, shard: usize) {
        if self.nodes[self.primaries[shard] ^ 1].health == Health::Up {
            self.primaries[shard] ^= 1;
            self.moves += 1;
        }
    }

    fn finish_migration(&mut self) {
        if let Some((tag, shard)) = self.migration.take() {
            self.moves += 1;
            self.owners[tag] = shard;
        }
    }

    /// Starts a node's failure, or takes it one step further.
    pub fn fail(&mut self, rng: &mut Rng) {
        let index = rng.index(NODES);
        let node = &mut self.nodes[index];
        match (node.health, node.mark) {
            (Health::Up | Health::Slow | Health::Busy, _) if node.has_gateway => {
                node.health = Health::Loading
            }
            (Health::Up | Health::Slow | Health::Busy, _) => {
                node.health = [Health::Loading, Health::Hung, Health::Dead][rng.index(3)];
            }
            (Health::Hung | Health::Dead, Mark::None) if rng.chance(0.8) => node.mark = Mark::Pfail,
            (Health::Hung | Health::Dead, Mark::Pfail) if rng.chance(0.8) => node.mark = Mark::Fail,
            (_, Mark::Fail) if self.primaries.contains(&index) && rng.chance(0.5) => {
                self.fail_over(index / 2);
            }
            _ => node.recover(),
        }
        self.version += 1;
    }

    /// Ends all changes and failures. With `lasting`, one primary keeps that health for good.
    pub fn settle(&mut self, lasting: Option<Health>, rng: &mut Rng) {
        self.finish_migration();
        self.paused = None;
        while self.database.is_moving() {
            self.move_database(false);
        }
        self.nodes.iter_mut().for_each(Node::recover);
        let victim = &mut self.nodes[self.primaries[rng.index(SHARDS)]];
        if let Some(health) = lasting.filter(|_| !victim.has_gateway) {
            victim.health = health;
            victim.mark = [Mark::None, Mark::Pfail, Mark::Fail][rng.index(3)];
        }
        self.version += 1;
    }
}

impl Node {
    pub fn answers_on_bus(&self) -> bool {
        !matches!(self.health, Health::Hung | Health::Dead)
    }

    fn recover(&mut self) {
        if self.health == Health::Dead {
            self.scripts.clear();
        }
        self.health = Health::Up;
        self.mark = Mark::None;
    }
}
