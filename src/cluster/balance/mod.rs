//! Plans the moves that give each node its share, without I/O.
//!
//! A slot's size is the quantity to balance: 1 (for equal slot counts), its key count, its bytes or
//! its load.

mod level;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::{NodeId, Slot, SlotSet};

/// A slot with its owner and size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owned {
    pub slot: Slot,
    pub owner: NodeId,
    pub size: u64,
}

/// A node's weight. Its share of the total is proportional to it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Share {
    pub node: NodeId,
    pub weight: f64,
}

/// Why a slot moves. Moves that have already started sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// A key-by-key move of the slot is unfinished.
    Begun,
    /// An atomic migration of the slot is running.
    Travels,
    /// The operator asked for this move.
    Asked,
    /// Its owner has a weight of zero.
    Drain,
    /// Its owner has more than its share.
    Balance,
}

/// A slot that is to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    pub slot: Slot,
    pub from: NodeId,
    pub to: NodeId,
    pub size: u64,
    pub reason: Reason,
}

/// How exact the result is to be.
#[derive(Clone, Copy, Debug)]
pub struct Precision {
    /// Nothing moves while every node is within this many percent of its share.
    pub threshold: f64,
    /// A rebalance aims to bring every node within this many percent of its share. The value is
    /// below the threshold, so that the next few writes do not call for another rebalance.
    pub target: f64,
}

/// A slot and its size.
type SizedSlot = (Slot, u64);

/// What one node has, and what it should have.
struct Account {
    node: NodeId,
    weight: f64,
    has: f64,
    wants: f64,
    /// Sorted by slot.
    slots: Vec<SizedSlot>,
}

/// The moves that bring each node as close to its share as the slot sizes allow.
///
/// Slots of nodes without a share stay where they are; a weight of zero takes all slots away.
pub fn balance(slots: &[Owned], shares: &[Share], precision: Precision) -> Vec<Move> {
    let mut accounts = accounts(slots, shares);
    if accounts.iter().all(|account| account.weight <= 0.0) {
        return Vec::new();
    }
    drain(&mut accounts);
    level::level(&mut accounts, precision);
    difference(slots, &accounts)
}

/// The slots that, after the moves, alone exceed their owner's share by more than `percent`.
pub fn oversized(slots: &[Owned], shares: &[Share], moves: &[Move], percent: f64) -> Vec<Owned> {
    let targets: BTreeMap<Slot, NodeId> = moves.iter().map(|one| (one.slot, one.to)).collect();
    let wants: BTreeMap<NodeId, f64> =
        accounts(slots, shares).iter().map(|account| (account.node, account.wants)).collect();
    let moved = |owned: &Owned| Owned {
        owner: *targets.get(&owned.slot).unwrap_or(&owned.owner),
        ..*owned
    };
    let is_oversized = |owned: &Owned| {
        let limit = wants.get(&owned.owner).map(|wants| wants * (1.0 + percent / 100.0));
        limit.is_some_and(|limit| owned.size as f64 > limit.max(1.0))
    };
    slots.iter().map(moved).filter(is_oversized).collect()
}

/// The moves that empty the nodes of weight zero, and change nothing else.
pub fn evacuate(slots: &[Owned], shares: &[Share]) -> Vec<Move> {
    let mut accounts = accounts(slots, shares);
    if accounts.iter().any(|account| account.weight > 0.0) {
        drain(&mut accounts);
    }
    difference(slots, &accounts)
}

/// Moves `count` slots to `target`, from each source in proportion to the slots that it has.
pub fn take(slots: &[Owned], sources: &[NodeId], target: NodeId, count: usize) -> Vec<Move> {
    let is_source = |owned: &&Owned| owned.owner != target && sources.contains(&owned.owner);
    let mut by_source: BTreeMap<NodeId, Vec<Owned>> = BTreeMap::new();
    for owned in slots.iter().filter(is_source) {
        by_source.entry(owned.owner).or_default().push(*owned);
    }
    let total: usize = by_source.values().map(Vec::len).sum();
    let count = count.min(total);
    // Rounding the running sum makes the parts add up to `count` exactly.
    let mut seen = 0;
    let mut taken = 0;
    let mut moves = Vec::with_capacity(count);
    for owned in by_source.values() {
        seen += owned.len();
        let until = (seen * count).div_ceil(total);
        moves.extend(owned.iter().take(until - taken).map(|owned| requested(owned, target)));
        taken = until;
    }
    moves
}

/// The move of a slot that the operator has asked for.
pub fn requested(owned: &Owned, to: NodeId) -> Move {
    Move { slot: owned.slot, from: owned.owner, to, size: owned.size, reason: Reason::Asked }
}

/// Collects the slots by source and target, in the order of the moves.
pub fn by_pair(moves: &[Move]) -> Vec<(NodeId, NodeId, SlotSet)> {
    let mut pairs: Vec<(NodeId, NodeId, SlotSet)> = Vec::new();
    for one in moves {
        let known = pairs.iter_mut().find(|(from, to, _)| (*from, *to) == (one.from, one.to));
        match known {
            Some((.., slots)) => slots.insert(one.slot),
            None => pairs.push((one.from, one.to, SlotSet::from_iter([one.slot]))),
        }
    }
    pairs
}

impl Account {
    fn sizes(&self) -> impl Iterator<Item = u64> {
        self.slots.iter().map(|(_, size)| *size)
    }

    fn surplus(&self) -> f64 {
        self.has - self.wants
    }

    fn is_off_by(&self, percent: f64) -> bool {
        self.surplus().abs() > self.wants * percent / 100.0
    }
}

fn accounts(slots: &[Owned], shares: &[Share]) -> Vec<Account> {
    let mut accounts: Vec<Account> = shares
        .iter()
        .map(|share| Account {
            node: share.node,
            weight: share.weight,
            has: 0.0,
            wants: 0.0,
            slots: Vec::new(),
        })
        .collect();
    for owned in slots {
        if let Some(account) = accounts.iter_mut().find(|account| account.node == owned.owner) {
            account.has += owned.size as f64;
            account.slots.push((owned.slot, owned.size));
        }
    }
    let total: f64 = accounts.iter().map(|account| account.has).sum();
    let weights: f64 = accounts.iter().map(|account| account.weight).sum();
    for account in &mut accounts {
        account.slots.sort();
        account.wants = if weights > 0.0 { total * account.weight / weights } else { 0.0 };
    }
    accounts
}

/// Empties the nodes of weight zero: the node with the largest deficit gets consecutive slots until
/// it has its share, so that ranges stay contiguous.
fn drain(accounts: &mut [Account]) {
    let mut leaving: Vec<SizedSlot> = Vec::new();
    for account in accounts.iter_mut().filter(|account| account.weight <= 0.0) {
        leaving.extend(std::mem::take(&mut account.slots));
        account.has = 0.0;
    }
    leaving.sort_unstable();
    let mut recipient = None;
    for (slot, size) in leaving {
        let lacks = |index: &usize| accounts[*index].surplus() + size as f64 / 2.0 <= 0.0;
        let index = recipient.filter(lacks).unwrap_or_else(|| {
            let stays = (0..accounts.len()).filter(|index| accounts[*index].weight > 0.0);
            let key = |index: &usize| accounts[*index].surplus();
            stays.min_by(|a, b| key(a).total_cmp(&key(b))).expect("a node has a weight")
        });
        accounts[index].has += size as f64;
        accounts[index].slots.push((slot, size));
        recipient = Some(index);
    }
    accounts.iter_mut().for_each(|account| account.slots.sort());
}

/// The moves from the current owners to those in `accounts`.
fn difference(slots: &[Owned], accounts: &[Account]) -> Vec<Move> {
    let mut goes_to: Vec<Option<&NodeId>> = vec![None; Slot::COUNT];
    for account in accounts {
        account.slots.iter().for_each(|(slot, _)| goes_to[slot.index()] = Some(&account.node));
    }
    let is_drained = |node| {
        accounts.iter().any(|account: &Account| account.node == node && account.weight <= 0.0)
    };
    let moves = slots.iter().filter_map(|owned| {
        let to = *goes_to[owned.slot.index()].filter(|to| **to != owned.owner)?;
        let reason = if is_drained(owned.owner) { Reason::Drain } else { Reason::Balance };
        Some(Move { slot: owned.slot, from: owned.owner, to, size: owned.size, reason })
    });
    moves.collect()
}

#[cfg(test)]
mod tests;
