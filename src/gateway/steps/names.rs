//! The names that the pages of a listing have found.

use hashbrown::HashSet;

use crate::base::Slot;
use crate::resp::{Encoder, scanner};

/// Consecutive encoded names of one page.
struct Run {
    encoded: Box<[u8]>,
    count: usize,
}

/// Encoded names, in the order of their slots. Each page has buffers of its own, so that adding one
/// copies no earlier page.
#[derive(Default)]
pub(super) struct Names {
    runs: Vec<Run>,
    /// The index of the first run of the *open* slot: the one that the next page continues.
    open: usize,
    count: usize,
    bytes: usize,
}

impl Names {
    pub fn heap_bytes(&self) -> usize {
        self.bytes + self.runs.capacity() * size_of::<Run>()
    }

    /// Adds an array of names that are all in the open slot.
    pub fn extend(&mut self, array: &[u8]) {
        self.push(scanner::body(array), scanner::len(array));
    }

    /// Adds an array of names that ends before or in `slot`, which becomes the open one.
    pub fn extend_to(&mut self, array: &[u8], slot: Slot) {
        let names: Vec<_> = scanner::elements(array).collect();
        let earlier = names.partition_point(|name| Slot::of(scanner::text(name)) < slot);
        let earlier_bytes = names[..earlier].iter().map(|name| name.len()).sum();
        let (before, within) = scanner::body(array).split_at(earlier_bytes);
        self.push(before, earlier);
        self.open = self.runs.len();
        self.push(within, names.len() - earlier);
    }

    fn push(&mut self, encoded: &[u8], count: usize) {
        if count > 0 {
            self.runs.push(Run { encoded: encoded.into(), count });
            self.count += count;
            self.bytes += encoded.len();
        }
    }

    /// Forgets the names of the open slot.
    pub fn drop_open(&mut self) {
        for run in self.runs.drain(self.open..) {
            self.count -= run.count;
            self.bytes -= run.encoded.len();
        }
    }

    /// Forgets those names of the open slot that are in `array`, but looks at only so many of its
    /// latest pages.
    pub fn drop_repeated(&mut self, array: &[u8], pages: usize) {
        let first = self.open.max(self.runs.len().saturating_sub(pages));
        if first == self.runs.len() {
            return;
        }
        let repeated: HashSet<_> = scanner::elements(array).collect();
        for run in self.runs.split_off(first) {
            self.count -= run.count;
            self.bytes -= run.encoded.len();
            let kept: Vec<_> =
                scanner::frames(&run.encoded).filter(|name| !repeated.contains(name)).collect();
            self.push(&kept.concat(), kept.len());
        }
    }

    /// Appends the array of all names to `start`, and frees each page once it is copied.
    pub fn into_array(self, mut start: Encoder) -> Vec<u8> {
        start.array(self.count);
        start.set_spare_capacity(self.bytes);
        self.runs.into_iter().for_each(|run| start.raw(&run.encoded));
        start.into_bytes()
    }
}
