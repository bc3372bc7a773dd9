//! Iterators over a stream's live entries between two ids.

use super::node::{Node, Place};
use super::nodes::{self, Nodes};
use super::{Entry, StreamId};

/// Live entries between two ids, both included.
pub(super) fn range(nodes: &Nodes, start: StreamId, end: StreamId) -> Range<'_> {
    Range { nodes: nodes.range(start, end), here: None, start, end }
}

/// Live entries of a stream between two ids.
#[derive(Clone)]
pub struct Range<'a> {
    nodes: nodes::Iter<'a>,
    /// The node that was reached, and how far it was read: from the front, or from the back.
    here: Option<(Node<'a>, usize)>,
    start: StreamId,
    end: StreamId,
}

impl<'a> Range<'a> {
    /// The same entries, the newest first. Call this before reading any entry.
    pub(super) fn backwards(self) -> RangeBack<'a> {
        RangeBack(self)
    }
}

impl<'a> Iterator for Range<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            let Some((node, at)) = self.here else {
                let (&id, pack) = self.nodes.next()?;
                let node = Node::of(id, pack);
                self.here = Some((node, node.seek(self.start)));
                continue;
            };
            let place = node.place(at).filter(|place| place.id <= self.end || place.deleted);
            self.here = place.as_ref().map(|place| (node, place.next));
            let wanted = place.filter(|place| place.id >= self.start && !place.deleted);
            if let Some(Place { id, fields, .. }) = wanted {
                return Some(Entry { id, fields });
            }
        }
    }
}

/// Live entries of a stream between two ids, the newest first.
#[derive(Clone)]
pub struct RangeBack<'a>(Range<'a>);

impl<'a> Iterator for RangeBack<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            let Some((node, at)) = self.0.here else {
                let (&id, pack) = self.0.nodes.next_back()?;
                let node = Node::of(id, pack);
                self.0.here = Some((node, node.end()));
                continue;
            };
            let place = node.place_before(at).filter(|place| place.id >= self.0.start);
            self.0.here = place.as_ref().map(|place| (node, place.at));
            let wanted = place.filter(|place| place.id <= self.0.end && !place.deleted);
            if let Some(Place { id, fields, .. }) = wanted {
                return Some(Entry { id, fields });
            }
        }
    }
}
