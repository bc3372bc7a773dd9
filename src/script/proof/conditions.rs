//! The conditions under which the analysis' knowledge holds, such as "this variable is never given
//! anything but a key".
//!
//! A later statement can violate a condition that an earlier one relies on, so the verdict comes at
//! the end: no required condition may depend on a violated one.

/// A node of the dependency graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition(usize);

impl Condition {
    /// The condition of constants. It is always required, so violating it fails the proof.
    pub const ALWAYS: Condition = Condition(0);
    pub const KEYS_UNCHANGED: Condition = Condition(1);
    pub const ARGV_UNCHANGED: Condition = Condition(2);
}

#[derive(Default)]
struct Node {
    is_violated: bool,
    dependencies: Vec<Condition>,
}

/// The dependency graph of all conditions of a script.
pub struct Conditions {
    nodes: Vec<Node>,
}

impl Conditions {
    pub fn new() -> Conditions {
        Conditions { nodes: vec![Node::default(), Node::default(), Node::default()] }
    }

    /// A new condition that depends on `dependency`.
    pub fn add(&mut self, dependency: Condition) -> Condition {
        let condition = Condition(self.nodes.len());
        self.nodes.push(Node::default());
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
            self.nodes[condition.0].dependencies.push(dependency);
        }
    }

    pub fn require(&mut self, condition: Condition) {
        self.depend(Condition::ALWAYS, condition);
    }

    pub fn violate(&mut self, condition: Condition) {
        self.nodes[condition.0].is_violated = true;
    }

    /// Whether all required conditions hold. Follows each edge at most once.
    pub fn hold(mut self) -> bool {
        let mut pending = vec![Condition::ALWAYS];
        while let Some(condition) = pending.pop() {
            let node = &mut self.nodes[condition.0];
            if node.is_violated {
                return false;
            }
            pending.append(&mut node.dependencies);
        }
        true
    }
}
