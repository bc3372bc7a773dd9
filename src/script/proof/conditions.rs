//! The conditions under which the analysis' knowledge holds, such as "this variable is never given
//! anything but a key".
//!
//! A later statement can violate a condition that an earlier one relies on, so the verdict comes at
//! the end: a condition holds unless it is violated, or depends on a violated one.

/// A node of the dependency graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition(usize);

impl Condition {
    /// The condition of constants.
    pub const ALWAYS: Condition = Condition(0);
    pub const KEYS_UNCHANGED: Condition = Condition(1);
    pub const ARGV_UNCHANGED: Condition = Condition(2);
    /// The table `redis` has not escaped.
    pub const TABLE_FOLLOWED: Condition = Condition(3);
    /// Neither `redis.call` nor `redis.pcall` has escaped.
    pub const FUNCTIONS_FOLLOWED: Condition = Condition(4);
    /// No other table's field with one of these names has escaped.
    pub const FIELDS_FOLLOWED: Condition = Condition(5);
    /// The script uses no global that catches errors.
    pub const ERRORS_UNCAUGHT: Condition = Condition(6);
    const PREDEFINED: usize = 7;
}

/// The dependency graph of all conditions of a script.
pub struct Conditions {
    /// For each condition, those that depend on it.
    dependents: Vec<Vec<Condition>>,
    violated: Vec<Condition>,
}

/// The verdict on each condition.
pub struct Solution(Vec<bool>);

impl Solution {
    pub fn holds(&self, condition: Condition) -> bool {
        self.0[condition.0]
    }
}

impl Conditions {
    pub fn new() -> Conditions {
        Conditions { dependents: vec![Vec::new(); Condition::PREDEFINED], violated: Vec::new() }
    }

    /// A new condition that depends on `dependency`.
    pub fn add(&mut self, dependency: Condition) -> Condition {
        let condition = Condition(self.dependents.len());
        self.dependents.push(Vec::new());
        self.depend(condition, dependency);
        condition
    }

    /// A condition that holds if both do.
    pub fn both(&mut self, first: Condition, second: Condition) -> Condition {
        if second == Condition::ALWAYS {
            return first;
        }
        let both = self.add(first);
        self.depend(both, second);
        both
    }

    pub fn depend(&mut self, condition: Condition, dependency: Condition) {
        if dependency != Condition::ALWAYS {
            self.dependents[dependency.0].push(condition);
        }
    }

    pub fn violate(&mut self, condition: Condition) {
        assert_ne!(condition, Condition::ALWAYS, "no script can change a constant");
        self.violated.push(condition);
    }

    /// Follows each edge at most once.
    pub fn solve(mut self) -> Solution {
        let mut holds = vec![true; self.dependents.len()];
        while let Some(condition) = self.violated.pop() {
            holds[condition.0] = false;
            self.violated.append(&mut self.dependents[condition.0]);
        }
        Solution(holds)
    }
}
