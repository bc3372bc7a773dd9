//! A filter without its bits: the options, and the size of each layer.

use super::BloomError;
use crate::types::Defrag;

/// The most bytes of bits in a filter, whichever server has made it.
const BYTES_MAX: u64 = 4 << 30;
/// The smallest error rate is 2^-1074, and each layer halves the rate. That also bounds the hashes.
const LAYERS_MAX: usize = 1075;

/// The bits of a stored filter's options.
const EXACT_SIZES: u64 = 1;
const HASH_64: u64 = 4;
const NONSCALING: u64 = 8;

/// What a client chooses for a new filter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Parameters {
    /// Above 0, and at most [`Parameters::ERROR_RATE_MAX`].
    pub error_rate: f64,
    pub capacity: u64,
    /// Above 0 if the filter is scaling.
    pub expansion: u32,
    pub is_scaling: bool,
}

impl Parameters {
    /// A higher rate is lowered to this one.
    pub const ERROR_RATE_MAX: f64 = 0.25;
    pub const CAPACITY_MAX: u64 = 1 << 30;
    pub const EXPANSION_MAX: u32 = 32_768;
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LayerHeader {
    pub capacity: u64,
    pub error_rate: f64,
    pub hashes: u32,
    /// Only stored and shown.
    pub bits_per_item: f64,
    pub bytes: u64,
    pub items: u64,
}

impl LayerHeader {
    #[expect(clippy::approx_constant, reason = "the bits depend on Redis' exact constants")]
    fn new(capacity: u64, error_rate: f64) -> Result<LayerHeader, BloomError> {
        let bits_per_item = -error_rate.ln() / 0.480_453_013_918_201;
        let bits = ((capacity as f64 * bits_per_item) as u64).max(1);
        let hashes = (0.693_147_180_559_945 * bits_per_item).ceil() as u32;
        let bytes = bits.div_ceil(64) * 8;
        let layer = LayerHeader { capacity, error_rate, hashes, bits_per_item, bytes, items: 0 };
        if layer.is_valid() { Ok(layer) } else { Err(BloomError::TooLarge) }
    }

    fn is_valid(&self) -> bool {
        self.capacity > 0
            && self.error_rate > 0.0
            && self.error_rate < 1.0
            && (1..=LAYERS_MAX as u32).contains(&self.hashes)
            && (1..=BYTES_MAX).contains(&self.bytes)
    }

    /// The size of a stored layer's array, from its number of bits and the exponent of that number.
    /// Only old filters have the exponent.
    ///
    /// # Errors
    /// If the layer is old, or its bits are not whole bytes.
    pub fn stored_bytes(bits: u64, exponent: u64) -> Result<u64, BloomError> {
        match (bits % 8, exponent) {
            (0, 0) => Ok(bits / 8),
            (_, 0) => Err(BloomError::Malformed),
            _ => Err(BloomError::Unsupported),
        }
    }
}

/// Invariant: it has a layer, all layers are valid, and together they have at most [`BYTES_MAX`].
#[derive(Clone, Debug, PartialEq)]
pub struct Header {
    items: u64,
    expansion: u32,
    is_scaling: bool,
    layers: Vec<LayerHeader>,
}

impl Header {
    /// # Errors
    /// If the first layer would be too large.
    pub fn new(parameters: Parameters) -> Result<Header, BloomError> {
        let Parameters { error_rate, capacity, expansion, is_scaling } = parameters;
        // The rates of all layers must add up to the filter's.
        let first =
            LayerHeader::new(capacity, if is_scaling { error_rate / 2.0 } else { error_rate })?;
        Ok(Header { items: 0, expansion, is_scaling, layers: vec![first] })
    }

    /// Validates the parts of a stored header.
    ///
    /// # Errors
    /// If no current server could have written them.
    pub fn stored(
        items: u64,
        options: u64,
        expansion: u64,
        layers: Vec<LayerHeader>,
    ) -> Result<Header, BloomError> {
        if options & !NONSCALING != EXACT_SIZES | HASH_64 {
            return Err(BloomError::Unsupported);
        }
        let expansion = u32::try_from(expansion).map_err(|_| BloomError::Malformed)?;
        let header = Header { items, expansion, is_scaling: options & NONSCALING == 0, layers };
        if !(1..=LAYERS_MAX).contains(&header.layers.len())
            || !header.layers.iter().all(LayerHeader::is_valid)
            || (header.is_scaling && expansion == 0)
        {
            return Err(BloomError::Malformed);
        }
        if header.bytes() as u64 > BYTES_MAX { Err(BloomError::TooLarge) } else { Ok(header) }
    }

    /// The number of items that were new when they were added.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.items
    }

    /// As they are stored.
    #[must_use]
    pub fn options(&self) -> u64 {
        EXACT_SIZES | HASH_64 | if self.is_scaling { 0 } else { NONSCALING }
    }

    #[must_use]
    pub fn is_scaling(&self) -> bool {
        self.is_scaling
    }

    #[must_use]
    pub fn expansion(&self) -> u32 {
        self.expansion
    }

    #[inline]
    #[must_use]
    pub fn layers(&self) -> &[LayerHeader] {
        &self.layers
    }

    /// The size of all bit arrays.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.layers.iter().map(|layer| layer.bytes as usize).sum()
    }

    /// The layer that a new item needs, if the last one is full.
    #[inline]
    pub(super) fn next_layer(&self) -> Result<Option<LayerHeader>, BloomError> {
        let last = self.layers.last().expect("a filter has a layer");
        if last.items < last.capacity {
            return Ok(None);
        }
        if !self.is_scaling {
            return Err(BloomError::Full);
        }
        let capacity = last.capacity.saturating_mul(u64::from(self.expansion));
        let next = LayerHeader::new(capacity, last.error_rate / 2.0)?;
        let fits = self.bytes() as u64 + next.bytes <= BYTES_MAX && self.layers.len() < LAYERS_MAX;
        if fits { Ok(Some(next)) } else { Err(BloomError::TooLarge) }
    }

    /// Adds the result of [`Header::next_layer`].
    pub(super) fn push(&mut self, layer: LayerHeader) {
        self.layers.push(layer);
    }

    /// Counts a new item, and returns the layer that takes it.
    #[inline]
    pub(super) fn count_item(&mut self) -> &LayerHeader {
        self.items = self.items.saturating_add(1);
        let last = self.layers.last_mut().expect("a filter has a layer");
        last.items += 1;
        last
    }

    pub(super) fn defragment(&mut self, defrag: &mut Defrag) {
        defrag.vec(&mut self.layers);
    }
}
