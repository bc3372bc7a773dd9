//! Settings with several arguments, and settings whose lines accumulate.

use super::{Kind, Source, ValueError, parse_memory};
use crate::base::number;
use crate::base::tokens::{quote, quote_if_needed};

/// Arguments joined by single spaces, as CONFIG GET shows a list.
fn join<T: AsRef<[u8]>>(args: impl IntoIterator<Item = T>) -> Vec<u8> {
    let mut out = Vec::new();
    for (index, arg) in args.into_iter().enumerate() {
        if index > 0 {
            out.push(b' ');
        }
        out.extend_from_slice(arg.as_ref());
    }
    out
}

/// A list of at most `max` addresses. `if_more` is the error text for a longer one.
#[derive(Clone, Copy, Debug)]
pub struct ArgList {
    pub max: usize,
    pub if_more: &'static str,
}

impl Kind<Vec<Vec<u8>>> for ArgList {
    fn read(
        &self,
        args: &[&[u8]],
        _: &Vec<Vec<u8>>,
        _: Source,
    ) -> Result<Vec<Vec<u8>>, ValueError> {
        if args.len() > self.max {
            return Err(ValueError::Refused(self.if_more));
        }
        if args.iter().any(|arg| arg.starts_with(b"#")) {
            return Err(ValueError::Refused("no address begins with #"));
        }
        Ok(args.iter().map(|arg| arg.to_vec()).collect())
    }

    fn show(&self, value: &Vec<Vec<u8>>) -> Vec<u8> {
        join(value)
    }

    fn lines(&self, value: &Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        match value.as_slice() {
            [] => vec![quote(b"")],
            args => vec![join(args.iter().map(|arg| quote_if_needed(arg)))],
        }
    }

    fn describe(&self) -> String {
        format!("up to {} addresses", self.max)
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}

/// Save a snapshot once `seconds` have passed since the last one, if there were `changes` changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavePoint {
    pub seconds: u32,
    pub changes: u32,
}

/// Pairs of seconds and changes. The lines of a file accumulate; the first replaces the defaults.
#[derive(Clone, Copy, Debug)]
pub struct SavePoints;

fn save_point(pair: &[&[u8]]) -> Option<SavePoint> {
    let int = |arg: &[u8]| number::parse_i64(arg).and_then(|value| i32::try_from(value).ok());
    let &[seconds, changes] = pair else { return None };
    let seconds = u32::try_from(int(seconds)?).ok().filter(|seconds| *seconds > 0)?;
    Some(SavePoint { seconds, changes: u32::try_from(int(changes)?).ok()? })
}

impl Kind<Vec<SavePoint>> for SavePoints {
    fn read(
        &self,
        args: &[&[u8]],
        current: &Vec<SavePoint>,
        source: Source,
    ) -> Result<Vec<SavePoint>, ValueError> {
        let invalid = ValueError::Refused("Invalid save parameters");
        let adds = source == Source::LaterLine && !args.is_empty();
        let mut points = if adds { current.clone() } else { Vec::new() };
        for pair in args.chunks(2) {
            points.push(save_point(pair).ok_or_else(|| invalid.clone())?);
        }
        Ok(points)
    }

    fn show(&self, value: &Vec<SavePoint>) -> Vec<u8> {
        join(value.iter().map(|point| format!("{} {}", point.seconds, point.changes)))
    }

    fn lines(&self, value: &Vec<SavePoint>) -> Vec<Vec<u8>> {
        if value.is_empty() {
            return vec![quote(b"")];
        }
        value.iter().map(|point| self.show(&vec![*point])).collect()
    }

    fn describe(&self) -> String {
        "pairs of seconds and changes, or `\"\"` for none".to_owned()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}

/// The output buffer limit of one client class. Zero means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferLimit {
    /// Disconnected at once above this many bytes.
    pub hard: u64,
    /// Disconnected after [`soft_seconds`](Self::soft_seconds) above this many bytes.
    pub soft: u64,
    pub soft_seconds: u32,
}

/// One limit for each class of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferLimits {
    pub normal: BufferLimit,
    pub replica: BufferLimit,
    pub pubsub: BufferLimit,
}

impl BufferLimits {
    /// The limits with their class names. The caller names the replica class, because Redis still
    /// prints `slave`.
    fn named(&self, replica: &'static str) -> [(&'static str, BufferLimit); 3] {
        [("normal", self.normal), (replica, self.replica), ("pubsub", self.pubsub)]
    }

    fn of_class(&mut self, class: &[u8]) -> Option<&mut BufferLimit> {
        match class.to_ascii_lowercase().as_slice() {
            b"normal" => Some(&mut self.normal),
            b"slave" | b"replica" => Some(&mut self.replica),
            b"pubsub" => Some(&mut self.pubsub),
            _ => None,
        }
    }
}

/// Groups of class, hard limit, soft limit and seconds. Classes that are not named keep their
/// limits.
#[derive(Clone, Copy, Debug)]
pub struct PerClass;

fn buffer_limit(numbers: [&[u8]; 3]) -> Option<BufferLimit> {
    let [hard, soft, seconds] = numbers;
    let seconds = number::parse_i64(seconds).filter(|seconds| *seconds <= i64::from(i32::MAX))?;
    Some(BufferLimit {
        hard: parse_memory(hard)?,
        soft: parse_memory(soft)?,
        soft_seconds: u32::try_from(seconds).ok()?,
    })
}

impl Kind<BufferLimits> for PerClass {
    fn read(
        &self,
        args: &[&[u8]],
        current: &BufferLimits,
        _: Source,
    ) -> Result<BufferLimits, ValueError> {
        let mut limits = *current;
        for group in args.chunks(4) {
            let &[class, hard, soft, seconds] = group else {
                return Err(ValueError::Refused(
                    "Wrong number of arguments in buffer limit configuration.",
                ));
            };
            let slot = limits.of_class(class).ok_or(ValueError::Refused(
                "Invalid client class specified in buffer limit configuration.",
            ))?;
            *slot = buffer_limit([hard, soft, seconds]).ok_or(ValueError::Refused(
                "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
            ))?;
        }
        Ok(limits)
    }

    fn show(&self, value: &BufferLimits) -> Vec<u8> {
        let classes = value.named("slave");
        join(classes.map(|(class, BufferLimit { hard, soft, soft_seconds })| {
            format!("{class} {hard} {soft} {soft_seconds}")
        }))
    }

    fn lines(&self, value: &BufferLimits) -> Vec<Vec<u8>> {
        let line = |(class, limit): (&str, BufferLimit)| {
            format!("{class} {} {} {}", limit.hard, limit.soft, limit.soft_seconds).into_bytes()
        };
        value.named("replica").map(line).to_vec()
    }

    fn describe(&self) -> String {
        "`normal`, `replica` or `pubsub`, then hard limit, soft limit and seconds".to_owned()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}

/// Three scores for the kernel's out-of-memory killer.
#[derive(Clone, Copy, Debug)]
pub struct OomScores;

impl Kind<[i32; 3]> for OomScores {
    fn read(&self, args: &[&[u8]], _: &[i32; 3], _: Source) -> Result<[i32; 3], ValueError> {
        let args: [&[u8]; 3] = args.try_into().map_err(|_| ValueError::ArgCount)?;
        let mut scores = [0; 3];
        for (score, arg) in scores.iter_mut().zip(args) {
            let value = number::parse_i64(arg).and_then(|value| i32::try_from(value).ok());
            *score =
                value.filter(|value| (-2000..=2000).contains(value)).ok_or(ValueError::Refused(
                    "Invalid oom-score-adj-values, elements must be between -2000 and 2000.",
                ))?;
        }
        Ok(scores)
    }

    fn show(&self, value: &[i32; 3]) -> Vec<u8> {
        join(value.map(|score| score.to_string()))
    }

    fn lines(&self, value: &[i32; 3]) -> Vec<Vec<u8>> {
        vec![self.show(value)]
    }

    fn describe(&self) -> String {
        "three numbers, -2000 to 2000".to_owned()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}

/// Percentiles from 0 to 100.
#[derive(Clone, Copy, Debug)]
pub struct Percentiles;

impl Kind<Vec<f64>> for Percentiles {
    fn read(&self, args: &[&[u8]], _: &Vec<f64>, _: Source) -> Result<Vec<f64>, ValueError> {
        let mut values = Vec::with_capacity(args.len());
        for arg in args {
            let value = std::str::from_utf8(arg).ok().and_then(|text| text.parse::<f64>().ok());
            let value = value.filter(|value| !value.is_nan()).ok_or(ValueError::Refused(
                "Invalid latency-tracking-info-percentiles parameters",
            ))?;
            if !(0.0..=100.0).contains(&value) {
                return Err(ValueError::Refused(
                    "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]",
                ));
            }
            values.push(value);
        }
        Ok(values)
    }

    fn show(&self, value: &Vec<f64>) -> Vec<u8> {
        join(value.iter().map(|value| {
            let text = format!("{value:.6}");
            text.trim_end_matches('0').trim_end_matches('.').to_owned()
        }))
    }

    fn lines(&self, value: &Vec<f64>) -> Vec<Vec<u8>> {
        if value.is_empty() { vec![quote(b"")] } else { vec![self.show(value)] }
    }

    fn describe(&self) -> String {
        "numbers from 0 to 100, or `\"\"` for none".to_owned()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}

/// The address of the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrimaryAddress {
    pub host: Vec<u8>,
    pub port: u16,
}

/// `host port`, or `no one`.
#[derive(Clone, Copy, Debug)]
pub struct Primary;

impl Kind<Option<PrimaryAddress>> for Primary {
    fn read(
        &self,
        args: &[&[u8]],
        _: &Option<PrimaryAddress>,
        _: Source,
    ) -> Result<Option<PrimaryAddress>, ValueError> {
        let &[host, port] = args else { return Err(ValueError::ArgCount) };
        if host.eq_ignore_ascii_case(b"no") && port.eq_ignore_ascii_case(b"one") {
            return Ok(None);
        }
        let port = number::parse_i64(port).and_then(|port| u16::try_from(port).ok());
        let port = port.ok_or(ValueError::Refused("Invalid master port"))?;
        Ok(Some(PrimaryAddress { host: host.to_vec(), port }))
    }

    fn show(&self, value: &Option<PrimaryAddress>) -> Vec<u8> {
        match value {
            Some(PrimaryAddress { host, port }) => join([host, port.to_string().as_bytes()]),
            None => Vec::new(),
        }
    }

    fn lines(&self, value: &Option<PrimaryAddress>) -> Vec<Vec<u8>> {
        match value {
            Some(PrimaryAddress { host, port }) => {
                vec![join([quote_if_needed(host), port.to_string().into_bytes()])]
            }
            None => vec![b"no one".to_vec()],
        }
    }

    fn describe(&self) -> String {
        "a host and a port, or `no one`".to_owned()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}

/// The lines of `loadmodule`, each with its arguments. Only modules that are built in are accepted.
#[derive(Clone, Copy, Debug)]
pub struct BuiltInModules;

impl Kind<Vec<Vec<u8>>> for BuiltInModules {
    fn read(
        &self,
        args: &[&[u8]],
        lines: &Vec<Vec<u8>>,
        _: Source,
    ) -> Result<Vec<Vec<u8>>, ValueError> {
        let path = String::from_utf8_lossy(args.first().ok_or(ValueError::BadDirective)?);
        let file = path.rsplit('/').next().unwrap_or_default().to_lowercase();
        if !["json", "bloom"].iter().any(|name| file.contains(name)) {
            return Err(ValueError::Refused("redpoll does not load modules"));
        }
        let line = args.iter().map(|arg| quote_if_needed(arg)).collect::<Vec<_>>().join(&b' ');
        Ok(lines.iter().cloned().chain([line]).collect())
    }

    fn show(&self, _: &Vec<Vec<u8>>) -> Vec<u8> {
        Vec::new()
    }

    fn lines(&self, lines: &Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        lines.clone()
    }

    fn describe(&self) -> String {
        String::new()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}
