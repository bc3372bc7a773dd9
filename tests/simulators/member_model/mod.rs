//! A bounded model check of the real `shard::Member`, in a cluster's shard of three nodes.
//!
//! The search tries every order of the actions in [`shard`], up to a depth. In each state it checks
//! safety ([`checkers`]), and that the shard recovers once the faults end ([`calm`]).
//! `docs/internals/shard-protocol.md` has the bounds and the counts of states.

mod cache;
mod calm;
mod checkers;
mod hashed;
mod log;
mod node;
mod scenario;
mod search;
mod shard;
mod violations;

use self::scenario::Change;
use self::search::{Bounds, Counterexample, Counts, Network, search};

/// Searches on both networks. Each has its usual depth, and one for `REDPOLL_MODEL_DEEP`.
fn check(change: Change, prompt: [usize; 2], slow: [usize; 2]) {
    let is_deep = std::env::var_os("REDPOLL_MODEL_DEEP").is_some();
    for (network, [usual, deep]) in [(Network::Prompt, prompt), (Network::Slow, slow)] {
        let depth = if is_deep { deep } else { usual };
        let bounds = Bounds { network, depth, writes: 1, restarts: 2 };
        match search(change.begin(), bounds) {
            Ok(Counts { states, losses }) => {
                println!("{change:?}, {bounds:?}: {states} states, {losses} with a reported loss");
                assert!(0 < losses && losses < states, "the search must reach both outcomes");
            }
            Err(Counterexample { violation, trace }) => {
                panic!("{violation:?} in {change:?}, {bounds:?}:\n{trace}")
            }
        }
    }
}

#[test]
fn shard_is_safe_and_recovers_without_a_change() {
    check(Change::None, [3, 4], [5, 7]);
}

#[test]
fn shard_is_safe_and_recovers_while_the_guarantee_starts() {
    check(Change::Start, [5, 6], [7, 9]);
}

#[test]
fn shard_is_safe_and_recovers_while_a_member_is_added() {
    check(Change::AddMember, [3, 5], [5, 7]);
}

#[test]
fn shard_is_safe_and_recovers_while_a_member_is_removed() {
    check(Change::RemoveMember, [3, 4], [5, 7]);
}

#[test]
fn shard_is_safe_and_recovers_while_the_write_quorum_grows() {
    check(Change::RaiseQuorum, [2, 4], [5, 7]);
}

#[test]
fn shard_is_safe_and_recovers_while_the_write_quorum_shrinks() {
    check(Change::LowerQuorum, [2, 4], [5, 7]);
}
