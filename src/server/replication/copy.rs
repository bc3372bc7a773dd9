//! Full copies: one walk over the dataset for all replicas that wait, streamed to them or by way
//! of a file.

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
use crate::base::{Millis, ReplId, Rng, SlotSet};
use crate::engine::unix_millis;
use crate::persist::rdb::file::{FileWriter, Header, ReplicationPoint};
use crate::persist::rdb::{Dialect, VERSION};
use crate::replication::role::Input;
use crate::replication::sync::Filter;
use crate::replication::transfer::{Mark, random_mark};
use crate::replication::{Announced, LogReader};
use crate::server::data_file::{Paced, Successor};
use crate::server::snapshot;
use crate::server::walk::{self, Dataset, Urgency, Wanted};
use crate::state::replication::HistoryPoint;
use crate::state::{Lane, Server};

/// Bytes of the copy that leave together.
const CHUNK_BYTES: usize = 64 * 1024;
/// Chunks that a replica may be behind the copy: all get it in step.
const CHUNKS_MAX: usize = 16;

/// What a feeder is told of the copy that it waits for; the end of the channel is a failure.
#[derive(Debug)]
pub(super) enum Event {
    /// The copy is of this moment: the line that says so, the log from there on, as long as it has
    /// been restarted `era` times, and the mark that will end the copy unless it comes as a file.
    Begin {
        line: Bytes,
        reader: LogReader,
        era: u64,
        mark: Option<Mark>,
    },
    Chunk(Bytes),
    /// All of it.
    File(Arc<File>),
    End,
}

/// A replica that waits for a copy.
#[derive(Debug)]
pub(super) struct Waiting {
    since: Millis,
    /// It takes a copy of unknown length.
    eof: bool,
    form: Form,
    events: Sender<Event>,
}

/// What is in a copy, and how it is written: who wants the same shares one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Form {
    filter: Option<Filter>,
    dialect: Dialect,
}

impl Waiting {
    pub(super) fn new(announced: &Announced, now: Millis) -> (Waiting, Receiver<Event>) {
        let (events, receiver) = channel(CHUNKS_MAX);
        let dialect = if announced.is_valkey() { Dialect::Valkey } else { Dialect::Redis };
        let form = Form { filter: announced.filter, dialect };
        (Waiting { since: now, eof: announced.eof, form, events }, receiver)
    }
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<Waiting>,
    is_running: bool,
}

/// Who waits for a copy, and whether one is being made.
#[derive(Debug)]
pub(in crate::server) struct Copies {
    server: Arc<Server>,
    state: Mutex<State>,
}

impl Copies {
    pub(in crate::server) fn new(server: Arc<Server>) -> Arc<Copies> {
        Arc::new(Copies { server, state: Mutex::default() })
    }

    /// Enters a replica; its copy begins at once unless others are waited for, or it has to wait.
    pub(super) fn enroll(self: &Arc<Self>, waiting: Waiting) {
        self.state.lock().waiting.push(waiting);
        self.start_if_due(unix_millis());
    }

    /// Starts a copy if somebody waits who has waited for long enough.
    pub(in crate::server) fn start_if_due(self: &Arc<Self>, now: Millis) {
        let mut state = self.state.lock();
        state.waiting.retain(|waiting| !waiting.events.is_closed());
        if state.is_running || state.waiting.is_empty() {
            return;
        }
        let settings = self.server.settings.load();
        let form = state.waiting[0].form;
        // A filtered copy must not become the snapshot's file, nor one in another form.
        let diskless = (settings.repl_diskless_sync || form != Form::default())
            && state.waiting.iter().all(|one| one.eof);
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
        (state.waiting, state.is_running) = (others, true);
        let copies = Arc::clone(self);
        let thread = std::thread::Builder::new().name("full-copy".to_owned());
        let spawned = thread.spawn(move || {
            copies.make(served, form, diskless);
            copies.state.lock().is_running = false;
        });
        if let Err(error) = spawned {
            tracing::error!(%error, "no thread for a full copy");
            state.is_running = false;
        }
    }
}

/// Making one copy, on its own thread.
impl Copies {
    fn make(&self, waiting: Vec<Waiting>, form: Form, diskless: bool) {
        let mut rng = Rng::from_entropy();
        let mark = diskless.then(|| random_mark(&mut rng));
        let events: Vec<Sender<Event>> = waiting.into_iter().map(|one| one.events).collect();
        let replicas = events.len();
        let flushes = self.server.persistence.flushes.load(Ordering::Relaxed);
        let Some((dataset, point)) = self.begin(&events, mark, form, &mut rng) else { return };
        tracing::info!(replicas, offset = point.offset, diskless, "full copy begun");
        let result = match mark {
            Some(mark) => self.stream(dataset, point, form, (&events, mark)),
            None => self.write_file(dataset, point, flushes).map(|file| {
                let file = Arc::new(file);
                let give = |one: &Sender<Event>| one.blocking_send(Event::File(Arc::clone(&file)));
                // Whoever is gone needs none.
                events.iter().for_each(|one| drop(give(one)));
            }),
        };
        match result {
            Ok(()) => tracing::info!("full copy made"),
            Err(error) => tracing::warn!(%error, "full copy not made"),
        }
    }

    /// Fixes the moment that the copy is of, and tells the feeders. `None` if they are gone.
    fn begin(
        &self,
        events: &[Sender<Event>],
        mark: Option<Mark>,
        form: Form,
        rng: &mut Rng,
    ) -> Option<(Dataset, HistoryPoint)> {
        let server = &*self.server;
        // What may be filtered is functions or all keys.
        let slots = form.filter.map(|_| SlotSet::empty());
        let functions = form.filter.is_none_or(|filter| filter.functions);
        let wanted = Wanted { form: walk::Form::Records(form.dialect), slots, functions };
        let waits = || !events.iter().all(Sender::is_closed);
        walk::begin_in_turn(&self.server, &wanted, Urgency::Waits, waits, |pass| {
            let name = ReplId::random(rng);
            change_within(server, pass, Input::KeepBacklog { name, end: server.log.end() });
            let (offset, db) = (server.log.end(), server.log.db().unwrap_or(0));
            let role = server.replication.lock();
            let (id, is_primary) = (role.identity.id, role.upstream.is_none());
            drop(role);
            if is_primary {
                // Those who get the copy do not know the database of the stream.
                server.log.forget_db();
            }
            let line = Bytes::from(format!("+FULLRESYNC {id} {offset}\r\n"));
            for one in events {
                let reader = server.log.reader(offset).expect("the end can be read");
                let era = server.log.restarts();
                let begin = Event::Begin { line: line.clone(), reader, era, mark };
                // The channel is empty: there is room, or nobody.
                drop(one.try_send(begin));
            }
            HistoryPoint { id, offset, db }
        })
    }

    /// Hands a dataset to feeders, in step.
    fn stream(
        &self,
        mut dataset: Dataset,
        point: HistoryPoint,
        form: Form,
        (events, mark): (&[Sender<Event>], Mark),
    ) -> io::Result<()> {
        // A stream says of which version it is before it comes to what needs a later one: Redis 7.0
        // refuses the version, but ends over the value. What came after the moment may have it say
        // more than is needed.
        let version = if form.filter.is_none() { dataset.version(Lane::FullCopy) } else { VERSION };
        let header = Header { version, dialect: form.dialect, ..header(&self.server, point) };
        let fan = Fan { events: events.to_vec(), buffer: Vec::new() };
        let checksum = self.server.settings.load().rdbchecksum;
        let mut file = FileWriter::start(fan, checksum, &header)?;
        hand_over(&mut dataset, &mut file)?;
        file.finish()?.finish(mark)
    }

    /// Writes a dataset to a file, which becomes the snapshot unless FLUSHALL has run more often
    /// than `flushes` by then.
    fn write_file(
        &self,
        mut dataset: Dataset,
        point: HistoryPoint,
        flushes: u64,
    ) -> io::Result<File> {
        let settings = self.server.settings();
        let name = Path::new(OsStr::from_bytes(&settings.dbfilename));
        let successor = Successor::of(name)?;
        let paced = Paced::new(successor.file.try_clone()?, false);
        let header = header(&self.server, point);
        let mut file = snapshot::start(paced, settings.rdbchecksum, &header)?;
        hand_over(&mut dataset, &mut file)?;
        let file = snapshot::finish(file, dataset.needs())?;
        if self.server.persistence.flushes.load(Ordering::Relaxed) != flushes {
            return Ok(file);
        }
        successor.place(name)?;
        if settings.rdb_del_sync_files && settings.save.is_empty() && !settings.appendonly {
            tracing::info!("the full copy's file is removed: nothing is persisted here");
            successor.remove(name);
        }
        Ok(file)
    }
}

/// What a copy says of itself.
fn header(server: &Server, HistoryPoint { id, offset, db }: HistoryPoint) -> Header {
    let point = ReplicationPoint { db: i32::from(db), id, offset: offset as i64 };
    Header { replication: Some(point), ..snapshot::header(server) }
}

/// Writes a dataset.
fn hand_over<W: Write>(dataset: &mut Dataset, file: &mut FileWriter<W>) -> io::Result<()> {
    dataset.functions().try_for_each(|source| file.function(source))?;
    for count in dataset.counts() {
        file.counts(count.db, count.keys, count.expires)?;
    }
    let never = AtomicBool::new(false);
    dataset.hand_over(Some(Lane::FullCopy), &never, |chunk| file.records(chunk.db, &chunk.bytes))
}

/// Gives what is written to all feeders in step. Those that are gone are left out; with the last
/// of them writing ends.
struct Fan {
    events: Vec<Sender<Event>>,
    buffer: Vec<u8>,
}

impl Fan {
    fn give(&mut self, event: impl Fn() -> Event) -> io::Result<()> {
        self.events.retain(|one| one.blocking_send(event()).is_ok());
        if self.events.is_empty() {
            return Err(io::Error::other("every replica is gone"));
        }
        Ok(())
    }

    fn hand_out(&mut self) -> io::Result<()> {
        let bytes = Bytes::from(std::mem::take(&mut self.buffer));
        self.give(|| Event::Chunk(bytes.clone()))
    }

    /// Writes the mark that ends the copy.
    fn finish(mut self, mark: Mark) -> io::Result<()> {
        self.buffer.extend_from_slice(&mark);
        self.hand_out()?;
        self.give(|| Event::End)
    }
}

impl Write for Fan {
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
