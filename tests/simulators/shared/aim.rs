//! Faults that are aimed at protocol steps, and the counts that show which steps the runs reached.
//!
//! A step is an entry that was just appended or applied, a message that was just sent, or a stage
//! of a sync or shutdown. Each seed arms a random subset of the steps, and each armed step gets at
//! most one fault.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug, Write as _};

use protocols::base::{Millis, Rng};

use super::{pick, up_to};

/// A fault at or around one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Kill,
    /// The node is shut down cleanly, and restarted.
    Restart,
    Pause,
    /// The node is partitioned from all others.
    Isolate,
    /// The node is partitioned from the other nodes of its shard only.
    SplitShard,
    /// The node's shard is partitioned from all other nodes.
    IsolateShard,
    /// Another node of the shard is killed: the primary, if this node is a replica.
    KillPeer,
    /// Every node of the shard loses power.
    PowerCut,
    /// Every node of the shard is shut down cleanly, and restarted.
    RestartShard,
    /// The node cannot save its hard state.
    DiskFailure,
    /// An operator forces a failover in the shard.
    Failover,
}

impl Fault {
    pub const ALL: [Fault; 11] = [
        Fault::Kill,
        Fault::Restart,
        Fault::Pause,
        Fault::Isolate,
        Fault::SplitShard,
        Fault::IsolateShard,
        Fault::KillPeer,
        Fault::PowerCut,
        Fault::RestartShard,
        Fault::DiskFailure,
        Fault::Failover,
    ];
}

/// How often each step was reached, and how often each fault was aimed at it.
#[derive(Clone, Debug, Default)]
pub struct Coverage(BTreeMap<String, (u64, BTreeMap<Fault, u64>)>);

impl Coverage {
    pub fn count(&mut self, step: &str) {
        self.0.entry(step.to_owned()).or_default().0 += 1;
    }

    pub fn reached(&self, step: &str) -> u64 {
        self.0.get(step).map_or(0, |(reached, _)| *reached)
    }

    /// The number of aimed faults.
    pub fn faults(&self) -> u64 {
        self.0.values().flat_map(|(_, faults)| faults.values()).sum()
    }

    pub fn sum(all: impl IntoIterator<Item = Coverage>) -> Coverage {
        let mut sum = Coverage::default();
        for (step, (reached, faults)) in all.into_iter().flat_map(|one| one.0) {
            let total = sum.0.entry(step).or_default();
            total.0 += reached;
            faults.into_iter().for_each(|(fault, n)| *total.1.entry(fault).or_default() += n);
        }
        sum
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<44} {:>8} {:>6}  by {:?}", "step", "reached", "faults", Fault::ALL)?;
        for (step, (reached, faults)) in &self.0 {
            let each = Fault::ALL.map(|fault| faults.get(&fault).copied().unwrap_or(0));
            writeln!(f, "{step:<44} {reached:>8} {:>6}  {each:?}", each.iter().sum::<u64>())?;
        }
        Ok(())
    }
}

#[derive(Clone, Debug)]
pub struct Aim {
    rng: Rng,
    /// The number of faults that may still be aimed.
    pub budget: u32,
    /// The steps that this run leaves alone, or has already hit.
    disarmed: BTreeSet<String>,
    armed: BTreeSet<String>,
    pub coverage: Coverage,
}

impl Aim {
    /// The probability that a run arms a step. Most runs reach the steps of elections and of
    /// replication links, which would otherwise use up the faults.
    fn armed_share(step: &str) -> f64 {
        let frequent = ["membership", "slots state", "primary", "sync", "Vote", "Auth", "Fail"];
        let is_frequent = frequent.iter().any(|word| step.contains(word));
        if is_frequent || step.ends_with("handshake") || step.ends_with("started") {
            0.08
        } else {
            0.25
        }
    }

    pub fn new(seed: u64) -> Aim {
        let rng = Rng::from_seed(!seed);
        let coverage = Coverage::default();
        Aim { rng, budget: 0, disarmed: BTreeSet::new(), armed: BTreeSet::new(), coverage }
    }

    /// Counts a step. Returns the fault that is aimed at it, if any, and the fault's delay.
    pub fn reach(&mut self, step: &str) -> Option<(Fault, Millis)> {
        self.coverage.count(step);
        if self.budget == 0 || self.disarmed.contains(step) {
            return None;
        }
        if self.armed.insert(step.to_owned()) && !self.rng.chance(Aim::armed_share(step)) {
            self.disarmed.insert(step.to_owned());
            return None;
        }
        if self.rng.chance(0.4) {
            return None; // a later occurrence is hit instead
        }
        self.disarmed.insert(step.to_owned());
        self.budget -= 1;
        let fault = pick(&mut self.rng, &Fault::ALL);
        *self.coverage.0.get_mut(step)?.1.entry(fault).or_default() += 1;
        // Without a delay, the fault comes before any other node learns of the step.
        let delay = up_to(&mut self.rng, Millis(40));
        Some((fault, if self.rng.chance(0.5) { Millis::ZERO } else { delay }))
    }
}

/// The name of an enum's variant.
pub fn variant(value: &impl Debug) -> String {
    struct FirstWord(String);
    impl fmt::Write for FirstWord {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            text.clone_into(&mut self.0);
            Err(fmt::Error) // skips the fields, which may be large
        }
    }
    let mut name = FirstWord(String::new());
    write!(name, "{value:?}").expect_err("the writer stops after the name");
    name.0
}
