use std::panic::{AssertUnwindSafe, catch_unwind};

use super::world::{Fixture, Flaw, Scenario, Tally, World};
use crate::base::rng::simulator_seeds;
use crate::base::seeds;
use crate::engine::testing::Local;

const PLANNED: Scenario = Scenario {
    has_failures: false,
    contains_outages: false,
    has_steps: false,
    is_extended: false,
    has_moves: false,
};
const MOVING: Scenario = Scenario { has_moves: true, ..PLANNED };
const FAILING: Scenario = Scenario { has_failures: true, ..PLANNED };
const PLANNED_CONTAINED: Scenario = Scenario { contains_outages: true, ..PLANNED };
const CONTAINED: Scenario = Scenario { contains_outages: true, ..FAILING };
const STEPWISE: Scenario = Scenario { has_steps: true, ..PLANNED };
const STEPWISE_FAILING: Scenario = Scenario { has_steps: true, ..FAILING };
const STEPWISE_CONTAINED: Scenario = Scenario { has_steps: true, ..CONTAINED };
const EXTENDED: Scenario = Scenario { is_extended: true, ..PLANNED };
const EXTENDED_FAILING: Scenario = Scenario { is_extended: true, ..FAILING };
const EXTENDED_CONTAINED: Scenario = Scenario { is_extended: true, ..CONTAINED };

fn fixture() -> Fixture {
    Fixture::new(|| Local::default().server)
}

/// Runs each seed, and adds up what has happened.
fn run(seeds: std::ops::Range<u64>, scenario: Scenario) -> Tally {
    let fixture = fixture();
    let mut tally = Tally::default();
    let mut failed = Vec::new();
    for seed in seeds {
        let world = World::new(&fixture, seed, scenario, None);
        match catch_unwind(AssertUnwindSafe(|| world.run())) {
            Ok(one) => tally += one,
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "replay with REDPOLL_SIM_SEED: {failed:?}");
    println!("{tally:?}");
    tally
}

/// Asserts that the runs have reached the events that a test is about. A few selected seeds, as in
/// a replay, need not.
#[track_caller]
fn assert_reached(is_reached: bool, tally: &Tally) {
    let is_short = seeds::selected().is_some_and(|seeds| seeds.count() < 100);
    assert!(is_reached || is_short, "{tally:?}");
}

#[test]
fn planned_changes_only_delay_requests() {
    for scenario in [PLANNED, PLANNED_CONTAINED] {
        let tally = run(simulator_seeds(10), scenario);
        assert_reached(tally.answered > 0 && tally.retries > 0 && tally.throttled > 0, &tally);
    }
}

#[test]
fn failures_never_repeat_or_reorder_a_write() {
    let tally = run(simulator_seeds(20), FAILING);
    assert_reached(tally.errors > 0 && tally.closed > 0, &tally);
}

#[test]
fn contained_failures_stay_in_their_shards() {
    let tally = run(simulator_seeds(20), CONTAINED);
    assert_reached(tally.silences > 0 && tally.revocations > 0, &tally);
}

#[test]
fn planned_changes_only_delay_steps() {
    let tally = run(simulator_seeds(20), STEPWISE);
    assert_reached(tally.steps.successes > 0 && tally.steps.restores_after_stop > 0, &tally);
    assert_reached(tally.steps.refused_renames > 0 && tally.steps.raced_entries > 0, &tally);
}

#[test]
fn failures_between_steps_are_reported() {
    let mut tally = run(simulator_seeds(10), STEPWISE_FAILING);
    tally += run(simulator_seeds(10), STEPWISE_CONTAINED);
    assert_reached(tally.steps.partial_failures > 0 && tally.steps.killed_scripts > 0, &tally);
}

#[test]
fn planned_changes_lose_no_reply_and_no_slot() {
    let tally = run(simulator_seeds(10), EXTENDED);
    assert_reached(tally.suppressed > 0 && tally.blocked_stops > 0 && tally.divisions > 0, &tally);
}

#[test]
fn moves_of_the_database_neither_repeat_nor_reorder_a_request() {
    let mut tally = run(simulator_seeds(30), MOVING);
    tally += run(simulator_seeds(10), Scenario { has_moves: true, ..CONTAINED });
    let holds = tally.holds;
    assert_reached(holds.held * holds.repeated * holds.overtaken * holds.departed > 0, &tally);
}

#[test]
fn subscriber_gets_its_writes_replies_before_a_failover_closes_it() {
    for seed in [8, 79] {
        run(seed..seed + 1, EXTENDED);
    }
}

#[test]
fn failures_shift_no_reply_and_hide_no_slot() {
    let mut tally = run(simulator_seeds(5), EXTENDED_FAILING);
    tally += run(simulator_seeds(5), EXTENDED_CONTAINED);
    assert_reached(tally.suppressed > 0 && tally.errors > 0 && tally.divisions > 0, &tally);
}

#[test]
fn pushes_behind_a_measured_read_reach_the_client() {
    run(100_663_297..100_663_298, FAILING);
    run(100_663_857..100_663_858, CONTAINED);
}

#[test]
fn halts_of_refused_subscriptions_fail_neither_tracking_nor_a_message() {
    for seed in [687_194_767_828, 687_194_777_288, 687_194_780_174] {
        run(seed..seed + 1, CONTAINED);
    }
}

#[test]
fn each_flaw_is_found_by_its_checker() {
    let fixture = fixture();
    // A rare flaw names a seed that shows it, so that the search is short.
    let flaws = [
        (Flaw::NoHalt, PLANNED, 0, "out of order"),
        (Flaw::LostRequestsAreRetried, FAILING, 80, "has run twice"),
        (Flaw::LostRequestsAreRetried, FAILING, 183, "has seen a later write"),
        (Flaw::AllLinksAreRead, PLANNED, 0, "holds too much"),
        (Flaw::ScriptsAreIgnored, PLANNED, 0, "NOSCRIPT"),
        (Flaw::ClosingIsIgnored, FAILING, 0, "has ended silently"),
        (Flaw::OutagesAreForgotten, CONTAINED, 1, "have not finished"),
        (Flaw::OnlyHomeTracks, PLANNED, 0, "stays stale"),
        (Flaw::WatchIsIgnored, PLANNED, 10, "has missed a write"),
        (Flaw::WaitIsIgnored, PLANNED, 0, "lacks a write"),
        (Flaw::LinksKeepTheirUser, PLANNED, 0, "as another user"),
        (Flaw::RevocationIsIgnored, CONTAINED, 152, "out of order"),
        (Flaw::BusIsIgnored, PLANNED_CONTAINED, 0, "unexpected error"),
        (Flaw::SilenceIsIgnored, CONTAINED, 52, "have not finished"),
        (Flaw::OutagesAreNotContained, CONTAINED, 0, "closed without a reason"),
        (Flaw::NoackIsResent, CONTAINED, 0, "repeated after LOADING"),
        (Flaw::RestorationsAreConfirmed, CONTAINED, 0, "was not requested"),
        (Flaw::MessagesAreSkipped, PLANNED, 0, "after a gap"),
        (Flaw::GapsAreForgotten, CONTAINED, 0, "after a gap"),
        (Flaw::TimersAreIgnored, PLANNED, 0, "without an event"),
        (Flaw::StepsAreAnsweredEarly, STEPWISE, 0, "has overtaken the previous step"),
        (Flaw::StepRepliesAreRelayed, STEPWISE, 0, "the reply of a step"),
        (Flaw::LastStepsAreSkipped, STEPWISE, 0, "was answered, but has not run"),
        (Flaw::PartialFailuresAreHidden, STEPWISE_FAILING, 0, "despite its error"),
        (Flaw::SourcesAreKept, STEPWISE, 0, "is under two keys"),
        (Flaw::RestoresAreIgnored, STEPWISE, 0, "is missing"),
        (Flaw::RoutersAreLeaked, STEPWISE_FAILING, 0, "outlives its connection"),
        (Flaw::ProbesAlwaysPass, STEPWISE, 0, "without a failure"),
        (Flaw::SizesAreIgnored, STEPWISE, 0, "without a failure"),
        (Flaw::ProtectedKeysAreTaken, STEPWISE, 2, "a protected value"),
        (Flaw::PagesSeemFull, STEPWISE, 0, "has missed"),
        (Flaw::RepeatsAreIgnored, STEPWISE, 0, "has outlived its name"),
        (Flaw::RemovalsComeFirst, STEPWISE_FAILING, 0, "cannot be repeated"),
        (Flaw::ProbesDelete, STEPWISE, 2, "a protected key twice"),
        (Flaw::AtomicScriptsAreSplit, STEPWISE, 0, "no longer atomic"),
        (Flaw::ReplyModesAreForgotten, EXTENDED, 0, "another request's reply"),
        (Flaw::StopsDoNotWait, EXTENDED, 0, "a stop has lost"),
        (Flaw::StopsEndRounds, EXTENDED, 0, "a stop has lost"),
        (Flaw::CancelsReplyNil, EXTENDED, 0, "another request's reply"),
        (Flaw::MovedSlotsAreSkipped, EXTENDED, 0, "FLUSHDB has covered"),
        (Flaw::MovedSlotsAreSkipped, EXTENDED, 0, "DBSIZE has counted"),
        (Flaw::ScopesAreIgnored, EXTENDED, 0, "KEYS has covered"),
        (Flaw::TargetsAreSkipped, EXTENDED, 123, "FLUSHDB has covered"),
        (Flaw::HangUpsAreIgnored, MOVING, 0, "after its client has left"),
        (Flaw::RefusedScriptsRun, MOVING, 0, "has run twice"),
    ];
    for (flaw, scenario, first_seed, expected) in flaws {
        let found = (first_seed..first_seed + 300).find(|&seed| {
            let world = World::new(&fixture, seed, scenario, Some(flaw));
            let panic = catch_unwind(AssertUnwindSafe(|| world.run())).err();
            panic
                .and_then(|it| it.downcast::<String>().ok())
                .is_some_and(|it| it.contains(expected))
        });
        println!("{flaw:?}: {found:?}");
        assert!(found.is_some(), "{flaw:?}: {expected}");
    }
}
