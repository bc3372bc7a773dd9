//! The I/O of a poll: resolves the seeds, and asks each address for its status.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;

use super::peers::Peers;
use super::seeds::Seeds;
use crate::base::{NodeId, Slot};
use crate::cluster::ClusterView;
use crate::cluster::autopilot::{Poll, Status};
use crate::cluster::view::ViewNode;
use crate::resp::encode_command;

/// The longest wait for the name lookups, and for a status. Even if some nodes do not answer, a
/// poll must end within `Token::LIFETIME`, after which nodes refuse the steps planned from it.
const TIME_LIMIT: Duration = Duration::from_secs(2);
/// The longest wait for the status of a failing node, in a sharded cache. Replacing a
/// silent host takes a round for each of its primaries, during which the whole cache may be down.
const FAILING_LIMIT: Duration = Duration::from_millis(500);

pub(super) struct Poller {
    pub peers: Rc<Peers>,
    /// The addresses at which the nodes have answered the latest poll.
    pub addresses: BTreeMap<NodeId, SocketAddr>,
    seeds: Seeds,
}

impl Poller {
    pub fn new(peers: Rc<Peers>) -> Poller {
        Poller { peers, addresses: BTreeMap::new(), seeds: Seeds::default() }
    }

    pub async fn poll(&mut self, view: &ClusterView) -> Poll {
        let first = Slot::new(0).and_then(|slot| view.owner(slot)).filter(|it| *it != view.me);
        let few = first.iter().flat_map(|first| [view.me, *first]);
        let few = few.filter_map(|node| self.addresses.get(&view.node(node).id).copied());
        let mut poll = self.ask(few.collect(), Vec::new()).await;
        if !poll.suffices_for(view.my_id()) {
            let (all, unresolved) = self.resolve(view).await;
            poll = self.ask(all, unresolved).await;
        }
        self.peers.close_unless(|address| self.addresses.values().any(|it| it == address));
        poll
    }

    /// The addresses of the seeds and of the known nodes, and the names that have none.
    async fn resolve(&mut self, view: &ClusterView) -> (BTreeSet<SocketAddr>, Vec<String>) {
        let settings = self.peers.server.settings();
        let is_tls = settings.dials_peers_with_tls();
        // Until the cluster is founded, poll only the seeds.
        let known = view.nodes.iter().filter(|node| view.size > 0 && !node.ip.is_empty());
        let known = known.map(|node| (node.ip.clone(), node.client_port(is_tls)));
        let names = settings.seeds().flatten().chain(known).collect();
        self.seeds.resolve(&self.peers, names, TIME_LIMIT).await
    }

    /// The addresses to which `FAILING_LIMIT` applies, by the latest view.
    fn failing_addresses(&self) -> BTreeSet<SocketAddr> {
        let server = &self.peers.server;
        let settings = server.settings();
        let Some(views) =
            server.cluster.as_ref().filter(|_| settings.deployment().gives_up_shards())
        else {
            return BTreeSet::new();
        };
        let address = |node: &ViewNode| {
            let port = node.client_port(settings.dials_peers_with_tls());
            Some(SocketAddr::new(node.ip.parse().ok()?, port))
        };
        let view = views.load();
        view.nodes.iter().filter(|node| node.is_suspected).filter_map(address).collect()
    }

    async fn ask(&mut self, all: BTreeSet<SocketAddr>, unresolved: Vec<String>) -> Poll {
        let failing = self.failing_addresses();
        let start = |address: SocketAddr| {
            let limit = if failing.contains(&address) { FAILING_LIMIT } else { TIME_LIMIT };
            (address, spawn_local(status(Rc::clone(&self.peers), address, limit)))
        };
        let (tasks, mut poll): (Vec<_>, _) =
            (all.into_iter().map(start).collect(), Poll::default());
        poll.silent = unresolved;
        self.addresses.clear();
        for (address, task) in tasks {
            match task.await.unwrap_or_else(|error| Err(error.into())) {
                Ok(status) => {
                    self.addresses.insert(status.me.id, address);
                    poll.add(&address.ip().to_string(), status);
                }
                Err(error) => poll.silent.push(format!("{address}: {error}")),
            }
        }
        poll
    }
}

async fn status(peers: Rc<Peers>, address: SocketAddr, limit: Duration) -> io::Result<Status> {
    let reply = peers.call(address, &encode_command(&["PEER", "STATUS"]), limit).await?;
    Ok(serde_json::from_slice(reply.text().unwrap_or_default())?)
}
