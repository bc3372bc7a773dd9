//! The simulator of read leases. It runs the real `Holders`, `Lease` and `WriteOffsets` on a model
//! of the shard, in which any member may campaign at any time.

mod checkers;
mod clients;
mod clock;
mod election;
mod faults;
mod leases;
mod log;
mod node;
mod replication;
mod rules;
mod world;

use self::checkers::Violation;
use self::rules::Rule;
use self::world::World;
use crate::shared::seeds;

#[test]
fn no_local_read_is_old_under_random_faults() {
    let counts = seeds::run_up_to(500, "", |seed| {
        let outcome = World::new(seed, None).run();
        assert!(outcome.violations.is_empty(), "{:?}", outcome.violations);
        outcome.local_reads
    });
    // A few runs may have no lease at all, for example with a member of an older release.
    if counts.len() >= 100 {
        let mean = counts.iter().sum::<usize>() / counts.len();
        assert!(mean >= 100, "only {mean} local reads in a run");
    }
}

#[test]
fn each_rule_is_needed() {
    let cases = [
        (Rule::LeaseCountsFromRequest, Violation::LeaseOutlastsGrant),
        (Rule::LeaseHasMargin, Violation::LeaseOutlastsGrant),
        (Rule::ClockCountsPauses, Violation::OldValue),
        (Rule::GrantMustBeSettled, Violation::UnknownLease),
        (Rule::HolderMustBePrompt, Violation::LongDelay),
        (Rule::RepliesToWritesWait, Violation::OldValue),
        (Rule::RepliesToReadsWait, Violation::HolderIsBehind),
        (Rule::PushesWait, Violation::HolderIsBehind),
        (Rule::WaitSurvivesDemotion, Violation::HolderIsBehind),
        (Rule::SlotMustBeSettled, Violation::UnsettledValue),
        (Rule::PrimaryDecidesExpiry, Violation::DisputedExpiry),
        (Rule::RoundKeepsOrder, Violation::ReorderedRound),
        (Rule::PromotionKeepsGrants, Violation::UnknownLease),
        (Rule::LoadAssumesHolder, Violation::UnknownLease),
        (Rule::ReadsWaitAfterLoad, Violation::HolderIsBehind),
        (Rule::LeaseEndsWithLink, Violation::UnsettledValue),
        (Rule::OlderReleaseStopsGrants, Violation::UnknownLease),
        (Rule::OlderReleaseWaitsForExpiry, Violation::UnknownLease),
        (Rule::ExportWaitsForExpiry, Violation::OldValue),
        (Rule::OnlySoleOwnerGrants, Violation::OldValue),
        (Rule::UsersMustBeCurrent, Violation::OldUsers),
    ];
    let is_found = |&(rule, violation): &(Rule, Violation)| {
        (1..=5000).any(|seed| World::new(seed, Some(rule)).run().violations.contains(&violation))
    };
    let missed: Vec<_> = cases.into_iter().filter(|case| !is_found(case)).collect();
    assert!(missed.is_empty(), "no run without these rules had this violation: {missed:?}");
}
