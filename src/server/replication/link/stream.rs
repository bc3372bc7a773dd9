//! The replica's side of the replication stream: applying and acknowledging it.
//!
//! A broken connection ends the stream only after the replica has applied all that it has received,
//! because the primary may have acknowledged those writes before it was killed.

use std::cell::Cell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use tokio::io::AsyncReadExt;

use super::PrimaryLink;
use super::batches::Batches;
use super::leases::LinkLease;
use crate::base::Millis;
use crate::commands::server::info::nodes;
use crate::config::table::Fsync;
use crate::engine::monotonic_millis;
use crate::engine::{ParallelApply, Progress, Session};
use crate::replication::WritePosition;
use crate::replication::catch_up::CatchUp;
use crate::replication::stall::StallDetector;
use crate::resp::encode_command;
use crate::server::memory::budget::StreamBudget;
use crate::server::net::Stream;
use crate::server::replication::receive::{LinkError, Wire};
use crate::server::replication::role::lock_exclusively;
use crate::server::ticks::{self, EACH_SECOND};
use crate::state::conditions::Condition;
use crate::state::replication::durability::Requirement;
use crate::state::{Client, ClientShared, Mail, Server};

/// The link's ticket in the durability tracker. One suffices, because it only waits for fsyncs.
const TICKET: u64 = 0;
/// The bytes of the stream that are buffered for parallel apply.
const REFILL_BYTES: usize = 384 * 1024;

/// The bytes of the stream that are buffered while its next command waits for a script. The rest
/// stays with the primary, whose flow control and output limit then apply.
const STALLED_BYTES_MAX: usize = 1 << 20;

/// The replica acknowledges each second, and after this many bytes. The primary retains its log
/// until then, which would otherwise take the memory of a second's writes.
const ACKNOWLEDGE_BYTES: u64 = 1 << 20;

/// The state of the stream on one connection.
struct StreamState {
    /// The next acknowledgement also has the figures of this node's gateway.
    is_report_due: bool,
    /// A worker has asked for the next acknowledgement, for the sake of local reads.
    was_woken: bool,
    lease: LinkLease,
    session: Session,
    parallel: ParallelApply,
    catch_up: CatchUp,
    last_received: Millis,
    detector: StallDetector,
    /// The offset at which the latest acknowledgement was due.
    acknowledged: u64,
    /// The connection's first failure. The socket is shut down or no longer read then, so its input
    /// is finite.
    failure: Option<LinkError>,
    /// All input has been read, or the connection has stalled.
    is_drained: bool,
}

impl StreamState {
    fn fail(&mut self, wire: &Wire, error: LinkError) {
        wire.stream.shut_down();
        self.failure.get_or_insert(error);
    }

    /// Stops using a stalled connection, but leaves it open.
    fn abandon(&mut self) {
        self.failure = Some(LinkError::Stalled);
        self.is_drained = true;
    }

    /// Whether the primary has been silent for too long. That time does not run while the buffer
    /// `is_full`, because nothing is read then.
    fn has_timed_out(&mut self, wire: &Wire, is_full: bool) -> bool {
        let now = monotonic_millis();
        if is_full {
            self.last_received = now;
        }
        now.since(self.last_received).to_duration() > wire.timeout
    }
}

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
        let mut state = StreamState {
            is_report_due: true,
            was_woken: false,
            lease: LinkLease::new(&self.server, self.rng.next_u64()),
            session: Session::of_primary(client),
            parallel: ParallelApply::default(),
            catch_up: CatchUp::default(),
            last_received: monotonic_millis(),
            detector: StallDetector::default(),
            acknowledged: self.server.log.end(),
            failure: None,
            is_drained: false,
        };
        let _streaming = self.drain.enter();
        self.server.replication.applying.end();
        let mut batches = Batches::new(&self.server).await;
        let mut acknowledge_at = 0;
        let mut budget = StreamBudget::open();
        loop {
            let is_parallel =
                state.catch_up.is_behind(self.worker.settings().replica_parallel_apply_lag);
            let bytes_max =
                budget.check(&self.server, is_parallel).map_err(LinkError::StreamTooLarge)?;
            let before = self.server.log.end();
            let progress = self.run(&mut state, wire, bytes_max);
            self.report_applying(&state, wire, before, progress);
            let acknowledge = state.session.client.acknowledge.take();
            if let Some(offset) = acknowledge.filter(|_| !is_legacy) {
                self.server.replication.reads.note();
                listed.await_disk(offset);
                self.acknowledge(&mut state, wire, offset).await?;
            }
            if matches!(progress, Progress::Closing | Progress::BecomesReplica) {
                return Err(self.end_of(&state.session));
            }
            let applied = self.server.log.end();
            if applied.saturating_sub(state.acknowledged) >= ACKNOWLEDGE_BYTES && !is_legacy {
                self.acknowledge(&mut state, wire, applied).await?;
            }
            let is_applied = state.is_drained && progress == Progress::NeedsInput;
            if let Some(error) = state.failure.take_if(|_| is_applied) {
                return Err(error);
            }
            if progress == Progress::Waiting && self.drain.is_wanted() {
                if self.server.conditions.load().intersects(Condition::FROZEN) {
                    return Err(LinkError::Promoted); // the dataset must not change during a pause
                }
                // This ends the long scripts in the stream's way, as the promotion would.
                drop(lock_exclusively(&self.server));
            }
            let has_more = progress == Progress::Yielded;
            let is_full = progress == Progress::Waiting && state.session.fed() > STALLED_BYTES_MAX;
            let may_read = !has_more && !is_full && !state.is_drained;
            let reads_locally = self.worker.settings().reads_locally();
            let read = tokio::select! {
                biased;
                () = self.drain.wanted(), if state.failure.is_none() => {
                    state.fail(wire, LinkError::Promoted);
                    continue;
                }
                mail = mail(&listed.client) => {
                    for one in mail {
                        match one {
                            // A client on the primary may be waiting for this fsync.
                            Mail::Durable { .. } => {
                                listed.awaits_disk.set(false);
                                listed.await_disk(listed.requested.get());
                                self.acknowledge(&mut state, wire, self.server.log.end()).await?;
                            }
                            other => state.session.deliver(other),
                        }
                    }
                    continue;
                }
                () = self.server.leases.demand.woken(), if reads_locally => {
                    // A higher offset would make the other replicas seem late with theirs.
                    let offset = state.acknowledged;
                    state.was_woken = true;
                    self.acknowledge(&mut state, wire, offset).await?;
                    continue;
                }
                () = self.ticks.sleep_until(acknowledge_at) => {
                    acknowledge_at = (ticks::number() + 1).next_multiple_of(EACH_SECOND);
                    if state.has_timed_out(wire, is_full) && !has_more {
                        state.fail(wire, LinkError::Timeout);
                    }
                    if progress != Progress::NeedsInput {
                        state.detector.end_silence();
                    }
                    let received = self.received(&state, wire.buffer.len());
                    let has_stalled = self.has_stalled(&mut state.detector, wire, received);
                    if has_stalled && state.failure.is_none() {
                        state.abandon();
                        continue;
                    }
                    wire.timeout = self.timeout();
                    state.parallel.tick();
                    state.is_report_due = true;
                    if !is_legacy {
                        self.acknowledge(&mut state, wire, self.server.log.end()).await?;
                    }
                    batches.tick(&self.server, wire).map(|count| (count, true))
                }
                () = tokio::task::yield_now(), if has_more => continue,
                () = batches.ended(&self.server), if may_read => {
                    batches.read(&self.server, wire).map(|count| (count, true))
                }
                read = read_noting_wait(wire), if may_read => {
                    read.and_then(|read| batches.on_read(&self.server, wire).map(|()| read))
                }
            };
            match read {
                Ok((0, _)) => {}
                Ok(read) => self.on_received(&mut state, read, wire.buffer.len()),
                Err(error) => {
                    state.fail(wire, error);
                    state.is_drained = true;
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

    /// Applies the received commands, until they have taken `bytes_max`, and discards their
    /// replies.
    fn run(
        &mut self,
        state: &mut StreamState,
        wire: &mut Wire,
        bytes_max: Option<u64>,
    ) -> Progress {
        let _replacing = self.server.replacing.lock();
        self.worker.clock.resync();
        let now = self.worker.clock.monotonic_now();
        self.server.replication.applying.begin(now);
        if state.catch_up.is_behind(self.worker.settings().replica_parallel_apply_lag) {
            let Wire { stream, buffer, .. } = &mut *wire;
            let mut count = 0;
            let refill = |buffer: &mut BytesMut| count += read_available(stream, buffer);
            let has_more =
                state.parallel.run(&mut state.session, &mut self.worker, buffer, bytes_max, refill);
            if count > 0 {
                self.on_received(state, (count, false), buffer.len());
            }
            if has_more {
                return Progress::Yielded;
            }
        }
        state.session.feed(&wire.buffer.split());
        state.session.limit_allocation(bytes_max);
        let progress = state.session.run(&mut self.worker);
        state.session.out().clear();
        progress
    }

    /// Tells the control loop whether the link is still busy with the command or transaction that
    /// begins at the offset `before`. A large one takes many runs, which apply nothing.
    fn report_applying(&self, state: &StreamState, wire: &Wire, before: u64, progress: Progress) {
        let applying = &self.server.replication.applying;
        let has_rest =
            self.server.log.end() == before && self.received(state, wire.buffer.len()) > before;
        match progress {
            Progress::NeedsInput if has_rest => applying.await_rest(state.last_received),
            Progress::Yielded if has_rest => applying.await_rest(monotonic_millis()),
            _ => applying.end(),
        }
    }

    /// Records that `count` bytes have arrived. `buffered` is the number of received bytes not yet
    /// fed to the session.
    fn on_received(
        &self,
        state: &mut StreamState,
        (count, has_waited): (usize, bool),
        buffered: usize,
    ) {
        let threshold = self.server.settings.load().replica_parallel_apply_lag;
        state.catch_up.record(count as u64, has_waited, threshold);
        let now = monotonic_millis();
        state.last_received = now;
        state.detector.end_silence();
        self.server.stats.net_repl_in_bytes.fetch_add(count as u64, Ordering::Relaxed);
        state.session.client.shared.last_active.store(now.0, Ordering::Relaxed);
        let received = self.received(state, buffered);
        self.with_role(|role| {
            if let Some(upstream) = &mut role.upstream {
                upstream.last_received = now;
                upstream.received = received;
            }
        });
    }

    /// The offset up to which the stream has arrived.
    fn received(&self, state: &StreamState, buffered: usize) -> u64 {
        self.server.log.end() + (state.session.fed() + buffered) as u64
    }

    async fn acknowledge(
        &self,
        state: &mut StreamState,
        wire: &mut Wire,
        offset: u64,
    ) -> Result<(), LinkError> {
        state.acknowledged = offset;
        if !self.acknowledges()? || state.failure.is_some() {
            return Ok(());
        }
        let offset = self.server.member().map_or(offset, |member| member.limit_to_fsynced(offset));
        let offset = offset.to_string();
        let synced = self.server.durability.synced_to().to_string();
        let mut args: Vec<&[u8]> = vec![b"REPLCONF", b"ACK", offset.as_bytes()];
        if self.server.settings.load().appendonly {
            args.extend([&b"FACK"[..], synced.as_bytes()]);
        }
        let is_periodic = std::mem::take(&mut state.is_report_due);
        let is_due = is_periodic && self.server.settings().has_gateway();
        let report = is_due.then(|| nodes::next_report(&self.server, monotonic_millis()));
        args.extend(report.iter().flat_map(|report| [nodes::REPORT_TOKEN, report]));
        let options = state.lease.options(is_periodic, std::mem::take(&mut state.was_woken));
        args.extend(options.iter().flat_map(|(token, value)| [*token, value]));
        if let Err(error) = wire.write(&encode_command(&args)).await {
            state.fail(wire, error);
        }
        Ok(())
    }
}

/// Reads from the primary. Returns the number of bytes, and whether the read had to wait.
async fn read_noting_wait(wire: &mut Wire) -> Result<(usize, bool), LinkError> {
    let mut read = pin!(wire.read_some());
    let mut has_waited = false;
    let count = poll_fn(|cx| {
        let polled = read.as_mut().poll(cx);
        has_waited |= polled.is_pending();
        polled
    })
    .await?;
    Ok((count, has_waited))
}

/// Appends what has arrived to `buffer`, without waiting. Returns the number of bytes. The link's
/// next regular read finds out if the connection has ended.
fn read_available(stream: &mut Stream, buffer: &mut BytesMut) -> usize {
    let before = buffer.len();
    let mut cx = Context::from_waker(Waker::noop());
    buffer.reserve(REFILL_BYTES.saturating_sub(before));
    while buffer.len() < REFILL_BYTES {
        if !matches!(pin!(stream.read_buf(buffer)).poll(&mut cx), Poll::Ready(Ok(1..))) {
            break;
        }
    }
    buffer.len() - before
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
    /// The offset of the latest GETACK.
    requested: Cell<u64>,
}

impl RegisteredLink {
    fn enter(server: &Arc<Server>, stream: &Stream) -> Result<RegisteredLink, LinkError> {
        let origin = stream.origin(&stream.peer()?);
        let client =
            Arc::new(ClientShared::new(server.clients.next_id(), origin, monotonic_millis()));
        server.clients.insert(Arc::clone(&client));
        let awaits_disk = Cell::new(false);
        let requested = Cell::new(0);
        Ok(RegisteredLink { server: Arc::clone(server), client, awaits_disk, requested })
    }

    /// After a GETACK, arranges another acknowledgement once `offset` is fsynced. A client on the
    /// primary may be in WAITAOF, or this member may acknowledge only fsynced offsets.
    ///
    /// Call it before acknowledging, so that this acknowledgement or the next follows the fsync.
    fn await_disk(&self, offset: u64) {
        self.requested.set(offset);
        let server = &self.server;
        let reach = WritePosition::in_log(offset);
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
