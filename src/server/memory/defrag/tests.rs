use super::policy::{Action, Policy, Sample, Watermarks};
use crate::base::Millis;
use crate::config::Settings;

const MIB: u64 = 1 << 20;

fn sample(used: u64, fragmented: u64) -> Sample {
    Sample { resident: used + fragmented, used, fragmented, dirty: 0 }
}

fn first_action(sample: &Sample, settings: &Settings) -> Action {
    Policy::default().next(Millis::ZERO, sample, settings, false)
}

#[test]
fn a_pass_starts_only_above_both_thresholds() {
    let settings = Settings::default();
    let starts = |used, fragmented| first_action(&sample(used, fragmented), &settings);
    assert_eq!(starts(MIB, 4 * MIB - 1), Action::Wait);
    assert_eq!(starts(MIB, 4 * MIB), Action::StartPass);
    assert_eq!(starts(1000 * MIB, 50 * MIB - 1), Action::Wait);
    assert_eq!(starts(1000 * MIB, 50 * MIB), Action::StartPass);
}

#[test]
fn effort_follows_fragmentation_and_does_not_drop_during_a_pass() {
    let mut policy = Policy::default();
    let mut settings = Settings::default();
    let mut next = |percent: u64, settings: &Settings| {
        policy.next(Millis::ZERO, &sample(100 * MIB, percent * MIB), settings, false)
    };
    assert_eq!(next(5, &settings), Action::StartPass);
    for (percent, effort) in [(5, 5), (53, 15), (1, 15), (100, 25), (900, 25)] {
        assert_eq!(next(percent, &settings), Action::Continue { effort }, "{percent}");
    }
    settings.active_defrag_cycle_max = 1;
    settings.active_defrag_threshold_upper = 0;
    assert_eq!(next(50, &settings), Action::Continue { effort: 5 }, "the minimum wins");
}

#[test]
fn loading_or_turning_it_off_cancels_the_pass() {
    let sparse = sample(10 * MIB, 90 * MIB);
    let off = Settings { activedefrag: false, ..Settings::default() };
    for (settings, is_loading) in [(off, false), (Settings::default(), true)] {
        let mut policy = Policy::default();
        policy.next(Millis::ZERO, &sparse, &Settings::default(), false);
        for action in [Action::CancelPass, Action::Wait] {
            assert_eq!(policy.next(Millis::ZERO, &sparse, &settings, is_loading), action);
        }
    }
}

#[test]
fn futile_passes_back_off_until_new_fragmentation_appears() {
    let mut policy = Policy::default();
    let settings = Settings::default();
    let stuck = sample(10 * MIB, 20 * MIB);
    let mut passes = Vec::new();
    for second in 0..200 {
        let now = Millis::from_secs(second);
        if policy.next(now, &stuck, &settings, false) == Action::StartPass {
            policy.end_pass(now, 0);
            passes.push(second);
        }
    }
    assert_eq!(passes, [0, 2, 6, 14, 30, 62, 126]);
    let now = Millis::from_secs(200);
    let mut next = |fragmented| policy.next(now, &sample(10 * MIB, fragmented), &settings, false);
    assert_eq!(next(24 * MIB - 1), Action::Wait);
    assert_eq!(next(10 * MIB), Action::Wait);
    assert_eq!(next(14 * MIB), Action::StartPass, "measured from the lowest point");
}

#[test]
fn a_productive_pass_is_followed_by_a_purge_and_another_pass() {
    let mut policy = Policy::default();
    let settings = Settings::default();
    let sparse = sample(10 * MIB, 20 * MIB);
    policy.next(Millis::ZERO, &sparse, &settings, false);
    policy.end_pass(Millis::ZERO, 2 * MIB);
    for action in [Action::Purge, Action::StartPass] {
        assert_eq!(policy.next(Millis::ZERO, &sparse, &settings, false), action);
    }
}

#[test]
fn resident_memory_above_maxmemory_overrides_the_thresholds() {
    let settings = Settings {
        maxmemory: 200 * MIB,
        active_defrag_ignore_bytes: 100 * MIB,
        ..Settings::default()
    };
    let low = Watermarks::of(settings.maxmemory).low;
    let action = |resident, fragmented, dirty| {
        first_action(&Sample { resident, used: 200 * MIB, fragmented, dirty }, &settings)
    };
    assert_eq!(action(low, 5 * MIB, 2 * MIB), Action::Wait);
    assert_eq!(action(low + 1, 5 * MIB, 2 * MIB), Action::Purge);
    assert_eq!(action(low + 1, 5 * MIB, 2 * MIB - 1), Action::StartPass);
    assert_eq!(action(low + 1, 5 * MIB - 1, 0), Action::Wait);
}

#[test]
fn writers_owe_more_as_resident_memory_nears_the_bound() {
    let marks = Watermarks::of(200 * MIB);
    assert!(marks.bound <= 230 * MIB + 20_000_000);
    let debts = [marks.high, marks.high + 1, marks.bound, u64::MAX].map(|at| marks.debt(at, 1600));
    assert_eq!(debts, [0, 100, 3300, 3300]);
    for unlimited in [0, u64::MAX] {
        assert_eq!(Watermarks::of(unlimited).debt(u64::MAX, u64::MAX), 0);
    }
}

#[test]
fn effort_rises_until_writers_must_help() {
    let settings = Settings { maxmemory: 200 * MIB, ..Settings::default() };
    let Watermarks { low, high, bound } = Watermarks::of(settings.maxmemory);
    for (resident, effort) in [(low + 1, 5), (low.midpoint(high), 15), (high, 25), (bound, 25)] {
        let sample = Sample { resident, ..sample(200 * MIB, 6 * MIB) };
        let mut policy = Policy::default();
        for action in [Action::StartPass, Action::Continue { effort }] {
            assert_eq!(policy.next(Millis::ZERO, &sample, &settings, false), action);
        }
    }
}
