//! An owned value, and the edits of it.
//!
//! An edit splits the containers on the way to its target, and joins the small ones again. Each
//! method that names a type requires a value of that type.

use std::ops::Range;

use super::container::{Container, Elements, Members};
use super::{Json, JsonRef, JsonType, Location, Number};
use crate::types::Defrag;
use crate::types::memory::allocated;

/// An array or object is split if its text is longer than this, so that no step of a path or of an
/// edit scans more.
pub(super) const TEXT_MAX: usize = 4096;
const SHORT_MAX: usize = 30;

#[derive(Clone, Debug)]
pub struct Node(Form);

#[derive(Clone, Debug)]
enum Form {
    Short { len: u8, text: [u8; SHORT_MAX] },
    Long(Vec<u8>),
    Split(Box<Container>),
}

impl Node {
    #[must_use]
    pub fn new(value: JsonRef<'_>) -> Node {
        if value.text_len() <= TEXT_MAX || !value.kind().is_container() {
            return Node::unsplit(value);
        }
        let mut container = Container::split(value);
        container.pack();
        Node(Form::Split(Box::new(container)))
    }

    /// A node that holds the value's text.
    fn unsplit(value: JsonRef<'_>) -> Node {
        let long = value.text();
        let mut text = [0; SHORT_MAX];
        let Some(used) = text.get_mut(..long.len()) else {
            return Node(Form::Long(long.into_owned()));
        };
        used.copy_from_slice(&long);
        Node(Form::Short { len: long.len() as u8, text })
    }

    #[must_use]
    pub fn number(number: Number) -> Node {
        let mut text = Vec::new();
        number.write(&mut text);
        Node::unsplit(JsonRef::Text(&text))
    }

    #[must_use]
    pub fn boolean(value: bool) -> Node {
        Node::unsplit(JsonRef::Text(if value { b"true" } else { b"false" }))
    }

    #[inline]
    #[must_use]
    pub fn value(&self) -> JsonRef<'_> {
        match &self.0 {
            Form::Short { len, text } => JsonRef::Text(&text[..usize::from(*len)]),
            Form::Long(text) => JsonRef::Text(text),
            Form::Split(container) => JsonRef::Container(container),
        }
    }

    /// The memory outside the node itself. O(1).
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        match &self.0 {
            Form::Short { .. } => 0,
            Form::Long(text) => allocated(text.capacity()),
            Form::Split(container) => container.heap_bytes(),
        }
    }

    fn container(&mut self) -> &mut Container {
        if let text @ JsonRef::Text([b'[' | b'{', ..]) = self.value() {
            self.0 = Form::Split(Box::new(Container::split(text)));
        }
        let Form::Split(container) = &mut self.0 else { unreachable!("a scalar has no children") };
        container
    }

    fn elements(&mut self) -> &mut Elements {
        let Container::Array(elements) = self.container() else { unreachable!("it is an array") };
        elements
    }

    fn members(&mut self) -> &mut Members {
        let Container::Object(members) = self.container() else { unreachable!("it is an object") };
        members
    }

    /// Calls `edit` with the index of each location and the node there. A node is edited after its
    /// descendants, so no edit moves a location that is still to come.
    pub fn visit(&mut self, locations: &[Location], mut edit: impl FnMut(usize, &mut Node)) {
        let mut sorted: Vec<_> = locations.iter().map(|it| &it[..]).zip(0..).collect();
        sorted.sort_unstable();
        self.visit_sorted(&sorted, 0, &mut edit);
    }

    fn visit_sorted(
        &mut self,
        locations: &[(&[u32], usize)],
        depth: usize,
        edit: &mut dyn FnMut(usize, &mut Node),
    ) {
        let (own, below) = locations.split_at(locations.partition_point(|it| it.0.len() == depth));
        for group in below.chunk_by(|one, other| one.0[depth] == other.0[depth]) {
            let index = group[0].0[depth] as usize;
            self.container().edit_child(index, |child| child.visit_sorted(group, depth + 1, edit));
        }
        own.iter().for_each(|&(_, index)| edit(index, self));
        self.join_if_small();
    }

    fn join_if_small(&mut self) {
        if matches!(&self.0, Form::Split(container) if container.text_len() <= TEXT_MAX) {
            *self = Node::unsplit(self.value());
        }
    }

    /// Removes the values at these sorted locations, of which none is the root or inside another.
    pub fn remove(&mut self, locations: &[Location]) {
        let parent = |location: &Location| Location::from(&location[..location.len() - 1]);
        let mut children: Vec<_> =
            locations.iter().map(|it| (parent(it), it[it.len() - 1])).collect();
        children.sort_unstable();
        let groups: Vec<_> = children.chunk_by(|one, other| one.0 == other.0).collect();
        let parents: Vec<_> = groups.iter().map(|group| group[0].0.clone()).collect();
        self.visit(&parents, |index, node| {
            let indexes: Vec<_> = groups[index].iter().map(|it| it.1 as usize).collect();
            node.container().remove_all(&indexes);
        });
    }

    /// Adds a member that an object lacks. `name` is escaped.
    pub fn add_member(&mut self, name: &[u8], value: JsonRef<'_>) {
        self.members().add(name, Node::new(value));
    }

    /// Removes and returns a child of an array or object.
    pub fn take_child(&mut self, index: usize) -> Node {
        self.container().remove(index)
    }

    /// Inserts elements into an array.
    pub fn insert(&mut self, index: usize, values: &[Json<'_>]) {
        self.elements().insert(index, values.iter().map(|it| Node::new(it.value())));
    }

    /// Keeps only these elements of an array.
    pub fn trim(&mut self, kept: Range<usize>) {
        self.elements().trim(kept);
    }

    /// Appends a string to a string.
    pub fn append(&mut self, tail: &Json<'_>) {
        if let Form::Short { .. } = self.0 {
            self.0 = Form::Long(self.value().text().into_owned());
        }
        let Form::Long(text) = &mut self.0 else { unreachable!("a string is text") };
        text.pop();
        text.reserve_exact(allocated(text.len() + tail.text().len()) - text.len());
        text.extend_from_slice(&tail.text()[1..]);
    }

    /// Empties an array or object, or sets a number to 0.
    pub fn clear(&mut self) {
        *self = Node::unsplit(JsonRef::Text(match self.value().kind() {
            JsonType::Array => b"[]",
            JsonType::Object => b"{}",
            _ => b"0",
        }));
    }

    /// Applies a merge patch (RFC 7396).
    pub fn merge(&mut self, patch: JsonRef<'_>) {
        if patch.kind() != JsonType::Object {
            *self = Node::new(patch);
            return;
        }
        if self.value().kind() != JsonType::Object {
            *self = Node::unsplit(JsonRef::Text(b"{}"));
        }
        let object = self.members();
        for (name, patch) in patch.children() {
            match (object.position(name), patch.kind()) {
                (Some(index), JsonType::Null) => drop(object.remove(index)),
                (None, JsonType::Null) => {}
                (Some(index), _) => object.edit(index, |child| child.merge(patch)),
                (None, _) => {
                    let mut child = Node::boolean(false);
                    child.merge(patch);
                    object.add(name, child);
                }
            }
        }
        self.join_if_small();
    }

    /// A step of [`Collection::defragment`](crate::types::Collection::defragment).
    pub fn defragment(&mut self, cursor: usize, defrag: &mut Defrag) -> usize {
        match &mut self.0 {
            Form::Short { .. } => {}
            Form::Long(text) => defrag.vec(text),
            Form::Split(container) => {
                if cursor == 0 {
                    defrag.boxed(container);
                }
                return container.defragment(cursor, defrag);
            }
        }
        0
    }

    /// # Panics
    /// If a text is not minimal or should be split, or a container's sums are wrong.
    pub fn check(&self) {
        if let Form::Split(container) = &self.0 {
            return container.check();
        }
        let text = self.value().text();
        assert!(text.len() <= TEXT_MAX || !self.value().kind().is_container());
        assert_eq!(Json::parse_stored(text.to_vec()).expect("valid text").text(), &*text);
    }
}
