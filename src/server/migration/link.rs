//! The export connection from the source to the target.
//!
//! Three futures run concurrently: one receives the state machine's commands, one reads the
//! target's messages, and one sends data. The data is ordered so that the target can apply it on
//! arrival: the snapshot of one batch of slots, then the writes to all slots sent so far, up to the
//! start of the next batch's snapshot.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::runtime::Builder;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, timeout};

use super::ExportContext;
use super::change_stream::ChangeStream;
use super::control::{Writer, send_control, send_grant};
use super::end::End;
use super::functions::Functions;
use super::pace::Pace;
use super::selection::Selection;
use super::slot_batch::{Piece, divide, spawn_snapshot};
use crate::base::{ConfigEpoch, JobId};
use crate::cluster::Input;
use crate::cluster::migration::{ExportCommand, ExportEvent, Progress, Route, Stage};
use crate::keyspace::Chunk;
use crate::replication::LogReader;
use crate::server::bus_link::Event;
use crate::server::process::side_thread;
use crate::server::replication::outlast_grants;
use crate::server::snapshot::iter::yield_core;
use crate::shard::slots::TransferId;

/// Bytes read from the replication log at a time.
const CHUNK_BYTES: usize = 256 * 1024;
/// Writes may be paused for the ownership transfer once at most this much of the log is unsent.
/// `slot-migration-max-failover-repl-bytes` can raise the threshold.
const NEAR_BYTES: u64 = 256 * 1024;
/// The polling interval for settings, progress and due keepalives.
const TICK: Duration = Duration::from_millis(100);
const ACK_EVERY: Duration = Duration::from_secs(1);
/// The interval of progress reports to the state machine.
const REPORT_EVERY: Duration = Duration::from_millis(250);

/// The source's connection to the target, with the state of the export that runs on it.
pub(super) struct Link {
    pub(super) job: JobId,
    pub(super) route: Route,
    pub(super) context: ExportContext,
    /// The state machine's latest commands, which the sending future reads.
    is_paused: Cell<bool>,
    drains: Cell<bool>,
    /// Set once the slots are granted: this node's config epoch at the grant.
    granted_in: Cell<Option<ConfigEpoch>>,
    transfer: Cell<Option<TransferId>>,
    /// The target has the snapshot and waits for the remaining changes.
    pub(super) is_awaited: Cell<bool>,
    pub(super) wakeup: Notify,
    /// When the last keepalive was sent to the target.
    keepalive_sent: Cell<Instant>,
    progress: Cell<Progress>,
    /// When progress was last reported, and how many bytes were done then.
    reported: Cell<Option<(Instant, u64)>>,
    changes: RefCell<ChangeStream>,
    selection: RefCell<Selection>,
    pub(super) functions: Functions,
}

impl Link {
    pub(super) fn new(job: JobId, route: Route, context: ExportContext) -> Link {
        Link {
            job,
            route,
            context,
            is_paused: Cell::new(false),
            drains: Cell::new(false),
            granted_in: Cell::new(None),
            transfer: Cell::new(None),
            is_awaited: Cell::new(false),
            wakeup: Notify::new(),
            keepalive_sent: Cell::new(Instant::now()),
            progress: Cell::default(),
            reported: Cell::new(None),
            changes: RefCell::default(),
            selection: RefCell::default(),
            functions: Functions::default(),
        }
    }

    /// Runs the export to its end. Called on a dedicated thread.
    pub(super) fn run(self, mut commands: UnboundedReceiver<ExportCommand>) {
        let runtime = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                let event = ExportEvent::Lost(End::NoThread(error).to_string());
                let event = Event::Input(Input::Migration { job: self.job, event });
                return drop(self.context.events.blocking_send(event));
            }
        };
        runtime.block_on(async {
            self.log_wanted(true);
            let end = tokio::select! {
                biased;
                end = self.receive_commands(&mut commands) => end,
                end = self.export() => end,
            };
            self.log_wanted(false);
            tracing::debug!(job = %self.job, reason = %end, "slot export connection ended");
            if let Some(event) = end.into_event() {
                self.send_event(event).await;
            }
        });
    }

    pub(super) async fn send_event(&self, event: ExportEvent) {
        let input = Input::Migration { job: self.job, event };
        // The receiver is gone only if the process is exiting.
        drop(self.context.events.send(Event::Input(input)).await);
    }

    pub(super) async fn reach(&self, stage: Stage) {
        self.send_event(ExportEvent::Reached(stage)).await;
    }

    /// Registers or unregisters this export as a user of the replication log, which records writes
    /// only while it has users. Blocks, so it is called only while the connection is closed.
    fn log_wanted(&self, on: bool) {
        let server = &self.context.server;
        let _alone = server.keyspace.keyspace_lock().exclusive();
        match on {
            true => server.exports.fetch_add(1, Ordering::AcqRel),
            false => server.exports.fetch_sub(1, Ordering::AcqRel),
        };
        server.log_if_wanted();
    }

    async fn receive_commands(&self, commands: &mut UnboundedReceiver<ExportCommand>) -> End {
        loop {
            match commands.recv().await {
                Some(ExportCommand::Pause(on)) => self.is_paused.set(on),
                Some(ExportCommand::Drain) => self.drains.set(true),
                Some(ExportCommand::Transfer(id)) => self.transfer.set(Some(id)),
                Some(ExportCommand::Grant(epoch)) => self.granted_in.set(Some(epoch)),
                Some(ExportCommand::Begin(_)) => {}
                Some(ExportCommand::Stop) | None => return End::Stopped,
            }
            self.wakeup.notify_one();
        }
    }

    async fn export(&self) -> End {
        // The holder of a read lease would not see the writes of the slots' next owner.
        outlast_grants(&self.context.server).await;
        let (mut read, mut write) = match self.handshake().await {
            Ok(stream) => stream,
            Err(end) => return end,
        };
        tokio::select! {
            biased;
            end = self.listen(&mut read) => end,
            sent = self.send_all(&mut write) => match sent {
                // The target may have sent the reason before it closed the connection.
                Err(End::Broken(error)) => {
                    let reason = timeout(TICK, self.listen(&mut read)).await;
                    reason.unwrap_or(End::Broken(error))
                }
                Err(end) => end,
                Ok(never) => match never {},
            },
        }
    }
}

/// Sending the snapshot and the change stream.
impl Link {
    async fn send_all(&self, write: &mut Writer) -> Result<Infallible, End> {
        self.reach(Stage::WaitingToSnapshot).await;
        let server = &self.context.server;
        let batches = divide(server, &self.route);
        let mut progress = Progress {
            keys_total: batches.iter().map(|batch| batch.keys).sum(),
            bytes_total: batches.iter().map(|batch| batch.bytes).sum(),
            ..Progress::default()
        };
        let mut cursor = None;
        let mut pace = Pace::default();
        for batch in batches {
            while self.is_paused.get() {
                self.wait_a_little(write).await?;
            }
            let before = progress;
            let mut pieces =
                spawn_snapshot(server, self.route.places.with_slots(batch.slots.clone()))?;
            loop {
                match pieces.recv().await.ok_or(End::SnapshotFailed)? {
                    Piece::Begin(reader, db) => {
                        self.reach(Stage::Snapshotting).await;
                        self.begin_batch(write, &mut cursor, (reader, db), &batch.slots).await?;
                    }
                    Piece::Keys(Chunk { db, bytes, keys }) => {
                        self.throttle(&mut pace, bytes.len()).await;
                        let mut select = Vec::new();
                        self.selection.borrow_mut().switch(db, &mut select);
                        write.write_all(&select).await?;
                        write.write_all(&bytes).await?;
                        yield_core();
                        progress.keys_done += keys;
                        let sent = progress.bytes_done + bytes.len() as u64;
                        progress.bytes_done = sent.min(before.bytes_done + batch.bytes);
                        self.report(progress).await;
                    }
                    Piece::End => break,
                }
            }
            progress.bytes_done = before.bytes_done + batch.bytes;
            self.progress.set(progress);
            send_control(write, "ACK").await?;
        }
        let cursor = cursor.ok_or(End::SnapshotFailed)?;
        self.reach(Stage::Replicating).await;
        send_control(write, "SNAPSHOT-EOF").await?;
        self.stream_changes(write, &cursor).await
    }

    /// Waits until the rate limit allows `bytes` more of the snapshot. A change of the limit ends
    /// the wait.
    async fn throttle(&self, pace: &mut Pace, bytes: usize) {
        let rate = || self.context.server.settings.load().cluster_migration_max_rate;
        let wanted = rate();
        let until = Instant::now() + pace.delay(Instant::now().into_std(), bytes, wanted);
        while Instant::now() < until && rate() == wanted {
            tokio::time::sleep_until(until.min(Instant::now() + TICK)).await;
        }
        if rate() != wanted {
            *pace = Pace::default();
        }
    }

    /// Starts a batch whose snapshot was taken at the offset of `reader`, where the log has
    /// selected `db`. First sends the writes to earlier batches up to that offset.
    async fn begin_batch(
        &self,
        write: &mut Writer,
        cursor: &mut Option<LogReader>,
        (reader, db): (LogReader, u8),
        slots: &crate::base::SlotSet,
    ) -> Result<(), End> {
        match cursor {
            Some(cursor) => self.send_log(write, cursor, reader.offset()).await?,
            None => {
                reader.allow(self.backlog_limit());
                *cursor = Some(reader);
                self.changes.borrow_mut().db = db;
            }
        }
        let mut changes = self.changes.borrow_mut();
        changes.places = self.route.places.with_slots(changes.places.slots.union(slots));
        Ok(())
    }

    /// How much of the replication log is retained for a slow target: as much as for a replica.
    fn backlog_limit(&self) -> u64 {
        let limit = self.context.server.settings.load().client_output_buffer_limit.replica;
        if limit.hard == 0 { u64::MAX } else { limit.hard }
    }

    /// Sends the writes to the slots from the replication log, up to offset `end`.
    async fn send_log(&self, write: &mut Writer, cursor: &LogReader, end: u64) -> Result<(), End> {
        let log = &self.context.server.log;
        while cursor.offset() < end {
            let left = usize::try_from(end - cursor.offset()).unwrap_or(usize::MAX);
            let pieces =
                log.read(cursor.offset(), CHUNK_BYTES.min(left)).map_err(|_| End::Behind)?;
            let mut out = Vec::new();
            for piece in pieces {
                let left = usize::try_from(end - cursor.offset()).unwrap_or(usize::MAX);
                let piece = &piece[..piece.len().min(left)];
                self.changes.borrow_mut().take(
                    piece,
                    &mut self.selection.borrow_mut(),
                    &mut out,
                )?;
                cursor.advance_to(cursor.offset() + piece.len() as u64);
            }
            write.write_all(&out).await?;
            // An empty write does not yield, which would starve the other two futures.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// After the snapshot: streams the writes to the slots until the slots are granted.
    async fn stream_changes(
        &self,
        write: &mut Writer,
        cursor: &LogReader,
    ) -> Result<Infallible, End> {
        let log = &self.context.server.log;
        let mut offered = None;
        while !self.drains.get() {
            self.functions.send_changes(&self.context.server, write).await?;
            let end = log.end();
            self.send_log(write, cursor, end).await?;
            let behind = log.end() - cursor.offset();
            let progress = Progress { bytes_behind: behind, ..self.progress.get() };
            self.report(progress).await;
            self.send_keepalive(write).await?;
            let is_due = offered.is_none_or(|at: Instant| at.elapsed() >= TICK);
            if self.is_awaited.get() && is_due && behind <= self.near() {
                offered = Some(Instant::now());
                self.send_event(ExportEvent::NearlyCaughtUp).await;
            }
            if behind == 0 {
                self.wait_a_little(write).await?;
            }
        }
        let end = self.end_of_writes().await?;
        self.send_log(write, cursor, end).await?;
        self.functions.send_changes(&self.context.server, write).await?;
        self.send_watches(write).await?;
        send_control(write, "PAUSED").await?;
        let epoch = loop {
            match self.granted_in.get() {
                Some(epoch) => break epoch,
                None => self.wait_a_little(write).await?,
            }
        };
        send_grant(write, epoch, self.transfer.get()).await?;
        // The target reports the outcome, on this connection or on the cluster bus.
        std::future::pending().await
    }

    fn near(&self) -> u64 {
        let wanted = self.context.server.settings.load().slot_migration_max_failover_repl_bytes;
        u64::try_from(wanted).map_or(u64::MAX, |wanted| wanted.max(NEAR_BYTES))
    }

    /// With writes to the slots paused, waits for running commands and returns the log's end
    /// offset.
    async fn end_of_writes(&self) -> Result<u64, End> {
        let end = side_thread::after_writes("slot-export", &self.context.server, |it| it.log.end());
        end.map_err(End::NoThread)?.await.map_err(|_| End::SnapshotFailed)
    }

    /// Waits for a command, a message, new log data or the next tick, and sends a keepalive if due.
    async fn wait_a_little(&self, write: &mut Writer) -> io::Result<()> {
        let log = &self.context.server.log;
        let end = log.end();
        let more = std::future::poll_fn(|cx| match log.poll_beyond(end, cx.waker()) {
            true => std::task::Poll::Ready(()),
            false => std::task::Poll::Pending,
        });
        tokio::select! {
            () = self.wakeup.notified() => {}
            () = more, if !self.is_paused.get() => {}
            () = tokio::time::sleep(TICK) => {}
        }
        self.send_keepalive(write).await
    }

    async fn send_keepalive(&self, write: &mut Writer) -> io::Result<()> {
        if self.keepalive_sent.get().elapsed() < ACK_EVERY {
            return Ok(());
        }
        self.keepalive_sent.set(Instant::now());
        send_control(write, "ACK").await
    }

    /// Reports progress to the state machine, at most once per `REPORT_EVERY`.
    async fn report(&self, mut progress: Progress) {
        let now = Instant::now();
        let reported = self.reported.get();
        if let Some((at, _)) = reported
            && now - at < REPORT_EVERY
        {
            progress.bytes_per_second = self.progress.get().bytes_per_second;
            self.progress.set(progress);
            return;
        }
        if let Some((at, before)) = reported {
            let took = (now - at).as_secs_f64();
            let done = progress.bytes_done.saturating_sub(before) as f64;
            progress.bytes_per_second = (done / took) as u64;
        }
        self.reported.set(Some((now, progress.bytes_done)));
        self.progress.set(progress);
        self.send_event(ExportEvent::Progress(progress)).await;
    }
}
