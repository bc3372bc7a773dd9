//! A FIFO queue stored in blocks, so that it never doubles its memory and frees memory as it
//! shrinks.

use std::collections::VecDeque;

use super::Item;

/// The number of items in a block (8 KiB).
const BLOCK: usize = 512;

/// A FIFO queue of S3-FIFO items.
#[derive(Debug, Default)]
pub(super) struct Fifo {
    blocks: VecDeque<Vec<Item>>,
    /// The number of items already popped from the first block.
    popped: usize,
    len: usize,
}

impl Fifo {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, item: Item) {
        match self.blocks.back_mut() {
            Some(block) if block.len() < BLOCK => block.push(item),
            _ => {
                // The first block grows on demand, because most queues of a small cache never need
                // a second.
                let room = if self.blocks.is_empty() { 4 } else { BLOCK };
                let mut block = Vec::with_capacity(room);
                block.push(item);
                self.blocks.push_back(block);
            }
        }
        self.len += 1;
    }

    pub(super) fn pop(&mut self) -> Option<Item> {
        let item = *self.blocks.front()?.get(self.popped)?;
        self.popped += 1;
        self.len -= 1;
        if self.popped == BLOCK || self.len == 0 {
            self.blocks.pop_front();
            self.popped = 0;
        }
        Some(item)
    }
}
