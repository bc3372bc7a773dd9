//! Full syncs on the primary: one snapshot for all waiting replicas, streamed (diskless) or sent
//! through a file.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::role::change_within;
use crate::base::{Millis, Places, ReplId, Rng, SlotSet};
use crate::engine::monotonic_millis;
use crate::keyspace::compression::SentDictionaries;
use crate::persist::rdb::file::{FileWriter, Header, ReplicationPoint};
use crate::persist::rdb::{Dialect, Target, VERSION};
use crate::replication::role::Input;
use crate::replication::sync::Filter;
use crate::replication::transfer::{Mark, random_mark};
use crate::replication::{Announced, LogReader};
use crate::server::files::data_file::{Paced, Replacement};
use crate::server::snapshot;
use crate::server::snapshot::iter::{self, Dataset, SnapshotOptions, Urgency};
use crate::shard::StoredLog;
use crate::state::replication::ReplPosition;
use crate::state::{Lane, Server};
use crate::types::packed::listpack::BackLengths;

/// The size of the chunks that are passed to the replica senders.
const CHUNK_BYTES: usize = 64 * 1024;
/// The number of chunks that a replica may lag behind the snapshot. The slowest replica sets the
/// pace for all.
const CHUNKS_MAX: usize = 16;

/// An event for a replica sender about its full sync. A channel that closes early means failure.
#[derive(Debug)]
pub(super) enum Event {
    /// The snapshot has started. `line` is the `+FULLRESYNC` reply. `reader` reads the replication
    /// log from that offset, and is valid while the log's restart count is `generation`. `mark` is
    /// the EOF marker of a diskless sync.
    Begin {
        line: Bytes,
        reader: LogReader,
        generation: u64,
        mark: Option<Mark>,
    },
    Chunk(Bytes),
    /// The complete RDB file.
    File(Arc<File>),
    End,
}

/// A replica that waits for a full sync.
#[derive(Debug)]
pub(super) struct Waiting {
    since: Millis,
    /// The replica accepts a diskless transfer, which ends with an EOF marker.
    eof: bool,
    /// The receiver keeps the snapshot as a file, as a backup does.
    saves_file: bool,
    form: Form,
    events: Sender<Event>,
}

/// The content and format of a full sync. Replicas that want the same share one snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Form {
    filter: Option<Filter>,
    target: Target,
    /// Compressed values are sent as they are stored.
    is_stored: bool,
}

/// The point of the log at which a full sync's snapshot begins.
struct SyncPoint {
    position: ReplPosition,
    log: Option<StoredLog>,
    copied_slots: SlotSet,
    placement: Option<String>,
}

impl Waiting {
    pub(super) fn new(
        server: &Server,
        announced: &Announced,
        now: Millis,
    ) -> (Waiting, Receiver<Event>) {
        let (events, receiver) = channel(CHUNKS_MAX);
        // Only a diskless sync has Valkey's format. Valkey always accepts one.
        let is_valkey = announced.is_valkey() && announced.eof;
        let dialect = if is_valkey { Dialect::Valkey } else { Dialect::Redis };
        let is_short = is_valkey && announced.version >= (9, 1);
        let back_lengths = if is_short { BackLengths::Short } else { BackLengths::Long };
        let target = Target { dialect, back_lengths };
        let saves_file = announced.saves_file || announced.rdb_only;
        // The stored form is never written to a file, on either side.
        let is_streamed = announced.eof && server.settings.load().repl_diskless_sync && !saves_file;
        let is_stored = announced.takes_stored_form
            && is_streamed
            && announced.filter.is_none()
            && SentDictionaries::are_expected(server.keyspace.compressor());
        let form = Form { filter: announced.filter, target, is_stored };
        (Waiting { since: now, eof: announced.eof, saves_file, form, events }, receiver)
    }
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<Waiting>,
    is_running: bool,
}

/// The scheduler of full syncs: the waiting replicas, and whether a snapshot is running.
#[derive(Debug)]
pub(in crate::server) struct FullSyncs {
    server: Arc<Server>,
    state: Mutex<State>,
}

impl FullSyncs {
    pub(in crate::server) fn new(server: Arc<Server>) -> Arc<FullSyncs> {
        Arc::new(FullSyncs { server, state: Mutex::default() })
    }

    /// Queues a replica, and starts its full sync at once if that is due.
    pub(super) fn enroll(self: &Arc<Self>, waiting: Waiting) {
        self.state.lock().waiting.push(waiting);
        self.start_if_due(monotonic_millis());
    }

    /// Whether replicas wait for a later call of [`FullSyncs::start_if_due`].
    pub(super) fn has_waiting(&self) -> bool {
        !self.state.lock().waiting.is_empty()
    }

    /// Starts a full sync if none is running and the waiting replicas have waited long enough.
    pub(in crate::server) fn start_if_due(self: &Arc<Self>, now: Millis) {
        let mut state = self.state.lock();
        state.waiting.retain(|waiting| !waiting.events.is_closed());
        if state.is_running || state.waiting.is_empty() {
            return;
        }
        let settings = self.server.settings.load();
        let form = state.waiting[0].form;
        // Only the default form may become the snapshot file. The replicas of the others always
        // accept a diskless sync.
        let diskless = (settings.repl_diskless_sync || form != Form::default())
            && state.waiting.iter().filter(|one| one.form == form).all(|one| one.eof);
        let delay = Millis::from_secs(u64::from(settings.repl_diskless_sync_delay));
        let waited = state.waiting.iter().map(|one| now.since(one.since)).max();
        let many = settings.repl_diskless_sync_max_replicas as usize;
        let is_due = !diskless
            || !settings.repl_diskless_sync
            || waited.is_some_and(|waited| waited >= delay)
            || many > 0 && state.waiting.len() >= many;
        if !is_due {
            return;
        }
        let (served, others) =
            std::mem::take(&mut state.waiting).into_iter().partition(|one| one.form == form);
        state.waiting = others;
        state.is_running = true;
        let copies = Arc::clone(self);
        let thread = std::thread::Builder::new().name("full-sync".to_owned());
        let spawned = thread.spawn(move || {
            copies.make(served, form, diskless);
            copies.state.lock().is_running = false;
        });
        if let Err(error) = spawned {
            tracing::error!(%error, "could not start a thread for a full sync");
            state.is_running = false;
        }
    }
}

/// The production of one full sync, on its own thread.
impl FullSyncs {
    fn make(&self, waiting: Vec<Waiting>, form: Form, diskless: bool) {
        let mut rng = Rng::from_entropy();
        let mark = diskless.then(|| random_mark(&mut rng));
        // Compression takes several times as long as the rest of a sync, so only files get it.
        let may_compress = !diskless || waiting.iter().any(|one| one.saves_file);
        let events: Vec<Sender<Event>> = waiting.into_iter().map(|one| one.events).collect();
        let replicas = events.len();
        let flushes = self.server.persistence.flushes.load(Ordering::Relaxed);
        let Some((dataset, point)) = self.begin(&events, mark, (form, may_compress), &mut rng)
        else {
            return;
        };
        tracing::info!(
            replicas,
            offset = point.position.offset,
            diskless,
            stored_form = form.is_stored.then_some(true),
            "Starting BGSAVE for SYNC (full resync)"
        );
        let result = match mark {
            Some(mark) => self.stream(dataset, point, form, (&events, mark)),
            None => self.write_file(dataset, point, flushes).map(|file| {
                let file = Arc::new(file);
                let give = |one: &Sender<Event>| one.blocking_send(Event::File(Arc::clone(&file)));
                // A replica that has disconnected needs no file.
                events.iter().for_each(|one| drop(give(one)));
            }),
        };
        match result {
            Ok(()) => tracing::info!("BGSAVE for full resync finished"),
            Err(error) => tracing::warn!(%error, "BGSAVE for full resync failed"),
        }
    }

    /// Starts the snapshot and notifies the replica senders. Returns `None` if all have ended.
    fn begin(
        &self,
        events: &[Sender<Event>],
        mark: Option<Mark>,
        (form, may_compress): (Form, bool),
        rng: &mut Rng,
    ) -> Option<(Dataset, SyncPoint)> {
        let server = &*self.server;
        // A filter can exclude the functions, and always excludes all keys.
        let places = form.filter.map(|_| Places::default());
        let functions = form.filter.is_none_or(|filter| filter.functions);
        let form =
            if form.is_stored { iter::Form::Stored } else { iter::Form::Records(form.target) };
        let wanted = SnapshotOptions { form, places, functions, may_compress };
        let waits = || !events.iter().all(Sender::is_closed);
        iter::begin_when_possible(&self.server, &wanted, Urgency::Waits, waits, |guard| {
            let name = ReplId::random(rng);
            change_within(server, guard, Input::CreateBacklog { name, end: server.log.end() });
            let (end, log) = server.stored_log();
            let offset = end.offset;
            let db = server.log.db().unwrap_or(0);
            let role = server.replication.lock();
            let id = role.identity.id;
            let is_primary = role.upstream.is_none();
            drop(role);
            if is_primary {
                // New replicas do not know the stream's selected database, so the next write must
                // select it.
                server.log.forget_db();
            }
            let line = Bytes::from(format!("+FULLRESYNC {id} {offset}\r\n"));
            for one in events {
                let reader = server.log.reader(offset).expect("the end can be read");
                let generation = server.log.restarts();
                let begin = Event::Begin { line: line.clone(), reader, generation, mark };
                // The channel is empty, so this fails only if the sender has ended.
                drop(one.try_send(begin));
            }
            let position = ReplPosition { id, offset, db };
            let chosen = server.cluster.as_ref().map(|it| Arc::clone(&it.load().placement.chosen));
            let placement = chosen.filter(|it| it.version > 0).map(|it| it.to_json());
            SyncPoint { position, log, copied_slots: copied_slots(server), placement }
        })
    }

    /// Streams the snapshot to all replica senders, at the pace of the slowest.
    fn stream(
        &self,
        mut dataset: Dataset,
        point: SyncPoint,
        form: Form,
        (events, mark): (&[Sender<Event>], Mark),
    ) -> io::Result<()> {
        let header = header(&self.server, point);
        let fan = Fanout { events: events.to_vec(), buffer: Vec::new() };
        let mut file = if let Some(dictionaries) = dataset.dictionaries() {
            FileWriter::start_stored(fan, &header, dictionaries)?
        } else {
            // The header must declare the RDB version before any value that needs it: Redis 7.0
            // rejects a newer version cleanly, but exits on an unknown value. Writes after the
            // snapshot began may make the version higher than necessary.
            let has_keys = form.filter.is_none();
            let version = if has_keys { dataset.version(Lane::FullSync) } else { VERSION };
            let header = Header { version, dialect: form.target.dialect, ..header };
            FileWriter::start(fan, self.server.settings.load().rdbchecksum, &header)?
        };
        write_dataset(&mut dataset, &mut file)?;
        file.finish()?.finish(mark)
    }

    /// Writes the snapshot to a file. The file becomes the node's RDB file, unless FLUSHALL has run
    /// meanwhile or the node ignores that file. `flushes` is the FLUSHALL count at the start.
    fn write_file(&self, mut dataset: Dataset, point: SyncPoint, flushes: u64) -> io::Result<File> {
        let settings = self.server.settings();
        let name = Path::new(OsStr::from_bytes(&settings.dbfilename));
        let replacement = Replacement::of(name)?;
        let paced = Paced::new(replacement.file.try_clone()?, false);
        let header = header(&self.server, point);
        let mut file = snapshot::start(paced, settings.rdbchecksum, &header)?;
        write_dataset(&mut dataset, &mut file)?;
        let file = snapshot::finish(file, dataset.needs())?;
        let was_flushed = self.server.persistence.flushes.load(Ordering::Relaxed) != flushes;
        if was_flushed || settings.ignores_snapshot() {
            return Ok(file);
        }
        replacement.place(name)?;
        if settings.removes_sync_files() && settings.save.is_empty() && !settings.appendonly {
            tracing::info!("removing the RDB file of the full sync (rdb-del-sync-files)");
            replacement.remove(name);
        }
        Ok(file)
    }
}

/// The slots that an atomic migration is copying to this node, and those that have moved away and
/// are not emptied yet. The caller holds the exclusive lock, so no slot is partly emptied.
fn copied_slots(server: &Server) -> SlotSet {
    let Some(published) = &server.cluster else { return SlotSet::empty() };
    let view = published.load();
    view.arriving.union(&server.garbage.lost_slots(&view))
}

/// The RDB header of a full sync, with its replication position.
fn header(
    server: &Server,
    SyncPoint { position, log, copied_slots, placement }: SyncPoint,
) -> Header {
    let ReplPosition { id, offset, db } = position;
    let point = ReplicationPoint { db: i32::from(db), id, offset: offset as i64 };
    Header { replication: Some(point), log, copied_slots, placement, ..snapshot::header(server) }
}

/// Writes the snapshot's functions, key counts and keys.
fn write_dataset<W: Write>(dataset: &mut Dataset, file: &mut FileWriter<W>) -> io::Result<()> {
    dataset.functions().try_for_each(|source| file.function(source))?;
    for count in dataset.counts() {
        file.counts(count.db, count.keys, count.expires)?;
    }
    let never = AtomicBool::new(false);
    dataset.emit(Some(Lane::FullSync), &never, |chunk| file.records(chunk.db, &chunk.bytes))
}

/// A writer that fans its output out to all replica senders, at the pace of the slowest. It skips
/// senders that have ended, and fails when none is left.
struct Fanout {
    events: Vec<Sender<Event>>,
    buffer: Vec<u8>,
}

impl Fanout {
    fn give(&mut self, event: impl Fn() -> Event) -> io::Result<()> {
        self.events.retain(|one| one.blocking_send(event()).is_ok());
        if self.events.is_empty() {
            return Err(io::Error::other("all replicas have disconnected"));
        }
        Ok(())
    }

    fn hand_out(&mut self) -> io::Result<()> {
        let bytes = Bytes::from(std::mem::take(&mut self.buffer));
        self.give(|| Event::Chunk(bytes.clone()))
    }

    /// Writes the EOF marker and ends the transfer.
    fn finish(mut self, mark: Mark) -> io::Result<()> {
        self.buffer.extend_from_slice(&mark);
        self.hand_out()?;
        self.give(|| Event::End)
    }
}

impl Write for Fanout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK_BYTES {
            self.hand_out()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
