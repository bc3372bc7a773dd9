//! A cluster client: sends each request to the node that serves its slot, follows MOVED and ASK,
//! and retries through a failover or a closed connection.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::error::with_causes;
use crate::base::{Slot, SlotSet};
use crate::resp::Value;
use crate::resp::client::encode_command;
use crate::tools::cluster::address::Address;
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::link::{Link, Login};
use crate::tools::cluster::topology::Topology;
use crate::tools::cluster::wait::{Poll, wait_for};
use crate::tools::cluster::{REPLY_LIMIT, discovery, ranges};

/// How long requests are retried while none of them succeeds. A failover takes less.
pub(in crate::tools::cluster) const STALL_LIMIT: Duration = Duration::from_secs(60);
/// Attempts without a pause: enough for a chain of redirects or a closed idle connection.
const IMMEDIATE_ATTEMPTS: usize = 4;

/// A command, or a transaction, whose keys are in one slot.
#[derive(Clone)]
pub(super) struct Request {
    slot: Slot,
    /// The command's name, for messages.
    name: &'static str,
    bytes: Vec<u8>,
    replies: usize,
}

impl Request {
    /// The command `name key arguments...`.
    pub(super) fn new(name: &'static str, key: &[u8], arguments: &[&[u8]]) -> Request {
        let command = [&[name.as_bytes(), key], arguments].concat();
        Request::encoded(name, Slot::of(key), encode_command(&command))
    }

    pub(super) fn encoded(name: &'static str, slot: Slot, bytes: Vec<u8>) -> Request {
        Request { slot, name, bytes, replies: 1 }
    }

    /// Encoded commands between MULTI and EXEC. The reply is that of EXEC.
    pub(super) fn transaction(name: &'static str, slot: Slot, commands: &[Vec<u8>]) -> Request {
        let mut bytes = encode_command(&["MULTI"]);
        commands.iter().for_each(|command| bytes.extend_from_slice(command));
        bytes.extend(encode_command(&["EXEC"]));
        Request { slot, name, bytes, replies: commands.len() + 2 }
    }
}

/// The final reply to a request, or the node's refusal.
pub(super) type Reply = Result<Value, ToolError>;

/// The replication state of a node after it has answered some requests.
pub(in crate::tools::cluster) struct Checkpoint {
    /// The slot of one of the requests.
    pub slot: Slot,
    /// The reply to `INFO replication`. It is empty if the node did not send one.
    pub info: String,
}

/// A request that has no final reply yet.
#[derive(Clone, Copy)]
struct Pending {
    index: usize,
    /// The node that an ASK redirect named.
    asked: Option<usize>,
}

/// The requests for one node in one attempt.
#[derive(Default)]
struct Pipeline {
    bytes: Vec<u8>,
    /// The requests, without their bytes.
    requests: Vec<(Pending, Request)>,
}

/// The state of one call of [`Router::run`].
struct Batch {
    replies: Vec<Option<Reply>>,
    pending: Vec<Pending>,
    /// Why the latest request has to be retried.
    reason: String,
}

/// Connections to a cluster, and the node that serves each slot. Nodes are indexes of `addresses`.
pub(super) struct Router {
    login: Login,
    addresses: Vec<Address>,
    links: BTreeMap<usize, Link>,
    owners: Vec<usize>,
    database: u32,
    /// The node that was last asked for the topology.
    topology_source: usize,
    /// Counts retries other than ASK. After one, a command may have run twice, or a failover may
    /// have lost an acknowledged write.
    pub disruptions: u64,
    /// If set, each attempt adds a checkpoint for each node that has given a final reply.
    pub checkpoints: Option<Vec<Checkpoint>>,
}

impl Router {
    /// # Errors
    /// If some slots have no owner.
    pub(super) fn new(login: &Login, topology: &Topology) -> Result<Router, ToolError> {
        let unassigned = Slot::all().collect::<SlotSet>().without(&assigned_slots(topology));
        if !unassigned.is_empty() {
            return Err(ToolError::Unhealthy(format!(
                "slots {} have no owner; run `redpoll cluster fix` first",
                ranges::show_short(&unassigned)
            )));
        }
        let mut router = Router {
            login: login.clone(),
            addresses: topology.nodes.iter().map(|node| node.me.address.clone()).collect(),
            links: BTreeMap::new(),
            owners: vec![0; Slot::COUNT],
            database: 0,
            topology_source: 0,
            disruptions: 0,
            checkpoints: None,
        };
        for member in topology.all_members() {
            router.assign(&member.slots, &member.address);
        }
        Ok(router)
    }

    /// Sends later requests to this database.
    pub(super) fn select(&mut self, database: u32) {
        self.database = database;
        self.links.clear();
    }

    /// The addresses of the nodes that own slots.
    pub(super) fn primaries(&self) -> Vec<Address> {
        let mut owners = self.owners.clone();
        owners.sort_unstable();
        owners.dedup();
        owners.into_iter().map(|node| self.addresses[node].clone()).collect()
    }

    /// [`Router::run`] for one request.
    ///
    /// # Errors
    /// Also if the node refuses the request.
    pub(super) fn call(&mut self, request: impl Fn() -> Request) -> Reply {
        self.run(&[()], |()| request())?.pop().expect("one reply for each request")
    }

    /// Runs one request for each item, in no particular order, and returns the replies in the
    /// order of the items. `request` is called again for each retry.
    ///
    /// # Errors
    /// If no request succeeds for [`STALL_LIMIT`], or a node refuses the login.
    pub(super) fn run<T>(
        &mut self,
        items: &[T],
        request: impl Fn(&T) -> Request,
    ) -> Result<Vec<Reply>, ToolError> {
        let mut batch = Batch {
            replies: items.iter().map(|_| None).collect(),
            pending: (0..items.len()).map(|index| Pending { index, asked: None }).collect(),
            reason: String::new(),
        };
        wait_for("the cluster to accept commands", STALL_LIMIT, || {
            for _ in 0..IMMEDIATE_ATTEMPTS {
                self.attempt(&mut batch, |index| request(&items[index]))?;
                if batch.pending.is_empty() {
                    return Ok(Poll::Done(()));
                }
            }
            self.refresh_topology();
            Ok(Poll::Pending { progress: batch.pending.len() as u64, reason: batch.reason.clone() })
        })?;
        Ok(batch.replies.into_iter().flatten().collect())
    }

    /// Sends every pending request once. All nodes get their requests before any reply is read.
    fn attempt(
        &mut self,
        batch: &mut Batch,
        request: impl Fn(usize) -> Request,
    ) -> Result<(), ToolError> {
        let mut pipelines: BTreeMap<usize, Pipeline> = BTreeMap::new();
        for pending in std::mem::take(&mut batch.pending) {
            let mut request = request(pending.index);
            let node = pending.asked.unwrap_or(self.owners[request.slot.index()]);
            let pipeline = pipelines.entry(node).or_default();
            if pending.asked.is_some() {
                pipeline.bytes.extend(encode_command(&["ASKING"]));
                request.replies += 1;
            }
            pipeline.bytes.extend_from_slice(&std::mem::take(&mut request.bytes));
            pipeline.requests.push((pending, request));
        }
        let mut sent = Vec::new();
        for (node, Pipeline { mut bytes, requests }) in pipelines {
            if self.checkpoints.is_some() {
                bytes.extend(encode_command(&["INFO", "replication"]));
            }
            let link = self.take_link(node).and_then(|mut link| link.send(&bytes).map(|()| link));
            sent.push((node, link, requests));
        }
        for (node, mut link, requests) in sent {
            let mut answered_slot = None;
            for (pending, request) in requests {
                match link.as_mut().ok().map(|link| read_reply(link, request.replies)) {
                    Some(Ok(reply)) => {
                        self.handle(node, &request, reply, pending.index, batch);
                        if batch.replies[pending.index].is_some() {
                            answered_slot = Some(request.slot);
                        }
                        continue;
                    }
                    Some(Err(error)) => link = Err(error),
                    None => {}
                }
                batch.pending.push(Pending { asked: None, ..pending });
            }
            match self.read_checkpoint(link, answered_slot) {
                Ok(link) => drop(self.links.insert(node, link)),
                Err(error) if is_temporary(&error) => {
                    self.disruptions += 1;
                    batch.reason = with_causes(&error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads the reply to the INFO at the end of a pipeline, if checkpoints are recorded.
    fn read_checkpoint(
        &mut self,
        link: Result<Link, ToolError>,
        answered_slot: Option<Slot>,
    ) -> Result<Link, ToolError> {
        let Some(checkpoints) = &mut self.checkpoints else { return link };
        let read = link.and_then(|mut link| Ok((link.read()?, link)));
        let info = read.as_ref().ok().and_then(|(reply, _)| reply.text()).unwrap_or_default();
        let info = String::from_utf8_lossy(info).into_owned();
        checkpoints.extend(answered_slot.map(|slot| Checkpoint { slot, info }));
        read.map(|(_, link)| link)
    }

    /// Records a final reply, or queues the request for another attempt.
    fn handle(
        &mut self,
        node: usize,
        request: &Request,
        reply: Value,
        index: usize,
        batch: &mut Batch,
    ) {
        let Some(text) = reply.error() else {
            batch.replies[index] = Some(Ok(reply));
            return;
        };
        let answer = String::from_utf8_lossy(text).into_owned();
        let redirect = parse_redirect(&answer, &self.addresses[node]);
        let (node, command) = (self.addresses[node].clone(), request.name.to_owned());
        let refusal = ToolError::Refused { node, command, answer };
        let mut asked = None;
        match redirect {
            Some(Redirect::Ask(address)) => asked = Some(self.node_at(&address)),
            Some(Redirect::Moved(address)) => {
                self.owners[request.slot.index()] = self.node_at(&address);
            }
            None if is_temporary(&refusal) => {}
            None => {
                batch.replies[index] = Some(Err(refusal));
                return;
            }
        }
        self.disruptions += u64::from(asked.is_none());
        batch.reason = refusal.to_string();
        batch.pending.push(Pending { index, asked });
    }

    /// Takes a node's connection out of the pool, or opens one. A failed one is not put back.
    fn take_link(&mut self, node: usize) -> Result<Link, ToolError> {
        if let Some(link) = self.links.remove(&node) {
            return Ok(link);
        }
        let mut link = Link::open(&self.addresses[node], &self.login, REPLY_LIMIT)?;
        link.use_internal_addresses()?;
        if self.database != 0 {
            link.ask(&["SELECT", &self.database.to_string()])?;
        }
        Ok(link)
    }

    /// Adopts the view of another node each time. If that view is stale, redirects correct it.
    fn refresh_topology(&mut self) {
        self.topology_source = (self.topology_source + 1) % self.addresses.len();
        let Ok(view) = discovery::ask_at(&self.addresses[self.topology_source], &self.login) else {
            return;
        };
        for member in view.others.iter().chain([&view.me]) {
            self.assign(&member.slots, &member.address);
        }
    }

    fn assign(&mut self, slots: &SlotSet, address: &Address) {
        let node = self.node_at(address);
        slots.iter().for_each(|slot| self.owners[slot.index()] = node);
    }

    fn node_at(&mut self, address: &Address) -> usize {
        self.addresses.iter().position(|known| known == address).unwrap_or_else(|| {
            self.addresses.push(address.clone());
            self.addresses.len() - 1
        })
    }
}

/// The slots that have an owner in the view of at least one node. Nodes are asked one after
/// another, so a slot that is changing its owner may be missing from all claims of the nodes
/// themselves.
pub(in crate::tools::cluster) fn assigned_slots(topology: &Topology) -> SlotSet {
    let mut bytes = [0; SlotSet::BYTES];
    let members = topology.nodes.iter().flat_map(|node| node.others.iter().chain([&node.me]));
    for member in members.filter(|member| !member.slots.is_empty()) {
        bytes.iter_mut().zip(member.slots.as_bytes()).for_each(|(all, own)| *all |= own);
    }
    SlotSet::from_bytes(&bytes)
}

/// Whether the same command may succeed later, on this node or another.
pub(in crate::tools::cluster) fn is_temporary(error: &ToolError) -> bool {
    const CODES: [&str; 8] = [
        "BUSY",
        "CLUSTERDOWN",
        "LOADING",
        "MASTERDOWN",
        "NOMASTERLINK",
        "NOREPLICAS",
        "READONLY",
        "TRYAGAIN",
    ];
    match error {
        ToolError::Unreachable { .. } => true,
        ToolError::Refused { answer, .. } => {
            answer.split(' ').next().is_some_and(|code| CODES.contains(&code))
        }
        _ => false,
    }
}

/// Reads the replies to one request. Returns the first error among them, also from inside the
/// reply to EXEC, or else the last reply.
///
/// # Errors
/// If the connection fails.
pub(in crate::tools::cluster) fn read_reply(
    link: &mut Link,
    count: usize,
) -> Result<Value, ToolError> {
    let mut reply = Value::Null;
    for _ in 0..count {
        let next = link.read()?;
        if reply.error().is_none() {
            reply = next;
        }
    }
    let inner = reply.items().unwrap_or_default().iter().find(|item| item.error().is_some());
    Ok(inner.cloned().unwrap_or(reply))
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
