//! The steps that all edits share. An edit first examines all matches, and may refuse then. It
//! changes the document only afterwards, so it applies wholly or not at all.

use super::source::Source;
use super::{NO_FITTING_MATCH, NO_KEY, NOT_JSON};
use crate::commands::module_types::Room;
use crate::commands::{Ctx, Reply};
use crate::keyspace::{Document, Key};
use crate::resp::Encoder;
use crate::spec::{CmdResult, Event};
use crate::types::json::{
    Budget, DEPTH_MAX, Json, JsonError, JsonRef, Match, Node, Path, STORED_DEPTH_MAX,
};

/// The limits of one edit, and what it has used of them.
pub(super) struct Edit<'a> {
    pub source: Source,
    pub budget: Budget,
    room: Room<'a>,
    document_len: usize,
    added_len: usize,
}

impl<'a> Edit<'a> {
    /// An edit of a document that does not exist yet.
    #[inline]
    pub fn new(cx: &Ctx<'a>) -> Edit<'a> {
        Edit {
            source: Source::of(cx),
            budget: Budget::UNLIMITED,
            room: Room::of(cx),
            document_len: 0,
            added_len: 0,
        }
    }

    fn begin(&mut self, root: JsonRef<'_>) {
        self.document_len = root.text_len();
        if !self.room.is_unlimited {
            self.budget = Budget::of(root);
        }
    }

    pub fn select<'r>(&mut self, path: &Path, root: &'r Node) -> CmdResult<Vec<Match<'r>>> {
        self.source.require_of_valkey(if path.is_legacy() {
            path.is_definite()
        } else {
            path.is_simple()
        })?;
        let selected = path.select_noting_unicode(root.value(), &mut self.budget);
        self.source.require_of_redis(matches!(selected, Ok((_, false))))?;
        Ok(selected?.0)
    }

    /// Whether [`Edit::grow`] would accept `len` more bytes.
    pub fn has_room_for(&self, len: usize) -> bool {
        let added_len = self.added_len.saturating_add(len);
        self.room.check(self.document_len.saturating_add(added_len), added_len).is_ok()
    }

    /// Counts `len` more bytes of text.
    #[inline]
    pub fn grow(&mut self, len: usize) -> CmdResult<()> {
        self.added_len = self.added_len.saturating_add(len);
        self.room.check(self.document_len.saturating_add(self.added_len), self.added_len)
    }

    /// Checks that `value` may be stored below `levels` arrays and objects, where it adds `len`
    /// bytes of text.
    #[inline]
    pub fn admit(&mut self, value: &Json<'_>, levels: usize, len: usize) -> CmdResult<()> {
        // Valkey keeps all digits.
        self.source.require_of_valkey(!value.has_rounded_number())?;
        let depth_max = if self.room.is_unlimited { STORED_DEPTH_MAX } else { DEPTH_MAX };
        if value.depth() > 0 && levels + value.depth() > depth_max {
            return Err(JsonError::TooDeep.into());
        }
        self.grow(len)
    }
}

/// Runs `work` on the root of the key's document. `None` if the key does not exist.
pub(super) fn edit_document<R>(
    cx: &mut Ctx<'_>,
    key: &Key<'_>,
    work: impl FnOnce(&mut Node, &mut Edit<'_>) -> CmdResult<R>,
) -> CmdResult<Option<R>> {
    let mut edit = Edit::new(cx);
    let compressor = cx.server.keyspace.compressor();
    let Some(mut document) = cx.db.get_mut::<Document>(key).map_err(|_| NOT_JSON)? else {
        return Ok(None);
    };
    document.edit(compressor, |root| {
        edit.begin(root.value());
        work(root, &mut edit).map(Some)
    })
}

/// Edits each match for which `prepare` returns a plan. Returns a result for each match.
pub(super) fn edit_matches<P, R>(
    cx: &mut Ctx<'_>,
    key: &Key<'_>,
    path: &Path,
    mut prepare: impl FnMut(&Match<'_>, &mut Edit<'_>) -> CmdResult<Option<P>>,
    mut apply: impl FnMut(&P, &mut Node) -> R,
) -> CmdResult<Vec<Option<R>>> {
    let results = edit_document(cx, key, |root, edit| {
        let mut plans = Vec::new();
        let mut locations = Vec::new();
        let mut results = Vec::new();
        for found in edit.select(path, root)? {
            if let Some(plan) = prepare(&found, edit)? {
                plans.push((plan, results.len()));
                locations.push(found.location);
            }
            results.push(None);
        }
        root.visit(&locations, |index, node| {
            let (plan, position) = &plans[index];
            results[*position] = Some(apply(plan, node));
        });
        Ok(results)
    });
    results?.ok_or(NO_KEY)
}

/// Reports the change if a match was edited.
pub(super) fn report<R>(cx: &mut Ctx<'_>, key: &Key<'_>, event: Event, results: &[Option<R>]) {
    if results.iter().any(Option::is_some) {
        cx.changed(key, event);
    }
}

/// Replies with the results of [`edit_matches`].
pub(super) fn reply<R>(
    out: &mut Encoder,
    path: &Path,
    results: &[Option<R>],
    write: impl Fn(&mut Encoder, &R),
) -> CmdResult<Reply> {
    if path.is_legacy() {
        write(out, results.iter().flatten().next_back().ok_or(NO_FITTING_MATCH)?);
        return Ok(Reply::Written);
    }
    out.array(results.len());
    for result in results {
        match result {
            Some(result) => write(out, result),
            None => out.null(),
        }
    }
    Ok(Reply::Written)
}

/// Reports an edit whose results are lengths, and replies with them.
pub(super) fn finish_with_lengths(
    cx: &mut Ctx<'_>,
    (key, path): (&Key<'_>, &Path),
    event: Event,
    lengths: &[Option<usize>],
) -> CmdResult<Reply> {
    report(cx, key, event, lengths);
    reply(cx.out, path, lengths, |out, len| out.int(*len as i64))
}
