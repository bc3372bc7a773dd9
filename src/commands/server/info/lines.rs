//! The text of an INFO reply. Exporters poll about 200 fields, so numbers are written without
//! `std::fmt`.

use std::fmt::{Display, Write};

use super::field::Value;

/// The initial capacity, enough for the default sections.
const USUAL_BYTES: usize = 8 * 1024;

/// INFO's output so far, as `name:value` lines.
pub(super) struct Lines(String);

impl Lines {
    pub(super) fn new() -> Lines {
        Lines(String::with_capacity(USUAL_BYTES))
    }

    /// Begins a section.
    pub(super) fn head(&mut self, title: &str) {
        let gap = if self.0.is_empty() { "" } else { "\r\n" };
        self.0.extend([gap, "# ", title, "\r\n"]);
    }

    /// Writes a line whose name and value may contain any characters.
    pub(super) fn put(&mut self, name: &str, value: impl Display) {
        let start = self.0.len();
        self.begin(name);
        write!(self.0, "{value}").expect("writing to a String cannot fail");
        self.replace_controls(start);
        self.0.push_str("\r\n");
    }

    /// Writes a declared field whose value is a constant.
    pub(super) fn constant(&mut self, name: &'static str, value: &'static str) {
        self.begin(name);
        self.0.push_str(value);
        self.0.push_str("\r\n");
    }

    /// Writes a size in bytes, and its `_human` line.
    pub(super) fn size(&mut self, name: &'static str, bytes: u64) {
        self.field(name, &Value::Count(bytes));
        self.0.push_str(name);
        self.field("_human", &Value::Human(bytes));
    }

    /// Writes a declared field, unless its value is missing.
    pub(super) fn field(&mut self, name: &'static str, value: &Value) {
        if matches!(value, Value::Missing) {
            return;
        }
        self.begin(name);
        match value {
            Value::Missing => {}
            Value::Count(number) => self.integer(*number),
            Value::Signed(number) => self.integer(*number),
            Value::Ratio(number) => self.decimal(*number, 2),
            Value::Percent(number) => {
                self.decimal(*number, 2);
                self.0.push('%');
            }
            Value::Seconds(number) => self.decimal(*number, 6),
            Value::Human(bytes) => self.human(*bytes),
            Value::Text(text) => {
                let start = self.0.len();
                self.0.push_str(text);
                self.replace_controls(start);
            }
        }
        self.0.push_str("\r\n");
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.into_bytes()
    }

    #[inline]
    fn begin(&mut self, name: &str) {
        self.0.push_str(name);
        self.0.push(':');
    }

    #[inline]
    fn integer(&mut self, number: impl itoa::Integer) {
        self.0.push_str(itoa::Buffer::new().format(number));
    }

    /// Writes a number with `digits` digits after the point.
    fn decimal(&mut self, number: f64, digits: u32) {
        let unit = 10_u64.pow(digits);
        let scaled = (number * unit as f64).round_ties_even();
        if number.is_sign_positive() && scaled < 1e15 {
            self.integer(scaled as u64 / unit);
            self.0.push('.');
            // Adding the unit keeps the leading zeros of the fraction.
            self.0.push_str(&itoa::Buffer::new().format(unit + scaled as u64 % unit)[1..]);
        } else {
            write!(self.0, "{number:.*}", digits as usize)
                .expect("writing to a String cannot fail");
        }
    }

    fn human(&mut self, bytes: u64) {
        let units = [(1 << 40, 'T'), (1 << 30, 'G'), (1 << 20, 'M'), (1 << 10, 'K')];
        let (unit, letter) = units.into_iter().find(|&(unit, _)| bytes >= unit).unwrap_or((1, 'B'));
        match unit {
            1 => self.integer(bytes),
            _ => self.decimal(bytes as f64 / unit as f64, 2),
        }
        self.0.push(letter);
    }

    /// Replaces control characters from `start` on with `_`, so that a path or an address cannot
    /// break the line.
    fn replace_controls(&mut self, start: usize) {
        let unusual = self.0[start..].bytes().filter(|byte| !matches!(byte, b' '..=b'~'));
        if unusual.count() > 0 {
            let shown = self.0.split_off(start).replace(char::is_control, "_");
            self.0.push_str(&shown);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: &Value) -> String {
        let mut lines = Lines::new();
        lines.field("", value);
        lines.0.trim_start_matches(':').trim_end().to_owned()
    }

    #[test]
    fn decimals_are_written_as_printf_writes_them() {
        let special = [-0.0, -1.5, 9.9e12, 1.1e13, 1e300, f64::INFINITY, f64::NAN];
        for number in (0..5000).map(|it| f64::from(it) / 128.0).chain(special) {
            assert_eq!(shown(&Value::Ratio(number)), format!("{number:.2}"));
            assert_eq!(shown(&Value::Seconds(number)), format!("{number:.6}"));
        }
    }

    #[test]
    fn sizes_get_a_unit_and_control_characters_are_replaced() {
        let sizes = [1023, 1024, 3 << 19, u64::MAX].map(|bytes| shown(&Value::Human(bytes)));
        assert_eq!(sizes, ["1023B", "1.00K", "1.50M", "16777216.00T"]);
        assert_eq!(shown(&"a\r\nb\u{85}é".into()), "a__b_é");
        assert_eq!(shown(&Value::Missing), "");
    }
}
