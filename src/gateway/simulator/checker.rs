//! The checkers of what the nodes run, and of the replies that clients get.

use std::collections::{BTreeMap, BTreeSet};

use crate::resp::Value;

/// One key of a request, or one message. Its name is unique, and the nodes' replies repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Operation {
    pub client: usize,
    /// Its position among the client's operations.
    pub number: usize,
    /// `None` for a message, which must keep its place among all of the client's operations.
    pub tag: Option<usize>,
}

/// The reply that a request, or a command of a transaction, must get unless it fails.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub reply: Value,
    pub operations: Vec<Operation>,
    pub is_write: bool,
}

#[derive(Clone, Debug)]
pub enum Expected {
    One(Outcome),
    Exec(Vec<Outcome>),
    Text,
}

#[derive(Debug, Default)]
pub struct Checker {
    /// The codes of the errors that this run may cause.
    pub allowed_errors: Vec<&'static str>,
    pub errors: usize,
    ran: BTreeSet<Operation>,
    /// The operations whose clients were told that they have not run.
    disowned: BTreeSet<Operation>,
    /// The latest operation of each client, by tag.
    latest: BTreeMap<(usize, Option<usize>), usize>,
}

impl Checker {
    pub fn on_run(&mut self, operation: Operation) {
        assert!(self.ran.insert(operation), "{operation:?} has run twice");
        assert!(!self.disowned.contains(&operation), "{operation:?} has run despite its error");
        let Operation { client, number, tag } = operation;
        let own = self.latest.range((client, None)..(client + 1, None));
        for (&(_, other), &latest) in own {
            let is_ordered = other == tag || other.is_none() || tag.is_none();
            assert!(!is_ordered || latest < number, "{operation:?} has run out of order");
        }
        self.latest.insert((client, tag), number);
    }

    pub fn on_reply(&mut self, expected: &Expected, reply: &Value) {
        match (expected, reply) {
            (Expected::One(outcome), _) => self.check(outcome, reply),
            (Expected::Exec(all), Value::Error(_)) => {
                all.iter().for_each(|it| self.check(it, reply))
            }
            (Expected::Exec(all), Value::Array(replies)) if all.len() == replies.len() => {
                all.iter().zip(replies).for_each(|(outcome, reply)| self.check(outcome, reply));
            }
            (Expected::Text, Value::Bulk(_)) => {}
            _ => panic!("{reply:?} is another request's reply"),
        }
    }

    fn check(&mut self, outcome: &Outcome, reply: &Value) {
        let Outcome { operations, is_write, .. } = outcome;
        let Some(error) = reply.error().map(String::from_utf8_lossy) else {
            assert!(*reply == outcome.reply, "{operations:?} has got another request's reply");
            let has_run = operations.iter().all(|operation| self.ran.contains(operation));
            return assert!(has_run, "{operations:?} was answered, but has not run");
        };
        let code = error.split(' ').next().unwrap_or_default();
        assert!(self.allowed_errors.contains(&code), "unexpected error: {error}");
        self.errors += 1;
        if *is_write && code != "NOACK" {
            for operation in operations {
                assert!(!self.ran.contains(operation), "{operation:?} has run despite its error");
                self.disowned.insert(*operation);
            }
        }
    }
}

mod tests {
    use super::*;

    const FIRST: Operation = Operation { client: 0, number: 1, tag: Some(0) };

    fn write() -> Expected {
        Expected::One(Outcome { reply: Value::ok(), operations: vec![FIRST], is_write: true })
    }

    fn loading() -> Value {
        Value::Error("LOADING now".into())
    }

    fn checker() -> Checker {
        Checker { allowed_errors: vec!["LOADING"], ..Checker::default() }
    }

    #[test]
    #[should_panic(expected = "out of order")]
    fn write_must_not_follow_a_later_message() {
        let mut checker = checker();
        checker.on_run(Operation { number: 2, tag: None, ..FIRST });
        checker.on_run(FIRST);
    }

    #[test]
    #[should_panic(expected = "another request's reply")]
    fn reply_must_be_the_requests_own() {
        checker().on_reply(&write(), &Value::Int(1));
    }

    #[test]
    #[should_panic(expected = "has not run")]
    fn success_needs_a_run() {
        checker().on_reply(&write(), &Value::ok());
    }

    #[test]
    #[should_panic(expected = "despite its error")]
    fn loading_must_not_follow_a_run() {
        let mut checker = checker();
        checker.on_run(FIRST);
        checker.on_reply(&write(), &loading());
    }

    #[test]
    #[should_panic(expected = "despite its error")]
    fn run_must_not_follow_loading() {
        let mut checker = checker();
        checker.on_reply(&write(), &loading());
        checker.on_run(FIRST);
    }

    #[test]
    #[should_panic(expected = "unexpected error")]
    fn planned_changes_must_cause_no_error() {
        Checker::default().on_reply(&write(), &loading());
    }
}
