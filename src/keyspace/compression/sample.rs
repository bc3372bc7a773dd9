//! A sample of values, and the decision what to learn from it.

use super::codec::{Dictionary, Encoder};
use super::value::stored_len;
use crate::keyspace::string::INLINE_MAX;

/// A sample is complete with this many bytes. Ten times as many would gain 2%.
pub const SAMPLE_BYTES: usize = 512 * 1024;

/// Values in the order of their arrival.
#[derive(Debug, Default)]
pub struct Sample {
    bytes: Vec<u8>,
    lengths: Vec<usize>,
}

impl Sample {
    pub fn push(&mut self, text: &[u8]) {
        if self.bytes.capacity() == 0 {
            self.bytes.reserve_exact(SAMPLE_BYTES + INLINE_MAX);
        }
        self.bytes.extend_from_slice(text);
        self.lengths.push(text.len());
    }

    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.bytes.len() >= SAMPLE_BYTES
    }

    /// The number of values in the first half, on which a dictionary is trained.
    fn training_count(&self) -> usize {
        self.lengths.len() / 2
    }

    /// A dictionary that is worth replacing `current` with.
    ///
    /// It is trained on the earlier half and judged by the later half, so that it gains nothing
    /// from what values share only for a moment, such as a timestamp.
    pub(super) fn learn(&self, current: Option<&Encoder>) -> Option<Encoder> {
        let (training, testing) = self.lengths.split_at(self.training_count());
        let (earlier, later) = self.bytes.split_at(training.iter().sum());
        let candidate = Encoder::new(Dictionary::train(earlier, training)?)?;
        let size_with = |encoder: &Encoder| -> usize {
            let (mut rest, mut block) = (later, Vec::new());
            let texts = testing.iter().filter_map(|len| rest.split_off(..*len));
            texts.map(|text| size(encoder, text, &mut block)).sum()
        };
        let size_max = match current {
            Some(current) => size_with(current) * 9 / 10,
            None => later.len() * 7 / 8,
        };
        (size_with(&candidate) <= size_max).then_some(candidate)
    }

    /// Some dictionary, however bad.
    pub(super) fn learn_anything(&self) -> Option<Encoder> {
        let trained = Dictionary::train(&self.bytes, &self.lengths);
        Encoder::new(trained.or_else(|| Dictionary::of_text(&self.bytes))?)
    }
}

/// The bytes that a node stores for `text`.
fn size(encoder: &Encoder, text: &[u8], block: &mut Vec<u8>) -> usize {
    block.clear();
    let stored = encoder.compress(text, block).then(|| stored_len(text.len(), block.len()));
    stored.flatten().unwrap_or(text.len())
}

/// What a node would store after it has learned from a sample.
pub struct Estimator {
    encoder: Option<Encoder>,
    block: Vec<u8>,
}

impl Estimator {
    #[must_use]
    pub fn new(sample: &Sample) -> Estimator {
        Estimator { encoder: sample.learn(None), block: Vec::new() }
    }

    /// The bytes that the node would store for an eligible value.
    pub fn stored_len(&mut self, text: &[u8]) -> usize {
        self.encoder.as_ref().map_or(text.len(), |encoder| size(encoder, text, &mut self.block))
    }
}
