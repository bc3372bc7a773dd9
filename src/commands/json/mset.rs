//! JSON.MSET.
//!
//! redpoll evaluates each path after the writes before it, and applies all writes or none. Redis
//! evaluates all paths first, skips the writes that find no target, and propagates the whole
//! command. An AOF can have commands of both. A replay therefore tries redpoll's rules first, and
//! takes Redis' if those fail, because redpoll propagates no JSON.MSET that has failed.

use std::collections::BTreeSet;

use super::assignment::{Mode, Targets, Undo, assign, targets};
use super::edit::edit_document;
use super::set::{WRITTEN, check_creation, check_expiry, create};
use super::source::Source;
use super::{GROW, KEY, NO_MATCH, NOT_JSON, PATH, VALUE, event};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Key;
use crate::replication::origin::ServerKind;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, KeySpec, Merge, Route};
use crate::types::Kind;
use crate::types::json::{Json, Path};

pub const MSET: Command = Command::new(
    CommandSpec {
        name: "json.mset",
        summary: "Store values at paths of several JSON documents",
        complexity: "O(N) where N is the size of the values that all paths visit",
        arity: Arity::AtLeast(4),
        args: &[Arg::block("data", &[KEY, PATH, VALUE]).multiple()],
        keys: &[KeySpec::range(1, -1, 3, WRITTEN)],
        gateway: Some(Route::Split(Merge::Any)),
        differs: "It evaluates each path after the command's earlier writes, whereas Redis \
                  evaluates all paths first. If a key did not exist before the command, every path \
                  for that key must be the root.",
        ..GROW
    },
    mset,
);

fn mset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if !args.left().is_multiple_of(3) {
        return Err(args.wrong_arity());
    }
    let mut writes = Vec::new();
    while args.left() > 0 {
        let key = args.key()?;
        let path = Path::parse(args.bytes()?)?;
        let value = Json::parse(args.bytes()?)?;
        check_expiry(cx, &key, &path)?;
        let is_new = match cx.db.kind(&key) {
            None => check_creation(cx, &path, &value).map(|()| true)?,
            Some(Kind::Json) => false,
            Some(_) => return Err(NOT_JSON),
        };
        writes.push(Write { key, path, value, is_new });
    }
    if let Err(error) = assign_all(cx, &writes) {
        // A redpoll primary may pass on the commands of Redis.
        let may_be_from_redis = cx.client.is_trusted() && Source::of(cx).kind != ServerKind::Valkey;
        if !may_be_from_redis || matches!(error, CmdError::Unsupported(_)) {
            return Err(error);
        }
        writes = assign_as_redis(cx, writes)?;
    }
    for Write { key, value, is_new, .. } in &writes {
        if *is_new {
            create(cx, key, value);
        }
        cx.changed(key, event("json.mset"));
    }
    Ok(Reply::Ok)
}

/// One key, path and value of JSON.MSET.
struct Write<'a> {
    key: Key<'a>,
    path: Path,
    value: Json<'a>,
    /// The key does not exist, and the write cannot fail.
    is_new: bool,
}

/// Applies all writes or none. A write may depend on an earlier one, so only an attempt shows
/// whether it succeeds.
fn assign_all(cx: &mut Ctx<'_>, writes: &[Write<'_>]) -> CmdResult<()> {
    // Redis can have found other targets only if a key repeats.
    let mut keys = BTreeSet::new();
    let may_differ = Source::of(cx).kind == ServerKind::Redis
        && !writes.iter().all(|it| keys.insert(it.key.bytes));
    // A failure here counts as a difference below, which does not end the replay of an AOF.
    let in_redis =
        if may_differ { all_targets(cx, writes).unwrap_or_default() } else { Vec::new() };
    let mut done: Vec<(&Key<'_>, Undo)> = Vec::new();
    for (index, Write { key, path, value, .. }) in
        writes.iter().enumerate().filter(|it| !it.1.is_new)
    {
        let result = edit_document(cx, key, |root, edit| {
            if may_differ {
                let here = targets(root, edit, path)?;
                edit.source
                    .require_of_redis(here.is_empty() || in_redis.get(index) == Some(&here))?;
            }
            assign(root, edit, (path, value), Mode::Set)
        });
        match result.and_then(|undo| undo.flatten().ok_or(NO_MATCH)) {
            Ok(undo) => done.push((key, undo)),
            Err(error) => {
                for (key, undo) in done.into_iter().rev() {
                    edit_document(cx, key, |root, _| {
                        undo.apply(root);
                        Ok(())
                    })?;
                }
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Assigns to the targets that the paths had before the first write, where those remain. Returns
/// the writes that have an effect.
fn assign_as_redis<'w>(cx: &mut Ctx<'_>, writes: Vec<Write<'w>>) -> CmdResult<Vec<Write<'w>>> {
    let mut applied = Vec::new();
    for (targets, write) in all_targets(cx, &writes)?.into_iter().zip(writes) {
        let mut has_effect = write.is_new;
        edit_document(cx, &write.key, |root, edit| {
            for (path, mode) in &targets {
                has_effect |=
                    matches!(assign(root, edit, (path, &write.value), *mode), Ok(Some(_)));
            }
            Ok(())
        })?;
        applied.extend(has_effect.then_some(write));
    }
    Ok(applied)
}

/// The targets of each write in the present documents.
fn all_targets(cx: &mut Ctx<'_>, writes: &[Write<'_>]) -> CmdResult<Vec<Targets>> {
    let of_write = |write: &Write<'_>| {
        edit_document(cx, &write.key, |root, edit| targets(root, edit, &write.path))
            .map(Option::unwrap_or_default)
    };
    writes.iter().map(of_write).collect()
}
