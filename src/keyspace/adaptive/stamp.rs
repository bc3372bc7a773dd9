//! An entry's metadata under the adaptive policies, and the cells in which reuse is counted.

pub(super) const LEVELS: usize = 8;
/// The number of classes. A class combines a reuse level with one of eight size classes.
pub(super) const CLASSES: usize = LEVELS * 8;
/// Ages from 1 to [`AGE_MAX`] fall into two bands per power of two.
pub(super) const BANDS: usize = 28;
/// The highest age that the model covers. Older keys are evicted first, because ages wrap around at
/// 2^16 ticks.
pub(super) const AGE_MAX: u16 = (1 << 15) - 2;

/// The bit of an entry's metadata, above its stamp, that is set until the key is first used or
/// overwritten in a later tick.
pub(super) const UNUSED: u32 = 1 << Stamp::BITS;

/// For each level, the probability in 256ths that a reuse raises it. Reaching the top level takes
/// about 26 reuses.
const RAISE: [u16; LEVELS] = [256, 256, 256, 128, 85, 43, 21, 0];

/// A value for each class and age band.
pub(super) type Cells<T> = [[T; BANDS]; CLASSES];

pub(super) fn cells<T: Default>() -> Cells<T> {
    std::array::from_fn(|_| std::array::from_fn(|_| T::default()))
}

/// The band of an age, and the age's position in it, from 0 to 1.
#[inline]
pub(super) fn band(age: u16) -> (usize, f32) {
    // The exponent and the first bit of the mantissa are the band.
    let bits = f32::from(age.clamp(1, AGE_MAX) + 1).to_bits() - 2_f32.to_bits();
    ((bits >> 22) as usize, (bits % (1 << 22)) as f32 / (1 << 22) as f32)
}

/// The first age of a band.
pub(super) fn band_start(band: usize) -> f32 {
    (((2 + band % 2) << (band / 2)) - 1) as f32
}

/// The tick of a key's last use (16 bits), its level (3) and its size class at that time (3). The
/// level is a logarithmic count of the ticks in which the key was reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::keyspace) struct Stamp(u32);

impl Stamp {
    pub(super) const BITS: u32 = 22;

    #[inline]
    pub(super) fn new(tick: u16, level: u8, bytes: usize) -> Stamp {
        // The classes begin at 0, 128, 256, 512, 1 K, 2 K, 8 K and 32 K bytes.
        let log = (bytes | 64).ilog2() - 6;
        let size = log.min((log + 5) / 2).min(7);
        Stamp(size << 19 | u32::from(level) << 16 | u32::from(tick))
    }

    /// Any bits are a valid stamp, even those that another policy has written.
    #[inline]
    pub(in crate::keyspace) fn of(bits: u32) -> Stamp {
        Stamp(bits % (1 << Stamp::BITS))
    }

    #[inline]
    pub(in crate::keyspace) fn bits(self) -> u32 {
        self.0
    }

    #[inline]
    pub(super) fn age(self, tick: u16) -> u16 {
        tick.wrapping_sub(self.0 as u16)
    }

    #[inline]
    pub(super) fn class(self) -> usize {
        (self.0 >> 16) as usize % CLASSES
    }

    #[inline]
    pub(in crate::keyspace) fn level(self) -> u8 {
        (self.class() % LEVELS) as u8
    }

    #[inline]
    pub(super) fn without_reuses(self) -> Stamp {
        Stamp(self.0 - (u32::from(self.level()) << 16))
    }

    /// The same class at another tick.
    #[inline]
    pub(in crate::keyspace) fn renewed(self, tick: u16) -> Stamp {
        Stamp(self.0 & !0xffff | u32::from(tick))
    }

    /// The stamp after a reuse of the key `id` in a later tick. The key and the tick decide whether
    /// the level rises, so the estimator's copy of a stamp follows the original.
    #[inline]
    pub(super) fn reused(self, tick: u16, id: u64) -> Stamp {
        let random = (id ^ u64::from(tick)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56;
        let rises = (random as u16) < RAISE[usize::from(self.level())];
        Stamp(self.renewed(tick).0 + (u32::from(rises) << 16))
    }
}
