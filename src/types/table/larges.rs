//! Out-of-line storage for keys and values that are too long for a segment's arena.

use crate::types::Defrag;
use crate::types::memory::allocated;
use crate::types::packed::Shared;
use crate::types::resume::each_part;

/// A slab of separately allocated strings, addressed by slot number.
#[derive(Clone, Default)]
pub(super) struct OutOfLine {
    slots: Vec<Option<Shared>>,
    free: Vec<u16>,
    /// The size of all blocks, including those shared with other holders.
    block_bytes: usize,
}

impl OutOfLine {
    pub fn add(&mut self, large: Shared) -> u16 {
        self.block_bytes += large.heap_bytes();
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u16::try_from(self.slots.len() - 1).expect("a segment's count is bounded")
        });
        self.slots[usize::from(slot)] = Some(large);
        slot
    }

    pub fn get(&self, slot: u16) -> &Shared {
        self.slots[usize::from(slot)].as_ref().expect("an element refers to a used slot")
    }

    pub fn get_mut(&mut self, slot: u16) -> &mut Shared {
        self.slots[usize::from(slot)].as_mut().expect("an element refers to a used slot")
    }

    pub fn take(&mut self, slot: u16) -> Shared {
        let large = self.slots[usize::from(slot)].take().expect("an element refers to a used slot");
        self.block_bytes -= large.heap_bytes();
        self.free.push(slot);
        large
    }

    pub fn replace(&mut self, slot: u16, large: Shared) {
        drop(self.take(slot));
        assert_eq!(self.add(large), slot, "the last freed slot is reused first");
    }

    pub fn heap_bytes(&self) -> usize {
        self.block_bytes
            + allocated(self.slots.capacity() * size_of::<Option<Shared>>())
            + allocated(self.free.capacity() * size_of::<u16>())
    }

    /// A step of defragmentation. The cursor is a slot.
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            defrag.vec(&mut self.slots);
            defrag.vec(&mut self.free);
        }
        each_part(cursor, 0, self.slots.len(), defrag, |slot, _, defrag| {
            if let Some(large) = &mut self.slots[slot] {
                Shared::defragment([large], defrag);
            }
            0
        })
    }

    /// Asserts that `count` slots are in use and that the byte total is correct.
    pub fn check(&self, count: usize) {
        assert_eq!(self.slots.iter().flatten().count(), count, "large keys and values");
        assert_eq!(self.slots.len(), count + self.free.len(), "free slots");
        let bytes: usize = self.slots.iter().flatten().map(Shared::heap_bytes).sum();
        assert_eq!(bytes, self.block_bytes);
    }
}
