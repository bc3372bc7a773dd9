//! Connections to nodes: single commands, pipelines and replication streams.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;

use super::address::Address;
use super::error::ToolError;
use super::info::Info;
use super::reply::lossy;
use super::wait::{Poll, wait_for};
use super::{member, tls};
use crate::resp::Value;
use crate::resp::client::{ReplyDecoder, encode_command};
use crate::server::net::Socket;
use crate::server::net::tls::Client;
use crate::state::own_port_use::TOOL_NAME;

/// How long a busy node may take to reply before it counts as unreachable.
pub const REPLY_LIMIT: Duration = Duration::from_secs(60);
/// How long a node may take to accept a connection.
const DIAL_LIMIT: Duration = Duration::from_secs(5);
/// How long a node that is loading its dataset may report no progress.
const LOADING_LIMIT: Duration = Duration::from_secs(600);
/// How long to wait for a starting node that is still confirming its ACL users with its peers.
const USERS_LIMIT: Duration = Duration::from_secs(3);
const INTERNAL_ADDRESSES: [&str; 3] = ["CLIENT", "INTERNAL-ADDRESSES", "ON"];

/// A command and its arguments.
pub type Argv = Vec<Vec<u8>>;

/// The arguments of a command that is written as one line.
pub fn split_args(line: &str) -> Argv {
    line.split_ascii_whitespace().map(|arg| arg.as_bytes().to_vec()).collect()
}

/// The credentials for AUTH, and the TLS configuration.
#[derive(Clone, Debug, Default)]
pub struct Login {
    pub user: Option<String>,
    pub password: Option<String>,
    /// `None` connects without TLS.
    pub tls: Option<Arc<Client>>,
    pub own_node: Option<OwnNode>,
    /// The name that a connection gets with its first command, which needs no permission.
    pub client_name: Option<&'static str>,
}

/// The node that hosts the web console. The console reaches it by calling `connect` instead of
/// dialling its address.
#[derive(Clone)]
pub struct OwnNode {
    pub address: Address,
    pub connect: Arc<dyn Fn() -> io::Result<Socket> + Send + Sync>,
}

impl fmt::Debug for OwnNode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.address, formatter)
    }
}

impl Login {
    fn command(&self) -> Option<Vec<&str>> {
        let user = self.user.as_deref();
        let password = self.password.as_deref();
        let Some(name) = self.client_name else {
            return Some(["AUTH"].into_iter().chain(user).chain([password?]).collect());
        };
        let auth = password.map(|password| ["AUTH", user.unwrap_or("default"), password]);
        let auth = auth.into_iter().flatten();
        Some(["HELLO", "2"].into_iter().chain(auth).chain(["SETNAME", name]).collect())
    }
}

/// A blocking connection to one node.
pub struct Link {
    address: Address,
    tls: Option<Arc<Client>>,
    stream: Socket,
    /// Whether the node has sent a reply, and so speaks the expected protocol.
    has_replied: bool,
    decoder: ReplyDecoder,
    received: BytesMut,
    /// The database of the last [`Link::select`].
    database: u32,
    /// The name of the command whose reply is being read, for error messages.
    awaited: Option<String>,
}

impl Link {
    /// Connects and logs in; a reply may take as long as `limit`.
    ///
    /// # Errors
    /// If the node cannot be reached, or the password is refused.
    pub fn open(address: &Address, login: &Login, limit: Duration) -> Result<Link, ToolError> {
        let unreachable = |cause| ToolError::Unreachable { node: address.clone(), cause };
        let own_node = login.own_node.as_ref().filter(|own| own.address == *address);
        let stream = match own_node {
            Some(own) => (own.connect)(),
            None => Socket::dial(&address.host, address.port, DIAL_LIMIT),
        };
        let stream = stream.map_err(|error| match error.kind() {
            ErrorKind::TimedOut => timed_out("it to accept the connection", DIAL_LIMIT),
            _ => error,
        });
        let mut stream = stream.map_err(unreachable)?;
        if let Some(client) = login.tls.as_ref().filter(|_| own_node.is_none()) {
            let limit = limit.min(DIAL_LIMIT);
            stream = tls::handshake(stream, address, client, limit).map_err(unreachable)?;
        }
        stream.set_timeout(Some(limit)).map_err(unreachable)?;
        let decoder = ReplyDecoder::new();
        let received = BytesMut::new();
        let mut link = Link {
            address: address.clone(),
            tls: login.tls.clone(),
            stream,
            has_replied: false,
            decoder,
            received,
            database: 0,
            awaited: None,
        };
        if let Some(auth) = login.command() {
            link.ask(&auth)?;
        }
        Ok(link)
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    pub fn tls(&self) -> Option<&Arc<Client>> {
        self.tls.as_ref()
    }

    /// How long each read and write may take from now on.
    ///
    /// # Errors
    /// If the socket rejects the limit.
    pub fn limit_waits(&self, limit: Duration) -> Result<(), ToolError> {
        self.stream.set_timeout(Some(limit)).map_err(|cause| self.broken(cause))
    }

    /// Sends a command and returns its reply, which may be an error.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn call<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value, ToolError> {
        self.send(&encode_command(command))?;
        self.read_reply_to(command)
    }

    fn read_reply_to<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value, ToolError> {
        if let Some(reply) = self.decode()? {
            return Ok(reply);
        }
        self.awaited = Some(name(command));
        let reply = self.read();
        self.awaited = None;
        reply
    }

    /// Selects a database, unless the previous call selected it. A new link is in database 0.
    ///
    /// # Errors
    /// As [`Link::ask`].
    pub fn select(&mut self, database: u32) -> Result<(), ToolError> {
        if database != self.database {
            self.ask(&["SELECT", &database.to_string()])?;
            self.database = database;
        }
        Ok(())
    }

    /// Sends SELECT for the link's current database. A refusal leaves the link in that database,
    /// and is ignored.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn select_again(&mut self) -> Result<(), ToolError> {
        self.call(&["SELECT", &self.database.to_string()]).map(drop)
    }

    /// Pipelines commands and returns their replies, which may be errors.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn call_all(&mut self, commands: &[Argv]) -> Result<Vec<Value>, ToolError> {
        /// This many replies fit into the socket buffers, so neither side blocks the other.
        const TOGETHER: usize = 1024;
        let mut replies = Vec::with_capacity(commands.len());
        for part in commands.chunks(TOGETHER) {
            let bytes: Vec<u8> = part.iter().flat_map(|command| encode_command(command)).collect();
            self.send(&bytes)?;
            for command in part {
                replies.push(self.read_reply_to(command)?);
            }
        }
        Ok(replies)
    }

    /// Pipelines commands that must all succeed.
    ///
    /// # Errors
    /// If the connection breaks, or the node refuses a command.
    pub fn ask_all(&mut self, commands: &[Argv]) -> Result<Vec<Value>, ToolError> {
        self.ask_all_except(commands, &[])
    }

    /// Like [`Link::ask_all`], but accepts the error replies that begin with one of `expected`.
    ///
    /// # Errors
    /// If the connection fails, or with the first other error reply.
    pub fn ask_all_except(
        &mut self,
        commands: &[Argv],
        expected: &[&str],
    ) -> Result<Vec<Value>, ToolError> {
        let replies = self.call_all(commands)?;
        let is_refusal = |text: &&[u8]| !expected.iter().any(|it| text.starts_with(it.as_bytes()));
        for (command, reply) in commands.iter().zip(&replies) {
            if let Some(text) = reply.error().filter(is_refusal) {
                return Err(self.refusal(command, text));
            }
        }
        Ok(replies)
    }

    /// The reply to a command that must succeed. Waits for a node that is loading its dataset.
    ///
    /// # Errors
    /// If the connection breaks, or the node refuses.
    pub fn ask<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value, ToolError> {
        let what = format!("{} to load its dataset", self.address);
        let started = Instant::now();
        // A node may wait forever for its peers to confirm its ACL users. After `USERS_LIMIT`,
        // return its error, which names the remedy.
        let needs_other_user = |text: &[u8]| {
            text.starts_with(b"LOADING Waiting for the other nodes")
                && started.elapsed() > USERS_LIMIT
        };
        wait_for(&what, LOADING_LIMIT, || {
            let reply = self.call(command)?;
            match reply.error() {
                None => Ok(Poll::Done(reply)),
                Some(text) if text.starts_with(b"LOADING ") && !needs_other_user(text) => {
                    let progress =
                        Info::section(self, "persistence")?.number("loading_loaded_bytes");
                    Ok(Poll::Pending { progress, reason: format!("it has read {progress} bytes") })
                }
                Some(text) => Err(self.refusal(command, text)),
            }
        })
    }

    /// The reply to a command that must succeed. Does not wait for a node that is loading.
    ///
    /// # Errors
    /// If the connection breaks, or the node refuses.
    pub fn query<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value, ToolError> {
        let reply = self.call(command)?;
        match reply.error() {
            Some(error) => Err(self.refusal(command, error)),
            None => Ok(reply),
        }
    }

    /// The value of a setting; empty if the node has no such setting.
    ///
    /// # Errors
    /// As [`Link::query`].
    pub fn setting(&mut self, name: &str) -> Result<String, ToolError> {
        let reply = self.query(&["CONFIG", "GET", name])?;
        Ok(reply.items().and_then(|pair| pair.get(1)).map(lossy).unwrap_or_default())
    }

    /// [`Link::ask`] for a command whose answer is text.
    ///
    /// # Errors
    /// As [`Link::ask`], and if the reply is not text.
    pub fn text(&mut self, line: &str) -> Result<String, ToolError> {
        let reply = self.ask(&split_args(line))?;
        match reply.text() {
            Some(text) => Ok(String::from_utf8_lossy(text).into_owned()),
            None => Err(self.strange(line)),
        }
    }

    /// Asks for the addresses that the nodes use among themselves, which MEET and MIGRATE need,
    /// instead of those for clients. Redis and Valkey refuse the command.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn use_internal_addresses(&mut self) -> Result<(), ToolError> {
        self.call(&INTERNAL_ADDRESSES).map(drop)
    }

    /// Tells a redpoll node that no application uses keys on this link. That would keep their
    /// database from being gathered.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn name_as_tool(&mut self) -> Result<(), ToolError> {
        self.call(&["HELLO", "2", "SETNAME", TOOL_NAME]).map(drop)
    }

    /// [`Link::use_internal_addresses`] and [`Link::call`], in one round trip.
    ///
    /// # Errors
    /// If the connection breaks, or leads to a gateway.
    pub fn call_with_internal_addresses(&mut self, command: &[&str]) -> Result<Value, ToolError> {
        self.send(&[encode_command(&INTERNAL_ADDRESSES), encode_command(command)].concat())?;
        let first = self.read_reply_to(command)?;
        if first.error().is_some_and(|it| String::from_utf8_lossy(it).contains("on the gateway")) {
            return self.read_reply_to(command).and(Err(ToolError::gateway(&self.address)));
        }
        // A node that refuses the connection, as in protected mode, sends one error and closes it.
        let is_refusal = first.error().is_some_and(|error| {
            !String::from_utf8_lossy(error).to_uppercase().contains(INTERNAL_ADDRESSES[1])
        });
        self.read_reply_to(command).or_else(|error| if is_refusal { Ok(first) } else { Err(error) })
    }

    /// Records the hostnames in a reply to CLUSTER NODES as valid names for the nodes'
    /// certificates.
    pub fn learn_hostnames(&self, nodes: &str) {
        if let Some(client) = &self.tls {
            member::hostnames(nodes).for_each(|(at, name)| client.learn_hostname(&at.host, name));
        }
    }

    /// The error for a command that this node refused.
    pub fn refusal<A: AsRef<[u8]>>(&self, command: &[A], answer: &[u8]) -> ToolError {
        // Cut off the arguments that an "unknown command" error echoes: they may hold a password.
        let answer = String::from_utf8_lossy(answer);
        let answer = answer.split(", with args beginning with").next().unwrap_or_default();
        ToolError::Refused {
            node: self.address.clone(),
            command: name(command),
            answer: answer.to_owned(),
        }
    }

    pub fn strange(&self, command: &str) -> ToolError {
        let command = name(&split_args(command));
        ToolError::Strange { node: self.address.clone(), command }
    }

    /// Sends encoded commands.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn send(&mut self, bytes: &[u8]) -> Result<(), ToolError> {
        let started = Instant::now();
        self.stream.write_all(bytes).map_err(|cause| match cause.kind() {
            ErrorKind::WouldBlock => self.broken(timed_out("it to read", started.elapsed())),
            _ => self.broken(cause),
        })
    }

    /// The next reply.
    ///
    /// # Errors
    /// If the connection breaks, or none comes within its limit.
    pub fn read(&mut self) -> Result<Value, ToolError> {
        loop {
            if let Some(reply) = self.decode()? {
                return Ok(reply);
            }
            self.receive()?;
        }
    }

    /// Reads `count` replies, such as those of a transaction. Returns the first error among them,
    /// also from inside the reply to EXEC, or else the last reply.
    ///
    /// # Errors
    /// As [`Link::read`].
    pub fn read_last(&mut self, count: usize) -> Result<Value, ToolError> {
        let mut reply = Value::Null;
        for _ in 0..count {
            let next = self.read()?;
            if reply.error().is_none() {
                reply = next;
            }
        }
        let inner = reply.items().unwrap_or_default().iter().find(|item| item.error().is_some());
        Ok(inner.cloned().unwrap_or(reply))
    }

    /// The next reply, if it has been [received](Link::receive) completely.
    ///
    /// # Errors
    /// If the node violates the protocol.
    pub fn decode(&mut self) -> Result<Option<Value>, ToolError> {
        let decoded = self.decoder.decode(&mut self.received);
        self.has_replied |= matches!(decoded, Ok(Some(_)));
        decoded.map_err(|error| self.broken(io::Error::other(error)))
    }

    /// The next bytes of a raw stream, such as a snapshot. Waits for at least one.
    ///
    /// # Errors
    /// As [`Link::read`].
    pub fn stream(&mut self) -> Result<BytesMut, ToolError> {
        if self.received.is_empty() {
            self.receive()?;
        }
        Ok(self.received.split())
    }

    /// Puts back the unconsumed end of the bytes that [`Link::stream`] has just returned.
    pub fn unread(&mut self, rest: BytesMut) {
        self.received = rest;
    }

    /// The next line of a stream. Empty lines are keepalives, and are skipped.
    ///
    /// # Errors
    /// As [`Link::read`].
    pub fn line(&mut self) -> Result<String, ToolError> {
        loop {
            while let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line = self.received.split_to(end + 1);
                if !line.trim_ascii().is_empty() {
                    self.has_replied = true;
                    return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned());
                }
            }
            self.receive()?;
        }
    }

    /// Frees the input buffer. No reply may be outstanding.
    pub fn free_buffer(&mut self) {
        self.received = BytesMut::new();
    }

    /// Waits for more bytes, and returns their number.
    ///
    /// # Errors
    /// As [`Link::read`].
    pub fn receive(&mut self) -> Result<usize, ToolError> {
        let mut chunk = [0; 16 * 1024];
        let started = Instant::now();
        let count = loop {
            match self.stream.read(&mut chunk) {
                // Retry after a signal. Ctrl-C is handled by `Interrupt`, not here.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    break Err(timed_out(&self.awaited(), started.elapsed()));
                }
                Ok(0) => {
                    let what =
                        format!("it closed the connection before sending {}", self.awaited());
                    break Err(io::Error::new(ErrorKind::UnexpectedEof, what));
                }
                read => break read,
            }
        };
        let count = count.map_err(|cause| self.broken(cause))?;
        self.received.extend_from_slice(&chunk[..count]);
        Ok(count)
    }

    fn awaited(&self) -> String {
        self.awaited.as_ref().map_or("more data".to_owned(), |name| format!("the reply to {name}"))
    }

    fn broken(&self, mut cause: io::Error) -> ToolError {
        if !self.has_replied {
            cause = tls::before_first_reply(cause, self.tls.is_some());
        }
        ToolError::Unreachable { node: self.address.clone(), cause }
    }
}

fn timed_out(what: &str, after: Duration) -> io::Error {
    let message = format!("timed out after {:.0} seconds waiting for {what}", after.as_secs_f64());
    io::Error::new(ErrorKind::TimedOut, message)
}

/// A command's name for messages. Its arguments are left out: they may be passwords.
fn name<A: AsRef<[u8]>>(command: &[A]) -> String {
    /// Commands with subcommands, each with the number of leading tokens to show in messages.
    const CONTAINERS: [(&str, usize); 4] =
        [("CLUSTER", 3), ("CONFIG", 3), ("FUNCTION", 2), ("COMMAND", 2)];
    let first = command.first().map(|arg| String::from_utf8_lossy(arg.as_ref()).to_uppercase());
    let named = |(name, _): &&(&str, usize)| first.as_deref() == Some(*name);
    let count = CONTAINERS.iter().find(named).map_or(1, |(_, count)| *count);
    let args = command.iter().take(count);
    args.map(|arg| String::from_utf8_lossy(arg.as_ref())).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_named_without_their_secrets() {
        assert_eq!(name(&["AUTH", "user", "secret"]), "AUTH");
        assert_eq!(name(&["cluster", "SETSLOT", "7", "STABLE"]), "cluster SETSLOT 7");
        assert_eq!(name(&split_args("CLUSTER NODES")), "CLUSTER NODES");
    }
}
