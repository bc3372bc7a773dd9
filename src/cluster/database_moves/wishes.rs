//! This node's requests for placements, and the conditions under which a move opens.

use std::collections::BTreeMap;

use super::agreement::{is_majority, known_nodes};
use super::slot_map_digest;
use crate::base::{Millis, NodeId, Slot};
use crate::cluster::context::Context;
use crate::cluster::error::JobError;
use crate::cluster::frame::NodeFlags;
use crate::cluster::placement::{
    Declaration, Facts, GATHERED_BYTES_MAX, Goal, Move, Obstacle, Placement, Promise, Wish,
};
use crate::cluster::topology::Node;

/// For how long a wish waits for its turn.
const LIFETIME: Millis = Millis(5000);
/// For how long an obstacle keeps this node from asking again. A brief one may end at any moment.
const MEMORY: Millis = Millis(10_000);
const BRIEF_MEMORY: Millis = Millis(1000);
/// After repeated aborts, the memory doubles at most this often.
const DOUBLINGS_MAX: u32 = 6;

#[derive(Clone, Debug, Default)]
pub(super) struct Wishes {
    /// An operator's wish, and when it was made.
    declared: Option<(Wish, Millis)>,
    /// The result of the operator's latest wish, until the driver takes it.
    answer: Option<Result<(), Obstacle>>,
    /// The wishes of requests, by database.
    automatic: BTreeMap<u8, (Wish, Millis)>,
    /// Each obstacle, and until when it counts.
    obstacles: BTreeMap<u8, (Obstacle, Millis)>,
}

impl Wishes {
    pub fn is_empty(&self) -> bool {
        self.declared.is_none() && self.automatic.is_empty()
    }

    pub fn take_answer(&mut self) -> Option<Result<(), Obstacle>> {
        self.answer.take()
    }

    pub fn obstacles(&self) -> BTreeMap<u8, Obstacle> {
        self.obstacles.iter().map(|(db, (obstacle, _))| (*db, obstacle.clone())).collect()
    }

    pub fn rewind(&mut self, now: Millis) {
        let wishes = self.declared.iter_mut().chain(self.automatic.values_mut());
        wishes.for_each(|(_, since)| *since = now.min(*since));
        self.obstacles.values_mut().for_each(|(_, until)| *until = (now + MEMORY).min(*until));
    }

    pub fn add(&mut self, cx: &Context, wish: &Wish) -> Result<(), JobError> {
        match wish.goal {
            Goal::Gathered if cx.settings.gathers_databases() => {
                self.automatic.entry(wish.db).or_insert_with(|| (wish.clone(), cx.now)).1 = cx.now;
            }
            Goal::Gathered => {}
            _ if self.declared.is_some() => return Err(JobError::PlacementPending),
            _ => self.declared = Some((wish.clone(), cx.now)),
        }
        Ok(())
    }

    /// Ends the wishes that are granted or hopeless. Returns the database of the next one, unless a
    /// move is open.
    pub fn review(&mut self, cx: &mut Context) -> Option<u8> {
        if self.obstacles.extract_if(.., |_, (_, until)| *until <= cx.now).count() > 0 {
            cx.refresh_view();
        }
        let mut next = None;
        let all = Vec::from_iter(self.declared.iter().chain(self.automatic.values()).cloned());
        for (wish, since) in all {
            let placement = cx.placement();
            let is_declared = placement.databases.get(&wish.db).and_then(|it| it.declaration);
            let is_futile = is_declared.is_some() || self.obstacles.contains_key(&wish.db);
            let is_late = cx.now.since(since) > LIFETIME;
            // An abandoned proposal may have opened a move for earlier primaries, which will abort.
            let is_doomed =
                placement.open.as_ref().is_some_and(|it| Some(it.slot_map) != slot_map_digest(cx));
            if (placement.grants(&wish) && !is_doomed) || (wish.goal == Goal::Gathered && is_futile)
            {
                self.end(cx, &wish, Ok(()));
                continue;
            }
            match check_nodes(cx)
                .and(placement.open.as_ref().map_or(Ok(()), |_| Err(Obstacle::Busy)))
            {
                Err(Obstacle::Busy) | Ok(()) if is_late => self.end(cx, &wish, Err(Obstacle::Busy)),
                Ok(()) => next = next.or(Some(wish.db)),
                Err(Obstacle::Busy) => {}
                // The open move has its own rules for failed nodes.
                Err(_) if placement.open.is_some() && !is_late => {}
                Err(obstacle) => self.end(cx, &wish, Err(obstacle)),
            }
        }
        next
    }

    fn end(&mut self, cx: &mut Context, wish: &Wish, result: Result<(), Obstacle>) {
        if wish.goal != Goal::Gathered {
            self.declared = None;
            self.answer = Some(result);
            return;
        }
        self.automatic.remove(&wish.db);
        let memory = match result {
            Ok(()) | Err(Obstacle::Busy) => return,
            Err(Obstacle::ClusterClients | Obstacle::NoRoom) => MEMORY,
            Err(_) => BRIEF_MEMORY,
        };
        self.obstacles.extend(result.err().map(|it| (wish.db, (it, cx.now + memory))));
        cx.refresh_view();
    }

    /// Keeps this node from gathering a database again at once, if its moves keep failing.
    pub fn on_change(&mut self, cx: &Context, next: &Placement) {
        let Some(db) = cx.placement().moving() else { return };
        self.obstacles.remove(&db);
        let Some(record) = next.databases.get(&db) else { return };
        if let Some((failure, repeats)) = record.failure.zip(record.failures.checked_sub(2)) {
            let until = cx.now + Millis(MEMORY.0 << repeats.min(DOUBLINGS_MAX));
            self.obstacles.insert(db, (Obstacle::Failed(failure), until));
        }
    }

    /// The version that the wish for a database needs, given the promises of a quorum.
    pub fn decide(
        &mut self,
        cx: &mut Context,
        db: u8,
        promises: &BTreeMap<NodeId, Promise>,
    ) -> Option<Placement> {
        let declared = self.declared.as_ref().filter(|(wish, _)| wish.db == db);
        let (wish, _) = declared.or(self.automatic.get(&db))?.clone();
        if cx.placement().open.is_some() || cx.placement().grants(&wish) {
            return None;
        }
        match next_version(cx, &wish, promises) {
            Ok(next) => return Some(next),
            Err(Obstacle::Busy) => {}
            Err(obstacle) => self.end(cx, &wish, Err(obstacle)),
        }
        None
    }
}

/// Checks what this node's table shows of the nodes that must agree. A new node will soon have
/// announced its release, so the wish waits for that.
pub(super) fn check_nodes(cx: &Context) -> Result<(), Obstacle> {
    let peers = || cx.table.iter().filter(|node| !node.is_me() && !node.is_handshake());
    let is_unknown = |node: &Node| node.gossip.release.is_none();
    let is_silent = |node: &Node| is_unknown(node) && node.has(NodeFlags::FAILING);
    if let Some(old) = peers().find(|node| node.lacks_placements() || is_silent(node)) {
        return Err(Obstacle::OldNode(cx.table.addr(old.id).to_string()));
    }
    let live = || cx.table.iter().filter(|node| !node.has(NodeFlags::FAILING));
    let owned: usize = live().map(|node| node.slot_count).sum();
    if owned < Slot::COUNT || !is_majority(cx, &live().map(|node| node.id).collect()) {
        return Err(Obstacle::Unreachable);
    }
    if peers().any(is_unknown) || !cx.is_ok() { Err(Obstacle::Busy) } else { Ok(()) }
}

fn next_version(
    cx: &Context,
    wish: &Wish,
    promises: &BTreeMap<NodeId, Promise>,
) -> Result<Placement, Obstacle> {
    let placement = cx.placement();
    let gathers = wish.goal != Goal::Spread;
    if wish.goal == Goal::Auto {
        return Ok(placement.declaring(wish, None));
    }
    if placement.is_whole(wish.db) == gathers {
        return Ok(placement.declaring(wish, Some(Declaration::Operator)));
    }
    let home = cx.table.owner_id(Slot::HOME).zip(slot_map_digest(cx));
    let (home, slot_map) = home.ok_or(Obstacle::Unreachable)?;
    let primaries = Vec::from_iter(cx.table.iter().filter(|it| it.is_voter()).map(|it| it.id));
    let of_primaries = || primaries.iter().filter_map(|id| Some((*id, promises.get(id)?)));
    let sources = of_primaries().filter(|(id, _)| *id != home).map(|(_, it)| it.facts);
    let (bytes, kept) = sources.fold((0, 0), |(bytes, kept): (u64, u64), it| {
        (bytes.saturating_add(it.bytes), kept.saturating_add(it.kept_bytes))
    });
    let at_home = promises.get(&home).map(|it| it.facts).unwrap_or_default();
    if wish.goal == Goal::Gathered {
        if is_too_large(bytes.saturating_add(at_home.bytes), at_home) {
            return Ok(placement.declaring(wish, Some(Declaration::TooLarge)));
        }
        if promises.values().any(|it| it.facts.has_cluster_clients) {
            return Err(Obstacle::ClusterClients);
        }
    }
    let exceeds = |bytes: u64, room: Option<u64>| room.is_some_and(|room| bytes > room);
    if gathers && (exceeds(bytes, at_home.room) || exceeds(kept, at_home.kept_room)) {
        return Err(Obstacle::NoRoom);
    }
    if of_primaries().any(|(_, it)| it.has_open_slots) {
        return Err(Obstacle::OpenSlots);
    }
    if promises.values().any(|it| it.is_migrating) {
        return Err(Obstacle::Busy);
    }
    Ok(placement.opening(Move {
        db: wish.db,
        gathers,
        is_declared: wish.goal != Goal::Gathered,
        cause: wish.cause.clone(),
        home,
        primaries: primaries.into_iter().collect(),
        slot_map,
        acceptors: known_nodes(cx),
    }))
}

fn is_too_large(bytes: u64, home: Facts) -> bool {
    bytes > GATHERED_BYTES_MAX || (home.maxmemory > 0 && bytes > home.maxmemory / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_is_too_large_above_the_lower_of_both_limits() {
        let home = |maxmemory| Facts { maxmemory, ..Facts::default() };
        for (limit, maxmemory) in
            [(GATHERED_BYTES_MAX, 0), (GATHERED_BYTES_MAX, 1 << 30), (100, 1000)]
        {
            assert!(!is_too_large(limit, home(maxmemory)));
            assert!(is_too_large(limit + 1, home(maxmemory)));
        }
    }
}
