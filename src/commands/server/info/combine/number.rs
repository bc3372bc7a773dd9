//! Exact arithmetic on the decimal numbers of an INFO reply. The operations saturate, because the
//! numbers come from other nodes.

use std::fmt;

/// The most digits that INFO shows after the point.
const DIGITS_MAX: usize = 6;

/// A number such as `7`, `-1`, `0.25` or `12.50%`. A result has the format of its first operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Number {
    millionths: i128,
    /// The digits after the point: at most `DIGITS_MAX`.
    digits: usize,
    suffix: &'static str,
}

impl Number {
    pub fn parse(text: &str) -> Option<Number> {
        let (text, suffix) = text.strip_suffix('%').map_or((text, ""), |text| (text, "%"));
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let digits = fraction.len();
        let unit = power_of_ten(DIGITS_MAX.checked_sub(digits)?);
        let units: i128 = [whole, fraction].concat().parse().ok()?;
        Some(Number { millionths: units.checked_mul(unit)?, digits, suffix })
    }

    pub fn plus(self, other: Number) -> Number {
        Number { millionths: self.millionths.saturating_add(other.millionths), ..self }
    }

    /// The mean of numbers with their weights, or the first number if all weights are zero.
    pub fn mean(weighted: &[(Number, u64)]) -> Option<Number> {
        let &(first, _) = weighted.first()?;
        let total: i128 = weighted.iter().map(|&(_, weight)| i128::from(weight)).sum();
        let products =
            weighted.iter().map(|&(it, weight)| it.millionths.saturating_mul(weight.into()));
        let mean = products.fold(0, i128::saturating_add).checked_div(total);
        Some(mean.map_or(first, |millionths| Number { millionths, ..first }))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Number { millionths, digits, suffix } = *self;
        let sign = if millionths < 0 { "-" } else { "" };
        let unit = power_of_ten(DIGITS_MAX - digits);
        let units = millionths.saturating_abs().saturating_add(unit / 2) / unit;
        let one = power_of_ten(digits);
        match digits {
            0 => write!(out, "{sign}{units}{suffix}"),
            _ => write!(out, "{sign}{}.{:0digits$}{suffix}", units / one, units % one),
        }
    }
}

fn power_of_ten(exponent: usize) -> i128 {
    10_i128.pow(exponent as u32)
}
