//! The checkers of requests that run in steps, and the values that the model nodes store for them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;

use super::checker::{Operation, Outcome};
use super::client::parse_key;
use crate::commands::gateway::rename::SMALL_VALUE;
use crate::gateway::merge::may_have_run;
use crate::resp::Value;

/// A deleting script that needs each reply. Its result differs from the reply of each step, and it
/// sometimes pauses.
pub const SCRIPT: &str = "for at, key in ipairs(KEYS) do
    local _ = redis.call('DEL', key)
    if at == 2 and #key % 8 == 0 then for _ = 1, 1e5 do end end
end
return KEYS[1]";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Script,
    Rename,
    RenameOfMissingKey,
}

/// A request that runs in steps. Each step has one key, and is that key's operation.
#[derive(Clone, Debug)]
pub struct Stepwise {
    pub kind: Kind,
    pub steps: Vec<Operation>,
    pub keys: Vec<String>,
}

impl Stepwise {
    /// The unique value that the key with this index has before the request.
    fn initial(&self, index: usize) -> Stored {
        let value = parse_key(self.keys[index].as_bytes()).1.text().expect("a string").to_vec();
        let number = self.steps[index].number as i64;
        Stored { value, expiry: if number % 2 == 0 { number } else { -1 } }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub value: Vec<u8>,
    /// Its Unix time of expiry, or -1.
    pub expiry: i64,
}

impl Stored {
    /// The size that its node reports. Values of a few kilobytes stand for large ones.
    pub fn size(&self) -> usize {
        if self.value.len() > 1000 { SMALL_VALUE + 1 } else { self.value.len() }
    }
}

/// Whether the shard of a RENAME's destination can take a value of this size.
pub fn has_room(destination: Operation, size: usize) -> bool {
    match destination.number % 8 {
        0 => false,
        1 | 2 => size <= SMALL_VALUE,
        _ => true,
    }
}

/// The counts that show which cases of steps the runs have covered.
#[derive(Clone, Copy, Debug, Default)]
pub struct StepTally {
    pub successes: usize,
    pub partial_failures: usize,
    pub restores_after_stop: usize,
    pub killed_scripts: usize,
    pub refused_renames: usize,
    pub raced_entries: usize,
}

impl AddAssign for StepTally {
    fn add_assign(&mut self, other: StepTally) {
        self.successes += other.successes;
        self.partial_failures += other.partial_failures;
        self.restores_after_stop += other.restores_after_stop;
        self.killed_scripts += other.killed_scripts;
        self.refused_renames += other.refused_renames;
        self.raced_entries += other.raced_entries;
    }
}

#[derive(Debug, Default)]
pub struct StepChecker {
    pub tally: StepTally,
    /// The policy evicts only keys with a TTL.
    pub is_volatile: bool,
    /// The clients whose routers must stop, as before their node exits.
    pub stopped: BTreeSet<usize>,
    /// The values of the cluster, each under the operation that its key names.
    values: BTreeMap<Operation, Stored>,
    /// The steps of the requests without a reply, by client and by the number of the first step.
    unanswered: BTreeMap<(usize, usize), Vec<Operation>>,
}

impl StepChecker {
    /// Records a request, and stores the values that it expects.
    pub fn on_request(&mut self, request: &Stepwise) {
        let first = request.steps[0];
        self.unanswered.insert((first.client, first.number), request.steps.clone());
        for (index, &step) in request.steps.iter().enumerate() {
            if index > 0 || request.kind != Kind::RenameOfMissingKey {
                self.values.insert(step, request.initial(index));
            }
        }
    }

    pub fn stored(&self, key: Operation) -> Option<Stored> {
        self.values.get(&key).cloned()
    }

    pub fn delete(&mut self, key: Operation) {
        self.values.remove(&key);
    }

    pub fn restore(&mut self, key: Operation, stored: Stored) {
        let other = self.values.iter().find(|it| it.1.value == stored.value);
        assert!(other.is_none(), "the value of {key:?} is under two keys");
        self.values.insert(key, stored);
        self.tally.restores_after_stop += usize::from(self.stopped.contains(&key.client));
    }

    pub fn is_protected(&self, stored: &Stored) -> bool {
        self.is_volatile && stored.expiry < 0
    }

    /// Whether a reply refuses a RENAME for a reason that the model gives it.
    pub fn is_refusal(&self, request: &Stepwise, reply: &Value) -> bool {
        let value = request.initial(0);
        match reply.error().unwrap_or_default() {
            [b'O', b'O', b'M', ..] => !has_room(request.steps[1], value.size()),
            error => error.starts_with(b"CROSSSLOT") && self.is_protected(&value),
        }
    }

    pub fn is_last(&self, step: Operation) -> bool {
        self.unanswered.values().any(|steps| steps.last() == Some(&step))
    }

    /// Checks that an operation without a reply may run now. `effects` are the writes that have
    /// run.
    pub fn check_order(&self, operation: Operation, effects: &BTreeSet<Operation>) {
        let client = operation.client;
        for steps in self.unanswered.range((client, 0)..(client + 1, 0)).map(|it| it.1) {
            match steps.iter().position(|step| *step == operation) {
                Some(at) => {
                    let is_next = at == 0 || effects.contains(&steps[at - 1]);
                    assert!(is_next, "{operation:?} has overtaken the previous step");
                }
                None if operation < steps[0] => {
                    assert!(!effects.contains(&steps[0]), "{steps:?} has overtaken {operation:?}");
                }
                None => panic!("{operation:?} has overtaken {steps:?}"),
            }
        }
    }

    /// Checks the form of a request's reply, and the place of a renamed value. Returns the reply
    /// that the request must get unless it fails.
    pub fn on_reply(&mut self, request: &Stepwise, reply: &Value) -> Outcome {
        let Stepwise { kind, steps, keys } = request;
        self.unanswered.remove(&(steps[0].client, steps[0].number));
        let is_of_step = matches!(reply, Value::Int(_) | Value::Array(_));
        assert!(!is_of_step, "{steps:?} has got the reply of a step");
        let error = reply.error().map(|error| [b"-", error].concat());
        let holder = match &error {
            None => Some(steps[1]),
            Some(error) => (!may_have_run(error)).then_some(steps[0]),
        };
        if let Some(holder) = holder.filter(|_| *kind == Kind::Rename) {
            let is_there = self.stored(holder) == Some(request.initial(0));
            assert!(is_there, "the value of {steps:?} is missing after {reply:?}");
        }
        if *kind == Kind::Rename && holder != Some(steps[0]) {
            let is_full = error.as_ref().is_some_and(|it| it.ends_with(b"OOM full"));
            assert!(!is_full, "{steps:?} has lost its value without a failure");
            let has_moved = error.is_none() && self.is_protected(&request.initial(0));
            assert!(!has_moved, "{steps:?} has risked a protected value");
        }
        self.tally.successes += usize::from(error.is_none());
        self.tally.partial_failures += usize::from(holder.is_none());
        let reply = match kind {
            Kind::Script => Value::bulk(keys[0].as_bytes()),
            Kind::Rename => Value::ok(),
            Kind::RenameOfMissingKey => Value::Error("ERR no such key".into()),
        };
        Outcome { reply, operations: steps.clone(), is_write: true }
    }
}
