//! Follows a server as its replica: a snapshot brings the keys, and the stream behind it says which
//! of them change. Its commands are not passed on, since they may have keys of several slots.

use std::io::{self, PipeReader, PipeWriter, Write};
use std::sync::Arc;

use indicatif::ProgressBar;

use super::watcher::{Heard, TICK};
use crate::commands::{Table, keys};
use crate::resp::client::encode_command;
use crate::resp::{Batch, Limits, Parser, RawRequest};
use crate::tools::cluster::address::Address;
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::link::{Link, Login};
use crate::tools::cluster::{REPLY_LIMIT, snapshot};

/// Commands that change keys without naming them.
const WHOLESALE: [&str; 3] = ["flushall", "flushdb", "swapdb"];

struct Replica {
    stream: Link,
    /// For questions, which a replica is not answered.
    other: Link,
    /// How much of the server's history has come.
    offset: u64,
    parser: Parser,
    batch: Batch,
}

/// Begins to follow, on a thread that ends when `heard` is told to; the snapshot as it comes.
///
/// # Errors
/// If the server cannot be reached, or takes no replica.
pub(super) fn start(
    address: &Address,
    login: &Login,
    heard: Arc<Heard>,
) -> Result<PipeReader, ToolError> {
    let mut stream = Link::open(address, login, REPLY_LIMIT)?;
    // So the server need not write a file.
    stream.call(&["REPLCONF", "capa", "eof"])?;
    let psync = ["PSYNC", "?", "-1"];
    stream.send(&encode_command(&psync))?;
    let line = stream.line()?;
    let offset =
        line.strip_prefix("+FULLRESYNC ").and_then(|it| it.split(' ').nth(1)?.parse().ok());
    let offset =
        offset.ok_or_else(|| stream.refusal(&psync, line.trim_start_matches('-').as_bytes()))?;
    let other = Link::open(address, login, REPLY_LIMIT)?;
    let mut replica = Replica { stream, other, offset, parser: Parser::new(), batch: Batch::new() };
    let (reader, writer) = io::pipe().map_err(not_passed_on)?;
    std::thread::spawn(move || {
        let mut writer = Some(writer);
        heard.keep_up(|| {
            // A failure is noted before the snapshot is seen to end.
            writer.as_mut().map_or(Ok(()), |writer| replica.fetch(writer))?;
            writer = None;
            replica.catch_up(&heard)
        });
    });
    Ok(reader)
}

fn not_passed_on(cause: io::Error) -> ToolError {
    ToolError::File { what: "pass the snapshot on".to_owned(), cause }
}

impl Replica {
    fn fetch(&mut self, to: &mut PipeWriter) -> Result<(), ToolError> {
        let take = |part: &[u8]| to.write_all(part).map_err(not_passed_on);
        snapshot::fetch(&mut self.stream, &ProgressBar::hidden(), take).map(drop)
    }

    /// Reads the stream up to where it is now.
    fn catch_up(&mut self, heard: &Heard) -> Result<(), ToolError> {
        let info = self.other.text("INFO replication")?;
        let end = info.lines().find_map(|it| it.strip_prefix("master_repl_offset:")?.parse().ok());
        let end: u64 = end.ok_or_else(|| self.other.strange("INFO replication"))?;
        self.stream.limit_waits(TICK)?;
        loop {
            // A sign of life that vouches for nothing: no write is safer for having come here.
            self.stream.send(&encode_command(&["REPLCONF", "ACK", "0"]))?;
            if self.offset >= end {
                return Ok(());
            }
            match self.stream.stream() {
                Ok(bytes) => self.take(&bytes, heard)?,
                Err(error) if heard.outlasts(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn take(&mut self, bytes: &[u8], heard: &Heard) -> Result<(), ToolError> {
        self.offset += bytes.len() as u64;
        self.parser.feed(bytes);
        loop {
            let parsed = self.parser.parse(&Limits::OF_DATASET, 1, &mut self.batch);
            parsed.map_err(|_| self.stream.strange("PSYNC"))?;
            let is_done = self.batch.is_empty();
            if !is_done {
                note(self.batch.request(self.parser.input(), 0), heard)?;
            }
            self.parser.consume(&mut self.batch);
            if is_done {
                return Ok(());
            }
        }
    }
}

/// Notes the keys of a command, in whichever database: one that has not changed is copied in vain.
fn note(request: RawRequest<'_>, heard: &Heard) -> Result<(), ToolError> {
    let found = Table::get().find_named_in(request);
    let Some(command) = found.filter(|command| command.spec.arity.accepts(request.len())) else {
        let name = String::from_utf8_lossy(request.arg(0));
        let what = format!("the source has run {name}, which is unknown: leave out --as-replica");
        return Err(ToolError::Failed(what));
    };
    if WHOLESALE.contains(&command.spec.name) {
        heard.note_flush();
    }
    heard.note(keys::in_order(command, request).map(|index| request.arg(index)));
    Ok(())
}
