//! Numbers: their text, their arithmetic, and floats of a narrow width.

use std::cmp::Ordering;

use super::JsonError;

/// A JSON number. `2` and `2.0` are different values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Int(i64),
    /// An integer above `i64::MAX`. Arithmetic treats it as a float.
    Large(u64),
    /// Always finite.
    Float(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Add,
    Multiply,
    Power,
}

impl Number {
    /// Converts text that has the syntax of a JSON number. `None` if it is out of range.
    pub(super) fn parse(text: &[u8]) -> Option<Number> {
        let text = std::str::from_utf8(text).ok()?;
        let int = text.parse().ok().filter(|_| text != "-0").map(Number::Int);
        int.or_else(|| text.parse().ok().map(Number::Large))
            .or_else(|| Number::float(text.parse().ok()?))
    }

    pub(super) fn float(value: f64) -> Option<Number> {
        value.is_finite().then_some(Number::Float(value))
    }

    #[must_use]
    pub fn as_f64(self) -> f64 {
        match self {
            Number::Int(value) => value as f64,
            Number::Large(value) => value as f64,
            Number::Float(value) => value,
        }
    }

    /// Appends the shortest text. That of a float has a fraction or an exponent.
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Number::Int(value) => out.extend(itoa::Buffer::new().format(value).as_bytes()),
            Number::Large(value) => out.extend(itoa::Buffer::new().format(value).as_bytes()),
            Number::Float(value) => out.extend(ryu::Buffer::new().format_finite(value).as_bytes()),
        }
    }

    /// The result is an integer if both operands are.
    ///
    /// # Errors
    /// If the result does not fit its type.
    pub fn apply(self, operator: Operator, other: Number) -> Result<Number, JsonError> {
        let result = if let (Number::Int(left), Number::Int(right)) = (self, other) {
            let result = match operator {
                Operator::Add => left.checked_add(right),
                Operator::Multiply => left.checked_mul(right),
                Operator::Power => u32::try_from(right).ok().and_then(|it| left.checked_pow(it)),
            };
            result.map(Number::Int)
        } else {
            Number::float(match operator {
                Operator::Add => self.as_f64() + other.as_f64(),
                Operator::Multiply => self.as_f64() * other.as_f64(),
                Operator::Power => self.as_f64().powf(other.as_f64()),
            })
        };
        result.ok_or(JsonError::OutOfRange)
    }

    /// The order of the values, in which `2` equals `2.0`.
    pub(super) fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Int(left), Number::Int(right)) => Some(left.cmp(&right)),
            (Number::Large(left), Number::Large(right)) => Some(left.cmp(&right)),
            _ => self.as_f64().partial_cmp(&other.as_f64()),
        }
    }
}

/// A width in which Redis can keep an array of floats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    Half,
    /// bfloat16.
    Brain,
    Single,
    Double,
}

impl Width {
    /// The nearest float of this width, which is infinite if `value` is too large.
    fn round(self, value: f64) -> f64 {
        let (fraction_bits, exponent_max) = match self {
            Width::Half => (10, 15),
            Width::Brain => (7, 127),
            Width::Single => return f64::from(value as f32),
            Width::Double => return value,
        };
        let exponent = (value.to_bits() >> 52 & 0x7ff) as i32 - 1023;
        let step = 2_f64.powi(exponent.max(1 - exponent_max) - fraction_bits);
        let rounded = (value / step).round_ties_even() * step;
        if rounded.abs() < 2_f64.powi(exponent_max + 1) { rounded } else { f64::INFINITY }
    }

    /// The number with the fewest digits that has the same nearest float of this width as `value`.
    /// For example, the half-precision float nearest to 0.1 is 0.0999755859375, but gives 0.1.
    pub(super) fn shorten(self, value: f64) -> Option<Number> {
        let rounded = Number::float(self.round(value))?.as_f64();
        let shortest = match self {
            Width::Double => None,
            Width::Single => ryu::Buffer::new().format_finite(rounded as f32).parse().ok(),
            Width::Half | Width::Brain => (0..5)
                .filter_map(|digits| format!("{rounded:.digits$e}").parse().ok())
                .find(|short| self.round(*short) == rounded),
        };
        Number::float(shortest.unwrap_or(rounded))
    }
}
