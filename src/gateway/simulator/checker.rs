//! The checkers of what the nodes run, and of the replies that clients get.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::cluster::TAGS;
use super::flushes::Flushes;
use super::placement::Holds;
use super::steps::{StepChecker, Stepwise};
use super::sweeps::Sweeps;
use crate::gateway::merge::{NO_EFFECT, may_have_run};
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
    /// The EXEC after the WATCH with this operation.
    Watched(Operation, Vec<Outcome>),
    /// A WAIT for the client's operations before this one.
    Wait(Operation),
    /// The reply to CLIENT TRACKING.
    Tracking,
    /// The confirmation of a subscription to this channel or shard channel.
    Confirmation(&'static str),
    Steps(Stepwise),
    /// The flush with this number.
    Flush(usize),
    /// A client's command for all slots.
    Sweep(usize, &'static str),
    /// A request whose reply is suppressed.
    Suppressed(Outcome),
    Text,
}

#[derive(Debug, Default)]
pub struct Checker {
    /// The codes of the errors that this run may cause.
    pub allowed_errors: Vec<&'static str>,
    pub errors: usize,
    pub steps: StepChecker,
    pub flushes: Flushes,
    pub holds: Holds,
    pub sweeps: Sweeps,
    /// The operations whose replies are suppressed.
    pub suppressed: BTreeSet<Operation>,
    /// The number of other clients' writes to each tag.
    pub versions: [u64; TAGS.len()],
    /// The AUTH requests, each as its client and its position among that client's operations. The
    /// position is also the ID of the user.
    pub logins: BTreeSet<(usize, usize)>,
    /// The writes that no WAIT has covered.
    pub unreplicated: BTreeSet<Operation>,
    /// The operations that have run, each with the version of its tag at its latest run.
    pub ran: BTreeMap<Operation, u64>,
    /// The number of messages that each channel has had.
    pub published: u64,
    /// The number of times that each tag has moved to another node.
    pub moves: [u64; TAGS.len()],
    /// A PUBLISH may get the reply 0 without having run.
    pub contains_outages: bool,
    /// The libraries also send a pipeline again after a NOACK that reports no effect.
    pub resends_without_effect: bool,
    /// The operations of each client's pipelines that have reached the router in one piece.
    pub pipelines: Vec<(usize, RangeInclusive<usize>)>,
    /// Those of the pipelines that have got LOADING, so that a library would send them again.
    resent: Vec<(usize, RangeInclusive<usize>)>,
    /// The writes and messages that have run.
    effects: BTreeSet<Operation>,
    /// The operations that have their replies, each with the moves of its tag until then.
    answered: BTreeMap<Operation, u64>,
    /// The operations whose clients were told that they have not run.
    disowned: BTreeSet<Operation>,
    /// The latest operation of each client, by tag.
    latest: BTreeMap<(usize, Option<usize>), usize>,
    /// The latest WAIT of each client that has its reply.
    waits: BTreeMap<usize, usize>,
}

impl Checker {
    /// Records a read whose reply can still reach its router. It may have run before.
    pub fn on_read(&mut self, operation: Operation) {
        if self.answered.contains_key(&operation) {
            return;
        }
        let Operation { client, number, tag } = operation;
        let later = Operation { client, number, tag: None }..Operation {
            client: client + 1,
            number: 0,
            tag: None,
        };
        let sees_later = self.effects.range(later).any(|it| it.tag == tag);
        assert!(!sees_later, "{operation:?} has seen a later write");
        self.record(operation);
    }

    /// Records a write or a message. One that runs after its reply is *late*.
    pub fn on_run(&mut self, operation: Operation) {
        // A write that has got NOACK may run late, whatever its client has done since.
        if !self.answered.contains_key(&operation) {
            self.holds.on_run(operation, &self.effects);
        }
        assert!(self.effects.insert(operation), "{operation:?} has run twice");
        assert!(!self.disowned.contains(&operation), "{operation:?} has run despite its error");
        let Operation { client, number, tag } = operation;
        let is_resent = self.resent.iter().any(|it| it.0 == client && it.1.contains(&number));
        assert!(!is_resent, "{operation:?} would be repeated after LOADING");
        let is_late = self.answered.contains_key(&operation);
        for (&(_, other), &latest) in self.latest.range((client, None)..(client + 1, None)) {
            let is_ordered = if other.is_none() || tag.is_none() { !is_late } else { other == tag };
            assert!(!is_ordered || latest < number, "{operation:?} has run out of order");
        }
        self.record(operation);
        if tag.is_some() && self.waits.get(&client).is_none_or(|&wait| wait < number) {
            self.unreplicated.insert(operation);
        }
    }

    fn record(&mut self, operation: Operation) {
        if !self.answered.contains_key(&operation) {
            self.steps.check_order(operation, &self.effects);
        }
        self.ran.insert(operation, operation.tag.map_or(0, |tag| self.versions[tag]));
        let latest = self.latest.entry((operation.client, operation.tag)).or_default();
        *latest = operation.number.max(*latest);
    }

    /// Whether an operation is late, and its tag has moved since its reply. A real node runs or
    /// refuses a waiting request before it can lose a slot and get it back.
    pub fn has_expired(&self, operation: Operation) -> bool {
        self.answered.get(&operation).is_some_and(|&moves| moves != self.moves_of(operation))
    }

    fn moves_of(&self, operation: Operation) -> u64 {
        operation.tag.map_or(0, |tag| self.moves[tag])
    }

    pub fn check_user(&self, operation: Operation, user: usize) {
        let Operation { client, number, .. } = operation;
        let login = self.logins.range((client, 0)..(client, number)).next_back();
        assert!(login.map_or(0, |it| it.1) == user, "{operation:?} has run as another user");
    }

    pub fn on_reply(&mut self, expected: &Expected, reply: &Value) {
        match (expected, reply) {
            (Expected::One(outcome), _) => self.check(outcome, reply),
            (Expected::Steps(request), _) => {
                let outcome = self.steps.on_reply(request, reply);
                if outcome.reply.error().is_some() && *reply == outcome.reply {
                    self.check_missing_source(&outcome.operations);
                } else if self.steps.is_refusal(request, reply) {
                    self.steps.tally.refused_renames += 1;
                    self.disown(&outcome.operations);
                } else {
                    self.check(&outcome, reply);
                }
            }
            (Expected::Flush(number), _) => {
                self.flushes.on_reply(*number, reply, &self.allowed_errors);
            }
            (Expected::Sweep(..), Value::Error(error)) => {
                let is_allowed = |code: &&str| error.starts_with(code.as_bytes());
                assert!(self.allowed_errors.iter().any(is_allowed), "unexpected error: {reply:?}");
            }
            (Expected::Sweep(client, command), _) => self.sweeps.on_reply(*client, command, reply),
            (Expected::Exec(all), Value::Error(_)) => {
                all.iter().for_each(|it| self.check(it, reply))
            }
            (Expected::Exec(all), Value::Array(replies)) if all.len() == replies.len() => {
                all.iter().zip(replies).for_each(|(outcome, reply)| self.check(outcome, reply));
            }
            (Expected::Watched(_, all), Value::Null | Value::NullArray) => {
                all.iter().for_each(|outcome| self.disown(&outcome.operations));
            }
            (Expected::Watched(watch, all), _) => {
                self.on_reply(&Expected::Exec(all.clone()), reply);
                let versions = self.ran.get(watch).zip(self.ran.get(&all[0].operations[0]));
                assert!(versions.is_none_or(|it| it.0 == it.1), "{watch:?} has missed a write");
            }
            (Expected::Wait(wait), Value::Int(_) | Value::Error(_)) => {
                self.waits.insert(wait.client, wait.number);
                let before = self.unreplicated.len();
                self.unreplicated.retain(|it| it.client != wait.client || it.number > wait.number);
                let is_true = *reply != Value::Int(1) || self.unreplicated.len() == before;
                assert!(is_true, "{wait:?} counts a replica that lacks a write");
            }
            (Expected::Tracking, Value::Simple(_))
            | (Expected::Text, Value::Bulk(_) | Value::Verbatim { .. }) => {}
            _ => panic!("{reply:?} is another request's reply"),
        }
    }

    /// Checks a request without a reply, once a later request has its reply.
    pub fn on_suppressed(&mut self, Outcome { operations, .. }: &Outcome) {
        for &operation in operations {
            self.answered.insert(operation, self.moves_of(operation));
            let may_fail = !self.allowed_errors.is_empty();
            assert!(may_fail || self.ran.contains_key(&operation), "{operation:?} was passed over");
        }
    }

    /// Checks that a client whose gateway has stopped has the reply to each request that has had an
    /// effect.
    pub fn check_stop(&self, client: usize) {
        let own = self.effects.iter().filter(|it| it.client == client);
        let lost =
            own.filter(|it| !(self.answered.contains_key(it) || self.suppressed.contains(it)));
        let lost: Vec<_> = lost.collect();
        assert!(lost.is_empty(), "a stop has lost what {lost:?} has taken");
    }

    fn check(&mut self, outcome: &Outcome, reply: &Value) {
        let Outcome { operations, is_write, .. } = outcome;
        for &operation in operations {
            self.answered.insert(operation, self.moves_of(operation));
        }
        let Some(error) = reply.error().map(String::from_utf8_lossy) else {
            assert!(*reply == outcome.reply, "{operations:?} has got another request's reply");
            let may_be_lost = |it: &Operation| self.contains_outages && it.tag.is_none();
            let has_run = operations.iter().all(|it| self.ran.contains_key(it) || may_be_lost(it));
            return assert!(has_run, "{operations:?} was answered, but has not run");
        };
        let code = error.split(' ').next().unwrap_or_default();
        // A request across slots fails while its database is spread, and if it cannot wait or be
        // repeated.
        let is_refused =
            self.holds.across.contains(&operations[0]) && ["CROSSSLOT", "TRYAGAIN"].contains(&code);
        assert!(is_refused || self.allowed_errors.contains(&code), "unexpected error: {error}");
        assert!(operations.iter().all(|it| it.tag.is_some()), "a message has failed: {error}");
        self.errors += 1;
        if !is_write {
            operations.iter().for_each(|operation| _ = self.ran.remove(operation));
        } else if !may_have_run(format!("-{error}").as_bytes()) {
            self.disown(operations);
        }
        if code == "LOADING" || (self.resends_without_effect && error.starts_with(NO_EFFECT)) {
            self.resend_pipeline(operations[0]);
        }
    }

    /// Checks a RENAME that has found no key: only its first step runs.
    fn check_missing_source(&mut self, steps: &[Operation]) {
        assert!(self.ran.contains_key(&steps[0]), "{steps:?} was answered, but has not run");
        self.disown(&steps[1..]);
    }

    /// Checks that a library could send the pipeline of this operation again.
    fn resend_pipeline(&mut self, Operation { client, number, .. }: Operation) {
        let own = self.pipelines.iter().find(|it| it.0 == client && it.1.contains(&number));
        let Some((_, numbers)) = own else { return };
        let effect =
            self.effects.iter().find(|it| it.client == client && numbers.contains(&it.number));
        assert!(effect.is_none(), "{effect:?} would be repeated after LOADING");
        self.resent.push((client, numbers.clone()));
    }

    fn disown(&mut self, operations: &[Operation]) {
        for operation in operations {
            assert!(!self.ran.contains_key(operation), "{operation:?} has run despite its error");
            self.disowned.insert(*operation);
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
