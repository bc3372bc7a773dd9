//! A client that follows redirects. It returns every other error, so each test decides what it
//! forgives.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use crate::{Client, DEFAULT_TIMEOUT, Value};

pub struct ClusterClient {
    /// The node that gets the next request. MOVED changes it.
    pub node: SocketAddr,
    /// The most redirects that a request follows. The caller gets a further one as an error reply.
    pub redirects_max: usize,
    /// If this is false, the caller gets ASK as an error reply.
    pub follows_ask: bool,
    pub read_limit: Duration,
    connections: BTreeMap<SocketAddr, Client>,
}

pub enum Redirect {
    Moved(SocketAddr),
    Ask(SocketAddr),
}

impl Redirect {
    #[must_use]
    pub fn parse(reply: &Value) -> Option<Redirect> {
        let text = reply.is_error().then(|| reply.text())?;
        match text.split(' ').collect::<Vec<_>>()[..] {
            ["MOVED", _slot, node] => node.parse().ok().map(Redirect::Moved),
            ["ASK", _slot, node] => node.parse().ok().map(Redirect::Ask),
            _ => None,
        }
    }
}

impl ClusterClient {
    /// A client that starts at a loopback port, and follows MOVED and ASK for up to two minutes.
    #[must_use]
    pub fn new(port: u16) -> ClusterClient {
        ClusterClient {
            node: (Ipv4Addr::LOCALHOST, port).into(),
            redirects_max: usize::MAX,
            follows_ask: true,
            read_limit: DEFAULT_TIMEOUT,
            connections: BTreeMap::new(),
        }
    }

    /// Like [`ClusterClient::new`], for tests in which ASK is an error.
    #[must_use]
    pub fn without_ask(port: u16) -> ClusterClient {
        ClusterClient { follows_ask: false, ..ClusterClient::new(port) }
    }

    /// # Panics
    /// If a connection fails.
    #[track_caller]
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Value {
        self.try_call(args).expect("a reply")
    }

    /// # Errors
    /// As [`ClusterClient::exchange`].
    pub fn try_call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> io::Result<Value> {
        Ok(self.exchange(|client, _| Ok(vec![client.try_call(args)?]))?.remove(0))
    }

    /// Calls `request` with a connection and its node, and again at the target of the first
    /// redirect among the replies that it returns. ASKING covers one command or one transaction.
    ///
    /// # Errors
    /// If a connection fails, or a node refuses ASKING. The next request to that node reconnects.
    pub fn exchange(
        &mut self,
        mut request: impl FnMut(&mut Client, SocketAddr) -> io::Result<Vec<Value>>,
    ) -> io::Result<Vec<Value>> {
        let deadline = Instant::now() + DEFAULT_TIMEOUT;
        let mut asked = None;
        let mut redirects = 0;
        loop {
            let node = asked.unwrap_or(self.node);
            let replies = self.connection(node).and_then(|client| {
                if asked.is_some() && !client.try_call(&["ASKING"])?.is_ok() {
                    return Err(io::Error::other("ASKING was refused"));
                }
                request(client, node)
            });
            let replies = replies.map_err(|error| {
                self.connections.remove(&node);
                io::Error::other(format!("{node}: {error}"))
            })?;
            match replies.iter().find_map(Redirect::parse) {
                Some(Redirect::Moved(owner)) => {
                    self.node = owner;
                    asked = None;
                }
                Some(Redirect::Ask(target)) if self.follows_ask => asked = Some(target),
                _ => return Ok(replies),
            }
            if redirects == self.redirects_max || Instant::now() > deadline {
                return Ok(replies);
            }
            redirects += 1;
        }
    }

    /// The connection to a node, which is opened at its first use.
    ///
    /// # Errors
    /// If the node does not accept it.
    pub fn connection(&mut self, node: SocketAddr) -> io::Result<&mut Client> {
        let client = match self.connections.entry(node) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Client::try_connect_to(node)?),
        };
        client.set_read_limit(self.read_limit);
        Ok(client)
    }
}
