//! What sentinels have said of a group when they looked by.

use std::collections::BTreeMap;

use super::{Arbiters, Notes, Peer, Visit};
use crate::base::{Millis, NodeId};

/// Sentinels look by every second. What one has said holds for so long.
const HOLDS: Millis = Millis::from_secs(10);
/// More than watch any group: whoever was here longest ago is forgotten first.
const SENTINELS_MAX: usize = 100;
/// A sentinel that was told something, and is back, has written it down.
const VISITS_TO_KNOW: u32 = 2;

#[derive(Clone, Debug)]
struct Seen {
    at: Millis,
    visit: Visit,
    /// How often it was here since there is something that it has to know.
    visits: u32,
}

/// See the head of this file.
#[derive(Clone, Debug, Default)]
pub struct Sentinels {
    seen: BTreeMap<NodeId, Seen>,
    /// They may not all know yet that something is promised.
    have_to_learn: bool,
}

impl Sentinels {
    /// Something is promised from now on, of which they do not know.
    pub fn has_news(&mut self) {
        self.have_to_learn = true;
        self.seen.values_mut().for_each(|seen| seen.visits = 0);
    }

    pub fn visited(&mut self, now: Millis, visit: Visit, is_bound: bool) {
        let before = self.seen.remove(&visit.sentinel);
        if self.seen.len() >= SENTINELS_MAX
            && let Some(oldest) = self.seen.iter().min_by_key(|(_, seen)| seen.at)
        {
            let oldest = *oldest.0;
            self.seen.remove(&oldest);
        }
        let visits = before.map_or(0, |seen| seen.visits).saturating_add(u32::from(is_bound));
        self.seen.insert(visit.sentinel, Seen { at: now, visit, visits });
        let knows = |seen: &Seen| seen.visits >= VISITS_TO_KNOW;
        if self.are_all(now) && self.recent(now).all(knows) {
            self.have_to_learn = false;
        }
    }

    fn recent(&self, now: Millis) -> impl Iterator<Item = &Seen> {
        self.seen.values().filter(move |seen| now.since(seen.at) < HOLDS)
    }

    /// Whether every sentinel that another one knows has been here.
    fn are_all(&self, now: Millis) -> bool {
        let known = self.recent(now).map(|seen| seen.visit.sentinels).max();
        known.is_some_and(|known| self.recent(now).count() >= known)
    }

    /// Whether the group has promised something of which a server with these notes knows nothing:
    /// it has lost them, and so its data.
    #[must_use]
    pub fn know_better(&self, notes: &Notes) -> bool {
        !notes.is_bound && self.seen.values().any(|seen| seen.visit.word > notes.word)
    }

    /// What a server with these notes can rely on. A promise that was begun goes on until somebody
    /// will not keep it.
    #[must_use]
    pub fn arbiters(&self, now: Millis, notes: &Notes) -> Arbiters {
        let all_ask = self.recent(now).all(|seen| seen.visit.all_ask);
        let may_begin = self.are_all(now) && !self.know_better(notes);
        if !all_ask || !notes.is_bound && !may_begin {
            return Arbiters::Ignore;
        }
        if self.have_to_learn { Arbiters::Learn } else { Arbiters::Ask }
    }

    /// The other members. One that any sentinel reaches has not failed.
    #[must_use]
    pub fn members(&self, now: Millis, me: NodeId) -> Vec<Peer> {
        let mut found = BTreeMap::new();
        let any = self.recent(now).next().is_some();
        for seen in self.seen.values().filter(|seen| !any || now.since(seen.at) < HOLDS) {
            for peer in seen.visit.members.iter().filter(|peer| peer.id != me) {
                *found.entry(peer.id).or_insert(true) &= peer.has_failed;
            }
        }
        found.into_iter().map(|(id, has_failed)| Peer { id, has_failed }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u8) -> NodeId {
        format!("{number:040x}").parse().expect("an id")
    }

    fn visit(sentinel: u8, all_ask: bool, members: &[(u8, bool)]) -> Visit {
        let peer =
            |(member, has_failed): &(u8, bool)| Peer { id: id(*member), has_failed: *has_failed };
        let members = members.iter().map(peer).collect();
        Visit { sentinel: id(sentinel), sentinels: 2, all_ask, word: None, members }
    }

    #[test]
    fn a_promise_begins_when_all_sentinels_ask_and_is_given_when_they_know() {
        let (mut sentinels, now) = (Sentinels::default(), Millis(1));
        let (free, bound) = (Notes::default(), Notes { is_bound: true, ..Notes::default() });
        sentinels.visited(now, visit(1, true, &[]), false);
        assert_eq!(sentinels.arbiters(now, &free), Arbiters::Ignore, "there is another one");
        sentinels.visited(now, visit(2, true, &[]), false);
        assert_eq!(sentinels.arbiters(now, &free), Arbiters::Ask);
        sentinels.has_news();
        for times in 0..2 {
            for sentinel in [1, 2] {
                assert_eq!(sentinels.arbiters(now, &bound), Arbiters::Learn, "{times}");
                sentinels.visited(now, visit(sentinel, true, &[]), true);
            }
        }
        assert_eq!(sentinels.arbiters(now, &bound), Arbiters::Ask);
        let later = now + HOLDS;
        assert_eq!(sentinels.arbiters(later, &bound), Arbiters::Ask, "they are away");
        assert_eq!(sentinels.arbiters(later, &free), Arbiters::Ignore);
        sentinels.visited(later, visit(2, false, &[]), true);
        assert_eq!(sentinels.arbiters(later, &bound), Arbiters::Ignore);
    }

    #[test]
    fn who_has_forgotten_a_promise_begins_none() {
        let (mut sentinels, now) = (Sentinels::default(), Millis(1));
        let word = format!("3-{}", id(5)).parse().ok();
        let told = Visit { sentinels: 1, word, ..visit(1, true, &[]) };
        sentinels.visited(now, told, false);
        let free = Notes::default();
        assert!(sentinels.know_better(&free));
        assert_eq!(sentinels.arbiters(now, &free), Arbiters::Ignore);
        let ended = Notes { word, ..free };
        assert!(!sentinels.know_better(&ended), "it has ended it itself");
        assert_eq!(sentinels.arbiters(now, &ended), Arbiters::Ask);
    }

    #[test]
    fn who_is_reached_by_one_sentinel_has_not_failed() {
        let (mut sentinels, now) = (Sentinels::default(), Millis(1));
        sentinels.visited(now, visit(1, true, &[(7, true), (8, true), (9, false)]), true);
        sentinels.visited(now, visit(2, true, &[(7, false), (8, true)]), true);
        let failed = |now| {
            let members = sentinels.members(now, id(9));
            members.iter().map(|peer| (peer.id, peer.has_failed)).collect::<Vec<_>>()
        };
        assert_eq!(failed(now), [(id(7), false), (id(8), true)]);
        assert_eq!(failed(now + HOLDS), failed(now), "nobody knows better");
    }

    #[test]
    fn so_many_are_remembered() {
        let mut sentinels = Sentinels::default();
        for number in 0..=SENTINELS_MAX as u8 {
            sentinels.visited(Millis(number.into()), visit(number, true, &[]), true);
        }
        assert_eq!(sentinels.seen.len(), SENTINELS_MAX);
        assert!(!sentinels.seen.contains_key(&id(0)));
    }
}
