//! The breadth-first search, which reports a path of the least depth to a violation.

use std::collections::hash_map::Entry;
use std::fmt::Write;
use std::iter::successors;

use super::cache::Cache;
use super::calm::{Calm, Outcome};
use super::checkers::{Violation, check_safety};
use super::hashed::{ByHash, hash_of};
use super::node::{IDS, NODES, Restart};
use super::shard::{Action, Shard};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Network {
    /// A message may arrive at any later time, and every action counts toward the depth.
    Slow,
    /// Messages arrive in any order or are lost, before anything else happens. Their delivery,
    /// replication and promotions do not count toward the depth, so paths are much longer.
    Prompt,
}

/// What may happen on a path, before its calm continuation.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub network: Network,
    /// The most actions, including writes and restarts.
    pub depth: usize,
    pub writes: u8,
    pub restarts: u8,
}

impl Bounds {
    fn counts(self, action: Action) -> bool {
        use Action::{Deliver, LoseMessages, Promote, Replicate};
        self.network == Network::Slow
            || !matches!(action, Deliver(_) | LoseMessages | Promote(_) | Replicate(_))
    }
}

#[derive(Debug)]
pub struct Counts {
    pub states: usize,
    /// The states whose calm continuation ends with a reported loss.
    pub losses: usize,
}

#[derive(Debug)]
pub struct Counterexample {
    pub violation: Violation,
    pub trace: String,
}

#[derive(Clone, Hash)]
struct State {
    shard: Shard,
    writes: u8,
    restarts: u8,
}

impl State {
    fn actions(&self, bounds: Bounds) -> Vec<Action> {
        let in_flight = self.shard.messages.len();
        if bounds.network == Network::Prompt && in_flight > 0 {
            return (0..in_flight).map(Action::Deliver).chain([Action::LoseMessages]).collect();
        }
        let mut actions = self.shard.actions();
        actions.retain(|it| !matches!(it, Action::Write(_)) || self.writes < bounds.writes);
        if self.restarts < bounds.restarts {
            for kind in [Restart::Clean, Restart::Truncated, Restart::Empty] {
                actions.extend((0..NODES).map(|node| Action::Restart(node, kind)));
            }
        }
        actions
    }

    fn after(&self, cache: &mut Cache, action: Action) -> State {
        let mut next = self.clone();
        next.writes += u8::from(matches!(action, Action::Write(_)));
        next.restarts += u8::from(matches!(action, Action::Restart(..)));
        next.shard.perform(cache, action);
        next
    }
}

struct Search {
    bounds: Bounds,
    start: State,
    cache: Cache,
    calm: Calm,
    /// Each visited state's predecessor.
    parents: ByHash<Option<u64>>,
    losses: usize,
    /// The states of the depth being visited. `None` at the last depth, which has most states.
    level: Option<Vec<State>>,
}

/// Checks every state that `shard` can reach within the bounds, and its calm continuation.
pub fn search(shard: Shard, bounds: Bounds) -> Result<Counts, Counterexample> {
    let start = State { shard, writes: 0, restarts: 0 };
    let mut search = Search {
        bounds,
        start: start.clone(),
        cache: Cache::default(),
        calm: Calm::default(),
        parents: ByHash::default(),
        losses: 0,
        level: Some(Vec::new()),
    };
    search.visit(start, None)?;
    for depth in 1..=bounds.depth {
        let next_level = (depth < bounds.depth).then(Vec::new);
        for state in std::mem::replace(&mut search.level, next_level).into_iter().flatten() {
            search.expand(&state, true)?;
        }
    }
    Ok(Counts { states: search.parents.len(), losses: search.losses })
}

impl Search {
    /// Tries either the actions that count toward the depth, or the others.
    fn expand(&mut self, state: &State, counted: bool) -> Result<(), Counterexample> {
        let parent = hash_of(state);
        for action in state.actions(self.bounds) {
            if self.bounds.counts(action) == counted {
                let next = state.after(&mut self.cache, action);
                self.visit(next, Some(parent))?;
            }
        }
        Ok(())
    }

    fn visit(&mut self, state: State, parent: Option<u64>) -> Result<(), Counterexample> {
        let hash = hash_of(&state);
        let Entry::Vacant(entry) = self.parents.entry(hash) else { return Ok(()) };
        entry.insert(parent);
        let mut end = state.shard.clone();
        match check_safety(&end).and_then(|()| self.calm.run(&mut self.cache, &mut end)) {
            Ok(outcome) => self.losses += usize::from(outcome == Outcome::LossReported),
            Err(violation) => {
                let path = Vec::from_iter(successors(Some(hash), |hash| self.parents[hash]));
                let trace = trace(&mut self.cache, self.start.clone(), self.bounds, &path, &end);
                return Err(Counterexample { violation, trace });
            }
        }
        self.expand(&state, false)?;
        if let Some(level) = &mut self.level {
            level.push(state);
        }
        Ok(())
    }
}

/// Describes the actions that lead through the states of `path`, which lists the last one first.
fn trace(cache: &mut Cache, mut state: State, bounds: Bounds, path: &[u64], end: &Shard) -> String {
    let mut text = String::new();
    for hash in path.iter().rev().skip(1) {
        let mut steps = state.actions(bounds).into_iter().map(|it| (it, state.after(cache, it)));
        let (action, next) = steps.find(|(_, next)| hash_of(next) == *hash).expect("a successor");
        let _ = match action {
            Action::Deliver(index) => {
                let envelope = &state.shard.messages[index];
                writeln!(text, "{} to {}: {}", envelope.from, envelope.to, envelope.message)
            }
            _ => writeln!(text, "{action:?}"),
        };
        state = next;
    }
    for (title, shard) in [("after these actions", &state.shard), ("at the violation", end)] {
        let nodes = shard.nodes.each_ref().map(|node| node.to_string());
        let _ = writeln!(text, "{title}:\n  {}", nodes.join("\n  "));
    }
    (0..NODES).fold(text, |text, node| text.replace(&IDS[node].to_string(), &format!("n{node}")))
}
