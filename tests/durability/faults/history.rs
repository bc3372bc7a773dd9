//! The checker of the gateway clients' requests on one list.
//!
//! A write appends a unique element, and a read returns the last one. So the final list gives every
//! request its position in the only possible linearization.

use std::collections::BTreeMap;

/// What a client learned about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The length of the list after a write.
    Appended(usize),
    /// The last element, as a read saw it.
    Saw(Option<u64>),
    /// An error which promises that the request has not run.
    NotRun,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub connection: u64,
    /// The request's ID: the clients' shared logical clock just before the request was sent. A
    /// write appends this ID to the list.
    pub id: u64,
    /// The logical clock just after the client learned the outcome.
    pub ended: u64,
    pub outcome: Outcome,
}

/// The violations among `requests`. Each connection's requests must be in the order sent.
pub fn check(requests: &[Request], list: &[u64]) -> Vec<String> {
    let mut found = Vec::new();
    let mut positions = BTreeMap::new();
    for (position, id) in (1..).zip(list) {
        if positions.insert(*id, position).is_some() {
            found.push(format!("repeated: {id}"));
        }
    }
    // A read ranks after the write that it saw.
    let mut ranked: Vec<(&Request, (usize, bool))> = Vec::new();
    for request in requests {
        let position = match request.outcome {
            Outcome::Saw(None) => Some(0),
            Outcome::Saw(Some(id)) => positions.get(&id).copied(),
            _ => positions.get(&request.id).copied(),
        };
        let problem = match (request.outcome, position) {
            (Outcome::Appended(_) | Outcome::Saw(_), None) => Some("lost"),
            (Outcome::Appended(length), Some(at)) if length != at => Some("displaced"),
            (Outcome::NotRun, Some(_)) => Some("ran despite its error"),
            _ => None,
        };
        found.extend(problem.map(|problem| format!("{problem}: {request:?} at {position:?}")));
        let is_read = matches!(request.outcome, Outcome::Saw(_));
        ranked.extend(position.map(|position| (request, (position, is_read))));
    }
    let mut latest = BTreeMap::new();
    for (request, rank) in &ranked {
        if latest.insert(request.connection, rank).is_some_and(|earlier| earlier > rank) {
            found.push(format!("out of order: {request:?}"));
        }
        let precedes = |it: &Request| it.outcome != Outcome::Unknown && it.ended < request.id;
        if let Some((earlier, _)) = ranked.iter().find(|it| precedes(it.0) && it.1 > *rank) {
            found.push(format!("stale: {request:?} after {earlier:?}"));
        }
    }
    found
}

#[test]
fn checker_reports_each_kind_of_violation() {
    use Outcome::{Appended, NotRun, Saw, Unknown};
    // Each pair is the `connection` and `ended` of the first request (ID 1). The second request (ID
    // 3) is always on connection 0.
    let pipelined = (0, 4);
    let earlier = (1, 2);
    let concurrent = (1, 4);
    for ((connection, ended), outcomes, list, expected) in [
        (pipelined, [Appended(1), Saw(Some(1))], &[1][..], ""),
        (concurrent, [Appended(1), Saw(None)], &[1], ""),
        (earlier, [Unknown, Appended(1)], &[3, 1], ""),
        (pipelined, [NotRun, Unknown], &[], ""),
        (pipelined, [Appended(1), Appended(2)], &[1], "lost"),
        (concurrent, [Unknown, Saw(Some(1))], &[], "lost"),
        (pipelined, [Unknown, Appended(2)], &[3], "displaced"),
        (pipelined, [Unknown, Unknown], &[1, 1], "repeated"),
        (pipelined, [NotRun, Unknown], &[1], "ran despite its error"),
        (pipelined, [Unknown, Unknown], &[3, 1], "out of order"),
        (pipelined, [Appended(1), Saw(None)], &[1], "out of order"),
        (pipelined, [Saw(Some(3)), Appended(1)], &[3], "out of order"),
        (earlier, [Appended(1), Saw(None)], &[1], "stale"),
        (earlier, [Saw(Some(0)), Saw(None)], &[0], "stale"),
    ] {
        let first = Request { connection, id: 1, ended, outcome: outcomes[0] };
        let second = Request { connection: 0, id: 3, ended: 5, outcome: outcomes[1] };
        let found = check(&[first, second], list);
        let kinds: String = found.iter().filter_map(|it| it.split(':').next()).collect();
        assert_eq!(kinds, expected, "{outcomes:?} {list:?}");
    }
}
