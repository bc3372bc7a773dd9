//! The elements of a split array.
//!
//! A node takes 32 bytes, and a number's text often only two. So the elements are kept in chunks,
//! and a chunk of short elements is *packed* into the text of an array. An edit unpacks its chunk,
//! which stays so until an edit needs another one.

use std::ops::Range;

use super::{Sums, Walk};
use crate::types::Defrag;
use crate::types::json::node::TEXT_MAX;
use crate::types::json::scan::TextChildren;
use crate::types::json::{JsonRef, Node};

/// The elements of a new chunk. A chunk is divided when it has more than twice as many.
const CHUNK_LEN: usize = 64;
/// All chunks are built again if removals leave them fewer elements than this on average.
const MEAN_LEN_MIN: usize = CHUNK_LEN / 2;

#[derive(Clone, Debug)]
enum Form {
    Packed(Box<[u8]>),
    Nodes(Vec<Node>),
}

#[derive(Debug)]
struct Chunk {
    form: Form,
    len: usize,
    /// The number of elements in this chunk and those before it.
    end: usize,
    sums: Sums,
}

impl Chunk {
    fn new(nodes: Vec<Node>) -> Chunk {
        let mut chunk = Chunk { form: Form::Nodes(nodes), len: 0, end: 0, sums: Sums::default() };
        chunk.recount();
        chunk
    }

    /// Divides the nodes into chunks, and packs all but the last. Returns at least one.
    fn divide(nodes: impl Iterator<Item = Node>) -> Vec<Chunk> {
        let mut nodes = nodes.peekable();
        let mut chunks = Vec::new();
        loop {
            let mut chunk = Chunk::new(nodes.by_ref().take(CHUNK_LEN).collect());
            if nodes.peek().is_none() {
                chunks.push(chunk);
                chunks.shrink_to_fit();
                return chunks;
            }
            chunk.pack();
            chunks.push(chunk);
        }
    }

    fn count(&self) -> (usize, Sums) {
        match &self.form {
            Form::Packed(text) => {
                (self.len, Sums { text_len: text.len() - 1, ..Sums::of_block(text.len()) })
            }
            Form::Nodes(nodes) => {
                let table = Sums::of_block(nodes.capacity() * size_of::<Node>());
                (nodes.len(), nodes.iter().map(Sums::of).fold(table, Sums::plus))
            }
        }
    }

    fn recount(&mut self) {
        (self.len, self.sums) = self.count();
    }

    fn pack(&mut self) {
        let Form::Nodes(nodes) = &mut self.form else { return };
        if (1..TEXT_MAX).contains(&self.sums.text_len) {
            let mut text = Vec::with_capacity(self.sums.text_len + 1);
            let elements = nodes.iter().map(|node| (&[][..], node.value()));
            JsonRef::Text(b"[]").write_with(elements, &mut text, JsonRef::write);
            self.form = Form::Packed(text.into());
        } else {
            nodes.shrink_to_fit();
        }
        self.recount();
    }

    fn unpack(&mut self) -> &mut Vec<Node> {
        if let Form::Packed(text) = &self.form {
            let mut nodes = Vec::with_capacity(self.len);
            nodes.extend(TextChildren::of(text).map(|it| Node::new(JsonRef::Text(it.1))));
            self.form = Form::Nodes(nodes);
        }
        let Form::Nodes(nodes) = &mut self.form else { unreachable!("it was unpacked") };
        nodes
    }

    fn defragment(&mut self, cursor: usize, defrag: &mut Defrag) -> usize {
        let nodes = match &mut self.form {
            Form::Packed(text) => {
                defrag.boxed_slice(text);
                return 0;
            }
            Form::Nodes(nodes) => nodes,
        };
        if cursor == 0 {
            defrag.vec(nodes);
        }
        let mut walk = Walk::new(cursor, defrag);
        let resume_at = nodes.iter_mut().find_map(|node| {
            walk.part(Sums::of(node).text_len, |cursor, defrag| node.defragment(cursor, defrag))
        });
        self.recount();
        resume_at.unwrap_or(0)
    }
}

#[derive(Debug)]
pub struct Elements {
    /// At least one. Only a single one may be empty.
    chunks: Vec<Chunk>,
    /// The position of the only chunk that may be unpacked although it is short.
    unpacked: usize,
    /// Without the table of chunks.
    sums: Sums,
}

impl Clone for Elements {
    /// The copies of the nodes may have less spare capacity, so the sums are computed again.
    fn clone(&self) -> Elements {
        let copy = |chunk: &Chunk| {
            let mut copy = Chunk { form: chunk.form.clone(), ..*chunk };
            copy.recount();
            copy
        };
        let chunks: Vec<_> = self.chunks.iter().map(copy).collect();
        Elements { sums: sums_of(&chunks), chunks, unpacked: self.unpacked }
    }
}

fn sums_of(chunks: &[Chunk]) -> Sums {
    chunks.iter().map(|chunk| chunk.sums).fold(Sums::default(), Sums::plus)
}

impl Elements {
    pub(super) fn new(nodes: impl Iterator<Item = Node>) -> Elements {
        let chunks = Chunk::divide(nodes);
        let mut new = Elements { unpacked: chunks.len() - 1, sums: sums_of(&chunks), chunks };
        new.renumber(0);
        new
    }

    pub(super) fn len(&self) -> usize {
        self.chunks.last().map_or(0, |chunk| chunk.end)
    }

    pub(super) fn sums(&self) -> Sums {
        self.sums.plus(Sums::of_block(self.chunks.capacity() * size_of::<Chunk>()))
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter { chunks: &self.chunks, next: 0, packed: None }
    }

    /// The position of an element's chunk, and the element's position there. The index after the
    /// last element belongs to the last chunk.
    fn locate(&self, index: usize) -> (usize, usize) {
        let passed = self.chunks.partition_point(|chunk| chunk.end <= index);
        let position = passed.min(self.chunks.len() - 1);
        let chunk = &self.chunks[position];
        (position, index - (chunk.end - chunk.len))
    }

    fn update<R>(&mut self, position: usize, work: impl FnOnce(&mut Chunk) -> R) -> R {
        let chunk = &mut self.chunks[position];
        let others = self.sums.minus(chunk.sums);
        let result = work(chunk);
        self.sums = others.plus(chunk.sums);
        result
    }

    pub(super) fn pack(&mut self) {
        self.update(self.unpacked, Chunk::pack);
    }

    /// Changes a chunk's nodes. A caller that changes their number must then call `renumber`.
    fn change<R>(&mut self, position: usize, change: impl FnOnce(&mut Vec<Node>) -> R) -> R {
        if position != self.unpacked {
            self.pack();
            self.unpacked = position;
        }
        self.update(position, |chunk| {
            let result = change(chunk.unpack());
            chunk.recount();
            result
        })
    }

    /// Corrects the `end` of the chunks from `position` on, and removes empty and sparse ones.
    fn renumber(&mut self, position: usize) {
        let mut end = self.chunks[..position].last().map_or(0, |chunk| chunk.end);
        let mut has_empty = false;
        for chunk in &mut self.chunks[position..] {
            end += chunk.len;
            chunk.end = end;
            has_empty |= chunk.len == 0;
        }
        if self.chunks.len() > 2 + end / MEAN_LEN_MIN {
            let chunks = std::mem::take(&mut self.chunks).into_iter();
            *self = Elements::new(chunks.flat_map(|mut chunk| std::mem::take(chunk.unpack())));
        } else if has_empty {
            self.pack();
            self.chunks.retain(|chunk| chunk.len > 0);
            self.chunks.extend((end == 0).then(|| Chunk::new(Vec::new())));
            self.chunks.shrink_to(2 * self.chunks.len());
            self.unpacked = 0;
            self.sums = sums_of(&self.chunks);
        }
    }

    pub(super) fn edit(&mut self, index: usize, edit: impl FnOnce(&mut Node)) {
        let (position, within) = self.locate(index);
        self.change(position, |nodes| edit(&mut nodes[within]));
    }

    pub fn insert(&mut self, index: usize, new: impl Iterator<Item = Node>) {
        let (position, within) = self.locate(index);
        let too_many = self.change(position, |nodes| {
            nodes.splice(within..within, new);
            (nodes.len() > 2 * CHUNK_LEN).then(|| std::mem::take(nodes))
        });
        if let Some(nodes) = too_many {
            let chunks = Chunk::divide(nodes.into_iter());
            self.sums = self.sums.minus(self.chunks[position].sums).plus(sums_of(&chunks));
            self.unpacked = position + chunks.len() - 1;
            self.chunks.splice(position..=position, chunks);
        }
        self.renumber(position);
    }

    pub(super) fn remove(&mut self, index: usize) -> Node {
        let (position, within) = self.locate(index);
        let removed = self.change(position, |nodes| nodes.remove(within));
        self.renumber(position);
        removed
    }

    /// Removes the elements at these ascending indexes.
    pub(super) fn remove_all(&mut self, indexes: &[usize]) {
        let places: Vec<_> = indexes.iter().map(|index| self.locate(*index)).collect();
        for group in places.chunk_by(|one, other| one.0 == other.0) {
            self.change(group[0].0, |nodes| {
                group.iter().rev().for_each(|place| drop(nodes.remove(place.1)));
            });
        }
        places.first().into_iter().for_each(|place| self.renumber(place.0));
    }

    /// Keeps only these elements.
    pub fn trim(&mut self, kept: Range<usize>) {
        let (first, start) = self.locate(kept.start);
        let (last, end) = self.locate(kept.end);
        if kept.end < self.len() {
            self.change(last, |nodes| nodes.truncate(end));
        }
        if start > 0 {
            self.change(first, |nodes| drop(nodes.drain(..start)));
        }
        for position in (0..first).chain(last + 1..self.chunks.len()) {
            self.update(position, |chunk| *chunk = Chunk::new(Vec::new()));
        }
        self.renumber(0);
    }

    pub(super) fn defragment(&mut self, cursor: usize, defrag: &mut Defrag) -> usize {
        if cursor == 0 {
            defrag.vec(&mut self.chunks);
        }
        let mut walk = Walk::new(cursor, defrag);
        let resume_at = (0..self.chunks.len()).find_map(|position| {
            walk.part(self.chunks[position].sums.text_len, |cursor, defrag| {
                self.update(position, |chunk| chunk.defragment(cursor, defrag))
            })
        });
        resume_at.unwrap_or(0)
    }

    pub(super) fn check(&self) {
        assert_eq!(self.sums, sums_of(&self.chunks));
        assert!(self.unpacked < self.chunks.len());
        assert!(self.chunks.len() <= 2 + self.len() / MEAN_LEN_MIN);
        let mut end = 0;
        for (position, chunk) in self.chunks.iter().enumerate() {
            end += chunk.len;
            assert_eq!((chunk.end, (chunk.len, chunk.sums)), (end, chunk.count()));
            assert!(chunk.len <= 2 * CHUNK_LEN && (chunk.len > 0 || self.chunks.len() == 1));
            match &chunk.form {
                Form::Packed(text) => {
                    assert_eq!(TextChildren::of(text).count(), chunk.len);
                    Node::new(JsonRef::Text(text)).check();
                }
                Form::Nodes(nodes) => {
                    assert!(position == self.unpacked || chunk.sums.text_len >= TEXT_MAX);
                    nodes.iter().for_each(Node::check);
                }
            }
        }
    }
}

/// The iterator of [`Elements::iter`].
pub struct Iter<'a> {
    /// From the chunk of the previous element on.
    chunks: &'a [Chunk],
    /// The index of the next element.
    next: usize,
    /// The remaining elements of the first chunk, if it is packed and has been entered.
    packed: Option<TextChildren<'a>>,
}

impl<'a> Iterator for Iter<'a> {
    type Item = JsonRef<'a>;

    fn next(&mut self) -> Option<JsonRef<'a>> {
        self.nth(0)
    }

    fn nth(&mut self, skipped: usize) -> Option<JsonRef<'a>> {
        let index = self.next.saturating_add(skipped);
        if self.chunks.first()?.end <= index {
            let passed = self.chunks.partition_point(|chunk| chunk.end <= index);
            self.next = self.chunks[passed - 1].end;
            self.chunks = &self.chunks[passed..];
            self.packed = None;
        }
        let chunk = self.chunks.first()?;
        let skipped = index - self.next;
        self.next = index + 1;
        match &chunk.form {
            Form::Nodes(nodes) => Some(nodes[chunk.len - (chunk.end - index)].value()),
            Form::Packed(text) => {
                let rest = self.packed.get_or_insert_with(|| TextChildren::of(text));
                rest.nth(skipped).map(|it| JsonRef::Text(it.1))
            }
        }
    }
}
