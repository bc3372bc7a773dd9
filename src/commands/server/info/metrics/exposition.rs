//! A writer for Prometheus' text exposition format. A scrape has up to thousands of samples, so
//! integers are written without `std::fmt`.

use std::fmt::Write;

/// The start of every metric's name.
const PREFIX: &str = "redis_";
/// The initial capacity, enough for a node that has run a few dozen different commands.
const USUAL_BYTES: usize = 96 * 1024;

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
    Summary,
}

/// The value of a sample.
#[derive(Clone, Copy)]
pub(super) enum Number {
    Integer(u64),
    Float(f64),
}

/// Implements `From` for the types of samples.
macro_rules! numbers {
    ($($from:ty => |$it:ident| $number:expr;)*) => {
        $(impl From<$from> for Number {
            fn from($it: $from) -> Number {
                $number
            }
        })*
    };
}

numbers! {
    u64 => |it| Number::Integer(it);
    u32 => |it| Number::Integer(it.into());
    usize => |it| Number::Integer(it as u64);
    bool => |it| Number::Integer(it.into());
    i64 => |it| u64::try_from(it).map_or(Number::Float(it as f64), Number::Integer);
    f64 => |it| Number::Float(it);
}

/// The names and values of a sample's labels.
pub(super) type Labels<'a> = &'a [(&'a str, &'a str)];

/// A `/metrics` response under construction.
pub(super) struct Exposition(String);

/// A metric that takes samples. Its header is written with the first one.
pub(super) struct Family<'a> {
    text: &'a mut String,
    name: &'a str,
    header: Option<(Kind, &'a str)>,
}

impl Exposition {
    pub(super) fn new() -> Exposition {
        Exposition(String::with_capacity(USUAL_BYTES))
    }

    /// Begins a metric. `name` lacks the prefix, and `help` is one line.
    pub(super) fn family<'a>(&'a mut self, name: &'a str, kind: Kind, help: &'a str) -> Family<'a> {
        Family { text: &mut self.0, name, header: Some((kind, help)) }
    }

    /// Writes a gauge without labels.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Into<Number>) {
        self.family(name, Kind::Gauge, help).sample(&[], value);
    }

    pub(super) fn into_text(self) -> String {
        self.0
    }
}

impl Family<'_> {
    pub(super) fn sample(&mut self, labels: Labels<'_>, value: impl Into<Number>) {
        self.write("", labels, None, value.into());
    }

    /// Writes one histogram. `counts` are not cumulative, and have one more element than `bounds`,
    /// for the `+Inf` bucket.
    pub(super) fn histogram(
        &mut self,
        labels: Labels<'_>,
        bounds: &[String],
        counts: &[u64],
        sum: impl Into<Number>,
    ) {
        let mut total = 0;
        for (bound, count) in bounds.iter().map(String::as_str).chain(["+Inf"]).zip(counts) {
            total += count;
            self.write("_bucket", labels, Some(("le", bound)), total.into());
        }
        self.totals(labels, sum, total);
    }

    /// Writes the sum and the count of a summary or a histogram.
    pub(super) fn totals(&mut self, labels: Labels<'_>, sum: impl Into<Number>, count: u64) {
        self.write("_sum", labels, None, sum.into());
        self.write("_count", labels, None, count.into());
    }

    fn write(&mut self, suffix: &str, labels: Labels<'_>, last: Option<(&str, &str)>, it: Number) {
        let text = &mut *self.text;
        let name = self.name;
        if let Some((kind, help)) = self.header.take() {
            let kind = match kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Histogram => "histogram",
                Kind::Summary => "summary",
            };
            text.extend(["# HELP ", PREFIX, name, " ", help, "\n"]);
            text.extend(["# TYPE ", PREFIX, name, " ", kind, "\n"]);
        }
        text.extend([PREFIX, name, suffix]);
        let mut separator = "{";
        for (label, value) in labels.iter().copied().chain(last) {
            text.extend([separator, label, "=\""]);
            push_escaped(text, value);
            separator = "\",";
        }
        text.push_str(if separator == "{" { " " } else { "\"} " });
        match it {
            Number::Integer(number) => text.push_str(itoa::Buffer::new().format(number)),
            Number::Float(number) => {
                write!(text, "{number}").expect("writing to a String cannot fail");
            }
        }
        text.push('\n');
    }
}

fn push_escaped(text: &mut String, value: &str) {
    if value.bytes().any(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
        text.push_str(&value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
    } else {
        text.push_str(value);
    }
}
