//! The replication thread. After startup, only this thread changes the node's role, so no command
//! from a former primary's stream can run after the change.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use tokio::runtime::Builder;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::LocalSet;

use super::full_sync::FullSyncs;
use super::link::PrimaryLink;
use super::role::{
    change, change_within, forget_disconnected, lock_exclusively, promote, release_writes,
    replicate_from,
};
use super::{OnlineReplicas, Order, Replicator};
use crate::base::{Millis, ReplId};
use crate::cluster::{ExpectedPrimary, OldData};
use crate::commands::server::info::shard::own_counts;
use crate::engine::{monotonic_millis, unix_millis};
use crate::replication::failover::{CoordinatedFailover, Next};
use crate::replication::role::Input;
use crate::resp::Value;
use crate::server::memory::resources::ThreadCache;
use crate::server::ticks::{self, EACH_SECOND, EACH_TICK, Ticks};
use crate::state::Server;
use crate::state::conditions::Condition;
use crate::state::control::{FailoverRequest, answer_to};

/// The PING in the replication stream that keeps replicas' links alive.
const PING: &[u8] = b"*1\r\n$4\r\nping\r\n";

/// A handle to the replication thread.
pub(in crate::server) struct ReplicationThread {
    replicator: Replicator,
    thread: JoinHandle<()>,
}

impl ReplicationThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the thread or its runtime cannot be created.
    pub(in crate::server) fn start(server: Arc<Server>) -> io::Result<ReplicationThread> {
        let (orders, receiver) = unbounded_channel();
        let copies = FullSyncs::new(Arc::clone(&server));
        let online = OnlineReplicas::of(&server);
        let ticks = Arc::new(Ticks::default());
        let full_syncs = Arc::clone(&copies);
        let replicator = Replicator { orders, full_syncs, online, ticks: Arc::clone(&ticks) };
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("replication".to_owned());
        let thread = thread.spawn(move || {
            let owner = ReplicationLoop {
                link: PrimaryLink::new(Arc::clone(&server), Arc::clone(&ticks)),
                server,
                copies,
                failover: None,
                ticks,
                pinged: Millis::ZERO,
            };
            LocalSet::new().block_on(&runtime, owner.run(receiver));
        })?;
        Ok(ReplicationThread { replicator, thread })
    }

    pub(in crate::server) fn replicator(&self) -> &Replicator {
        &self.replicator
    }

    /// Ends the thread.
    pub(in crate::server) fn stop(self) {
        self.replicator.order(Order::Stop);
        drop(self.thread.join());
    }
}

/// The state of the replication thread.
struct ReplicationLoop {
    server: Arc<Server>,
    link: PrimaryLink,
    copies: Arc<FullSyncs>,
    failover: Option<CoordinatedFailover>,
    ticks: Arc<Ticks>,
    /// When the latest PING was sent.
    pinged: Millis,
}

impl ReplicationLoop {
    async fn run(mut self, mut orders: UnboundedReceiver<Order>) {
        let mut thread_cache = ThreadCache::default();
        loop {
            let order = if self.server.replication.is_replica() {
                self.replicate(&mut orders, &mut thread_cache).await
            } else {
                if let Some(delay) = thread_cache.tick() {
                    self.ticks.request_at(ticks::number() + ticks::period_of(delay) + 1);
                }
                tokio::select! {
                    biased;
                    order = next_order(&mut orders) => perform_in_place(&self.server, order),
                    () = self.ticks.receive() => None,
                }
            };
            match order {
                Some(Order::Stop) => return,
                Some(order) => {
                    self.perform(order);
                    self.ticks.request(EACH_TICK);
                }
                None => self.tick(monotonic_millis()),
            }
        }
    }

    /// Runs the link to the primary. Returns the order that has ended it, or `None` if this node
    /// has stopped being a replica by itself.
    async fn replicate(
        &mut self,
        orders: &mut UnboundedReceiver<Order>,
        thread_cache: &mut ThreadCache,
    ) -> Option<Order> {
        let server = &*self.server;
        let drain = self.link.drain();
        let mut link = std::pin::pin!(self.link.maintain());
        loop {
            self.ticks.request(if self.copies.has_waiting() { EACH_TICK } else { EACH_SECOND });
            tokio::select! {
                biased;
                order = next_order(orders) => {
                    if let Some(order) = perform_in_place(server, order) {
                        if matches!(order, Order::Promote { .. }) {
                            drain.finish(link).await;
                        }
                        return Some(order);
                    }
                }
                () = self.ticks.receive() => {
                    thread_cache.tick();
                    self.copies.start_if_due(monotonic_millis());
                }
                () = &mut link => return None,
            }
            server.refresh_role(monotonic_millis());
            forget_disconnected(server, monotonic_millis());
        }
    }

    fn perform(&mut self, order: Order) {
        let waiting = match order {
            Order::ReplicateFrom { host, port, waiting } => {
                tracing::info!(host, port, "REPLICAOF enabled: replicating from a primary");
                replicate_from(&self.server, host, port, false);
                waiting
            }
            Order::ReplicateFromNode(primary, old_data) => {
                let ExpectedPrimary { node, ip: host, port } = primary.expected.clone();
                tracing::info!(%node, host, port, "connecting to the primary");
                self.link.cluster_primary = Some(primary);
                replicate_from(&self.server, host, port, old_data == OldData::SameShard);
                if let Some(upstream) = &mut self.server.replication.lock().upstream {
                    upstream.node = Some(node);
                }
                match old_data {
                    OldData::Obsolete => self.link.drop_obsolete_data(),
                    OldData::Outdated => self.link.drop_outdated_data(),
                    OldData::SameShard | OldData::OtherShard => {}
                }
                None
            }
            Order::Promote { is_failover, done, waiting } => {
                let client = waiting.as_ref().map(|handle| handle.client.peer.as_str());
                promote(&self.server, ReplId::random(self.link.rng()), client, is_failover);
                if done.is_some_and(|done| done.send(()).is_err()) {
                    tracing::debug!("the requester of the promotion no longer waits");
                }
                waiting
            }
            Order::StartTerm => {
                promote(&self.server, ReplId::random(self.link.rng()), None, true);
                None
            }
            Order::DiscardData => {
                self.link.discard_data();
                None
            }
            Order::Failover { command, waiting } => {
                self.on_failover_request(command);
                waiting
            }
            Order::ChangeReplId { waiting } => {
                let name = ReplId::random(self.link.rng());
                change(&self.server, |_| Input::ChangeReplId { name });
                waiting
            }
            Order::PauseWrites { .. }
            | Order::ResumeWrites
            | Order::ApplySettings { .. }
            | Order::Reconnect
            | Order::Stop => None,
        };
        answer_to(waiting, Ok(Value::ok()));
    }

    fn on_failover_request(&mut self, command: FailoverRequest) {
        match command {
            FailoverRequest::Start { target, timeout, force } => {
                let deadline = timeout.map(|timeout| monotonic_millis() + timeout);
                self.failover = Some(CoordinatedFailover { target, deadline, force });
                tracing::info!("FAILOVER requested: writes are paused");
                change(&self.server, |_| Input::StartFailover);
            }
            FailoverRequest::Abort => {
                tracing::info!("FAILOVER aborted by the user");
                self.failover = None;
                change(&self.server, |_| Input::AbortFailover);
            }
        }
    }

    /// Periodic work on a primary. It asks for further ticks only while something depends on time.
    fn tick(&mut self, now: Millis) {
        self.copies.start_if_due(now);
        match self.next_failover_step(now) {
            Next::Wait => {}
            Next::Abort => {
                tracing::warn!("FAILOVER aborted: no replica caught up before the timeout");
                self.failover = None;
                change(&self.server, |_| Input::AbortFailover);
            }
            Next::Promote(host, port) => {
                tracing::info!(host, port, "FAILOVER: asking the target to become primary");
                self.failover = None;
                self.link.may_use_wrong_transport = self.has_other_transport(&host, port);
                change(&self.server, |end| Input::FailOverTo { host, port, end });
                return;
            }
        }
        self.server.refresh_role(now);
        forget_disconnected(&self.server, now);
        self.ping(now);
        self.forget_backlog(now);
        if self.failover.is_some() || self.copies.has_waiting() {
            self.ticks.request(EACH_TICK);
        }
        let counts_replicas = self.server.settings.load().min_replicas_to_write > 0;
        if counts_replicas || !self.server.replication.lock().disconnected.is_empty() {
            self.ticks.request(EACH_SECOND);
        }
    }

    /// Whether the replica at this address has connected with TLS although this node has
    /// `tls-replication no`, or the reverse. It has then announced a port of that kind.
    fn has_other_transport(&self, host: &str, port: u16) -> bool {
        let is_tls = self.server.settings.load().tls_replication;
        let role = self.server.replication.lock();
        role.replicas.values().any(|it| it.ip == host && it.port == port && it.is_tls != is_tls)
    }

    /// Decides the next step of a manual failover, if one is in progress.
    fn next_failover_step(&self, now: Millis) -> Next {
        let Some(failover) = &self.failover else { return Next::Wait };
        // Under the exclusive lock the log's end is final, because later writes are paused.
        let _alone = lock_exclusively(&self.server);
        failover.next(now, &self.server.replication.lock(), self.server.log.end())
    }

    /// Sends the periodic PING to the replicas.
    fn ping(&mut self, now: Millis) {
        let server = &self.server;
        if server.replication.lock().replicas.is_empty() {
            return;
        }
        let period = Millis::from_secs(u64::from(server.settings.load().repl_ping_replica_period));
        let is_paused = server.conditions.load().intersects(Condition::WRITES_WAIT);
        if !is_paused && now.since(self.pinged) >= period {
            self.pinged = now;
            server.replication.lock().note_keepalive(server.log.end(), PING.len() as u64);
            server.log.append_if_active(PING);
        }
        let left = ticks::period_of(period.since(now.since(self.pinged)).to_duration());
        self.ticks.request_at(ticks::number().saturating_add(left.max(1)));
    }

    /// Frees the backlog after `repl-backlog-ttl` without replicas.
    fn forget_backlog(&mut self, now: Millis) {
        let ttl = Millis::from_secs(self.server.settings.load().repl_backlog_ttl);
        let role = self.server.replication.lock();
        let since = role.alone_since.filter(|_| role.backlog_after.is_some() && ttl > Millis::ZERO);
        drop(role);
        let Some(since) = since else { return };
        let left = ticks::period_of(ttl.since(now.since(since)).to_duration());
        self.ticks.request_at(ticks::number().saturating_add(left.max(EACH_SECOND)));
        if now.since(since) > ttl {
            // This is not worth killing a script for, so a later tick tries again.
            let keyspace_lock = self.server.keyspace.keyspace_lock();
            let Ok(guard) = keyspace_lock.exclusive_unless_reserved() else { return };
            tracing::info!("Replication backlog freed: no replica for repl-backlog-ttl");
            let name = ReplId::random(self.link.rng());
            change_within(&self.server, &guard, Input::DropBacklog { name });
        }
    }
}

/// The next order. A closed channel means that the process is exiting.
async fn next_order(orders: &mut UnboundedReceiver<Order>) -> Order {
    orders.recv().await.unwrap_or(Order::Stop)
}

/// Performs an order that affects neither the role nor the link. Returns any other order.
fn perform_in_place(server: &Server, order: Order) -> Option<Order> {
    match order {
        Order::PauseWrites { done } => {
            server.conditions.set(Condition::MANUAL_FAILOVER, true);
            // The exclusive lock waits for the writes that began before the pause.
            let alone = lock_exclusively(server);
            server.append_last_barrier();
            let end = server.log.end();
            drop(alone);
            let counts = server.stats.shard.hold(|| own_counts(server, unix_millis()));
            if done.send((end, counts)).is_err() {
                tracing::debug!("the requester of the write pause no longer waits");
            }
        }
        Order::StartTerm if server.replication.is_replica() => {}
        Order::ResumeWrites => release_writes(server),
        Order::ApplySettings { waiting } => {
            let alone = lock_exclusively(server);
            server.log_if_wanted();
            drop(alone);
            server.durability.recheck();
            answer_to(waiting, Ok(Value::ok()));
        }
        other => return Some(other),
    }
    None
}
