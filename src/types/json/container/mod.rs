//! An array or object that is split into its children, so that an edit does not cost its size.

mod elements;
mod members;

pub(super) use self::elements::{Elements, Iter};
pub(super) use self::members::{Members, Pairs};
use super::{JsonRef, JsonType, Node};
use crate::types::Defrag;
use crate::types::memory::allocated;

#[derive(Clone, Debug)]
pub enum Container {
    Array(Elements),
    Object(Box<Members>),
}

impl Container {
    /// Splits an array or object.
    pub(super) fn split(value: JsonRef<'_>) -> Container {
        if value.kind() == JsonType::Object {
            return Container::Object(Box::new(Members::new(value)));
        }
        Container::Array(Elements::new(value.children().map(|it| Node::new(it.1))))
    }

    /// Frees the memory that only makes the next edit faster.
    pub(super) fn pack(&mut self) {
        match self {
            Container::Array(elements) => elements.pack(),
            Container::Object(members) => members.pack(),
        }
    }

    pub(super) fn kind(&self) -> JsonType {
        match self {
            Container::Array(_) => JsonType::Array,
            Container::Object(_) => JsonType::Object,
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Container::Array(elements) => elements.len(),
            Container::Object(members) => members.len(),
        }
    }

    fn sums(&self) -> Sums {
        match self {
            Container::Array(elements) => elements.sums(),
            Container::Object(members) => members.sums().plus(Sums::of_block(size_of::<Members>())),
        }
    }

    pub(super) fn text_len(&self) -> usize {
        (1 + self.sums().text_len).max(2)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        allocated(size_of::<Container>()) + self.sums().heap_bytes
    }

    pub(super) fn edit_child(&mut self, index: usize, edit: impl FnOnce(&mut Node)) {
        match self {
            Container::Array(elements) => elements.edit(index, edit),
            Container::Object(members) => members.edit(index, edit),
        }
    }

    pub(super) fn remove(&mut self, index: usize) -> Node {
        match self {
            Container::Array(elements) => elements.remove(index),
            Container::Object(members) => members.remove(index),
        }
    }

    /// Removes the children at these ascending positions.
    pub(super) fn remove_all(&mut self, indexes: &[usize]) {
        match self {
            Container::Array(elements) => elements.remove_all(indexes),
            Container::Object(members) => {
                indexes.iter().rev().for_each(|index| drop(members.remove(*index)));
            }
        }
    }

    /// Offers the allocations of the children that end after `cursor`, which is a position in the
    /// text. Returns the position to resume at, or zero at the end.
    pub(super) fn defragment(&mut self, cursor: usize, defrag: &mut Defrag) -> usize {
        match self {
            Container::Array(elements) => elements.defragment(cursor, defrag),
            Container::Object(members) => members.defragment(cursor, defrag),
        }
    }

    pub(super) fn check(&self) {
        match self {
            Container::Array(elements) => elements.check(),
            Container::Object(members) => members.check(),
        }
    }
}

/// The sums over some children. The text has one separator for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sums {
    text_len: usize,
    heap_bytes: usize,
}

impl Sums {
    fn of(child: &Node) -> Sums {
        Sums { text_len: child.value().text_len() + 1, heap_bytes: child.heap_bytes() }
    }

    fn of_block(bytes: usize) -> Sums {
        Sums { text_len: 0, heap_bytes: allocated(bytes) }
    }

    fn plus(self, other: Sums) -> Sums {
        Sums {
            text_len: self.text_len + other.text_len,
            heap_bytes: self.heap_bytes + other.heap_bytes,
        }
    }

    fn minus(self, other: Sums) -> Sums {
        Sums {
            text_len: self.text_len - other.text_len,
            heap_bytes: self.heap_bytes - other.heap_bytes,
        }
    }
}

/// A step of defragmentation over consecutive parts of a text.
struct Walk<'a> {
    /// Earlier steps have covered the text before this position.
    cursor: usize,
    /// The end of the latest part.
    end: usize,
    defrag: &'a mut Defrag,
}

impl<'a> Walk<'a> {
    fn new(cursor: usize, defrag: &'a mut Defrag) -> Walk<'a> {
        Walk { cursor, end: 0, defrag }
    }

    /// Defragments the next part with `visit`, which takes and returns a position within that part.
    /// Returns the position to resume at, if the step ends here.
    fn part(
        &mut self,
        text_len: usize,
        visit: impl FnOnce(usize, &mut Defrag) -> usize,
    ) -> Option<usize> {
        let start = self.end;
        self.end += text_len;
        if self.end <= self.cursor {
            return None;
        }
        let inner = visit(self.cursor.saturating_sub(start), self.defrag);
        self.defrag.spend(1);
        if inner > 0 { Some(start + inner) } else { self.defrag.is_exhausted().then_some(self.end) }
    }
}
