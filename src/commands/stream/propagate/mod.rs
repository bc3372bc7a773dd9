//! Deterministic propagation of stream commands. Replicas and the AOF get explicit IDs, exact
//! trims, and an XCLAIM for every delivery.

use crate::commands::{Ctx, Observers};
use crate::keyspace::Key;
use crate::types::stream::{Delivery, Group, Keep};
use crate::types::{Collection, Stream, StreamId};

/// An exact trim that removes the same oldest entries as the requested trim did.
pub struct ExactTrim {
    strategy: &'static [u8],
    threshold: Vec<u8>,
}

impl ExactTrim {
    /// The form of a trim that is already exact.
    pub fn of(keep: Keep) -> ExactTrim {
        match keep {
            Keep::Newest(count) => ExactTrim::new(b"MAXLEN", count.to_string()),
            Keep::From(id) => ExactTrim::new(b"MINID", id.to_string()),
        }
    }

    /// The exact trim that reproduces a completed one. `others` is the number of entries that it
    /// deleted in addition to the oldest.
    pub fn done(keep: Keep, stream: &Stream, others: usize) -> ExactTrim {
        match keep {
            Keep::From(_) if stream.is_empty() => ExactTrim::of(Keep::From(StreamId::MAX)),
            Keep::From(_) if others == 0 => ExactTrim::of(Keep::From(stream.ids().first)),
            // Use MAXLEN: a MINID at the current first entry could also remove some of the
            // `others`, which are propagated separately as XDEL.
            Keep::From(_) | Keep::Newest(_) => ExactTrim::of(Keep::Newest(stream.len() + others)),
        }
    }

    fn new(strategy: &'static [u8], threshold: String) -> ExactTrim {
        ExactTrim { strategy, threshold: threshold.into() }
    }

    fn push<'a>(&'a self, args: &mut Vec<&'a [u8]>) {
        args.extend([self.strategy, b"=", &self.threshold]);
    }
}

/// Propagates an XADD with the ID that was chosen.
pub fn add(
    cx: &mut Ctx<'_>,
    key: &Key<'_>,
    id: StreamId,
    trim: Option<&ExactTrim>,
    fields: &[(&[u8], &[u8])],
) {
    let text = id.text();
    let mut args: Vec<&[u8]> = vec![b"XADD", key.bytes];
    if let Some(exact) = trim {
        exact.push(&mut args);
    }
    args.push(&text);
    args.extend(fields.iter().flat_map(|(name, value)| [*name, *value]));
    cx.propagate(&args);
}

/// Propagates an XTRIM that removes the same entries as on this node.
pub fn trim(cx: &mut Ctx<'_>, key: &Key<'_>, exact: &ExactTrim) {
    let mut args: Vec<&[u8]> = vec![b"XTRIM", key.bytes];
    exact.push(&mut args);
    cx.propagate(&args);
}

/// Whether commands are propagated at all. Otherwise the caller need not build them.
pub fn is_logged(cx: &Ctx<'_>) -> bool {
    cx.observers.contains(Observers::LOGGED)
}

/// A consumer, with its stream and group.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    pub key: &'a [u8],
    pub group: &'a [u8],
    pub consumer: &'a [u8],
}

impl Reader<'_> {
    pub fn created(self, cx: &mut Ctx<'_>) {
        cx.propagate(&[b"XGROUP", b"CREATECONSUMER", self.key, self.group, self.consumer]);
    }

    /// Propagates the delivery of an entry to the consumer. `last` is the group's last delivered
    /// ID.
    pub fn was_given(self, cx: &mut Ctx<'_>, id: StreamId, delivery: Delivery, last: StreamId) {
        let id = id.text();
        let last = last.text();
        let mut digits = (itoa::Buffer::new(), itoa::Buffer::new());
        let at = digits.0.format(delivery.at.0).as_bytes();
        let count = digits.1.format(delivery.count as i64).as_bytes();
        cx.propagate(&[
            b"XCLAIM",
            self.key,
            self.group,
            self.consumer,
            b"0",
            &id,
            b"TIME",
            at,
            b"RETRYCOUNT",
            count,
            b"FORCE",
            b"JUSTID",
            b"LASTID",
            &last,
        ]);
    }

    /// Propagates the removal of a deleted entry from the pending entries list.
    pub fn lost(self, cx: &mut Ctx<'_>, id: StreamId) {
        cx.propagate(&[b"XACK", self.key, self.group, &id.text()]);
    }

    /// Propagates the group's position.
    pub fn moved(self, cx: &mut Ctx<'_>, last: StreamId, entries_read: Option<u64>) {
        let read = entries_read.map_or("-1".to_owned(), |read| read.to_string());
        let args: [&[u8]; 7] = [
            b"XGROUP",
            b"SETID",
            self.key,
            self.group,
            &last.text(),
            b"ENTRIESREAD",
            read.as_bytes(),
        ];
        cx.propagate(&args);
    }
}

/// A group's position: its last delivered ID, and the number of entries that it has read.
pub type Position = (StreamId, Option<u64>);

pub fn position(group: &Group) -> Position {
    (group.last_delivered, group.entries_read)
}

#[cfg(test)]
mod tests;
