//! Rules for comparing two replies.

use std::time::Duration;

use support::script::{Step, has_unspecified_order};
use support::{Oracle, Value};

use crate::differential::known::{Known, Part};

/// The part of a command's reply that is unspecified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Exact,
    /// The order of the elements is unspecified.
    Unordered,
    /// [`Rule::Unordered`] if the key is encoded as a hash table; packed encodings are ordered.
    UnorderedTable,
    /// The same for alternating names and values.
    UnorderedTableOfPairs,
    /// Numbers may differ by this much.
    Near(i64),
    /// Exact, except for timestamps, idle times and a stream's internal layout.
    Times,
    /// Exact, except for timestamps and idle times.
    ClockReadings,
    /// Only the types and the number of the values are compared.
    Shape,
    /// Only the number of elements is compared.
    Length,
    /// Only errors are compared.
    Errors,
}

/// The rule for a step that runs `passed` after the script began. The servers may have executed an
/// earlier step up to that far apart, so times may differ by `passed` plus rounding.
pub fn rule(oracle: Oracle, step: &Step, passed: Duration) -> Rule {
    let is_redis = oracle != Oracle::Previous;
    let times = if is_redis { Rule::Times } else { Rule::ClockReadings };
    let seconds = Rule::Near(2 + passed.as_secs() as i64);
    let upper: Vec<String> =
        step.args.iter().map(|arg| String::from_utf8_lossy(arg).to_ascii_uppercase()).collect();
    let has = |option: &str| upper.iter().skip(1).any(|arg| arg == option);
    match upper[0].as_str() {
        "KEYS" | "SINTER" | "SUNION" | "SDIFF" => Rule::Unordered,
        "SMEMBERS" | "HKEYS" | "HVALS" => Rule::UnorderedTable,
        "HGETALL" => Rule::UnorderedTableOfPairs,
        "SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER" | "RANDOMKEY" => Rule::Shape,
        "TTL" | "EXPIRETIME" | "HTTL" | "HEXPIRETIME" => seconds,
        "PTTL" | "PEXPIRETIME" | "HPTTL" | "HPEXPIRETIME" => {
            Rule::Near(2000 + passed.as_millis() as i64)
        }
        // Redis shares small integer objects, and with them their access time.
        "OBJECT" if has("IDLETIME") => Rule::Shape,
        "SORT" | "SORT_RO" if !has_unspecified_order(&step.args) => Rule::Exact,
        "SORT" | "SORT_RO" if has("GET") => Rule::Length,
        "SORT" | "SORT_RO" if has("LIMIT") => Rule::Shape,
        "SORT" | "SORT_RO" => Rule::Unordered,
        "SCAN" | "SSCAN" | "HSCAN" | "ZSCAN" => Rule::Errors,
        "XPENDING" if step.args.len() > 3 => times,
        "XINFO" => times,
        "OBJECT" if has("FREQ") => Rule::Near(10),
        "GEORADIUS"
        | "GEORADIUS_RO"
        | "GEORADIUSBYMEMBER"
        | "GEORADIUSBYMEMBER_RO"
        | "GEOSEARCH"
            if is_redis && has("ANY") =>
        {
            Rule::Shape
        }
        "GEORADIUS"
        | "GEORADIUS_RO"
        | "GEORADIUSBYMEMBER"
        | "GEORADIUSBYMEMBER_RO"
        | "GEOSEARCH"
            if is_redis && !has("ASC") && !has("DESC") =>
        {
            Rule::Unordered
        }
        // Expired keys are counted until active expiry deletes them.
        "DBSIZE" => Rule::Near(2),
        _ => Rule::Exact,
    }
}

/// Whether two replies are equal under `rule`. `packed` tells whether the key has a packed encoding
/// on both servers.
pub fn equal(rule: Rule, a: &Value, b: &Value, packed: impl FnOnce() -> bool) -> bool {
    if a == b {
        return true;
    }
    match rule {
        Rule::Exact => false,
        Rule::Near(distance) => match (a, b) {
            (Value::Array(a), Value::Array(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_near(a, b, distance))
            }
            _ => is_near(a, b, distance),
        },
        Rule::Shape => same_shape(a, b),
        Rule::Length => match (a, b) {
            (Value::Array(a), Value::Array(b)) => a.len() == b.len(),
            _ => same_shape(a, b),
        },
        Rule::Times => a.without_times() == b.without_times(),
        Rule::ClockReadings => a.without_clock_readings() == b.without_clock_readings(),
        Rule::Errors => !a.is_error() && !b.is_error(),
        _ if std::mem::discriminant(a) != std::mem::discriminant(b) => false,
        Rule::Unordered => sorted(a, 1) == sorted(b, 1),
        Rule::UnorderedTable => sorted(a, 1) == sorted(b, 1) && !packed(),
        Rule::UnorderedTableOfPairs => sorted(a, 2) == sorted(b, 2) && !packed(),
    }
}

fn is_near(a: &Value, b: &Value, distance: i64) -> bool {
    match (a, b) {
        (Value::Int(a @ 0..), Value::Int(b @ 0..)) => a.abs_diff(*b) <= distance as u64,
        _ => a == b,
    }
}

/// A step's reply from either server, without the accepted differences in its form.
pub fn comparable(oracle: Oracle, known: &Known, step: &Step, reply: &Value) -> Value {
    if reply.is_error() {
        let is_open = known.covers_part(step, Part::ErrorText);
        let text = if is_open { String::new() } else { oracle.comparable(reply.to_string()) };
        return Value::Error(text.into());
    }
    let name = step.args[0].to_ascii_uppercase();
    let has_doubles = [&b"Z"[..], b"BZ", b"GEO"].iter().any(|start| name.starts_with(start));
    let is_redis = oracle != Oracle::Previous;
    if is_redis && has_doubles { with_plain_doubles(oracle, reply) } else { reply.clone() }
}

/// Replaces the texts of doubles by their values where servers may choose different digits. Redis
/// 7.0 prints 17 digits, and the algorithm of later versions sometimes prints one more than needed.
fn with_plain_doubles(oracle: Oracle, value: &Value) -> Value {
    let plain = |text: &[u8]| match String::from_utf8_lossy(text).parse::<f64>() {
        // Coordinates have 17 decimals in Redis 7.0, and so fewer digits if they are small.
        Ok(number) if oracle == Oracle::Redis70 && number.abs() < 1.0 => {
            format!("{number:.12}").into()
        }
        Ok(number) if oracle == Oracle::Redis70 || text.len() > 16 => format!("~{number:e}").into(),
        _ => text.to_vec(),
    };
    match value {
        Value::Bulk(text) => Value::Bulk(plain(text)),
        Value::Double(text) => Value::Double(plain(text)),
        Value::Array(items) => {
            Value::Array(items.iter().map(|item| with_plain_doubles(oracle, item)).collect())
        }
        other => other.clone(),
    }
}

/// The elements of an aggregate, `size` at a time, in a canonical order.
pub fn sorted(value: &Value, size: usize) -> Vec<Vec<Value>> {
    let mut groups: Vec<Vec<Value>> = match value {
        Value::Array(items) | Value::Set(items) => items.chunks(size).map(<[_]>::to_vec).collect(),
        Value::Map(pairs) => pairs.iter().map(|(k, v)| vec![k.clone(), v.clone()]).collect(),
        other => vec![vec![other.clone()]],
    };
    groups.sort();
    groups
}

fn same_shape(a: &Value, b: &Value) -> bool {
    let all = |a: &[Value], b: &[Value]| {
        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same_shape(a, b))
    };
    match (a, b) {
        (Value::Array(a), Value::Array(b)) | (Value::Set(a), Value::Set(b)) => all(a, b),
        (Value::Map(a), Value::Map(b)) => {
            let values = |pairs: &[(Value, Value)]| -> Vec<Value> {
                pairs.iter().map(|(_, value)| value.clone()).collect()
            };
            all(&values(a), &values(b))
        }
        (Value::Error(a), Value::Error(b)) => a == b,
        _ => std::mem::discriminant(a) == std::mem::discriminant(b),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn equal_for(command: &str, a: &str, b: &str) -> bool {
        let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        let read = |text: &str| Value::read(&mut text.replace('|', "\r\n").as_bytes()).unwrap();
        equal(rule(Oracle::Redis88, &Step::once(&args), Duration::ZERO), &read(a), &read(b), || {
            true
        })
    }

    #[test]
    fn times_may_differ_by_the_elapsed_time() {
        let near = |command: &str, seconds: u64, a: i64, b: i64| {
            let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            let rule = rule(Oracle::Redis88, &Step::once(&args), Duration::from_secs(seconds));
            equal(rule, &Value::Int(a), &Value::Int(b), || true)
        };
        assert!(near("TTL a", 3, 10, 15) && !near("TTL a", 3, 10, 16));
        assert!(near("PTTL a", 3, 10_000, 15_000) && !near("PTTL a", 3, 10_000, 15_001));
        assert!(!near("STRLEN a", 3, 10, 11));
    }

    #[test]
    fn significant_differences_are_detected() {
        assert!(!equal_for("GET a", "$1|x|", "$1|y|"));
        assert!(!equal_for("GET a", "$-1|", "_|"));
        assert!(!equal_for("GET a", "-ERR a|", "-ERR b|"));
        assert!(!equal_for("TTL a", ":-1|", ":-2|"));
        assert!(!equal_for("TTL a", ":10|", ":13|"));
        assert!(!equal_for("SUNION a", "*2|:1|:2|", "*2|:1|:1|"));
        assert!(!equal_for("SUNION a", "*1|:1|", "~1|:1|"));
        assert!(!equal_for("HGETALL a", "*4|:1|:2|:3|:4|", "*4|:3|:4|:1|:2|"));
        assert!(!equal_for("HGETALL a", "*4|:1|:2|:3|:4|", "*4|:1|:4|:3|:2|"));
        assert!(!equal_for("SRANDMEMBER a 2", "*2|:1|:2|", "*1|:1|"));
        assert!(!equal_for("SRANDMEMBER a 2", "-ERR a|", "-ERR b|"));
    }

    #[test]
    fn unspecified_differences_are_ignored() {
        assert!(equal_for("TTL a", ":10|", ":11|"));
        assert!(equal_for("KEYS *", "*2|$1|a|$1|b|", "*2|$1|b|$1|a|"));
        assert!(equal_for("SRANDMEMBER a", "$1|a|", "$1|b|"));
    }
}
