//! The replication thread. After startup, only this thread changes the node's role, so no command
//! from a former primary's stream can run after the change.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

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
use crate::engine::unix_millis;
use crate::replication::failover::{CoordinatedFailover, Next};
use crate::replication::role::Input;
use crate::resp::Value;
use crate::server::control::answer_to;
use crate::server::memory::resources::ThreadCache;
use crate::state::Server;
use crate::state::conditions::Condition;
use crate::state::control::FailoverRequest;

/// The interval of periodic work.
const TICK: Duration = Duration::from_millis(100);
/// The interval at which replicas are counted and the backlog's TTL is checked.
const CRON_EVERY: Millis = Millis(1_000);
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
        let replicator = Replicator { orders, full_syncs: Arc::clone(&copies), online };
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("replication".to_owned());
        let thread = thread.spawn(move || {
            let owner = ReplicationLoop {
                link: PrimaryLink::new(Arc::clone(&server)),
                server,
                copies,
                failover: None,
                looked: Millis::ZERO,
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
    looked: Millis,
    pinged: Millis,
}

impl ReplicationLoop {
    async fn run(mut self, mut orders: UnboundedReceiver<Order>) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let server = Arc::clone(&self.server);
        let mut thread_cache = ThreadCache::default();
        'turns: loop {
            let order = if server.replication.is_replica() {
                let mut kept = std::pin::pin!(self.link.maintain());
                // Handle ticks inside this loop, so that they do not drop the link's future.
                loop {
                    tokio::select! {
                        biased;
                        order = next_order(&mut orders) => match perform_in_place(&server, order) {
                            None => {}
                            Some(order) => break Some(order),
                        },
                        _ = ticks.tick() => {
                            thread_cache.tick();
                            self.copies.start_if_due(unix_millis());
                        }
                        () = &mut kept => continue 'turns,
                    }
                    server.refresh_role(unix_millis());
                    forget_disconnected(&server, unix_millis());
                }
            } else {
                tokio::select! {
                    biased;
                    order = next_order(&mut orders) => perform_in_place(&server, order),
                    _ = ticks.tick() => None,
                }
            };
            match order {
                Some(Order::Stop) => return,
                Some(order) => self.perform(order),
                None => {
                    thread_cache.tick();
                    self.tick(unix_millis());
                }
            }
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
                if old_data == OldData::Obsolete {
                    self.link.drop_obsolete_data();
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
                let deadline = timeout.map(|timeout| unix_millis() + timeout);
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

    /// Periodic work on a primary.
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
                change(&self.server, |end| Input::FailOverTo { host, port, end });
                return;
            }
        }
        if now.since(self.looked) >= CRON_EVERY {
            self.looked = now;
            self.server.refresh_role(now);
            forget_disconnected(&self.server, now);
            self.ping(now);
            self.forget_backlog(now);
        }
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
        let period = server.settings.load().repl_ping_replica_period;
        let is_paused = server.conditions.load().intersects(Condition::WRITES_WAIT);
        let alone = server.replication.lock().replicas.is_empty();
        if !alone && !is_paused && now.since(self.pinged) >= Millis::from_secs(u64::from(period)) {
            self.pinged = now;
            server.log.append_if_active(PING);
        }
    }

    /// Frees the backlog after `repl-backlog-ttl` without replicas.
    fn forget_backlog(&mut self, now: Millis) {
        let ttl = self.server.settings.load().repl_backlog_ttl;
        let role = self.server.replication.lock();
        let since = role.alone_since.filter(|_| role.backlog_after.is_some());
        drop(role);
        if ttl > 0 && since.is_some_and(|since| now.since(since) > Millis::from_secs(ttl)) {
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
            let _alone = lock_exclusively(server);
            server.append_last_barrier();
            if done.send(server.log.end()).is_err() {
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
