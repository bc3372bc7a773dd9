//! The slot state of a log: owned slots, open transfers, decisions and key-by-key migrations.

use std::collections::BTreeMap;

use super::{Acquisition, OpenSlot, Release, SlotEntry, SlotLogId, TransferId};
use crate::base::{GroupId, NodeId, ReplId, Slot, SlotSet};
use crate::shard::Term;

/// The target's decision about a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Acquired(Acquisition),
    /// The target has refused the transfer. The node is the source's primary at the time.
    Aborted(NodeId),
}

impl Decision {
    /// The source's primary at the time of the decision.
    #[must_use]
    pub fn source(&self) -> NodeId {
        match self {
            Decision::Acquired(acquisition) => acquisition.source,
            Decision::Aborted(source) => *source,
        }
    }
}

/// The result of applying a log's slot entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotState {
    pub id: SlotLogId,
    /// The state counts only while this group is active.
    pub group: GroupId,
    /// The slots that this shard may serve. Released slots are not among them.
    pub owned: SlotSet,
    /// Slots that went to another shard, or whose import was not acquired.
    /// A primary deletes the keys that it finds in them.
    pub given_away: SlotSet,
    pub open: BTreeMap<Slot, OpenSlot>,
    /// The shard IDs of MIGRATING slots' targets, which identify the successor of a forgotten
    /// target. They are only hints: the text form of the state omits them, so a member may lack
    /// them.
    pub target_shards: BTreeMap<NodeId, ReplId>,
    /// The open transfers from this shard.
    pub releases: BTreeMap<TransferId, Release>,
    /// The number of the latest transfer from this shard.
    pub transfers: u64,
    /// The decisions about transfers to this shard that their sources may still ask for.
    pub decisions: BTreeMap<TransferId, Decision>,
    /// For each source, the ID below which it has closed all transfers.
    pub closed_below: BTreeMap<SlotLogId, TransferId>,
    /// Owned slots whose source keeps no slots in its log, and may still take them back.
    pub unconfirmed: Vec<Acquisition>,
}

impl SlotState {
    /// The state of a log that owns nothing.
    #[must_use]
    pub fn new(id: SlotLogId, group: GroupId) -> SlotState {
        SlotState { id, group, ..SlotState::default() }
    }

    /// The slots of the open transfers from this shard.
    #[must_use]
    pub fn released(&self) -> SlotSet {
        self.releases.values().fold(SlotSet::empty(), |all, release| all.union(&release.slots))
    }

    /// The slots whose keys this shard must keep: owned, released and IMPORTING slots.
    #[must_use]
    pub fn held(&self) -> SlotSet {
        self.open.keys().copied().collect::<SlotSet>().union(&self.owned).union(&self.released())
    }

    /// Whether the shard holds no slot, so that it may be dissolved.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.owned.is_empty() && self.releases.is_empty() && self.open.is_empty()
    }

    /// The ID for the next [`SlotEntry::Release`] of the leader of `term`.
    #[must_use]
    pub fn next_transfer(&self, term: Term) -> TransferId {
        TransferId { source: self.id, term, number: self.transfers.saturating_add(1) }
    }

    /// The lowest ID that is open, or that the leader of `term` or a later one may still open.
    #[must_use]
    pub fn lowest_open(&self, term: Term) -> TransferId {
        self.releases.keys().next().copied().unwrap_or_else(|| self.next_transfer(term))
    }

    /// Whether this log may still decide a transfer.
    #[must_use]
    pub fn is_undecided(&self, id: TransferId) -> bool {
        let is_closed = self.closed_below.get(&id.source).is_some_and(|lowest| id < *lowest);
        !is_closed && !self.decisions.contains_key(&id)
    }

    /// Applies an entry. An entry that does not fit the state changes nothing, on every member.
    pub fn apply(&mut self, entry: &SlotEntry) {
        match entry {
            SlotEntry::State(state) => {
                let target_shards = std::mem::take(&mut self.target_shards);
                *self = SlotState { target_shards, ..SlotState::clone(state) };
            }
            SlotEntry::TargetShard(target, shard) => self.set_target_shard(*target, *shard),
            SlotEntry::Barrier => {}
            SlotEntry::Add(slots) => self.gain(&slots.without(&self.released())),
            SlotEntry::Import(slots) => {
                self.given_away = self.given_away.union(&slots.without(&self.held()));
            }
            SlotEntry::Remove(slots) => self.lose(&slots.intersection(&self.owned)),
            SlotEntry::GiveAway(slots) => self.give_away(&slots.intersection(&self.owned)),
            SlotEntry::SetOpen(slot, open) => self.set_open(*slot, *open),
            SlotEntry::Release(id, release) => self.release(*id, release),
            SlotEntry::Finish(id) => {
                if let Some(release) = self.releases.remove(id) {
                    self.give_away(&release.slots);
                }
            }
            // A slot that was MIGRATING before the release stays MIGRATING.
            SlotEntry::Reclaim(id) => {
                if let Some(release) = self.releases.remove(id) {
                    self.owned = self.owned.union(&release.slots);
                }
            }
            SlotEntry::Acquire(id, acquisition) if self.is_undecided(*id) => {
                let decision = match self.acquire(&acquisition.slots) {
                    true => Decision::Acquired(acquisition.clone()),
                    false => Decision::Aborted(acquisition.source),
                };
                self.decisions.insert(*id, decision);
            }
            SlotEntry::Abort(id, source) if self.is_undecided(*id) => {
                self.decisions.insert(*id, Decision::Aborted(*source));
            }
            SlotEntry::Acquire(..) | SlotEntry::Abort(..) => {}
            SlotEntry::Forget(lowest) => {
                let known = self.closed_below.entry(lowest.source).or_insert(*lowest);
                *known = (*known).max(*lowest);
                self.decisions.retain(|id, _| id.source != lowest.source || id >= lowest);
            }
            SlotEntry::AcquireUnconfirmed(acquisition) => {
                if self.acquire(&acquisition.slots) {
                    self.unconfirmed.push(acquisition.clone());
                }
            }
            SlotEntry::Confirm(slots) => self.confirm(slots),
            SlotEntry::Return(slots) => self.return_unconfirmed(slots),
        }
    }

    fn gain(&mut self, slots: &SlotSet) {
        let new = slots.without(&self.owned);
        self.open.retain(|slot, _| !new.contains(*slot));
        self.owned = self.owned.union(slots);
        self.given_away = self.given_away.without(slots);
    }

    fn lose(&mut self, slots: &SlotSet) {
        self.open.retain(|slot, _| !slots.contains(*slot));
        self.owned = self.owned.without(slots);
        self.confirm(slots);
    }

    fn give_away(&mut self, slots: &SlotSet) {
        self.lose(slots);
        self.given_away = self.given_away.union(slots);
    }

    fn set_open(&mut self, slot: Slot, open: Option<OpenSlot>) {
        let is_ours = self.owned.contains(slot) || self.released().contains(slot);
        match open {
            None => drop(self.open.remove(&slot)),
            Some(open) if matches!(open, OpenSlot::Migrating(_)) == is_ours => {
                self.open.insert(slot, open);
                self.given_away.remove(slot);
            }
            Some(_) => {}
        }
    }

    fn set_target_shard(&mut self, target: NodeId, shard: ReplId) {
        self.target_shards.insert(target, shard);
        let is_target = |node| self.open.values().any(|open| *open == OpenSlot::Migrating(node));
        self.target_shards.retain(|node, _| is_target(*node));
    }

    fn release(&mut self, id: TransferId, release: &Release) {
        if id == self.next_transfer(id.term) && release.slots.without(&self.owned).is_empty() {
            self.transfers = id.number;
            self.owned = self.owned.without(&release.slots);
            self.confirm(&release.slots);
            self.releases.insert(id, release.clone());
        }
    }

    /// Takes slots, unless this log owns or has released some of them. The `Finish` of an earlier
    /// transfer would otherwise delete the keys that have just arrived.
    fn acquire(&mut self, slots: &SlotSet) -> bool {
        let is_free = slots.intersection(&self.owned.union(&self.released())).is_empty();
        if is_free {
            self.gain(slots);
        }
        is_free
    }

    fn confirm(&mut self, slots: &SlotSet) {
        self.unconfirmed.retain_mut(|acquisition| {
            acquisition.slots = acquisition.slots.without(slots);
            !acquisition.slots.is_empty()
        });
    }

    /// Gives unconfirmed slots back to their source. An atomic migration has left a copy here,
    /// which is deleted. A key-by-key migration has left the only copy of its keys, so the slot is
    /// IMPORTING again.
    fn return_unconfirmed(&mut self, slots: &SlotSet) {
        for acquisition in self.unconfirmed.clone() {
            let returned = acquisition.slots.intersection(slots);
            if acquisition.job.is_some() {
                self.give_away(&returned);
            } else {
                self.lose(&returned);
                let importing = OpenSlot::Importing(acquisition.source);
                self.open.extend(returned.iter().map(|slot| (slot, importing)));
            }
        }
    }
}
