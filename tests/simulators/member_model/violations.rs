//! Tests that the model's checkers can fail. Each damages a shard behind its members' backs.

use protocols::shard::{HardState, Log};

use super::cache::Cache;
use super::checkers::{Violation, check_loss};
use super::hashed::Hashed;
use super::log::Entry;
use super::node::{Data, Node, Restart};
use super::scenario::Change;
use super::search::{Bounds, Network, search};
use super::shard::{Action, Shard};

fn after(actions: &[Action]) -> Shard {
    let mut shard = Change::None.begin();
    for action in actions {
        shard.perform(&mut Cache::default(), *action);
    }
    shard
}

fn damage(shard: &mut Shard, node: usize, change: impl FnOnce(&mut Node)) {
    let mut damaged = Node::clone(&shard.nodes[node]);
    change(&mut damaged);
    shard.nodes[node] = Hashed::new(damaged);
}

fn violation(shard: Shard, restarts: u8) -> Violation {
    let bounds = Bounds { network: Network::Prompt, depth: 1, writes: 0, restarts };
    search(shard, bounds).expect_err("the shard is damaged").violation
}

#[test]
fn a_leader_without_an_acknowledged_write_is_found() {
    let mut shard = after(&[Action::Write(0), Action::Replicate(1)]);
    damage(&mut shard, 1, |node| node.log = node.log.until(node.log.end() - 1));
    assert_eq!(violation(shard, 0), Violation::LeaderLacksCommit);
}

#[test]
fn different_commits_at_one_offset_are_found() {
    let mut shard = after(&[]);
    damage(&mut shard, 0, |node| node.log.0[0] = Entry::Write);
    shard.perform(&mut Cache::default(), Action::Timeout(0));
    assert_eq!(violation(shard, 0), Violation::CommitsDiverge);
}

#[test]
fn a_primary_that_needs_no_votes_is_found() {
    let mut shard = after(&[]);
    damage(&mut shard, 0, |node| node.disk = HardState::default());
    assert_eq!(violation(shard, 1), Violation::PrimaryWithoutVotes);
}

#[test]
fn a_stall_without_a_real_loss_is_found() {
    let mut shard = after(&[0, 1].map(|node| Action::Restart(node, Restart::Empty)));
    damage(&mut shard, 1, |node| node.data = Data::Complete);
    assert_eq!(violation(shard, 0), Violation::Stalled);
}

#[test]
fn a_loss_that_the_primary_does_not_report_is_found() {
    let mut shard = after(&[]);
    for node in [0, 1] {
        damage(&mut shard, node, |node| node.data = Data::Lost);
    }
    assert_eq!(check_loss(&shard), Err(Violation::LossNotReported));
}
