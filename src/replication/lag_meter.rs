//! Measurement of a replica's lag in bytes and in milliseconds.
//!
//! A replica may acknowledge only once a second, so the distance between the log's end and the
//! latest acknowledgement says little in between. The lag is therefore measured when one arrives,
//! and continuously only while the next one is overdue.

use std::collections::VecDeque;

use crate::base::Millis;

/// An acknowledgement is overdue this long after the previous one.
const OVERDUE_AFTER: Millis = Millis(1_500);
/// At this number of samples, every other one is dropped.
const SAMPLES_MAX: usize = 1024;

/// How far a replica is behind its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaLag {
    /// The bytes of the log that the replica has not acknowledged.
    pub bytes: u64,
    /// The age of the oldest of them.
    pub time: Millis,
}

/// The lag meter of one replica.
#[derive(Debug, Default)]
pub struct LagMeter {
    /// Ends of the log beyond the acknowledged offset, each with the time when it was first seen.
    samples: VecDeque<(u64, Millis)>,
    end: u64,
    acknowledged: u64,
    /// The time of the latest acknowledgement, and the lag at that time.
    latest: Option<(Millis, ReplicaLag)>,
}

impl LagMeter {
    /// The meter of a replica that needs the log after `offset`.
    #[must_use]
    pub fn starting_at(offset: u64) -> LagMeter {
        LagMeter { end: offset, acknowledged: offset, ..LagMeter::default() }
    }

    /// Records the end of the log.
    pub fn record(&mut self, now: Millis, end: u64) {
        if end <= self.end {
            return;
        }
        self.end = end;
        if self.samples.back().is_some_and(|&(_, at)| at == now) {
            self.samples.pop_back();
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        self.samples.push_back((end, now));
    }

    /// Records an acknowledgement. Call [`LagMeter::record`] first.
    pub fn acknowledge(&mut self, now: Millis, offset: u64) {
        self.acknowledged = self.acknowledged.max(offset);
        let covered = self.samples.partition_point(|&(end, _)| end <= self.acknowledged);
        self.samples.drain(..covered);
        self.latest = Some((now, self.measure(now)));
    }

    /// The lag to report.
    #[must_use]
    pub fn lag(&self, now: Millis) -> ReplicaLag {
        match self.latest {
            Some((at, lag)) if now.since(at) <= OVERDUE_AFTER => lag,
            _ => self.measure(now),
        }
    }

    fn measure(&self, now: Millis) -> ReplicaLag {
        let time = self.samples.front().map_or(Millis::ZERO, |&(_, at)| now.since(at));
        ReplicaLag { bytes: self.end.saturating_sub(self.acknowledged), time }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(bytes: u64, millis: u64) -> ReplicaLag {
        ReplicaLag { bytes, time: Millis(millis) }
    }

    #[test]
    fn lag_is_that_of_the_latest_acknowledgement_until_the_next_is_overdue() {
        let mut meter = LagMeter::starting_at(1_000);
        assert_eq!(meter.lag(Millis(50)), lag(0, 0));
        (1..=10).for_each(|tick| meter.record(Millis(100 * tick), 1_000 + 10 * tick));
        assert_eq!(meter.lag(Millis(1_000)), lag(100, 900));
        meter.acknowledge(Millis(1_000), 1_075);
        meter.record(Millis(1_100), 1_200);
        assert_eq!(meter.lag(Millis(2_500)), lag(25, 200));
        assert_eq!(meter.lag(Millis(2_501)), lag(125, 1_701));
        meter.acknowledge(Millis(3_000), 1_200);
        assert_eq!(meter.lag(Millis(60_000)), lag(0, 0));
    }

    #[test]
    fn samples_are_bounded_and_keep_the_oldest() {
        let mut meter = LagMeter::default();
        (1..=100_000).for_each(|tick| meter.record(Millis(tick), tick));
        assert!(meter.samples.len() <= SAMPLES_MAX);
        assert_eq!(meter.lag(Millis(100_000)), lag(100_000, 99_999));
    }
}
