//! Defragmentation of an entry: its own block and the allocations of its value.

use std::sync::Arc;

use super::EntryMut;
use super::block::{BIG, Block, OUT_OF_LINE, PAYLOAD_AT};
use crate::keyspace::shape::Shape;
use crate::types::Defrag;

impl EntryMut<'_> {
    /// Offers the entry's allocations to `defrag`. The cursor and the result are those of
    /// [`crate::types::Collection::defragment`]; a string needs only one call.
    #[inline]
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            let old = self.block();
            // SAFETY: the word owns the block, whose size class is that of the bytes it uses. No
            // pointer leads into the block, and the word gets the new address at once.
            let new = unsafe { defrag.block(old.0, old.used()) };
            if new != old.0 {
                self.0.replace(Block(new));
            }
        }
        let block = self.block();
        let head = block.head();
        match head.code() {
            BIG => {
                // SAFETY: the payload of a BIG block is an initialised, aligned Arc, borrowed
                // exclusively.
                let big = unsafe { &mut *block.at(PAYLOAD_AT).cast::<Arc<Vec<u8>>>() };
                if let Some(bytes) = defrag.arc(big) {
                    defrag.vec(bytes);
                }
            }
            OUT_OF_LINE => self.out_of_line_mut().expect("just seen").defragment(defrag),
            _ if head.is_boxed() => {
                return (Shape::of(head.kind()).defragment)(EntryMut(self.0), cursor, defrag);
            }
            _ => {}
        }
        0
    }
}
