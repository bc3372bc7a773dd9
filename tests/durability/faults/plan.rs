//! The plan of one round: an operator's action, node faults and a partition, drawn from a seed.

use std::time::Duration;

use fastrand::Rng;

use crate::durability::cluster::NODE_TIMEOUT;
use crate::durability::load::TAGS;

/// How the nodes keep their data in a round.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Persistence {
    None,
    EverySecond,
    Always,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FaultKind {
    Pause,
    Kill,
    Stop,
}

/// The fault of one node.
#[derive(Clone, Debug)]
pub struct Fault {
    pub node: usize,
    pub kind: FaultKind,
    /// The node restarts without its AOF and snapshot.
    pub loses_files: bool,
    pub after: Duration,
    pub span: Duration,
}

/// What happens in a round besides the faults.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    None,
    /// The slots of these tags move to each of these primaries in turn, by `atomic` or `classic`
    /// migration.
    Reshard {
        protocol: &'static str,
        tags: Vec<usize>,
        to: Vec<usize>,
    },
    /// A new node replaces this one, which is killed first if `is_dead`.
    Replace {
        node: usize,
        is_dead: bool,
    },
    /// The only fault lasts until the node's shard, which has three members, takes writes again.
    Outage,
}

#[derive(Debug)]
pub struct Plan {
    pub persistence: Persistence,
    pub operation: Operation,
    pub faults: Vec<Fault>,
    /// Pairs of nodes of which the first does not reach the second.
    pub cuts: Vec<(usize, usize)>,
    pub cut_after: Duration,
    pub cut_for: Duration,
}

/// A random duration of up to `timeouts` node timeouts.
fn some_time(rng: &mut Rng, timeouts: u64) -> Duration {
    Duration::from_millis(rng.u64(0..=timeouts * NODE_TIMEOUT))
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

impl Fault {
    fn draw(rng: &mut Rng, node: usize) -> Fault {
        Fault {
            node,
            kind: pick(rng, &[FaultKind::Pause, FaultKind::Kill, FaultKind::Stop]),
            loses_files: rng.u8(..4) == 0,
            after: some_time(rng, 2),
            span: some_time(rng, 4),
        }
    }

    /// Whether the fault leaves the node recovering, so that it must catch up before it votes
    /// again.
    fn costs_data(&self, persistence: Persistence) -> bool {
        match self.kind {
            FaultKind::Pause => false,
            FaultKind::Kill => self.loses_files || persistence != Persistence::Always,
            FaultKind::Stop => self.loses_files || persistence == Persistence::None,
        }
    }
}

impl Plan {
    /// `shards` has the nodes of each shard, the primary first. The kinds of round take turns, so
    /// that a short run has the main ones.
    pub fn draw(seed: u64, shards: &[Vec<usize>]) -> Plan {
        let rng = &mut Rng::with_seed(seed);
        let nodes = shards.concat();
        let shard = &shards[rng.usize(..shards.len())];
        let kinds = [Persistence::None, Persistence::EverySecond, Persistence::Always];
        let mut plan = Plan {
            persistence: pick(rng, &kinds),
            operation: Operation::None,
            faults: Vec::new(),
            cuts: Vec::new(),
            cut_after: some_time(rng, 2),
            cut_for: some_time(rng, 4),
        };
        let tags = (0..TAGS).filter(|tag| *tag == 0 || rng.u8(..3) == 0).collect();
        let primaries: Vec<usize> = shards.iter().map(|shard| shard[0]).collect();
        let mut to = primaries.clone();
        rng.shuffle(&mut to);
        plan.operation = match seed % 9 {
            1 | 5 => Operation::Reshard { protocol: "atomic", tags, to },
            3 | 7 => Operation::Reshard { protocol: "classic", tags, to },
            2 | 6 => Operation::Replace { node: pick(rng, shard), is_dead: rng.u8(..3) > 0 },
            4 if rng.bool() => return plan.with_power_cut(rng, shard),
            4 => return plan.with_power_cut(rng, &nodes),
            8 if shard.len() >= 3 => {
                let node = pick(rng, shard);
                let faults = vec![Fault::draw(rng, node)];
                return Plan { operation: Operation::Outage, faults, ..plan };
            }
            _ => Operation::None,
        };
        if rng.u8(..10) < 6 {
            plan.cuts = cuts(rng, &nodes, shard);
        }
        for _ in 0..rng.usize(usize::from(plan.cuts.is_empty())..4) {
            let among = pick(rng, &[&nodes, shard, &primaries]);
            let node = pick(rng, among);
            plan.add(Fault::draw(rng, node));
        }
        plan
    }

    /// Kills all of `nodes` at once. They have `appendfsync always`.
    fn with_power_cut(self, rng: &mut Rng, nodes: &[usize]) -> Plan {
        let after = some_time(rng, 1);
        let fault = |&node| {
            let span = some_time(rng, 2);
            Fault { node, kind: FaultKind::Kill, loses_files: false, after, span }
        };
        Plan { persistence: Persistence::Always, faults: nodes.iter().map(fault).collect(), ..self }
    }

    /// Adds a fault, unless its node already has one or is being replaced. During an operation, at
    /// most one node loses its data, so that every shard can recover by itself.
    fn add(&mut self, mut fault: Fault) {
        let is_replaced =
            matches!(self.operation, Operation::Replace { node, .. } if node == fault.node);
        if is_replaced || self.faults.iter().any(|other| other.node == fault.node) {
            return;
        }
        let is_limited = self.operation != Operation::None && self.losses() > 0;
        if is_limited && fault.costs_data(self.persistence) {
            fault.kind = FaultKind::Pause;
        }
        self.faults.push(fault);
    }

    /// The number of nodes that lose their data.
    pub fn losses(&self) -> usize {
        let is_lost = matches!(self.operation, Operation::Replace { is_dead: true, .. });
        let costly = self.faults.iter().filter(|fault| fault.costs_data(self.persistence));
        costly.count() + usize::from(is_lost)
    }
}

/// The shape of a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Shape {
    /// The cluster is in two parts.
    Parts,
    /// One shard is partitioned from the others.
    Shard,
    /// Random links are down.
    Holes,
    /// Random links inside one shard are down.
    HolesInShard,
}

/// Chooses the pairs of nodes to disconnect, in one direction or both.
fn cuts(rng: &mut Rng, nodes: &[usize], shard: &[usize]) -> Vec<(usize, usize)> {
    let shape = pick(rng, &[Shape::Parts, Shape::Shard, Shape::Holes, Shape::HolesInShard]);
    let is_one_way = rng.u8(..3) == 0;
    let side: Vec<usize> = match shape {
        Shape::Parts => nodes.iter().copied().filter(|_| rng.bool()).collect(),
        _ => shard.to_vec(),
    };
    let mut cuts = Vec::new();
    for (at, &one) in nodes.iter().enumerate() {
        for &other in &nodes[..at] {
            let (has_one, has_other) = (side.contains(&one), side.contains(&other));
            let (is_cut, direction) = match shape {
                Shape::Parts | Shape::Shard => (has_one != has_other, usize::from(has_other)),
                Shape::Holes => (rng.u8(..4) == 0, rng.usize(..2)),
                Shape::HolesInShard => (has_one && has_other && rng.u8(..3) < 2, rng.usize(..2)),
            };
            let both = [(one, other), (other, one)];
            if is_cut && is_one_way {
                cuts.push(both[direction]);
            } else if is_cut {
                cuts.extend(both);
            }
        }
    }
    cuts
}
