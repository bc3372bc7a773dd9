//! Flow control: how far a primary's log may grow so that one replica stays within its lag limits.
//!
//! A replica has some *room*: the growth of its lag at which it is disconnected (see
//! [`super::lag_limits`]). The first half of the room is free. Beyond it, the log may grow only by
//! credit, which has two sources:
//!
//! - A share of the bytes that the replica takes. The share falls from all to half as the room
//!   fills, so writers settle at the replica's speed.
//! - Time. The rate is proportional to the room that is left, so a pause of the replica slows
//!   writers gradually and does not use up the room. It never falls below a minimum rate.
//!
//! A replica that takes nothing for a while is stuck, and no longer limits the log.

use crate::base::Millis;

/// The part of the room, after the free half, over which the credit falls to its minimum. The last
/// eighth is a reserve for the minimum rate and for batches that are already running.
const SLOWING_SPAN: f64 = 3.0 / 8.0;
/// Time-based credit would use up the remaining room in this time, if its rate did not fall.
const HORIZON: Millis = Millis(2_000);
/// The minimum horizon during a full sync. The horizon grows with the duration of the sync.
const FULL_SYNC_HORIZON: Millis = Millis(5_000);
/// Unused credit is capped at `1 / BURST` of the room.
const BURST: u64 = 16;
/// Of the bytes that a replica takes, `1 / SPARED` is deducted from its tolerated initial lag, so
/// that this lag drains. The same amount is added to `Permit::spare` for small writes.
const SPARED: u64 = 8;

/// The settings of flow control, for one replica.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The growth of the lag at which the replica is disconnected. `None` turns flow control off.
    pub room: Option<u64>,
    /// The bytes per second that writers get in any case.
    pub min_rate: u64,
    /// How long a replica may be inactive before it is stuck.
    pub timeout: Millis,
}

/// A sender's view of its replica.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// The end of the log.
    pub end: u64,
    /// The offset up to which the log has been sent.
    pub sent: u64,
    /// The lowest lag since streaming began. `None` during a full sync.
    pub lowest_lag: Option<u64>,
    /// When the replica last took data, or reported that it is loading its full sync.
    pub active_at: Millis,
}

/// What one replica allows the writers of its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    /// Writers wait while the log has reached this offset.
    pub limit: u64,
    /// Additional bytes that small writes may take beyond the limit. Without them, one large write
    /// would stop all others until the limit has advanced past it.
    pub spare: u64,
}

/// The effect of a replica on its primary's writers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FlowState {
    /// Flow control does not apply to the replica.
    #[default]
    Off,
    /// The lag has grown by less than half of `Policy::room`, so writers are not slowed.
    Idle,
    Slowing,
    /// The replica is inactive, and writers no longer wait for it.
    Stuck,
}

impl FlowState {
    /// The name that INFO shows.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            FlowState::Off => "off",
            FlowState::Idle => "idle",
            FlowState::Slowing => "slowing",
            FlowState::Stuck => "stuck",
        }
    }
}

/// The flow control state machine of one replica.
#[derive(Debug)]
pub struct Pacer {
    state: FlowState,
    connected_at: Millis,
    caught_up_at: Millis,
    stepped_at: Millis,
    /// The `sent` offset and the limit of the latest step, if that set a limit.
    previous: Option<(u64, u64)>,
    /// The lag that does not count against the room. `None` during a full sync.
    initial_lag: Option<u64>,
}

impl Pacer {
    /// The pacer of a replica that connects at `now`.
    #[must_use]
    pub fn new(now: Millis) -> Pacer {
        Pacer {
            state: FlowState::Off,
            connected_at: now,
            caught_up_at: now,
            stepped_at: now,
            previous: None,
            initial_lag: None,
        }
    }

    #[must_use]
    pub fn state(&self) -> FlowState {
        self.state
    }

    /// Returns the new permit, or `None` if the replica does not limit the log. Call it at any
    /// interval.
    pub fn step(&mut self, now: Millis, seen: &Observation, policy: &Policy) -> Option<Permit> {
        let elapsed = now.since(std::mem::replace(&mut self.stepped_at, now));
        let (sent_before, limit) = self.previous.take().unwrap_or((seen.sent, seen.end));
        let progress = seen.sent.saturating_sub(sent_before);
        let shrunk = self.initial_lag.map_or(u64::MAX, |lag| lag.saturating_sub(progress / SPARED));
        self.initial_lag = seen.lowest_lag.map(|lowest| lowest.min(shrunk));
        if seen.sent >= seen.end {
            self.caught_up_at = now;
        }
        let is_stuck = now.since(seen.active_at.max(self.caught_up_at)) > policy.timeout;
        let Some(room) = policy.room.filter(|_| !is_stuck) else {
            self.state = if policy.room.is_some() { FlowState::Stuck } else { FlowState::Off };
            return None;
        };
        let free_until =
            seen.sent.saturating_add(self.initial_lag.unwrap_or(0)).saturating_add(room / 2);
        self.state = if seen.end < free_until { FlowState::Idle } else { FlowState::Slowing };

        let span = (room as f64 * SLOWING_SPAN).max(1.0);
        let fill = (seen.end.saturating_sub(free_until) as f64 / span).min(1.0);
        let guaranteed = policy.min_rate as f64 * elapsed.0 as f64 / 1000.0;
        let timed = span * (1.0 - fill) * (elapsed.0 as f64 / self.horizon(now).0 as f64).min(1.0);
        let credit = timed.max(guaranteed) + progress as f64 * (1.0 - fill / 2.0);
        let burst = (room / BURST).max(guaranteed as u64);
        let limit = limit.saturating_add(credit as u64).min(seen.end.saturating_add(burst));
        let limit = limit.max(free_until);
        self.previous = Some((seen.sent, limit));
        Some(Permit { limit, spare: (guaranteed as u64).saturating_add(progress / SPARED) })
    }

    fn horizon(&self, now: Millis) -> Millis {
        match self.initial_lag {
            Some(_) => HORIZON,
            None => FULL_SYNC_HORIZON.max(now.since(self.connected_at)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const POLICY: Policy = Policy { room: Some(64 * MB), min_rate: MB, timeout: Millis(5_000) };

    /// A primary and a replica, in steps of a millisecond.
    struct Simulation {
        pacer: Pacer,
        policy: Policy,
        seen: Observation,
        now: Millis,
        largest_lag: u64,
    }

    impl Simulation {
        fn new(lag: u64, lowest_lag: Option<u64>) -> Simulation {
            let seen = Observation { end: lag, sent: 0, lowest_lag, active_at: Millis::ZERO };
            let now = Millis::ZERO;
            Simulation { pacer: Pacer::new(now), policy: POLICY, seen, now, largest_lag: 0 }
        }

        fn lag(&self) -> u64 {
            self.seen.end - self.seen.sent
        }

        /// Runs writers that offer `offered` MB/s, and a replica that takes `taken` MB/s. Returns
        /// the bytes written.
        fn run(&mut self, millis: u64, offered: u64, taken: u64) -> u64 {
            let before = self.seen.end;
            for _ in 0..millis {
                self.now = self.now + Millis(1);
                let progress = self.lag().min(taken * MB / 1000);
                self.seen.sent += progress;
                if progress > 0 || self.seen.lowest_lag.is_none() {
                    self.seen.active_at = self.now;
                }
                self.seen.lowest_lag = self.seen.lowest_lag.map(|lag| lag.min(self.lag()));
                let permit = self.pacer.step(self.now, &self.seen, &self.policy);
                let allowed = permit.map_or(u64::MAX, |it| it.limit.saturating_sub(self.seen.end));
                self.seen.end += allowed.min(offered * MB / 1000);
                self.largest_lag = self.largest_lag.max(self.lag());
            }
            self.seen.end - before
        }
    }

    #[test]
    fn replica_that_keeps_up_does_not_slow_writers() {
        let mut run = Simulation::new(0, Some(0));
        assert_eq!(run.run(10_000, 500, 600), 10_000 * (500 * MB / 1000));
        assert_eq!(run.run(300, 100, 0), 300 * (100 * MB / 1000), "nor does a short pause");
        assert_eq!(run.pacer.state(), FlowState::Idle);
        assert!(run.run(300, 100, 0) < 10 * MB);
        assert_eq!(run.pacer.state(), FlowState::Slowing);
    }

    #[test]
    fn writers_settle_at_the_speed_of_a_slow_replica() {
        for speed in [3, 30, 300] {
            let mut run = Simulation::new(0, Some(0));
            run.run(30_000, 1000, speed);
            let written = run.run(10_000, 1000, speed) / MB;
            assert!(written.abs_diff(10 * speed) <= speed / 2, "{written} at {speed}");
            assert!(run.largest_lag < 57 * MB, "{}", run.largest_lag);
        }
    }

    #[test]
    fn replica_that_is_mostly_paused_stays_within_its_room() {
        for period in [50, 1_000, 6_000] {
            let mut run = Simulation::new(0, Some(0));
            for _ in 0..60_000 / period {
                let written = run.run(period * 4 / 5, 1000, 0);
                assert!(written >= period * 4 / 5 * (MB / 1000), "writers never stop");
                run.run(period / 5, 1000, 200);
            }
            assert!(run.largest_lag < 64 * MB, "{} with {period}", run.largest_lag);
            assert!(run.seen.sent > 2_300 * MB, "the replica is kept busy");
        }
    }

    #[test]
    fn stuck_replica_stops_limiting_writers_until_it_continues() {
        let mut run = Simulation::new(0, Some(0));
        run.run(60_000, 0, 0);
        assert_eq!(run.pacer.state(), FlowState::Idle, "it had nothing to take");
        assert!(run.run(5_001, 100, 0) < 60 * MB);
        assert_eq!(run.pacer.state(), FlowState::Slowing);
        assert_eq!(run.run(1_000, 100, 0), 1_000 * (100 * MB / 1000));
        assert_eq!(run.pacer.state(), FlowState::Stuck);
        let written = run.run(500, 100, 100) / MB;
        assert!((24..=26).contains(&written), "half of the replica's speed: {written}");
    }

    #[test]
    fn writers_keep_the_minimum_rate_beyond_the_room() {
        let mut run = Simulation::new(100 * MB, Some(0));
        run.policy.min_rate = 10 * MB;
        assert!((99..=110).contains(&(run.run(10_000, 1000, 1) / MB)));
    }

    #[test]
    fn long_full_sync_fits_the_room_and_its_lag_drains_afterwards() {
        let mut run = Simulation::new(0, None);
        run.policy.room = Some(1024 * MB);
        run.run(110_000, 500, 0);
        assert!(run.run(10_000, 500, 0) >= 9 * MB);
        assert!((896 * MB..1024 * MB).contains(&run.lag()), "{}", run.lag());
        (run.policy, run.seen.lowest_lag) = (POLICY, Some(run.lag()));
        let bound = run.lag() + 64 * MB;
        assert!(run.run(1_000, 500, 100) > 80 * MB, "the initial lag does not stop writers");
        run.run(100_000, 500, 100);
        assert!(run.largest_lag < bound && run.lag() < 64 * MB, "{}", run.lag());
    }

    #[test]
    fn extreme_inputs_do_not_overflow() {
        for room in [None, Some(0), Some(u64::MAX)] {
            let policy = Policy { room, min_rate: u64::MAX, timeout: Millis::MAX };
            let mut pacer = Pacer::new(Millis(5));
            for (now, sent) in [(0, 0), (u64::MAX, u64::MAX), (3, 7)] {
                let lowest_lag = Some(u64::MAX);
                let active_at = Millis::ZERO;
                let seen = Observation { end: u64::MAX, sent, lowest_lag, active_at };
                assert_eq!(pacer.step(Millis(now), &seen, &policy).is_some(), room.is_some());
            }
        }
    }
}
