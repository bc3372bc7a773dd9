//! Exact rounding of a double to a fixed number of decimals, in 128-bit integer arithmetic.
//!
//! The standard library falls back to big integers for the 17 digits of a stored score,
//! which takes ten times as long.

/// The maximum number of decimals. It cannot overflow `u128`: 10^20 times a 53-bit mantissa is
/// below 2^120.
pub(super) const DECIMALS_MAX: usize = 20;

const POWERS_OF_TEN: [u128; DECIMALS_MAX + 1] = {
    let mut powers = [1; DECIMALS_MAX + 1];
    let mut exponent = 1;
    while exponent <= DECIMALS_MAX {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// The magnitude of `value` as its integer part and its `decimals` decimals, with ties rounded to
/// even. `None` for a magnitude above `u32::MAX`, for infinity and NaN, for no decimals or too
/// many, and if the decimals exceed 64 bits.
#[inline]
pub(super) fn round(value: f64, decimals: usize) -> Option<(u64, u64)> {
    const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;
    let scale = *POWERS_OF_TEN.get(decimals).filter(|_| decimals > 0)?;
    let bits = Some(value.abs()).filter(|&magnitude| magnitude <= f64::from(u32::MAX))?.to_bits();
    // The magnitude is `mantissa` / 2^`shift`.
    let shift = 1075 - (bits >> FRACTION_BITS);
    if shift >= u64::from(u128::BITS) {
        return Some((0, 0));
    }
    let mantissa = u128::from(bits & ((1 << FRACTION_BITS) - 1) | 1 << FRACTION_BITS);
    let whole = (mantissa >> shift) as u64;
    let mask = (1_u128 << shift) - 1;
    let scaled = (mantissa & mask).wrapping_mul(scale);
    let digits = scaled >> shift;
    let rest = scaled & mask;
    let half = 1 << (shift - 1);
    let digits = digits + u128::from(rest > half || (rest == half && digits & 1 == 1));
    if digits == scale { Some((whole + 1, 0)) } else { Some((whole, u64::try_from(digits).ok()?)) }
}
