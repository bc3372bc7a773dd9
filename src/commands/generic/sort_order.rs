//! The elements of SORT, and their ordering by number, by bytes or by the text of another key.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use crate::types::ValueRef;

/// The maximum length of a weight that is copied per element. Longer ones are shared.
const COPIED_WEIGHT_MAX: usize = 256;

/// The direction of a sort, and the range of the sorted elements to keep.
pub struct Order {
    pub window: Range<usize>,
    pub descending: bool,
}

/// A sequence of elements.
#[derive(Default)]
pub struct Elements {
    /// The elements in their stored order, one after the other.
    bytes: Vec<u8>,
    items: Vec<Item>,
}

/// An element's sort key, and its position in the bytes.
#[derive(Clone, Copy)]
struct Item {
    key: u64,
    start: usize,
    end: usize,
}

impl Elements {
    /// An empty sequence with capacity for `count` short elements.
    pub fn with_capacity(count: usize) -> Elements {
        Elements { bytes: Vec::with_capacity(count * 8), items: Vec::with_capacity(count) }
    }

    #[inline]
    pub fn push(&mut self, element: ValueRef<'_>) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(element.text(&mut itoa::Buffer::new()));
        self.items.push(Item { key: 0, start, end: self.bytes.len() });
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.items.iter().map(|item| &self.bytes[item.start..item.end])
    }

    pub fn reverse(&mut self) {
        self.items.reverse();
    }

    /// Sorts by the number that `weight` returns for each element, and equal numbers by the
    /// elements' bytes. Returns `None` as soon as `weight` does.
    pub fn sort_by_number(
        &mut self,
        order: Order,
        mut weight: impl FnMut(&[u8]) -> Option<f64>,
    ) -> Option<()> {
        for item in &mut self.items {
            // Adding zero turns -0 into 0. The bits are then mapped so that they keep the order.
            let bits = (weight(&self.bytes[item.start..item.end])? + 0.0).to_bits();
            item.key = if bits >> 63 == 0 { bits | 1 << 63 } else { !bits };
        }
        self.sort_by_key_and_bytes(order);
        Some(())
    }

    pub fn sort_by_bytes(&mut self, order: Order) {
        for item in &mut self.items {
            let mut prefix = [0; 8];
            let bytes = &self.bytes[item.start..item.end];
            prefix.iter_mut().zip(bytes).for_each(|(place, byte)| *place = *byte);
            item.key = u64::from_be_bytes(prefix);
        }
        self.sort_by_key_and_bytes(order);
    }

    /// Sorts by the text that `weight` returns for each element. Elements with equal weights keep
    /// their stored order, in either direction.
    pub fn sort_by_text(&mut self, order: Order, mut weight: impl FnMut(&[u8]) -> Option<Vec<u8>>) {
        // Duplicate elements share one copy of a long weight, to bound memory.
        let mut long_weights: BTreeSet<Rc<[u8]>> = BTreeSet::new();
        let mut share = |text: Vec<u8>| -> Rc<[u8]> {
            if text.len() <= COPIED_WEIGHT_MAX {
                return Rc::from(text);
            }
            long_weights.get(&text[..]).cloned().unwrap_or_else(|| {
                let weight = Rc::from(text);
                long_weights.insert(Rc::clone(&weight));
                weight
            })
        };
        let mut weights = Vec::with_capacity(self.items.len());
        for item in &mut self.items {
            item.key = weights.len() as u64;
            weights.push(weight(&self.bytes[item.start..item.end]).map(&mut share));
        }
        select(&mut self.items, order.window, |one, other| {
            let by_weight = weights[one.key as usize].cmp(&weights[other.key as usize]);
            let by_weight = if order.descending { by_weight.reverse() } else { by_weight };
            by_weight.then(one.key.cmp(&other.key))
        });
    }

    /// Elements that compare as equal are identical here, so their order does not matter.
    fn sort_by_key_and_bytes(&mut self, Order { window, descending }: Order) {
        let Elements { bytes, items } = self;
        if descending {
            items.iter_mut().for_each(|item| item.key = !item.key);
        }
        select(items, window, |one, other| {
            one.key.cmp(&other.key).then_with(|| {
                let by_bytes = bytes[one.start..one.end].cmp(&bytes[other.start..other.end]);
                if descending { by_bytes.reverse() } else { by_bytes }
            })
        });
    }
}

/// Keeps the items that a sort would put into `window`, in order.
fn select(items: &mut Vec<Item>, window: Range<usize>, compare: impl Fn(&Item, &Item) -> Ordering) {
    if window.end < items.len() {
        items.select_nth_unstable_by(window.end, &compare);
        items.truncate(window.end);
    }
    items.sort_unstable_by(&compare);
    items.drain(..window.start);
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const WEIGHTS: [f64; 7] = [-0.0, 0.0, f64::NEG_INFINITY, -1.5, 5e-324, 2.0, f64::INFINITY];

    proptest! {
        #[test]
        fn every_order_agrees_with_a_stable_sort(
            stored in vec(vec(0..2_u8, 0..11), 0..60),
            (skipped, kept, descending, kind) in (0..5_usize, 0..70_usize, any::<bool>(), 0..3),
        ) {
            let window = skipped.min(stored.len())..(skipped + kept).min(stored.len());
            let number = |element: &[u8]| WEIGHTS[element.len() % WEIGHTS.len()];
            let text = |element: &[u8]| element.first().map(|&it| vec![it; 256 + usize::from(it)]);
            let mut expected: Vec<&[u8]> = stored.iter().map(Vec::as_slice).collect();
            expected.sort_by(|one, other| {
                let order = match kind {
                    0 => one.cmp(other),
                    1 => (number(one), one).partial_cmp(&(number(other), other)).expect("no NaN"),
                    _ => text(one).cmp(&text(other)),
                };
                if descending { order.reverse() } else { order }
            });
            let mut elements = Elements::default();
            stored.iter().for_each(|element| elements.push(ValueRef::Bytes(element)));
            let order = Order { window: window.clone(), descending };
            match kind {
                0 => elements.sort_by_bytes(order),
                1 => elements.sort_by_number(order, |it| Some(number(it))).expect("numbers"),
                _ => elements.sort_by_text(order, text),
            }
            prop_assert_eq!(elements.iter().collect::<Vec<_>>(), &expected[window]);
        }
    }
}
