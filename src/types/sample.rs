//! Selection sampling: choosing random elements of a sequence in one pass.

use crate::base::Rng;

/// Decides for each of `len` elements in turn whether it is selected. Every subset of `count`
/// elements is equally likely.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    wanted: usize,
    left: usize,
}

impl Selection {
    #[must_use]
    pub fn new(count: usize, len: usize) -> Selection {
        Selection { wanted: count.min(len), left: len }
    }

    /// Whether the next element is chosen.
    ///
    /// # Panics
    /// If asked for more than `len` elements.
    pub fn take(&mut self, rng: &mut Rng) -> bool {
        let chosen = rng.index(self.left) < self.wanted;
        self.left -= 1;
        self.wanted -= usize::from(chosen);
        chosen
    }
}
