//! Per-thread CPU times from `/proc`.

use std::fs;

/// The clock ticks per second that `/proc` counts in: fixed on the platforms we run on.
const TICKS_PER_SECOND: f64 = 100.0;

/// The system and user CPU seconds of the busiest worker. They stand in for Redis' main thread
/// times, and show how close a worker is to saturating its core. Both only grow. They are 0 where
/// `/proc` is unavailable.
pub(super) fn busiest_worker() -> (f64, f64) {
    let Ok(tasks) = fs::read_dir("/proc/self/task") else { return (0.0, 0.0) };
    let stats =
        tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join("stat")).ok());
    stats
        .filter_map(|stat| times_of_worker(&stat))
        .fold((0.0, 0.0), |most, times| (f64::max(most.0, times.0), f64::max(most.1, times.1)))
}

/// Parses the CPU times from a stat line such as `12 (worker-0) S ...`. `None` if the thread is not
/// a worker.
fn times_of_worker(stat: &str) -> Option<(f64, f64)> {
    let (name, fields) = stat.split_once(" (")?.1.rsplit_once(") ")?;
    let mut fields = fields.split(' ').skip(11).filter_map(|ticks| ticks.parse::<u64>().ok());
    let (user, system) = (fields.next()?, fields.next()?);
    let seconds = |ticks| ticks as f64 / TICKS_PER_SECOND;
    name.starts_with("worker").then(|| (seconds(system), seconds(user)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_workers_are_read() {
        let line =
            |name| format!("7 ({name}) S 1 7 7 0 -1 4194560 90 0 0 0 250 120 0 0 20 0 9 0 55");
        assert_eq!(times_of_worker(&line("worker-0")), Some((1.2, 2.5)));
        assert_eq!(times_of_worker(&line("background")), None);
        assert_eq!(times_of_worker("7 (worker-0) S 1"), None);
    }
}
