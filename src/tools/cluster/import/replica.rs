//! A listener that connects as a replica: a snapshot brings the keys, and the replication stream
//! names those that change. Its commands are not replayed, as they may span several slots.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use parking_lot::Mutex;

use super::listener::{Listener, Pending};
use crate::commands::{Table, keys};
use crate::resp::client::encode_command;
use crate::resp::{Batch, Limits, Parser, RawRequest, Value};
use crate::spec::Properties;
use crate::tools::client::{Address, Info, Link, Login, REPLY_LIMIT, ToolError};
use crate::tools::cluster::snapshot;

/// A primary starts its stream only after an acknowledgement, so one is sent this often.
const ACK_INTERVAL: Duration = Duration::from_millis(50);
/// The most snapshot chunks that may wait to be decoded.
const BUFFERED_PARTS: usize = 16;

struct Replica {
    stream: Link,
    /// A second connection for queries, because a primary does not reply on a replication link. It
    /// is opened after the snapshot.
    control: Option<Link>,
    login: Login,
    /// The replication ID, until [`Replica::hide_version`] has run.
    replication_id: Option<String>,
    /// The replication offset up to which the stream has been received.
    offset: u64,
    parser: Parser,
    batch: Batch,
}

/// The bytes of a snapshot as they arrive. After it is dropped, the listener discards the rest.
pub(super) struct Snapshot {
    parts: Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Snapshot {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64 {
            let Ok(part) = self.parts.recv() else { return Ok(0) };
            self.current = Cursor::new(part);
        }
        self.current.read(into)
    }
}

/// Starts a full sync.
///
/// # Errors
/// If the server does not answer, or accepts no replica.
pub(super) fn start(address: &Address, login: &Login) -> Result<(Listener, Snapshot), ToolError> {
    let mut stream = Link::open(address, login, REPLY_LIMIT)?;
    // A server may refuse either option. The first saves it from writing a file. Without the
    // second, Valkey 9 assumes a replica that cannot read expiring hash fields.
    stream.call(&["REPLCONF", "capa", "eof"])?;
    let has_version = stream.call(&["REPLCONF", "version", "9.0.0"])?.error().is_none();
    let psync = ["PSYNC", "?", "-1"];
    stream.send(&encode_command(&psync))?;
    let line = stream.line()?;
    let position = line.strip_prefix("+FULLRESYNC ").and_then(|rest| {
        let mut tokens = rest.split(' ');
        Some((tokens.next()?.to_owned(), tokens.next()?.parse().ok()?))
    });
    let (id, offset) =
        position.ok_or_else(|| stream.refusal(&psync, line.trim_start_matches('-').as_bytes()))?;
    let replication_id = has_version.then_some(id);
    let login = login.clone();
    let parser = Parser::new();
    let batch = Batch::new();
    let mut replica =
        Replica { stream, control: None, login, replication_id, offset, parser, batch };
    let (sender, parts) = mpsc::sync_channel(BUFFERED_PARTS);
    let mut sender = Some(sender);
    let listener = Listener::spawn(move |pending| {
        // After a failure the sender lives until the thread ends, so the reader of the snapshot
        // finds the failure recorded.
        sender.as_ref().map_or(Ok(()), |sender| replica.receive_snapshot(sender))?;
        sender = None;
        replica.receive_stream(pending)?;
        replica.hide_version()
    });
    Ok((listener, Snapshot { parts, current: Cursor::default() }))
}

impl Replica {
    fn receive_snapshot(&mut self, to: &SyncSender<Vec<u8>>) -> Result<(), ToolError> {
        snapshot::fetch(&mut self.stream, &ProgressBar::hidden(), |part| {
            let _ = to.send(part.to_vec());
            Ok(())
        })?;
        self.stream.limit_waits(ACK_INTERVAL)
    }

    /// Moves the stream to a connection that announces no version, by a partial resync. Valkey's
    /// CLUSTER SETSLOT waits for every replica of a recent version, and this one acknowledges
    /// nothing: the source could not be resharded.
    fn hide_version(&mut self) -> Result<(), ToolError> {
        let Some(id) = self.replication_id.take() else { return Ok(()) };
        let mut stream = Link::open(self.stream.address(), &self.login, REPLY_LIMIT)?;
        let next = self.offset.saturating_add(1).to_string();
        stream.send(&encode_command(&["PSYNC", &id, &next]))?;
        // If the partial resync is refused, keep using the first connection.
        if stream.line().is_ok_and(|line| line.starts_with("+CONTINUE")) {
            stream.limit_waits(ACK_INTERVAL)?;
            self.stream = stream;
        }
        Ok(())
    }

    /// Reads the stream up to the primary's current offset.
    fn receive_stream(&mut self, pending: &Mutex<Pending>) -> Result<(), ToolError> {
        let mut control = match self.control.take() {
            Some(control) => control,
            None => Link::open(self.stream.address(), &self.login, REPLY_LIMIT)?,
        };
        let end = Info::parse(&control.text("INFO replication")?).reported("master_repl_offset");
        let end = end.ok_or_else(|| control.strange("INFO replication"))?;
        let mut received_at = Instant::now();
        loop {
            // The ACK keeps the link alive. Its offset is 0 so that WAIT does not count the tool.
            self.stream.send(&encode_command(&["REPLCONF", "ACK", "0"]))?;
            if self.offset >= end {
                self.control = Some(control);
                return Ok(());
            }
            match self.stream.stream() {
                Ok(bytes) => {
                    self.parse(&bytes, &mut control, pending)?;
                    received_at = Instant::now();
                }
                Err(error) if error.is_timeout() && received_at.elapsed() < REPLY_LIMIT => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn parse(
        &mut self,
        bytes: &[u8],
        control: &mut Link,
        pending: &Mutex<Pending>,
    ) -> Result<(), ToolError> {
        self.offset = self.offset.saturating_add(bytes.len() as u64);
        self.parser.feed(bytes);
        loop {
            let parsed = self.parser.parse(&Limits::OF_DATASET, 1, &mut self.batch);
            parsed.map_err(|_| self.stream.strange("PSYNC"))?;
            let is_done = self.batch.is_empty();
            if !is_done {
                record_changed(self.batch.request(self.parser.input(), 0), control, pending)?;
            }
            self.parser.consume(&mut self.batch);
            if is_done {
                return Ok(());
            }
        }
    }
}

/// Notes the keys of a command in any database: comparing a key that has not changed is harmless.
fn record_changed(
    request: RawRequest<'_>,
    control: &mut Link,
    pending: &Mutex<Pending>,
) -> Result<(), ToolError> {
    let found = Table::get().find_named_in(request);
    match found.filter(|command| command.spec.arity.accepts(request.len())) {
        Some(command) if command.spec.has(Properties::REPLACES_DATABASE) => {
            pending.lock().record_all_changed("a database of the source was flushed or swapped");
        }
        Some(command) => {
            pending
                .lock()
                .record_changed(keys::in_order(command, request).map(|index| request.arg(index)));
        }
        None => {
            let mut question = vec![b"COMMAND".as_slice(), b"GETKEYS"];
            question.extend((0..request.len()).map(|index| request.arg(index)));
            match control.call(&question)?.items() {
                Some(keys) => pending.lock().record_changed(keys.iter().filter_map(Value::text)),
                None => {
                    pending.lock().record_all_changed("the source ran a command that names no keys")
                }
            }
        }
    }
    Ok(())
}
