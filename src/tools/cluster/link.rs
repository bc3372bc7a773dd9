//! Connections to nodes: one command and its reply, or many at once.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use bytes::BytesMut;

use super::address::Address;
use super::error::ToolError;
use crate::resp::Value;
use crate::resp::client::{ReplyDecoder, encode_command};
use crate::server::net::Socket;

/// A node that is there takes no longer to accept a connection.
const DIAL_LIMIT: Duration = Duration::from_secs(5);
/// How long a node that loads its data is asked again.
const LOADING_LIMIT: Duration = Duration::from_secs(600);
const ASK_AGAIN_EVERY: Duration = Duration::from_millis(100);

/// A command: its words.
pub(super) type Words = Vec<Vec<u8>>;

/// The words of a command that is written as one line.
pub(super) fn words(line: &str) -> Words {
    line.split_ascii_whitespace().map(|word| word.as_bytes().to_vec()).collect()
}

/// Who the nodes are told we are.
#[derive(Clone, Debug, Default)]
pub(super) struct Login {
    pub user: Option<String>,
    pub password: Option<String>,
}

impl Login {
    fn command(&self) -> Option<Vec<&str>> {
        let password = self.password.as_deref()?;
        Some(match self.user.as_deref() {
            Some(user) => vec!["AUTH", user, password],
            None => vec!["AUTH", password],
        })
    }
}

/// One connection.
pub(super) struct Link {
    pub(super) address: Address,
    stream: Socket,
    decoder: ReplyDecoder,
    received: BytesMut,
}

impl Link {
    /// Connects and logs in; a reply may take as long as `limit`.
    ///
    /// # Errors
    /// If nobody is there, or the password is refused.
    pub(super) fn open(
        address: &Address,
        login: &Login,
        limit: Duration,
    ) -> Result<Link, ToolError> {
        let unreachable = |cause| ToolError::Unreachable { node: address.clone(), cause };
        let stream = Socket::dial(&address.host, address.port, DIAL_LIMIT).map_err(unreachable)?;
        stream.limit_waits(Some(limit)).map_err(unreachable)?;
        let (decoder, received) = (ReplyDecoder::new(), BytesMut::new());
        let mut link = Link { address: address.clone(), stream, decoder, received };
        if let Some(auth) = login.command() {
            link.ask(&auth)?;
        }
        Ok(link)
    }

    /// How long each read and write may take from now on.
    ///
    /// # Errors
    /// If the system does not take it.
    pub(super) fn limit_waits(&self, limit: Duration) -> Result<(), ToolError> {
        self.stream.limit_waits(Some(limit)).map_err(|cause| self.broken(cause))
    }

    /// Sends a command and returns whatever it answers, an error too.
    ///
    /// # Errors
    /// If the connection breaks.
    pub(super) fn call<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value, ToolError> {
        self.send(&encode_command(command))?;
        self.read()
    }

    /// Sends commands together; their replies in order, errors among them.
    ///
    /// # Errors
    /// If the connection breaks.
    pub(super) fn call_all(&mut self, commands: &[Words]) -> Result<Vec<Value>, ToolError> {
        /// So many replies fit into the buffers between us, so that neither side waits for the
        /// other to read.
        const TOGETHER: usize = 1024;
        let mut replies = Vec::with_capacity(commands.len());
        for part in commands.chunks(TOGETHER) {
            let bytes: Vec<u8> = part.iter().flat_map(|command| encode_command(command)).collect();
            self.send(&bytes)?;
            for _ in part {
                replies.push(self.read()?);
            }
        }
        Ok(replies)
    }

    /// The reply to a command that must succeed. A node that loads its data is asked again.
    ///
    /// # Errors
    /// If the connection breaks, or the node refuses.
    pub(super) fn ask<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value, ToolError> {
        let until = Instant::now() + LOADING_LIMIT;
        loop {
            let reply = self.call(command)?;
            match reply.error() {
                None => return Ok(reply),
                Some(text) if text.starts_with(b"LOADING ") && Instant::now() < until => {
                    std::thread::sleep(ASK_AGAIN_EVERY);
                }
                Some(text) => return Err(self.refusal(command, text)),
            }
        }
    }

    /// [`Link::ask`] for a command whose answer is text.
    ///
    /// # Errors
    /// As [`Link::ask`], and if the answer is none.
    pub(super) fn text(&mut self, line: &str) -> Result<String, ToolError> {
        let reply = self.ask(&words(line))?;
        match reply.text() {
            Some(text) => Ok(String::from_utf8_lossy(text).into_owned()),
            None => Err(self.strange(line)),
        }
    }

    /// [`Link::ask`] for a command whose answer is a number.
    ///
    /// # Errors
    /// As [`Link::ask`], and if the answer is none.
    pub(super) fn number(&mut self, line: &str) -> Result<u64, ToolError> {
        let reply = self.ask(&words(line))?;
        let number = reply.as_int().and_then(|number| u64::try_from(number).ok());
        number.ok_or_else(|| self.strange(line))
    }

    /// That this node refused a command.
    pub(super) fn refusal<A: AsRef<[u8]>>(&self, command: &[A], answer: &[u8]) -> ToolError {
        ToolError::Refused {
            node: self.address.clone(),
            command: name(command),
            answer: String::from_utf8_lossy(answer).into_owned(),
        }
    }

    pub(super) fn strange(&self, command: &str) -> ToolError {
        let command = name(&words(command));
        ToolError::Strange { node: self.address.clone(), command }
    }

    /// Sends bytes that are commands already.
    ///
    /// # Errors
    /// If the connection breaks.
    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<(), ToolError> {
        self.stream.write_all(bytes).map_err(|cause| self.broken(cause))
    }

    /// The next reply.
    ///
    /// # Errors
    /// If the connection breaks, or none comes within its limit.
    pub(super) fn read(&mut self) -> Result<Value, ToolError> {
        loop {
            let decoded = self.decoder.decode(&mut self.received).map_err(io::Error::other);
            if let Some(reply) = decoded.map_err(|cause| self.broken(cause))? {
                return Ok(reply);
            }
            self.receive()?;
        }
    }

    /// What has come that is no reply: a stream that the node was asked for. Waits for something.
    ///
    /// # Errors
    /// As [`Link::read`].
    pub(super) fn stream(&mut self) -> Result<BytesMut, ToolError> {
        if self.received.is_empty() {
            self.receive()?;
        }
        Ok(self.received.split())
    }

    /// Gives back the end of what [`Link::stream`] has just returned.
    pub(super) fn unread(&mut self, rest: BytesMut) {
        self.received = rest;
    }

    /// The next line of a stream. Empty ones say that the node is still at work, and are skipped.
    ///
    /// # Errors
    /// As [`Link::read`].
    pub(super) fn line(&mut self) -> Result<String, ToolError> {
        loop {
            while let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line = self.received.split_to(end + 1);
                if !line.trim_ascii().is_empty() {
                    return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned());
                }
            }
            self.receive()?;
        }
    }

    fn receive(&mut self) -> Result<(), ToolError> {
        let mut chunk = [0; 16 * 1024];
        let count = loop {
            match self.stream.read(&mut chunk) {
                // Ctrl-C is looked at elsewhere.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // What the system calls a read that took too long says nothing to people.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    break Err(ErrorKind::TimedOut.into());
                }
                Ok(0) => break Err(ErrorKind::UnexpectedEof.into()),
                read => break read,
            }
        };
        let count = count.map_err(|cause| self.broken(cause))?;
        self.received.extend_from_slice(&chunk[..count]);
        Ok(())
    }

    fn broken(&self, cause: io::Error) -> ToolError {
        ToolError::Unreachable { node: self.address.clone(), cause }
    }
}

/// A command as it is named in messages: without values, among which passwords may be.
fn name<A: AsRef<[u8]>>(command: &[A]) -> String {
    /// Commands that are named by their first two words, or three.
    const CONTAINERS: [(&str, usize); 4] =
        [("CLUSTER", 3), ("CONFIG", 3), ("FUNCTION", 2), ("COMMAND", 2)];
    let first = command.first().map(|word| String::from_utf8_lossy(word.as_ref()).to_uppercase());
    let named = |(name, _): &&(&str, usize)| first.as_deref() == Some(*name);
    let count = CONTAINERS.iter().find(named).map_or(1, |(_, count)| *count);
    let words = command.iter().take(count);
    words.map(|word| String::from_utf8_lossy(word.as_ref())).collect::<Vec<_>>().join(" ")
}

/// The connections of one thread, opened when they are needed.
pub(super) struct Links {
    pub(super) login: Login,
    limit: Duration,
    open: BTreeMap<Address, Link>,
}

impl Links {
    pub(super) fn new(login: Login, limit: Duration) -> Links {
        Links { login, limit, open: BTreeMap::new() }
    }

    /// The connection to a node. One that has broken is to be [dropped](Links::forget).
    ///
    /// # Errors
    /// As [`Link::open`].
    pub(super) fn to(&mut self, address: &Address) -> Result<&mut Link, ToolError> {
        if !self.open.contains_key(address) {
            let link = Link::open(address, &self.login, self.limit)?;
            self.open.insert(address.clone(), link);
        }
        Ok(self.open.get_mut(address).expect("it is open"))
    }

    /// Gives up all connections: one is broken, or a reply is still to come on it.
    pub(super) fn forget(&mut self) {
        self.open.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_named_without_their_secrets() {
        assert_eq!(name(&["AUTH", "user", "secret"]), "AUTH");
        assert_eq!(name(&["cluster", "SETSLOT", "7", "STABLE"]), "cluster SETSLOT 7");
        assert_eq!(name(&words("CLUSTER NODES")), "CLUSTER NODES");
    }
}
