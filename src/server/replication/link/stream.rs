//! The replica's side of the replication stream: applying and acknowledging it.

use std::cell::Cell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use super::{ACKNOWLEDGE_EVERY, PrimaryLink};
use crate::config::table::Fsync;
use crate::engine::unix_millis;
use crate::engine::{Progress, Session};
use crate::replication::WritePosition;
use crate::replication::journal::encode;
use crate::server::net::Stream;
use crate::server::replication::receive::{LinkError, Wire};
use crate::state::replication::durability::Requirement;
use crate::state::{Client, ClientShared, Mail, Server};

/// The ticket of the link's only kind of wait, which is for the AOF's fsync.
const TICKET: u64 = 0;

impl PrimaryLink {
    /// Runs the stream until the link breaks.
    pub(super) async fn apply_stream(
        &mut self,
        wire: &mut Wire,
        is_legacy: bool,
    ) -> Result<Infallible, LinkError> {
        let listed = RegisteredLink::enter(&self.server, &wire.stream)?;
        let mut client = Client::new(Arc::clone(&listed.client), true);
        client.select(self.server.log.db().unwrap_or(0));
        let mut session = Session::of_primary(client);
        let mut ticks = tokio::time::interval(ACKNOWLEDGE_EVERY);
        let mut last_received = unix_millis();
        loop {
            let bytes = wire.buffer.split();
            session.feed(&bytes);
            let progress = self.run(&mut session);
            let acknowledge = session.client.acknowledge.take();
            if let Some(offset) = acknowledge.filter(|_| !is_legacy) {
                self.acknowledge(wire, offset).await?;
                listed.await_disk(offset);
            }
            match progress {
                Progress::NeedsInput | Progress::Waiting => {}
                Progress::Yielded => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Progress::Closing | Progress::BecomesReplica => return Err(self.end_of(&session)),
            }
            tokio::select! {
                biased;
                mail = mail(&listed.client) => {
                    for one in mail {
                        match one {
                            // A client on the primary may be waiting for this fsync.
                            Mail::Durable { .. } => {
                                listed.awaits_disk.set(false);
                                self.acknowledge(wire, self.server.log.end()).await?;
                            }
                            other => session.deliver(other),
                        }
                    }
                }
                _ = ticks.tick() => {
                    if unix_millis().since(last_received).to_duration() > wire.timeout {
                        return Err(LinkError::Timeout);
                    }
                    wire.timeout = self.timeout();
                    if !is_legacy {
                        self.acknowledge(wire, self.server.log.end()).await?;
                    }
                }
                read = wire.read_some() => {
                    let count = read?;
                    last_received = unix_millis();
                    self.on_received(count, &session, &listed.client);
                }
            }
        }
    }

    /// The reason why the session has ended.
    fn end_of(&self, session: &Session) -> LinkError {
        if session.is_killed() {
            return LinkError::Killed;
        }
        let unrunnable = self.with_role(|role| {
            role.can_partial_resync = false;
            role.unrunnable.take()
        });
        unrunnable.map_or(LinkError::Protocol, LinkError::Unrunnable)
    }

    /// Applies the received commands and discards their replies.
    fn run(&mut self, session: &mut Session) -> Progress {
        let _replacing = self.server.replacing.lock();
        self.worker.clock.resync();
        let progress = session.run(&mut self.worker);
        session.out().clear();
        progress
    }

    /// Records that `count` bytes have arrived.
    fn on_received(&self, count: usize, session: &Session, client: &ClientShared) {
        let stats = &self.server.stats;
        stats.net_repl_in_bytes.fetch_add(count as u64, Ordering::Relaxed);
        client.last_active.store(unix_millis().0, Ordering::Relaxed);
        let received = self.server.log.end() + (session.fed() + count) as u64;
        self.with_role(|role| {
            if let Some(upstream) = &mut role.upstream {
                (upstream.last_received, upstream.received) = (unix_millis(), received);
            }
        });
    }

    async fn acknowledge(&self, wire: &mut Wire, offset: u64) -> Result<(), LinkError> {
        if !self.acknowledges()? {
            return Ok(());
        }
        let (offset, synced) = (offset.to_string(), self.server.durability.synced_to().to_string());
        let mut args: Vec<&[u8]> = vec![b"REPLCONF", b"ACK", offset.as_bytes()];
        if self.server.settings.load().appendonly {
            args.extend([&b"FACK"[..], synced.as_bytes()]);
        }
        let mut bytes = Vec::new();
        encode(&mut bytes, args.into_iter());
        wire.write(&bytes).await
    }
}

/// Waits for messages in the link's mailbox.
async fn mail(client: &ClientShared) -> VecDeque<Mail> {
    poll_fn(|cx| {
        let mut mail = VecDeque::new();
        client.collect(cx.waker(), &mut mail);
        if mail.is_empty() { Poll::Pending } else { Poll::Ready(mail) }
    })
    .await
}

/// A guard that keeps the link in the client registry.
struct RegisteredLink {
    server: Arc<Server>,
    client: Arc<ClientShared>,
    /// Whether the link is registered for a notification of the next fsync.
    awaits_disk: Cell<bool>,
}

impl RegisteredLink {
    fn enter(server: &Arc<Server>, stream: &Stream) -> Result<RegisteredLink, LinkError> {
        let origin = stream.origin(&stream.peer()?);
        let client = Arc::new(ClientShared::new(server.clients.next_id(), origin, unix_millis()));
        server.clients.insert(Arc::clone(&client));
        Ok(RegisteredLink { server: Arc::clone(server), client, awaits_disk: Cell::new(false) })
    }

    /// After a GETACK, arranges another acknowledgement once `offset` is fsynced. A client on the
    /// primary may be in WAITAOF.
    fn await_disk(&self, offset: u64) {
        let (server, reach) = (&self.server, WritePosition::in_log(offset));
        let settings = server.settings.load();
        // A GETACK must not cause fsyncs that the policy would not do.
        let is_synced = settings.appendonly && settings.appendfsync != Fsync::No;
        let is_coming = is_synced && !server.durability.is_on_disk(reach);
        if is_coming && !self.awaits_disk.replace(true) {
            let need = Requirement { position: reach, on_disk: true, ..Requirement::default() };
            server.durability.enter(need, &self.client, TICKET);
        }
    }
}

impl Drop for RegisteredLink {
    fn drop(&mut self) {
        self.server.durability.leave(self.client.id, TICKET);
        self.client.close_mailbox();
        self.server.clients.withdraw(&self.client);
    }
}
