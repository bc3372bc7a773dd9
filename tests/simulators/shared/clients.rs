//! Simulated clients. They read, write and delete a few keys, and retry what is not acknowledged.

use std::collections::BTreeMap;

use protocols::base::{Millis, Rng};
use protocols::shard::{ReadIndex, Tenure};

use super::Deployment;
use super::history::{History, Key, Operation, Ticket, Value};
use super::log::Entry;
use super::store::Store;

/// `min-replicas-ack-timeout`.
const ACK_TIMEOUT: Millis = Millis(500);
/// The most requests that wait for a retry. Further clients give up.
const RETRIES_MAX: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Command {
    Get,
    /// Like SADD, it changes nothing if it is repeated.
    Set(Value),
    SetIfAbsent(Value),
    Delete,
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub key: Key,
    command: Command,
}

/// A reply that waits until its log offset is durable.
#[derive(Clone, Debug)]
struct Deferred {
    request: Request,
    ticket: Ticket,
    node: usize,
    /// [`Store::restarts`] when the request ran.
    restarts: u64,
    tenure: Tenure,
    is_linearizable: bool,
    offset: u64,
    since: Millis,
}

#[derive(Clone, Debug)]
pub struct Clients {
    pub history: History,
    keys: Key,
    /// The probability of a request in each poll.
    pub rate: f64,
    /// Whether servers confirm replies that changed nothing. Only a checker's test turns this off.
    pub confirms: bool,
    deferred: Vec<Deferred>,
    retries: Vec<Request>,
    values: Value,
    /// For each key, when its latest acknowledged operation ran.
    served_at: BTreeMap<Key, Millis>,
}

impl Clients {
    pub fn new(keys: Key) -> Clients {
        Clients {
            history: History::default(),
            keys,
            rate: 0.5,
            confirms: true,
            deferred: Vec::new(),
            retries: Vec::new(),
            values: 0,
            served_at: BTreeMap::new(),
        }
    }

    /// The request that a client sends in this poll, if any.
    pub fn next_request(&mut self, rng: &mut Rng) -> Option<Request> {
        rng.chance(self.rate).then_some(())?;
        if !self.retries.is_empty() && rng.chance(0.5) {
            return Some(self.retries.remove(0));
        }
        self.values += 1;
        let command = match rng.index(8) {
            0..3 => Command::Get,
            3..6 => Command::Set(self.values),
            6 => Command::SetIfAbsent(self.values),
            _ => Command::Delete,
        };
        Some(Request { key: rng.below(self.keys.into()) as Key, command })
    }

    /// Runs a request on a primary. See [`Operation::is_guaranteed`] for the last argument.
    pub fn run(
        &mut self,
        now: Millis,
        (node, store): (usize, &mut Store),
        request: Request,
        is_guaranteed: bool,
    ) {
        let Request { key, command } = request;
        let found = store.data.keys.get(&key).copied();
        let left = match command {
            Command::Get => found,
            Command::Set(value) => Some(value),
            Command::SetIfAbsent(value) => found.or(Some(value)),
            Command::Delete => None,
        };
        let offset = match left == found {
            false => store.data.push(Entry::Write(key, left)),
            true if self.confirms => {
                let barrier = ReadIndex::barrier(store.end());
                store.data.push(Entry::Ping);
                barrier
            }
            true => 0,
        };
        let ticket = self.history.begin(Operation {
            key,
            node,
            found,
            left,
            is_guaranteed,
            record: store.data.last_record().filter(|_| offset > 0),
            ran_on_incomplete_log: self.history.is_missing_from(key, &store.data),
        });
        let tenure = store.read_index.tenure();
        // `linearizable-reads` is on whenever `min-replicas-to-ack` is.
        let is_linearizable = self.confirms && store.wanted > 0 && matches!(command, Command::Get);
        self.deferred.push(Deferred {
            request,
            ticket,
            node,
            restarts: store.restarts,
            tenure,
            is_linearizable,
            offset,
            since: now,
        });
    }

    /// Sends the replies that are due, and checks them.
    pub fn reply(&mut self, world: &mut impl Deployment) -> Result<(), String> {
        let now = world.now();
        for reply in std::mem::take(&mut self.deferred) {
            let Deferred { request, ticket, node, tenure, offset, since, .. } = reply;
            let is_connected = world.is_up(node)
                && world.store(node).restarts == reply.restarts
                && !world.store(node).read_index.has_failed(Some(tenure), reply.is_linearizable);
            let is_acknowledged =
                is_connected && world.is_awake(node) && world.store(node).is_durable(offset);
            if is_acknowledged {
                self.served_at.insert(request.key, since);
            } else if is_connected && now.since(since) < ACK_TIMEOUT {
                self.deferred.push(reply);
                continue;
            } else if self.retries.len() < RETRIES_MAX {
                self.retries.push(request);
            }
            self.history.end(ticket, is_acknowledged)?;
        }
        Ok(())
    }

    /// The keys for which no operation that ran after `since` has been acknowledged.
    pub fn unserved(&self, since: Millis) -> Vec<Key> {
        (0..self.keys).filter(|key| self.served_at.get(key).is_none_or(|at| *at <= since)).collect()
    }
}
