use std::panic::{AssertUnwindSafe, catch_unwind};

use super::world::{Fixture, Flaw, Tally, World};
use crate::base::rng::seeds;
use crate::engine::testing::Local;

fn fixture() -> Fixture {
    Fixture::new(|| Local::default().server)
}

/// Runs each seed, and adds up what has happened.
fn run(seeds: std::ops::Range<u64>, has_failures: bool) -> Tally {
    let fixture = fixture();
    let mut tally = Tally::default();
    let mut failed = Vec::new();
    let replayed = std::env::var("REDPOLL_SIM_SEED").ok().and_then(|it| it.parse::<u64>().ok());
    for seed in replayed.map_or(seeds, |seed| seed..seed + 1) {
        let world = World::new(&fixture, seed, has_failures, None);
        match catch_unwind(AssertUnwindSafe(|| world.run())) {
            Ok(one) => tally += one,
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "replay with REDPOLL_SIM_SEED: {failed:?}");
    println!("{tally:?}");
    tally
}

#[test]
fn planned_changes_only_delay_requests() {
    let tally = run(seeds(20), false);
    assert!(tally.answered > 0 && tally.retries > 0 && tally.throttled > 0, "{tally:?}");
}

#[test]
fn failures_never_repeat_or_reorder_a_request() {
    let tally = run(seeds(20), true);
    assert!(tally.errors > 0 && tally.closed > 0, "{tally:?}");
}

#[test]
fn each_flaw_is_found_by_its_checker() {
    let fixture = fixture();
    let flaws = [
        (Flaw::NoFence, false, "out of order"),
        (Flaw::LostRequestsAreRetried, true, "has run twice"),
        (Flaw::AllLinksAreRead, false, "holds too much"),
        (Flaw::ScriptsAreIgnored, false, "NOSCRIPT"),
        (Flaw::ClosingIsIgnored, true, "has ended silently"),
        (Flaw::OutagesAreForgotten, true, "have not finished"),
        (Flaw::OnlyHomeTracks, false, "stays stale"),
        (Flaw::WatchIsIgnored, false, "has missed a write"),
        (Flaw::WaitIsIgnored, false, "lacks a write"),
        (Flaw::LinksKeepTheirUser, false, "as another user"),
    ];
    for (flaw, has_failures, expected) in flaws {
        let is_found = (0..200).any(|seed| {
            let world = World::new(&fixture, seed, has_failures, Some(flaw));
            let panic = catch_unwind(AssertUnwindSafe(|| world.run())).err();
            panic
                .and_then(|it| it.downcast::<String>().ok())
                .is_some_and(|it| it.contains(expected))
        });
        assert!(is_found, "{flaw:?}");
    }
}
