//! The router: sends each request to the node that serves its slot, and follows MOVED and ASK.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::time::Duration;

use super::{Address, Info, Link, Links, Poll, REPLY_LIMIT, ToolError, Topology};
use super::{discovery, ranges, wait_for};
use crate::base::DatabaseSet;
use crate::base::error::with_causes;
use crate::base::{Slot, SlotSet};
use crate::resp::Value;
use crate::resp::client::encode_command;

/// How long requests are retried while none of them succeeds. A failover takes less.
pub const STALL_LIMIT: Duration = Duration::from_secs(60);
/// Attempts without a pause: enough for a chain of redirects or a closed idle connection.
const IMMEDIATE_ATTEMPTS: usize = 4;
/// In [`Router::try_run`], the most redirects that one request follows.
const REDIRECTS_MAX: usize = 7;
const WINDOW_MAX: usize = 512;

/// Commands whose keys are in one slot. If any of them is redirected, all are sent again.
pub struct Request {
    shape: Shape,
    /// The encoded commands. A transaction is one part.
    parts: Vec<Vec<u8>>,
}

/// What the router keeps of a request that it has sent.
#[derive(Clone, Copy)]
struct Shape {
    slot: Slot,
    /// The command's name, for messages.
    name: &'static str,
    parts: usize,
    replies_per_part: usize,
}

impl Request {
    /// The command `name key arguments...`.
    pub fn new(name: &'static str, key: &[u8], arguments: &[&[u8]]) -> Request {
        Request::pipeline(name, key, &[&[&[name.as_bytes(), key], arguments].concat()])
    }

    /// Any commands in the slot of `key`. The reply to several is the array of their replies.
    pub fn pipeline(name: &'static str, key: &[u8], commands: &[&[&[u8]]]) -> Request {
        let shape = Shape { slot: Slot::of(key), name, parts: commands.len(), replies_per_part: 1 };
        Request { shape, parts: commands.iter().map(|command| encode_command(command)).collect() }
    }

    /// Encoded commands between MULTI and EXEC. The reply is that of EXEC.
    pub fn transaction(name: &'static str, slot: Slot, commands: &[Vec<u8>]) -> Request {
        let mut bytes = encode_command(&["MULTI"]);
        commands.iter().for_each(|command| bytes.extend_from_slice(command));
        bytes.extend(encode_command(&["EXEC"]));
        let shape = Shape { slot, name, parts: 1, replies_per_part: commands.len() + 2 };
        Request { shape, parts: vec![bytes] }
    }

    fn into_transaction(self) -> Request {
        match self.shape.replies_per_part {
            1 => Request::transaction(self.shape.name, self.shape.slot, &self.parts),
            _ => self,
        }
    }
}

/// The final reply to a request, or the node's refusal of one of its commands.
pub type Reply = Result<Value, ToolError>;

/// The replication state of a node after it has answered some requests.
pub struct Checkpoint {
    pub node: Address,
    /// The routing slot of one of the requests.
    pub slot: Slot,
    /// The reply to `INFO replication`. It is empty if the node did not send one.
    pub info: Info,
}

/// A request that has no final reply yet.
#[derive(Clone, Copy, Default)]
struct Pending {
    index: usize,
    /// The node that an ASK redirect named.
    asked: Option<usize>,
    redirects: usize,
}

/// The state of one call of [`Router::run`] or [`Router::try_run`].
struct Batch {
    replies: Vec<Option<Reply>>,
    pending: Vec<Pending>,
    /// Whether temporary refusals are retried, and any number of redirects is followed.
    retries: bool,
    /// Why the latest request has to be retried.
    reason: String,
}

impl Batch {
    fn new(count: usize, retries: bool) -> Batch {
        let pending = (0..count).map(|index| Pending { index, ..Pending::default() }).collect();
        Batch {
            replies: (0..count).map(|_| None).collect(),
            pending,
            retries,
            reason: String::new(),
        }
    }
}

/// Connections to a cluster or a server, and the node that serves each slot.
pub struct Router {
    links: Links,
    /// Never empty. The other fields name nodes by their index here.
    addresses: Vec<Address>,
    owners: Vec<usize>,
    /// The databases whose requests go to the owner of [`Slot::HOME`]. ASK covers any others.
    whole: DatabaseSet,
    /// The node that was last asked for the topology.
    topology_source: usize,
    /// The requests per attempt of [`Router::try_run`]. It shrinks when a node closes the
    /// connection, as it does when the replies exceed `client-output-buffer-limit`.
    window: usize,
    disruptions: u64,
    checkpoints: Option<Vec<Checkpoint>>,
    /// The node that sent the latest reply, and the request that it answered.
    answered: (usize, Pending),
}

impl Router {
    /// A router that sends the slots to `entry` until they are [assigned](Router::assign).
    pub fn new(links: Links, entry: &Address) -> Router {
        Router {
            links,
            addresses: vec![entry.clone()],
            owners: vec![0; Slot::COUNT],
            whole: DatabaseSet::EMPTY,
            topology_source: 0,
            window: WINDOW_MAX,
            disruptions: 0,
            checkpoints: None,
            answered: (0, Pending::default()),
        }
    }

    /// # Errors
    /// If some slots have no owner.
    pub fn of_cluster(links: Links, topology: &Topology) -> Result<Router, ToolError> {
        let unassigned = Slot::all().collect::<SlotSet>().without(&topology.assigned_slots());
        let Some(entry) = topology.nodes.first().filter(|_| unassigned.is_empty()) else {
            return Err(ToolError::Unhealthy(format!(
                "slots {} have no owner; run `redpoll cluster fix` first",
                ranges::show_short(&unassigned)
            )));
        };
        let mut router = Router::new(links.with_internal_addresses(), &entry.me.address);
        router.links.name_as_tool();
        topology.all_members().for_each(|member| router.assign(&member.slots, &member.address));
        Ok(router)
    }

    /// The router's connections, for commands without keys and to select a database.
    pub fn links(&mut self) -> &mut Links {
        &mut self.links
    }

    pub fn database(&self) -> u32 {
        self.links.database()
    }

    pub fn assign(&mut self, slots: &SlotSet, address: &Address) {
        let node = self.node_at(address);
        slots.iter().for_each(|slot| self.owners[slot.index()] = node);
    }

    pub fn set_whole(&mut self, whole: DatabaseSet) {
        self.whole = whole;
    }

    /// The slot whose owner has the keys of `slot` in a database.
    pub fn routing_slot(&self, database: u32, slot: Slot) -> Slot {
        u8::try_from(database).map_or(slot, |database| self.whole.routing_slot(database, slot))
    }

    /// The addresses of the nodes that own slots.
    pub fn primaries(&self) -> Vec<Address> {
        let mut owners = self.owners.clone();
        owners.sort_unstable();
        owners.dedup();
        owners.into_iter().map(|node| self.addresses[node].clone()).collect()
    }

    /// Counts the retries of [`Router::run`] other than ASK. After one, a command may have run
    /// twice, or a failover may have lost an acknowledged write.
    pub fn disruptions(&self) -> u64 {
        self.disruptions
    }

    /// While this is on, each attempt adds a checkpoint for each node that gives a final reply.
    pub fn record_checkpoints(&mut self, is_on: bool) {
        self.checkpoints = is_on.then(Vec::new);
    }

    /// The checkpoints since the last call, oldest first.
    pub fn take_checkpoints(&mut self) -> Vec<Checkpoint> {
        self.checkpoints.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// [`Router::run`] for one request.
    ///
    /// # Errors
    /// Also if the node refuses the request.
    pub fn call(&mut self, request: impl Fn() -> Request) -> Reply {
        self.run(&[()], |()| request())?.pop().expect("one reply for each request")
    }

    /// Compare-and-set with WATCH: runs `request` as a transaction, provided that `key` has the
    /// DUMP payload and the PEXPIRETIME of `expected`. Returns the reply to EXEC, or `None` if the
    /// key differs. If the user may not run WATCH, the request runs without a comparison.
    ///
    /// # Errors
    /// As [`Router::call`].
    pub fn call_if_unchanged(
        &mut self,
        key: &[u8],
        expected: &[Value; 2],
        request: impl Fn() -> Request,
    ) -> Result<Option<Value>, ToolError> {
        let transaction = || request().into_transaction();
        let read = || {
            Request::pipeline(
                "WATCH",
                key,
                &[&[b"WATCH", key], &[b"DUMP", key], &[b"PEXPIRETIME", key]],
            )
        };
        let is_retried = |error: &ToolError| {
            error.is_temporary() || error.is_reply("MOVED ") || error.is_reply("ASK ")
        };
        wait_for("the cluster to accept commands", STALL_LIMIT, || {
            let result = match self.call(read) {
                Ok(found) if found.items().is_some_and(|items| items.ends_with(expected)) => {
                    self.continue_on_link(&transaction())
                }
                Ok(_) => Ok(None),
                Err(error) if error.is_forbidden() => self.call(transaction).map(Some),
                Err(error) => Err(error),
            };
            // A WATCH that is left on a connection could abort a later transaction.
            self.links.forget();
            match result {
                Err(error) if is_retried(&error) => {
                    self.disruptions += 1;
                    Ok(Poll::Pending { progress: 0, reason: with_causes(&error) })
                }
                result => result.map(Poll::Done),
            }
        })
    }

    /// Sends a transaction once, on the connection that brought the latest reply. Returns `None` if
    /// that connection is gone, or its WATCH has aborted the transaction.
    fn continue_on_link(&mut self, request: &Request) -> Result<Option<Value>, ToolError> {
        let (node, pending) = self.answered;
        let (mut link, true) = self.links.take(&self.addresses[node])? else { return Ok(None) };
        if pending.asked.is_some() {
            link.send(&encode_command(&["ASKING"]))?;
        }
        request.parts.iter().try_for_each(|part| link.send(part))?;
        let reply = read_reply(&mut link, request.shape, pending)?;
        if let Some(text) = reply.error() {
            return Err(link.refusal(&[request.shape.name], text));
        }
        Ok(matches!(reply, Value::Array(_)).then_some(reply))
    }

    /// Runs one request for each item, in no particular order, and returns the replies in the
    /// order of the items. Retries through a failover, and calls `request` again for each retry.
    ///
    /// # Errors
    /// If no request succeeds for [`STALL_LIMIT`], or a node refuses the login.
    pub fn run<T>(
        &mut self,
        items: &[T],
        request: impl Fn(&T) -> Request,
    ) -> Result<Vec<Reply>, ToolError> {
        let mut batch = Batch::new(items.len(), true);
        wait_for("the cluster to accept commands", STALL_LIMIT, || {
            for _ in 0..IMMEDIATE_ATTEMPTS {
                for (error, _) in self.attempt(&mut batch, |index| request(&items[index])) {
                    if !error.is_temporary() {
                        return Err(error);
                    }
                    self.disruptions += 1;
                    batch.reason = with_causes(&error);
                }
                if batch.pending.is_empty() {
                    return Ok(Poll::Done(()));
                }
            }
            self.refresh_topology();
            Ok(Poll::Pending { progress: batch.pending.len() as u64, reason: batch.reason.clone() })
        })?;
        Ok(batch.replies.into_iter().flatten().collect())
    }

    /// As [`Router::run`], for a caller that must see each failover: only a redirect or a closed
    /// connection makes the router send a request again.
    ///
    /// # Errors
    /// If a node does not answer. Any of the requests may have run then.
    pub fn try_run(&mut self, requests: &[Request]) -> Result<Vec<Reply>, ToolError> {
        let mut batch = Batch::new(requests.len(), false);
        while !batch.pending.is_empty() {
            let count = self.window.min(batch.pending.len());
            let later = batch.pending.split_off(count);
            let failures = self.attempt(&mut batch, |index| &requests[index]);
            batch.pending.extend(later);
            if failures.is_empty() && count == self.window {
                self.window = (count + 1).min(WINDOW_MAX);
            }
            for (error, was_open) in failures {
                match error.is_closed() {
                    true if was_open => {} // as after an idle timeout
                    true if count > 1 => self.window = count / 2,
                    _ => return Err(error),
                }
            }
        }
        Ok(batch.replies.into_iter().flatten().collect())
    }

    /// Sends every pending request once. All nodes get their requests before any reply is read.
    /// Returns the errors of the connections, each with whether its connection was already open.
    fn attempt<R: Borrow<Request>>(
        &mut self,
        batch: &mut Batch,
        request: impl Fn(usize) -> R,
    ) -> Vec<(ToolError, bool)> {
        let mut pipelines: BTreeMap<usize, (Vec<u8>, Vec<_>)> = BTreeMap::new();
        for mut pending in std::mem::take(&mut batch.pending) {
            let request = request(pending.index);
            let Request { shape, parts } = request.borrow();
            let routing_slot = self.routing_slot(self.database(), shape.slot);
            if routing_slot != shape.slot && pending.redirects == 0 {
                pending.asked = Some(self.owners[routing_slot.index()]);
            }
            let node = pending.asked.unwrap_or(self.owners[shape.slot.index()]);
            let (bytes, requests) = pipelines.entry(node).or_default();
            for part in parts {
                bytes.extend(pending.asked.iter().flat_map(|_| encode_command(&["ASKING"])));
                bytes.extend_from_slice(part);
            }
            requests.push((pending, *shape));
        }
        let mut sent = Vec::new();
        let mut failures = Vec::new();
        for (node, (mut bytes, requests)) in pipelines {
            if self.checkpoints.is_some() {
                bytes.extend(encode_command(&["INFO", "replication"]));
            }
            let link = self.links.take(&self.addresses[node]);
            let was_open = matches!(link, Ok((_, true)));
            let link = link.and_then(|(mut link, _)| {
                link.limit_waits(REPLY_LIMIT).and_then(|()| link.send(&bytes)).map(|()| link)
            });
            sent.push((node, link, was_open, requests));
        }
        for (node, mut link, was_open, requests) in sent {
            let mut answered_slot = None;
            for (pending, shape) in requests {
                match link.as_mut().ok().map(|link| read_reply(link, shape, pending)) {
                    Some(Ok(reply)) => {
                        self.answered = (node, pending);
                        batch.replies[pending.index] =
                            self.handle(node, shape, reply, pending, batch);
                        if batch.replies[pending.index].is_some() {
                            answered_slot = Some(self.routing_slot(self.database(), shape.slot));
                        }
                        continue;
                    }
                    Some(Err(error)) => link = Err(error),
                    None => {}
                }
                batch.pending.push(Pending { asked: None, ..pending });
            }
            if let Some(checkpoints) = &mut self.checkpoints {
                let read = link.and_then(|mut link| Ok((link.read()?, link)));
                let node = self.addresses[node].clone();
                let info = Info::of(read.iter().map(|it| &it.0));
                checkpoints.extend(answered_slot.map(|slot| Checkpoint { node, slot, info }));
                link = read.map(|(_, link)| link);
            }
            match link {
                Ok(link) => _ = self.links.put(link),
                Err(error) => failures.push((error, was_open)),
            }
        }
        failures
    }

    /// Returns the final reply, or queues the request for another attempt.
    fn handle(
        &mut self,
        node: usize,
        shape: Shape,
        reply: Value,
        Pending { index, redirects, .. }: Pending,
        batch: &mut Batch,
    ) -> Option<Reply> {
        let Some(text) = reply.error() else { return Some(Ok(reply)) };
        let answer = String::from_utf8_lossy(text).into_owned();
        let redirect = parse_redirect(&answer, &self.addresses[node]);
        let node = self.addresses[node].clone();
        let command = shape.name.to_owned();
        let refusal = ToolError::Refused { node, command, answer };
        let mut asked = None;
        match redirect.filter(|_| batch.retries || redirects < REDIRECTS_MAX) {
            Some(Redirect::Ask(address)) => asked = Some(self.node_at(&address)),
            Some(Redirect::Moved(address)) => {
                self.owners[shape.slot.index()] = self.node_at(&address)
            }
            None if batch.retries && refusal.is_temporary() => {}
            None => return Some(Err(refusal)),
        }
        self.disruptions += u64::from(asked.is_none());
        batch.reason = refusal.to_string();
        batch.pending.push(Pending { index, asked, redirects: redirects + 1 });
        None
    }

    /// Adopts the view of the next node in turn. If that view is stale, redirects correct it.
    fn refresh_topology(&mut self) {
        self.topology_source = (self.topology_source + 1) % self.addresses.len();
        let source = &self.addresses[self.topology_source];
        let Ok(view) = discovery::ask_at(source, self.links.login()) else { return };
        for member in view.others.iter().chain([&view.me]) {
            self.assign(&member.slots, &member.address);
        }
    }

    fn node_at(&mut self, address: &Address) -> usize {
        self.addresses.iter().position(|known| known == address).unwrap_or_else(|| {
            self.addresses.push(address.clone());
            self.addresses.len() - 1
        })
    }
}

/// Reads the replies to one request. Returns the first error among them, if there is one.
fn read_reply(link: &mut Link, shape: Shape, pending: Pending) -> Result<Value, ToolError> {
    let mut replies = Vec::with_capacity(shape.parts);
    for _ in 0..shape.parts {
        if pending.asked.is_some() {
            link.read()?;
        }
        replies.push(link.read_last(shape.replies_per_part)?);
    }
    Ok(match replies.iter().position(|reply| shape.parts == 1 || reply.error().is_some()) {
        Some(index) => replies.swap_remove(index),
        None => Value::Array(replies),
    })
}

#[derive(Debug, PartialEq)]
enum Redirect {
    Ask(Address),
    Moved(Address),
}

/// Parses `MOVED slot host:port` or `ASK slot host:port`. An unknown host is that of the sender.
fn parse_redirect(answer: &str, sender: &Address) -> Option<Redirect> {
    let mut tokens = answer.split(' ');
    let redirect = match tokens.next()? {
        "ASK" => Redirect::Ask,
        "MOVED" => Redirect::Moved,
        _ => return None,
    };
    let (host, port) = tokens.nth(1)?.rsplit_once(':')?;
    let host = if matches!(host, "" | "?") { &sender.host } else { host.trim_matches(['[', ']']) };
    Some(redirect(Address::new(host, port.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_without_a_host_names_the_host_of_the_sender() {
        let parse = |answer| parse_redirect(answer, &Address::new("sender", 1));
        assert_eq!(parse("MOVED 7 :7001"), Some(Redirect::Moved(Address::new("sender", 7001))));
        assert_eq!(parse("ASK 7 ?:7001"), Some(Redirect::Ask(Address::new("sender", 7001))));
        assert_eq!(parse("ASK 7 ::1:7001"), Some(Redirect::Ask(Address::new("::1", 7001))));
        assert_eq!(
            [parse("MOVED 7"), parse("MOVED 7 a:b"), parse("ERR 7 a:1")],
            [None, None, None]
        );
    }
}
