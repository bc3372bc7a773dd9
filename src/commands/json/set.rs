//! Commands that create a document, or store a value in one.

use super::assignment::{Mode, Undo, assign};
use super::edit::{Edit, edit_document};
use super::valkey::Source;
use super::{BY_MATCHES, GROW, KEY, NO_MATCH, NOT_JSON, PATH, VALUE, event};
use crate::commands::{Args, Command, Ctx, Once, Reply};
use crate::keyspace::{Document, Key};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, KeyFlags, KeySpec, Merge, Plan, Route,
};
use crate::types::Kind;
use crate::types::json::{Json, Path, Width};

const NEEDS_ROOT: CmdError = CmdError::text("ERR a new document must be created at the root path");

const WRITTEN: KeyFlags = KeyFlags::RW.union(KeyFlags::UPDATE);

pub const SET: Command = Command::new(
    CommandSpec {
        name: "json.set",
        summary: "Store a value at a path of a JSON document",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(4),
        args: &[
            KEY,
            PATH,
            VALUE,
            Arg::one_of("condition", &[Arg::pure_token("nx", "NX"), Arg::pure_token("xx", "XX")])
                .optional(),
            Arg::string("type").token("FPHA").optional(),
        ],
        keys: &[KeySpec::one(1, WRITTEN)],
        plan: Plan::ByPath,
        ..GROW
    },
    set,
);

fn set(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = Path::parse(args.bytes()?)?;
    let mut value = Json::parse(args.bytes()?)?;
    let mut mode = Once::default();
    let mut width = Once::default();
    while let Some(token) = args.token() {
        match token.upper() {
            b"NX" => mode.set(Mode::SetIfMissing)?,
            b"XX" => mode.set(Mode::SetIfPresent)?,
            b"FPHA" => width.set(parse_width(args)?)?,
            _ => return Err(CmdError::Syntax),
        }
    }
    if let Some(width) = width.into_inner() {
        value = value.narrowed(width)?;
    }
    let is_stored = store(cx, &key, (&path, &value), mode.into_inner().unwrap_or(Mode::Set))?;
    Ok(finish(cx, &key, "json.set", is_stored))
}

fn parse_width(args: &mut Args<'_>) -> CmdResult<Width> {
    match args.token().ok_or(CmdError::Syntax)?.upper() {
        b"FP16" => Ok(Width::Half),
        b"BF16" => Ok(Width::Brain),
        b"FP32" => Ok(Width::Single),
        b"FP64" => Ok(Width::Double),
        _ => Err(CmdError::Syntax),
    }
}

pub const MERGE: Command = Command::new(
    CommandSpec {
        name: "json.merge",
        summary: "Merge a patch into the values at a path of a JSON document",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(4),
        args: &[KEY, PATH, VALUE],
        keys: &[KeySpec::one(1, WRITTEN)],
        ..GROW
    },
    merge,
);

fn merge(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = Path::parse(args.bytes()?)?;
    let patch = Json::parse(args.bytes()?)?;
    args.finish()?;
    let is_stored = store(cx, &key, (&path, &patch), Mode::Merge)?;
    Ok(finish(cx, &key, "json.merge", is_stored))
}

fn finish(cx: &mut Ctx<'_>, key: &Key<'_>, event_name: &'static str, is_stored: bool) -> Reply {
    if !is_stored {
        return Reply::Nil;
    }
    cx.changed(key, event(event_name));
    Reply::Ok
}

/// Returns whether the value was stored.
#[inline]
fn store(
    cx: &mut Ctx<'_>,
    key: &Key<'_>,
    (path, value): (&Path, &Json<'_>),
    mode: Mode,
) -> CmdResult<bool> {
    check_expiry(cx, key, path)?;
    if path.is_root() && matches!(mode, Mode::Set | Mode::SetIfPresent) {
        Edit::new(cx).admit(value, 0, value.text().len())?;
        let compressor = cx.server.keyspace.compressor();
        if let Some(mut document) = cx.db.get_mut::<Document>(key).map_err(|_| NOT_JSON)? {
            document.set(value.value(), compressor);
            return Ok(true);
        }
    } else if let Some(undo) =
        edit_document(cx, key, |root, edit| assign(root, edit, (path, value), mode))?
    {
        return Ok(undo.is_some());
    }
    if mode != Mode::SetIfPresent {
        check_creation(cx, path, value)?;
        create(cx, key, value);
    }
    Ok(mode != Mode::SetIfPresent)
}

/// Valkey removes the expiry when it replaces the root.
#[inline]
fn check_expiry(cx: &Ctx<'_>, key: &Key<'_>, path: &Path) -> CmdResult<()> {
    let source = Source::of(cx);
    source.require(
        source == Source::Other || !path.is_root() || cx.db.expiry(key).flatten().is_none(),
    )
}

fn check_creation(cx: &Ctx<'_>, path: &Path, value: &Json<'_>) -> CmdResult<()> {
    if !path.is_root() {
        return Err(NEEDS_ROOT);
    }
    cx.check_replicas_have_module_types()?;
    Edit::new(cx).admit(value, 0, value.text().len())
}

fn create(cx: &mut Ctx<'_>, key: &Key<'_>, value: &Json<'_>) {
    cx.db.put_collection(key, Document::new(value.value(), Some(cx.server.keyspace.compressor())));
}

pub const MSET: Command = Command::new(
    CommandSpec {
        name: "json.mset",
        summary: "Store values at paths of several JSON documents",
        complexity: "O(N) where N is the size of the values that all paths visit",
        arity: Arity::AtLeast(4),
        args: &[Arg::block("data", &[KEY, PATH, VALUE]).multiple()],
        keys: &[KeySpec::range(1, -1, 3, WRITTEN)],
        gateway: Some(Route::Split(Merge::Any)),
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
    assign_all(cx, writes.iter().filter(|it| !it.is_new))?;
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
fn assign_all<'w>(cx: &mut Ctx<'_>, writes: impl Iterator<Item = &'w Write<'w>>) -> CmdResult<()> {
    let mut done: Vec<(&Key<'_>, Undo)> = Vec::new();
    for Write { key, path, value, .. } in writes {
        let result =
            edit_document(cx, key, |root, edit| assign(root, edit, (path, value), Mode::Set));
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
