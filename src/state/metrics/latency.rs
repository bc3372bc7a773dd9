//! The latency monitor: spikes of named events, as LATENCY LATEST and LATENCY HISTORY show them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;

use crate::base::Millis;
use crate::state::Server;

/// Samples kept per event, as many as Redis keeps.
const HISTORY_LEN: usize = 160;

/// One event's recent spikes, at most one a second (the worst of that second).
#[derive(Clone, Debug, Default)]
pub struct Spikes {
    /// (Unix seconds, milliseconds), oldest first.
    pub samples: VecDeque<(u64, u64)>,
    /// The worst ever seen, in milliseconds.
    pub max_millis: u64,
}

/// All events that ever spiked. Event names are constants of ours, so their number is bounded.
#[derive(Debug, Default)]
pub struct LatencyMonitor(Mutex<BTreeMap<&'static str, Spikes>>);

impl LatencyMonitor {
    /// Records that `event` took `millis` at `unix_seconds`. The caller has checked the threshold.
    pub fn record(&self, event: &'static str, unix_seconds: u64, millis: u64) {
        let mut events = self.0.lock();
        let spikes = events.entry(event).or_default();
        spikes.max_millis = spikes.max_millis.max(millis);
        let samples = &mut spikes.samples;
        if let Some((_, worst)) = samples.iter_mut().rfind(|(second, _)| *second == unix_seconds) {
            *worst = (*worst).max(millis);
            return;
        }
        if samples.len() == HISTORY_LEN {
            samples.pop_front();
        }
        // Another thread may have recorded an event that started later.
        let at = samples.partition_point(|(second, _)| *second < unix_seconds);
        samples.insert(at, (unix_seconds, millis));
    }

    /// Every event with its spikes, by name.
    #[must_use]
    pub fn all(&self) -> Vec<(&'static str, Spikes)> {
        self.0.lock().iter().map(|(&name, spikes)| (name, spikes.clone())).collect()
    }

    #[must_use]
    pub fn get(&self, event: &[u8]) -> Option<Spikes> {
        let events = self.0.lock();
        events.iter().find(|(name, _)| name.as_bytes() == event).map(|(_, spikes)| spikes.clone())
    }

    /// Forgets `event`, or every event. Returns the number of events removed.
    pub fn reset(&self, event: Option<&[u8]>) -> usize {
        let mut events = self.0.lock();
        let before = events.len();
        events.retain(|name, _| event.is_some_and(|wanted| wanted != name.as_bytes()));
        before - events.len()
    }
}

impl Server {
    /// Records a latency spike if the event's duration reaches `latency-monitor-threshold`.
    pub fn record_latency(&self, event: &'static str, now: Millis, took: Duration) {
        let millis = took.as_millis() as u64;
        if millis > 0 && (1..=millis).contains(&self.settings.load().latency_monitor_threshold.0) {
            self.latency.record(event, now.as_secs(), millis);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sample_a_second_keeps_the_worst() {
        let monitor = LatencyMonitor::default();
        monitor.record("command", 10, 5);
        monitor.record("command", 10, 9);
        monitor.record("command", 11, 2);
        let spikes = monitor.get(b"command").expect("recorded");
        assert_eq!(spikes.samples, [(10, 9), (11, 2)]);
        assert_eq!(spikes.max_millis, 9);
        assert_eq!(monitor.reset(Some(b"other")), 0);
        assert_eq!(monitor.reset(None), 1);
    }

    #[test]
    fn samples_that_arrive_late_are_kept_in_the_order_of_time() {
        let monitor = LatencyMonitor::default();
        for (second, millis) in [(12, 5), (10, 9), (12, 2), (11, 1), (10, 20)] {
            monitor.record("command", second, millis);
        }
        let samples = || monitor.get(b"command").expect("recorded").samples;
        assert_eq!(samples(), [(10, 20), (11, 1), (12, 5)]);
        (20..500).for_each(|second| monitor.record("command", second, 1));
        monitor.record("command", 3, 7); // the clock was set back
        assert_eq!((samples().len(), samples()[0]), (HISTORY_LEN, (3, 7)));
    }
}
