//! Snapshots: received from a server as a replica does, and unpacked into a cluster.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, Read};

use bytes::BytesMut;
use indicatif::ProgressBar;

use super::Session;
use super::address::Address;
use super::deliver::{Courier, Parcel};
use super::error::ToolError;
use super::functions;
use super::link::Link;
use super::picture::Picture;
use crate::base::error::with_causes;
use crate::base::{KeyHasher, Rng};
use crate::engine::unix_millis;
use crate::persist::rdb::file::{Loading, Record, Sink, load};
use crate::persist::rdb::{Fault, Object, dump};
use crate::types::Limits;

/// Receives a full copy that was asked for; its bytes. It begins with its length, or with a mark
/// that ends it.
///
/// # Errors
/// If the server refuses or is gone, or `take` fails.
pub(super) fn fetch(
    link: &mut Link,
    bar: &ProgressBar,
    mut take: impl FnMut(&[u8]) -> Result<(), ToolError>,
) -> Result<u64, ToolError> {
    const MARK_BYTES: usize = 40;
    let line = link.line()?;
    let mark = line.strip_prefix("$EOF:").map(|mark| mark.as_bytes().to_vec());
    let length = line.strip_prefix('$').and_then(|length| length.parse::<u64>().ok());
    if mark.is_none() && length.is_none() {
        return Err(link.refusal(&["SYNC"], line.trim_start_matches('-').as_bytes()));
    }
    bar.inc_length(length.unwrap_or(0));
    let (mut count, mut rest) = (0, BytesMut::new());
    loop {
        // The mark may have come in two parts.
        let whole = match (&mark, length) {
            (Some(mark), _) => rest.windows(MARK_BYTES).position(|end| end == mark),
            (_, Some(length)) => {
                (count + rest.len() as u64 >= length).then(|| (length - count) as usize)
            }
            _ => None,
        };
        let kept = if mark.is_some() { MARK_BYTES.min(rest.len()) } else { 0 };
        let part = rest.split_to(whole.unwrap_or(rest.len() - kept));
        take(&part)?;
        count += part.len() as u64;
        bar.inc(part.len() as u64);
        if whole.is_some() {
            link.unread(rest.split_off(kept));
            break;
        }
        rest.extend_from_slice(&link.stream()?);
    }
    Ok(count)
}

/// Reads a snapshot as a node would.
///
/// # Errors
/// If it is broken.
pub(super) fn read(
    from: impl Read,
    name: impl Display,
    sink: &mut impl Sink,
) -> Result<(), ToolError> {
    /// As many as any node may have.
    const DATABASES: usize = 256;
    let limits = Limits::new(KeyHasher::seeded(&mut Rng::from_entropy()));
    let loading = Loading { limits: &limits, databases: DATABASES, checksum: true };
    load(from, loading, sink).map(drop).map_err(|error| ToolError::File {
        what: format!("read {name}"),
        cause: io::Error::other(with_causes(&error)),
    })
}

/// Takes keys out of a snapshot and sends them.
pub(super) struct Unpacking<'a> {
    session: &'a Session,
    courier: &'a mut Courier,
    primaries: Vec<Address>,
    bar: &'a ProgressBar,
    /// The one that is wanted, and how many keys the others have.
    database: u32,
    pub elsewhere: u64,
    /// Whether a function library of the snapshot replaces one that a node has.
    pub replaces_libraries: bool,
    /// The snapshot's libraries that some node did not get, because it has another version.
    pub kept_libraries: BTreeSet<Vec<u8>>,
    failure: Option<ToolError>,
}

impl<'a> Unpacking<'a> {
    pub(super) fn new(
        session: &'a Session,
        picture: &Picture,
        courier: &'a mut Courier,
        bar: &'a ProgressBar,
        database: u32,
    ) -> Unpacking<'a> {
        let primaries = picture.primaries().map(|one| one.address.clone()).collect();
        Unpacking {
            session,
            courier,
            primaries,
            bar,
            database,
            elsewhere: 0,
            replaces_libraries: true,
            kept_libraries: BTreeSet::new(),
            failure: None,
        }
    }

    /// # Errors
    /// As [`read`], or if a node refuses.
    pub(super) fn unpack(&mut self, from: impl Read, name: impl Display) -> Result<(), ToolError> {
        let read = read(from, name, self);
        // What a node said is more to the point than that reading ended.
        self.failure.take().map_or(read, Err)
    }

    /// Keeps why it failed, and ends reading.
    fn note(&mut self, done: Result<(), ToolError>) -> Result<(), Fault> {
        done.map_err(|error| {
            self.failure = Some(error);
            Fault::Truncated
        })
    }
}

impl Sink for Unpacking<'_> {
    fn key(&mut self, record: Record) -> Result<(), Fault> {
        if record.expiry.is_some_and(|at| at.is_over(unix_millis())) {
            return Ok(());
        }
        if u32::from(record.db) != self.database {
            self.elsewhere += 1;
            return Ok(());
        }
        let entry = record.value.into_entry(&record.key, None, 0);
        let payload = Some(dump::write(Object::of(entry.view()), true));
        self.bar.inc(1);
        let sent = self.courier.send(Parcel { key: record.key, payload, expiry: record.expiry });
        self.note(sent)
    }

    fn function(&mut self, source: Vec<u8>) -> Result<(), Fault> {
        let loaded = self.primaries.iter().try_for_each(|address| {
            let link = &mut self.session.link(address)?;
            if !functions::load(link, &source, self.replaces_libraries)? {
                self.kept_libraries.insert(source.clone());
            }
            Ok(())
        });
        self.note(loaded)
    }

    fn counts(&mut self, _: u8, keys: u64, _: u64) {
        self.bar.inc_length(keys);
    }
}
