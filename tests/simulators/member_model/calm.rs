//! The calm continuation of a state: no further fault happens, and every node takes its turn.

use super::cache::Cache;
use super::checkers::{Violation, check_loss, check_safety, has_recovered};
use super::hashed::{ByHash, hash_of};
use super::node::NODES;
use super::shard::{Action, Shard};

/// A shard that has not recovered after this many rounds counts as stalled.
const ROUNDS_MAX: usize = 20;
/// How often the cluster asks a replica to campaign, before that failover times out.
const FAILOVER_TRIES: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Recovered,
    LossReported,
}

/// The outcomes of earlier continuations, which most new ones join within a round.
#[derive(Default)]
pub struct Calm(ByHash<Outcome>);

impl Calm {
    /// Continues `shard` until its outcome is known. The messages in flight are lost: the search
    /// itself reaches the states in which they have arrived.
    pub fn run(&mut self, cache: &mut Cache, shard: &mut Shard) -> Result<Outcome, Violation> {
        shard.messages.clear();
        let mut path = Vec::new();
        let outcome = loop {
            let hash = hash_of(shard);
            if let Some(outcome) = self.0.get(&hash) {
                break *outcome;
            }
            if path.len() == ROUNDS_MAX || path.contains(&hash) {
                check_loss(shard)?;
                break Outcome::LossReported;
            }
            path.push(hash);
            if has_recovered(shard) {
                break Outcome::Recovered;
            }
            round(cache, shard, NODES)?;
        };
        self.0.extend(path.into_iter().map(|hash| (hash, outcome)));
        Ok(outcome)
    }
}

/// Gives each of the first `nodes` nodes a turn. As in a cluster whose primary is up, a replica
/// campaigns only after a leadership transfer.
pub fn round(cache: &mut Cache, shard: &mut Shard, nodes: usize) -> Result<(), Violation> {
    for node in 0..nodes {
        if node != shard.owner {
            perform(cache, shard, Action::Connect { node, primary: shard.owner })?;
        }
        while shard.lags(node) {
            perform(cache, shard, Action::Replicate(node))?;
        }
        let mut asked = perform(cache, shard, Action::Timeout(node))?;
        for _ in 0..NODES {
            let Some(candidate) = asked else { break };
            asked = fail_over(cache, shard, candidate)?;
        }
    }
    Ok(())
}

/// Returns the replica to which the candidate has transferred leadership in turn, if any.
fn fail_over(
    cache: &mut Cache,
    shard: &mut Shard,
    node: usize,
) -> Result<Option<usize>, Violation> {
    for _ in 0..FAILOVER_TRIES {
        if let Some(next) = perform(cache, shard, Action::Campaign(node))? {
            return Ok(Some(next));
        }
        if shard.nodes[node].may_lead {
            return perform(cache, shard, Action::Promote(node));
        }
    }
    Ok(None)
}

/// Performs an action and delivers all messages. Returns the replica that is asked to take over.
fn perform(
    cache: &mut Cache,
    shard: &mut Shard,
    action: Action,
) -> Result<Option<usize>, Violation> {
    let mut asked = shard.perform(cache, action);
    while !shard.messages.is_empty() {
        asked = shard.perform(cache, Action::Deliver(0)).or(asked);
    }
    check_safety(shard)?;
    Ok(asked)
}
