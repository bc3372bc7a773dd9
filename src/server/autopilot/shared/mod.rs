//! The driver of the shared configuration: makes changes, answers other nodes, and copies newer
//! documents. [`crate::config::shared`] decides.

pub(in crate::server) mod store;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tokio::task::spawn_local;

use self::store::Store;
use super::peers::Peers;
use super::poller::Poller;
use crate::acl::User;
use crate::base::{NodeId, Rng};
use crate::cluster::ClusterView;
use crate::cluster::autopilot::Poll;
use crate::commands::permission::may_run;
use crate::config::shared::{Answer, Message, Proposal, Record, RoundError, Voter};
use crate::resp::{Value, encode_command};
use crate::spec::CmdError;
use crate::state::control::{ReplyHandle, SharedRequest};
use crate::state::shared_config::{Base, Edit};

/// The reply timeout, and the shorter one for a node that is marked FAIL but may be back.
const LIMIT: Duration = Duration::from_secs(5);
const FAILED_LIMIT: Duration = Duration::from_millis(300);
/// The least time for the attempts at a change, so that a low `gateway-timeout` can be undone.
const ATTEMPTS_MIN: Duration = Duration::from_secs(1);

pub(super) struct Sharer {
    pub peers: Rc<Peers>,
    pub store: Arc<Store>,
    /// Held during a change, so that this node makes only one at a time.
    pub turn: Mutex<()>,
}

impl Sharer {
    pub async fn serve(self: Rc<Self>) {
        loop {
            let (request, waiting) = self.store.requests.next().await;
            let this = Rc::clone(&self);
            spawn_local(async move {
                let reply = match request {
                    SharedRequest::Edit(edit) => this.change(&edit, &waiting).await,
                    SharedRequest::Peer(it) => {
                        this.answer(it).await.map_err(|it| format!("ERR {it}"))
                    }
                };
                waiting.reply(reply.map_err(|it| CmdError::owned(it.replace(['\r', '\n'], " "))));
            });
        }
    }

    /// Saves the deletions on this node's own port, as the control loop reports them.
    pub async fn save_local_deletions(self: Rc<Self>) {
        loop {
            let deletions = self.store.local_deletions.next().await;
            if let Err(error) = self.store.update(|record| record.deleted_here = deletions).await {
                tracing::warn!(%error, "a restart may undo changes of shared users or settings");
            }
        }
    }

    async fn answer(&self, message: Message) -> io::Result<Value> {
        let answer = self.store.update(|record| record.answer(message)).await?;
        Ok(Value::Bulk(serde_json::to_vec(&answer)?.into()))
    }

    /// Attempts a change until `gateway-timeout`, by which time a dead node is marked FAIL.
    async fn change(self: &Rc<Self>, edit: &Edit, waiting: &ReplyHandle) -> Result<Value, String> {
        let server = &self.peers.server;
        let began = Instant::now();
        let _turn = self.turn.lock().await;
        let mut proposal = Proposal::default();
        let mut first_reply = None;
        let mut failure = RoundError::Conflict;
        let mut rng = Rng::from_entropy();
        let mut pause_max = 10;
        while began.elapsed() < server.settings().gateway_timeout.to_duration().max(ATTEMPTS_MIN)
            && !waiting.client.is_killed()
        {
            let view = server.cluster.as_ref().map(|it| it.load_full()).filter(|it| it.size > 0);
            let view = view.ok_or("ERR This node is not in a cluster yet: see INFO autopilot")?;
            let promise = proposal.begin(view.my_id(), &*self.store.record.lock().await);
            failure = match proposal.end_round(self.ask_all(&view, promise).await) {
                Ok(newest) => {
                    let settings = &*server.settings();
                    let overlay = server.autopilot.overlay.load();
                    let users = &overlay.own(&server.acl.users(), server.acl.catalog);
                    let is_admin = |user: &User| may_run(user, "acl|setuser");
                    let base =
                        Base { settings, users, new: server.acl.new_users(settings), is_admin };
                    let (document, reply) = edit.apply(newest, &base)?;
                    // Keep the first reply: a retry may find the deletions done, and count none.
                    let reply = first_reply.get_or_insert(reply);
                    match proposal.end_round(self.ask_all(&view, Message::Store(document)).await) {
                        Ok(_) => return Ok(reply.clone()),
                        Err(failure) => failure,
                    }
                }
                Err(failure) => failure,
            };
            pause_max = (pause_max * 2).min(1000);
            tokio::time::sleep(Duration::from_millis(rng.below(pause_max))).await;
        }
        Err(format!("NOACK Too few nodes have confirmed the change ({failure}): repeat it"))
    }

    async fn ask_all(self: &Rc<Self>, view: &ClusterView, message: Message) -> Vec<Voter> {
        let me = view.my_id();
        let is_tls = self.peers.server.settings().dials_peers_with_tls();
        let tasks = view.nodes.iter().cloned().map(|node| {
            let this = Rc::clone(self);
            let message = message.clone();
            spawn_local(async move {
                if node.id == me {
                    return this.store.update(|record| record.answer(message)).await;
                }
                let limit = if node.failed { FAILED_LIMIT } else { LIMIT };
                let found = this.peers.resolve(&node.ip, node.client_port(is_tls), limit).await?;
                this.ask(node.id, found.first(), &message, limit).await
            })
        });
        let mut voters = Vec::new();
        for (node, task) in view.nodes.iter().zip(tasks.collect::<Vec<_>>()) {
            let answer = task.await.unwrap_or_else(|error| Err(error.into()));
            let answer =
                answer.map_err(|it| format!("{}:{}: {it}", node.ip, node.client_port(is_tls)));
            voters.push(Voter { is_failed: node.failed, answer });
        }
        voters
    }

    async fn ask(
        &self,
        node: NodeId,
        at: Option<&SocketAddr>,
        message: &Message,
        limit: Duration,
    ) -> io::Result<Answer> {
        let at = at.ok_or(io::ErrorKind::NotFound)?;
        let message = serde_json::to_vec(message)?;
        let request = encode_command(&[b"PEER", &b"SHARED"[..], &node.to_text(), &message]);
        let reply = self.peers.call(*at, &request, limit).await?;
        Ok(serde_json::from_slice(reply.text().unwrap_or_default())?)
    }

    /// Copies the newest document of this node's cluster, or of the one that it is about to join.
    pub async fn catch_up(&self, view: &ClusterView, poll: &Poll, from: &Poller) -> io::Result<()> {
        let is_empty = poll.get(view.my_id()).is_some_and(|me| me.is_empty());
        let mut clusters = poll.clusters();
        if !is_empty || clusters.len() > 1 {
            let is_known = |id| view.nodes.iter().any(|node| node.id == id);
            clusters.retain(|cluster| cluster.iter().any(|it| is_known(it.me.id)));
        }
        let sources = clusters.into_iter().flatten().filter(|it| it.local.shape.is_some());
        let Some(source) = sources.max_by_key(|it| it.local.shared_version) else { return Ok(()) };
        let (own, id) = (self.store.record.lock().await.document.version, source.me.id);
        // After CLUSTER RESET, a node may still have the document of another cluster.
        let is_stranger = is_empty && view.nodes.len() == 1;
        if source.local.shared_version == own || (source.local.shared_version < own && !is_stranger)
        {
            return Ok(());
        }
        let answer = self.ask(id, from.addresses.get(&id), &Message::Read, LIMIT).await?;
        let Answer::Document(document) = answer else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let copy = |record: &mut Record| match is_stranger && record.document.version == own {
            true => record.document = document,
            false => record.copy(document),
        };
        self.store.update(copy).await
    }
}
