//! KEEPREF, DELREF and ACKED: the treatment of consumer groups' references to deleted entries.
//!
//! The result is propagated as XDEL and XACK, which every version supports.

use std::collections::BTreeMap;

use super::propagate::is_logged;
use crate::commands::Ctx;
use crate::keyspace::Key;
use crate::spec::Arg;
use crate::types::{Stream, StreamId};

pub const REFERENCES_ARG: Arg = Arg::one_of(
    "condition",
    &[
        Arg::pure_token("keepref", "KEEPREF"),
        Arg::pure_token("delref", "DELREF"),
        Arg::pure_token("acked", "ACKED"),
    ],
)
.since("8.2.0")
.optional();

/// The policy for deleting entries that consumer groups have pending or have not yet read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum References {
    /// KEEPREF: the entries are deleted, and stay pending.
    #[default]
    Keep,
    /// DELREF: the entries are deleted, and removed from the pending entries lists.
    Drop,
    /// ACKED: the entries stay until all groups have acknowledged them.
    Acked,
}

impl References {
    /// Parses an upper-case option.
    pub fn named(arg: &[u8]) -> Option<References> {
        match arg {
            b"KEEPREF" => Some(References::Keep),
            b"DELREF" => Some(References::Drop),
            b"ACKED" => Some(References::Acked),
            _ => None,
        }
    }
}

/// The individual deletions and acknowledgements that a command must propagate.
#[derive(Default)]
pub struct Removals {
    /// The deleted entries.
    pub deleted: Vec<StreamId>,
    /// The entries removed from each group's pending entries list.
    forgotten: BTreeMap<Box<[u8]>, Vec<StreamId>>,
}

impl Removals {
    /// Removes an entry from the pending entries lists of all groups.
    pub fn forget(&mut self, stream: &mut Stream, id: StreamId) {
        stream.forget(id, |group| self.acknowledged(group, id));
    }

    /// Records that an entry is no longer pending in a group.
    pub fn acknowledged(&mut self, group: &[u8], id: StreamId) {
        match self.forgotten.get_mut(group) {
            Some(ids) => ids.push(id),
            None => drop(self.forgotten.insert(group.into(), vec![id])),
        }
    }

    /// How many acknowledgements there were.
    pub fn forgotten(&self) -> usize {
        self.forgotten.values().map(Vec::len).sum()
    }

    /// Propagates the changes. Call it after the command's other propagation.
    pub fn propagate(&self, cx: &mut Ctx<'_>, key: &Key<'_>) {
        if !is_logged(cx) {
            return;
        }
        if !self.deleted.is_empty() {
            propagate(cx, &[b"XDEL", key.bytes], &self.deleted);
        }
        for (group, ids) in &self.forgotten {
            propagate(cx, &[b"XACK", key.bytes, group], ids);
        }
    }
}

fn propagate(cx: &mut Ctx<'_>, head: &[&[u8]], ids: &[StreamId]) {
    let texts: Vec<_> = ids.iter().map(|id| id.text()).collect();
    let args: Vec<&[u8]> = head.iter().copied().chain(texts.iter().map(|text| &**text)).collect();
    cx.propagate(&args);
}
