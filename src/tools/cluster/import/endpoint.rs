//! One side of an import, a server or a cluster: connections, and commands routed by key.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use super::topology::{Changes, Info, NodeReading, Primary, Topology};
use crate::base::{Millis, Slot};
use crate::engine::unix_millis;
use crate::resp::Value;
use crate::resp::client::encode_command;
use crate::tools::cluster::REPLY_LIMIT;
use crate::tools::cluster::address::Address;
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::link::{Link, Login};

/// The most requests in one pipeline, and the COUNT of SCAN.
pub(super) const BATCH_KEYS: usize = 512;
/// The time limit for commands that do not carry values.
const CONTROL_LIMIT: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 8;
/// A smaller difference between two clocks cannot be told from network delay, and is ignored.
const CLOCK_TOLERANCE_MILLIS: u64 = 1000;

/// Commands on one key. If any of them is redirected, all are sent again.
pub(super) struct Request {
    slot: Slot,
    name: &'static str,
    encoded: Vec<Vec<u8>>,
}

impl Request {
    /// `name` stands for the commands in error messages.
    pub(super) fn new(name: &'static str, key: &[u8], commands: &[&[&[u8]]]) -> Request {
        let encoded = commands.iter().map(|command| encode_command(command)).collect();
        Request { slot: Slot::of(key), name, encoded }
    }
}

/// The replies to a request's commands, or the first error among them.
pub(super) type Replies = Result<Vec<Value>, ToolError>;

/// A request by its index, and whether it follows an ASK redirect.
type Routed = (usize, bool);

/// The connections to the nodes of one side.
pub(super) struct Connections {
    pub login: Login,
    database: u32,
    open: BTreeMap<Address, Link>,
}

impl Connections {
    /// Runs `exchange`, which must be safe to repeat: if the node has closed the connection, for
    /// example after an idle timeout, it runs once more on a new one.
    fn with<T>(
        &mut self,
        address: &Address,
        limit: Duration,
        mut exchange: impl FnMut(&mut Link) -> Result<T, ToolError>,
    ) -> Result<T, ToolError> {
        loop {
            let was_open = self.open.contains_key(address);
            let link = self.link(address)?;
            match link.limit_waits(limit).and_then(|()| exchange(link)) {
                Err(error @ ToolError::Unreachable { .. }) => {
                    self.open.remove(address);
                    if !was_open || !is_closed(&error) {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
    }

    fn link(&mut self, address: &Address) -> Result<&mut Link, ToolError> {
        match self.open.entry(address.clone()) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => {
                let mut link = Link::open(address, &self.login, CONTROL_LIMIT)?;
                if self.database != 0 {
                    link.ask(&["SELECT", self.database.to_string().as_str()])?;
                }
                Ok(entry.insert(link))
            }
        }
    }

    /// Sends one command that is safe to repeat.
    ///
    /// # Errors
    /// If the node does not answer, or answers with an error.
    pub(super) fn ask<A: AsRef<[u8]>>(
        &mut self,
        address: &Address,
        command: &[A],
    ) -> Result<Value, ToolError> {
        self.with(address, CONTROL_LIMIT, |link| {
            let reply = link.call(command)?;
            match reply.error() {
                Some(text) => Err(link.refusal(command, text)),
                None => Ok(reply),
            }
        })
    }

    fn info(&mut self, address: &Address) -> Result<Info, ToolError> {
        self.with(address, CONTROL_LIMIT, Info::read)
    }

    fn replication(&mut self, address: &Address) -> Result<Info, ToolError> {
        Ok(Info::parse(&[self.ask(address, &["INFO", "replication"])?]))
    }

    /// The value of a numeric setting; `None` if the node has no such setting.
    ///
    /// # Errors
    /// If the node does not answer, or refuses.
    pub(super) fn setting(&mut self, node: &Address, name: &str) -> Result<Option<i64>, ToolError> {
        let reply = self.ask(node, &["CONFIG", "GET", name])?;
        Ok(reply.items().and_then(|pair| pair.get(1)).and_then(Value::as_int))
    }
}

/// Whether a node closed an established connection.
fn is_closed(error: &ToolError) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    let ToolError::Unreachable { cause, .. } = error else { return false };
    matches!(cause.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

/// The source or the target of an import.
pub(super) struct Endpoint {
    pub connections: Connections,
    pub topology: Topology,
    /// The INFO of the node that the user named, at the start.
    pub first_info: Info,
    /// The node at which the next reading of the topology begins.
    entry: Address,
    /// How many milliseconds this side's clock is ahead of the tool's.
    clock_offset: i64,
    /// The requests per pipeline. It shrinks when a node closes the connection, as it does when
    /// the replies exceed `client-output-buffer-limit`.
    window: usize,
}

impl Endpoint {
    /// # Errors
    /// If a node that holds keys does not answer, or refuses the login.
    pub(super) fn open(
        entry: &Address,
        login: Login,
        database: u32,
    ) -> Result<Endpoint, ToolError> {
        let mut connections = Connections { login, database, open: BTreeMap::new() };
        let before = unix_millis().0;
        let first_info = connections.info(entry)?;
        let (after, theirs) = (unix_millis().0, first_info.number("server_time_usec") / 1000);
        let nearest = theirs.max(before).min(after);
        let is_off = theirs != 0 && theirs.abs_diff(nearest) > CLOCK_TOLERANCE_MILLIS;
        let mut endpoint = Endpoint {
            connections,
            topology: Topology::default(),
            first_info,
            entry: entry.clone(),
            clock_offset: if is_off { theirs.wrapping_sub(nearest).cast_signed() } else { 0 },
            window: BATCH_KEYS,
        };
        endpoint.refresh()?;
        Ok(endpoint)
    }

    pub(super) fn database(&self) -> u32 {
        self.connections.database
    }

    /// The number of keys at the last refresh.
    pub(super) fn keys(&self) -> u64 {
        self.topology.databases().get(&self.database()).copied().unwrap_or(0)
    }

    /// Converts a time of this side's clock to the tool's.
    pub(super) fn to_local(&self, at: Millis) -> Millis {
        Millis(at.0.saturating_add_signed(self.clock_offset.saturating_neg()))
    }

    /// Converts a time of the tool's clock to this side's.
    pub(super) fn to_remote(&self, at: Millis) -> Millis {
        Millis(at.0.saturating_add_signed(self.clock_offset))
    }

    /// Reads the topology again.
    ///
    /// # Errors
    /// If some keys are not served at the moment. The next call then begins at another node.
    pub(super) fn refresh(&mut self) -> Result<Changes, ToolError> {
        let read = if self.first_info.text("cluster_enabled") == "1" {
            let ask = |at: &Address| self.connections.with(at, CONTROL_LIMIT, NodeReading::read);
            Topology::of_cluster(&self.entry, ask)
        } else {
            self.read_standalone()
        };
        let topology = read.inspect_err(|_| {
            let known = &self.topology.known;
            if let Some(next) = known.iter().find(|it| **it > self.entry).or(known.first()) {
                self.entry = next.clone();
            }
        })?;
        let changes = topology.changes_since(&self.topology);
        self.topology = topology;
        Ok(changes)
    }

    /// Follows a primary that has become a replica to its new primary. A server that was a replica
    /// from the start is the user's choice, and is read as long as its own link is up.
    fn read_standalone(&mut self) -> Result<Topology, ToolError> {
        let (mut address, mut info) = (self.entry.clone(), self.connections.info(&self.entry)?);
        if info.is_replica() && !self.first_info.is_replica() {
            let port = info.text("master_port").parse().unwrap_or(0);
            address = Address::new(info.text("master_host"), port);
            info = self.connections.info(&address)?;
        }
        if info.is_replica() && info.text("master_link_status") != "up" {
            let what = format!("{address} is a replica, and the link to its primary is down");
            return Err(ToolError::Unhealthy(what));
        }
        self.entry = address.clone();
        Ok(Topology::standalone(address, info))
    }

    /// One page of a primary's keys, and the cursor of the next page. A node that is no longer a
    /// primary has no more pages.
    ///
    /// # Errors
    /// If the node does not answer, or refuses SCAN.
    pub(super) fn scan(&mut self, id: &str, cursor: &[u8]) -> Result<Page, ToolError> {
        let Some(primary) = self.topology.primary(id) else { return Ok(Page::default()) };
        let count = BATCH_KEYS.to_string();
        let command = [b"SCAN".as_slice(), cursor, b"COUNT", count.as_bytes()];
        let reply = self.connections.ask(&primary.address, &command)?;
        let page = || {
            let [next, keys] = reply.items()? else { return None };
            let keys = keys.items()?.iter().map(|key| key.text().map(<[u8]>::to_vec));
            let next = Some(next.text()?.to_vec()).filter(|next| next != b"0");
            Some(Page { keys: keys.collect::<Option<_>>()?, next })
        };
        let (node, command) = (primary.address.clone(), "SCAN".to_owned());
        page().ok_or(ToolError::Strange { node, command })
    }

    /// Sends each request to the node that has its key. A request may run more than once.
    ///
    /// # Errors
    /// If a node does not answer. Any of the requests may have run then.
    pub(super) fn call(&mut self, requests: &[Request]) -> Result<Vec<Replies>, ToolError> {
        self.route(requests, &mut BTreeSet::new())
    }

    /// [`Endpoint::call`] for writes. It then reads the replication offsets of the nodes that ran
    /// them, which show after a failover whether the promoted replica has them.
    ///
    /// # Errors
    /// As [`Endpoint::call`].
    pub(super) fn write(&mut self, requests: &[Request]) -> Result<Vec<Replies>, ToolError> {
        let mut nodes = BTreeSet::new();
        let results = self.route(requests, &mut nodes);
        for primary in &mut self.topology.primaries {
            if primary.replicas.is_empty() {
                primary.written_offset = Primary::UNKNOWN_OFFSET;
            } else if nodes.contains(&primary.address) {
                let info = results.is_ok().then(|| self.connections.replication(&primary.address));
                let replid = primary.info.text("master_replid");
                let info =
                    info.and_then(Result::ok).filter(|it| it.text("master_replid") == replid);
                primary.written_offset =
                    info.map_or(Primary::UNKNOWN_OFFSET, |it| it.number("master_repl_offset"));
            }
        }
        results
    }

    /// Adds to `nodes` those that answer a request with something other than a redirect.
    fn route(
        &mut self,
        requests: &[Request],
        nodes: &mut BTreeSet<Address>,
    ) -> Result<Vec<Replies>, ToolError> {
        let mut results: Vec<Replies> = requests.iter().map(|_| Ok(Vec::new())).collect();
        let mut routes: BTreeMap<Address, Vec<Routed>> = BTreeMap::new();
        for (index, request) in requests.iter().enumerate() {
            let owner = self.topology.owner(request.slot).map_or(&self.entry, |it| &it.address);
            routes.entry(owner.clone()).or_default().push((index, false));
        }
        for _ in 0..MAX_REDIRECTS {
            for (address, routed) in std::mem::take(&mut routes) {
                let replies = self.send_in_windows(&address, requests, &routed)?;
                let mut redirects = 0;
                for (&(index, _), replies) in routed.iter().zip(replies) {
                    let Some(error) = replies.iter().find_map(Value::error) else {
                        results[index] = Ok(replies);
                        continue;
                    };
                    let answer = String::from_utf8_lossy(error).into_owned();
                    if let Some((next, is_ask)) = redirect(&answer, &address) {
                        routes.entry(next).or_default().push((index, is_ask));
                        redirects += 1;
                    }
                    let (node, command) = (address.clone(), requests[index].name.to_owned());
                    results[index] = Err(ToolError::Refused { node, command, answer });
                }
                nodes.extend((redirects < routed.len()).then_some(address));
            }
        }
        Ok(results)
    }

    fn send_in_windows(
        &mut self,
        address: &Address,
        requests: &[Request],
        mut routed: &[Routed],
    ) -> Result<Vec<Vec<Value>>, ToolError> {
        let mut replies = Vec::with_capacity(routed.len());
        while !routed.is_empty() {
            let (part, rest) = routed.split_at(self.window.min(routed.len()));
            match self.connections.with(address, REPLY_LIMIT, |it| pipeline(it, requests, part)) {
                Ok(more) => {
                    replies.extend(more);
                    let is_full = part.len() == self.window;
                    self.window = (self.window + usize::from(is_full)).min(BATCH_KEYS);
                    routed = rest;
                }
                Err(error) if is_closed(&error) && part.len() > 1 => self.window = part.len() / 2,
                Err(error) => return Err(error),
            }
        }
        Ok(replies)
    }
}

/// One reply to SCAN.
#[derive(Default)]
pub(super) struct Page {
    pub keys: Vec<Vec<u8>>,
    pub next: Option<Vec<u8>>,
}

fn pipeline(
    link: &mut Link,
    requests: &[Request],
    routed: &[Routed],
) -> Result<Vec<Vec<Value>>, ToolError> {
    let mut bytes = Vec::new();
    for (index, is_ask) in routed {
        for command in &requests[*index].encoded {
            if *is_ask {
                bytes.extend_from_slice(b"*1\r\n$6\r\nASKING\r\n");
            }
            bytes.extend_from_slice(command);
        }
    }
    link.send(&bytes)?;
    let mut all = Vec::with_capacity(routed.len());
    for (index, is_ask) in routed {
        let read = |_| {
            if *is_ask {
                link.read()?;
            }
            link.read()
        };
        all.push(requests[*index].encoded.iter().map(read).collect::<Result<_, _>>()?);
    }
    Ok(all)
}

/// The address in a MOVED or ASK error, and whether it is ASK. An empty host is the sender's.
fn redirect(error: &str, sender: &Address) -> Option<(Address, bool)> {
    let [code @ ("MOVED" | "ASK"), _, place] = error.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let address = match place.strip_prefix(':').and_then(|port| port.parse().ok()) {
        Some(port) => Address::new(sender.host.clone(), port),
        None => place.parse().ok()?,
    };
    Some((address, code == "ASK"))
}

/// Whether a node refuses a command to this user, or has it disabled.
pub(super) fn is_forbidden(error: &ToolError) -> bool {
    let ToolError::Refused { answer, .. } = error else { return false };
    answer.starts_with("NOPERM") || answer.starts_with("ERR unknown command")
}

/// Whether a failover, the end of a migration or a new connection may cure this error.
pub(super) fn is_transient(error: &ToolError) -> bool {
    match error {
        ToolError::Unhealthy(_) => true,
        ToolError::Refused { answer, .. } => {
            error.is_transient()
                || ["BUSY ", "MOVED ", "ASK "].iter().any(|it| answer.starts_with(it))
        }
        _ => error.is_transient(),
    }
}
