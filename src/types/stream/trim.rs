//! Stream trimming: removal of the oldest entries, optionally sparing those that groups still need.

use super::node::Node;
use super::{Inner, Stream, StreamId};
use crate::types::Collection;

/// The entries that a trim keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// MAXLEN: this many of the newest entries.
    Newest(usize),
    /// MINID: all entries from this ID on.
    From(StreamId),
}

/// The parameters of a trim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    pub keep: Keep,
    /// Remove only whole nodes (`~`), which is fast but may keep more entries.
    pub whole_nodes: bool,
    /// With whole nodes, the most entries to remove; 0 means no limit.
    pub limit: usize,
}

impl Stream {
    /// Removes the oldest entries down to the threshold, and returns their number.
    pub fn trim(&mut self, trim: Trim) -> usize {
        self.0.trim(trim, None, None)
    }

    /// As [`Stream::trim`], and calls `gone` for every removed entry.
    pub fn trim_with(&mut self, trim: Trim, gone: &mut dyn FnMut(StreamId)) -> usize {
        self.0.trim(trim, None, Some(gone))
    }

    /// As [`Stream::trim`], but keeps entries that some group has not yet read or acknowledged.
    /// Returns the number of oldest entries removed, and the IDs of those after the first kept
    /// entry, which are deleted as by [`Stream::remove`]. O(entries up to the last that all groups
    /// have read).
    pub fn trim_acknowledged(&mut self, trim: Trim) -> (usize, Vec<StreamId>) {
        let Some(read) = self.groups().map(|(_, group)| group.last_delivered).min() else {
            return (self.trim(trim), Vec::new());
        };
        let pending = self.groups().filter_map(|(_, group)| group.first_pending());
        let needed = pending.chain(read.next()).min();
        let oldest = self.0.trim(trim, needed, None);
        if trim.whole_nodes {
            return (oldest, Vec::new());
        }
        let (end, surplus) = match trim.keep {
            Keep::Newest(count) => (Some(read), self.len().saturating_sub(count)),
            Keep::From(id) => (id.previous().map(|last| last.min(read)), usize::MAX),
        };
        let Some(end) = end.filter(|_| surplus > 0) else { return (oldest, Vec::new()) };
        let others = self.range(StreamId::MIN, end).map(|entry| entry.id);
        let doomed: Vec<_> = others.filter(|&id| !self.is_pending(id)).take(surplus).collect();
        for &id in &doomed {
            self.remove(id);
        }
        (oldest, doomed)
    }

    /// Whether some group has yet to acknowledge the entry.
    fn is_pending(&self, id: StreamId) -> bool {
        self.groups().any(|(_, group)| group.pending_entry(id).is_some())
    }

    /// Whether some group has yet to be given the entry, or to acknowledge it. O(groups).
    #[must_use]
    pub fn is_needed(&self, id: StreamId) -> bool {
        self.groups().any(|(_, group)| group.last_delivered < id) || self.is_pending(id)
    }

    /// Removes an entry, whether or not it still exists, from all pending entries lists. Calls
    /// `each` with the name of every group that had it. O(groups).
    pub fn forget(&mut self, id: StreamId, mut each: impl FnMut(&[u8])) {
        let inner = &mut *self.0;
        if inner.groups.len() == 0 {
            return;
        }
        inner.groups.change_each(|name, group| {
            let before = group.heap_bytes();
            if group.acknowledge(id) {
                each(name);
            }
            inner.bytes = inner.bytes - before + group.heap_bytes();
        });
    }
}

impl Inner {
    /// Trims; entries from `needed` on stay whatever `trim` says.
    fn trim(
        &mut self,
        trim: Trim,
        needed: Option<StreamId>,
        mut gone: Option<&mut dyn FnMut(StreamId)>,
    ) -> usize {
        let Trim { keep, whole_nodes, limit } = trim;
        let before = self.len;
        while let Some((&node_id, pack)) = self.nodes.first() {
            let node = Node::of(node_id, pack);
            let enough = match keep {
                Keep::Newest(count) => self.len <= count,
                Keep::From(id) => self.ids.first >= id,
            };
            let is_needed = |id: StreamId| needed.is_some_and(|needed| id >= needed);
            let too_many = limit > 0 && before - self.len + node.live > limit;
            if enough || too_many || is_needed(self.ids.first) {
                break;
            }
            let all = match keep {
                Keep::Newest(count) => self.len - node.live >= count,
                Keep::From(id) => node.last_id() < id,
            };
            let live = || node.places().filter(|place| !place.deleted);
            if all && (needed.is_none() || !is_needed(node.last_id())) {
                if let Some(gone) = &mut gone {
                    live().for_each(|place| gone(place.id));
                }
                self.len -= node.live;
                self.bytes -= pack.heap_bytes();
                self.nodes.remove(node_id);
                self.find_first();
                continue;
            }
            if !whole_nodes {
                let surplus = match keep {
                    Keep::Newest(count) => self.len - count,
                    Keep::From(_) => usize::MAX,
                };
                let goes = |id| !is_needed(id) && !matches!(keep, Keep::From(from) if id >= from);
                let doomed = live().take(surplus).take_while(|place| goes(place.id));
                let doomed: Vec<(usize, StreamId)> =
                    doomed.map(|place| (place.at, place.id)).collect();
                let places: Vec<usize> = doomed.iter().map(|&(at, _)| at).collect();
                self.delete(node_id, &places);
                self.find_first();
                if let Some(gone) = &mut gone {
                    doomed.iter().for_each(|&(_, id)| gone(id));
                }
            }
            break;
        }
        before - self.len
    }
}
