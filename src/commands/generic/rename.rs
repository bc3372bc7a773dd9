//! RENAME, RENAMENX, COPY and MOVE.

use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Key;
use crate::spec::{
    Arg, ArgKind, Arity, CmdError, CmdResult, CommandSpec, DatabaseUse, Event, Flags, Group,
    KeyFlags, KeySpec, Plan, Properties,
};

const SAME_OBJECT: CmdError = CmdError::text("ERR source and destination objects are the same");

pub const RENAME: Command = Command::new(
    CommandSpec {
        name: "rename",
        summary: "Rename a key",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Generic,
        arity: Arity::Exact(3),
        flags: Flags::WRITE,
        keys: &[
            KeySpec::one(1, KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE)),
            KeySpec::one(2, KeyFlags::OW.union(KeyFlags::UPDATE)),
        ],
        args: &[Arg::key("key"), Arg::new("newkey", ArgKind::Key(1))],
        plan: Plan::Batch,
        properties: Properties::RENAMES,
        ..CommandSpec::BASE
    },
    rename,
);

fn rename(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let (from, to) = (args.key()?, args.key()?);
    if cx.db.write(&from).is_none() {
        return Err(CmdError::NoSuchKey);
    }
    if from.slot != to.slot {
        cx.note_rename(args, &from);
    }
    if from.bytes != to.bytes {
        rename_to(cx, &from, &to);
    }
    Ok(Reply::Ok)
}

pub const RENAMENX: Command = Command::new(
    CommandSpec {
        name: "renamenx",
        summary: "Rename a key, only if the new key does not exist",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Generic,
        arity: Arity::Exact(3),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[
            KeySpec::one(1, KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE)),
            KeySpec::one(2, KeyFlags::OW.union(KeyFlags::INSERT)),
        ],
        args: &[Arg::key("key"), Arg::new("newkey", ArgKind::Key(1))],
        history: &[(
            "3.2.0",
            "The command no longer returns an error when source and destination names \
            are the same.",
        )],
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    renamenx,
);

fn renamenx(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let (from, to) = (args.key()?, args.key()?);
    if cx.db.write(&from).is_none() {
        return Err(CmdError::NoSuchKey);
    }
    let free = !cx.db.exists(&to);
    if free {
        rename_to(cx, &from, &to);
    }
    Ok(Reply::Flag(free))
}

/// Moves a key's value and expiry to another name.
fn rename_to(cx: &mut Ctx<'_>, from: &Key<'_>, to: &Key<'_>) {
    cx.db.exists(to); // an expired key is reported as expired, not replaced
    let entry = cx.db.take(from).expect("the caller has seen the key");
    cx.db.put(to, entry);
    cx.changed_by(from, Event::generic("rename_from"), 0);
    cx.changed(to, Event::generic("rename_to"));
}

pub const COPY: Command = Command::new(
    CommandSpec {
        name: "copy",
        summary: "Copy a key",
        since: "6.2.0",
        complexity: "O(N) worst case for collections, where N is the number of nested items. \
            O(1) for string values.",
        group: Group::Generic,
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.union(Flags::DENY_OOM),
        keys: &[
            KeySpec::one(1, KeyFlags::RO.union(KeyFlags::ACCESS)),
            KeySpec::one(2, KeyFlags::OW.union(KeyFlags::UPDATE)),
        ],
        args: &[
            Arg::key("source"),
            Arg::new("destination", ArgKind::Key(1)),
            Arg::int("destination-db").token("DB").optional(),
            Arg::pure_token("replace", "REPLACE").optional(),
        ],
        plan: Plan::TwoDatabases,
        databases: DatabaseUse::DbOptionFrom(3),
        differs: "It can copy a Bloom filter.",
        amplifies: true,
        ..CommandSpec::BASE
    },
    copy,
);

fn copy(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let (from, mut to) = (args.key()?, args.key()?);
    let mut db = cx.db.db();
    let mut replace = false;
    while let Some(token) = args.token() {
        match token.upper() {
            b"REPLACE" => replace = true,
            b"DB" => db = cx.database(args.int32()?)?,
            _ => return Err(CmdError::Syntax),
        }
    }
    if cx.has_only_database_0() && db != 0 {
        return Err(cx.only_database_0("ERR DB index is out of range"));
    }
    if db == cx.db.db() && from.bytes == to.bytes {
        return Err(SAME_OBJECT);
    }
    cx.check_placement(db, args.command(), args.request())?;
    cx.db.bind(db, &mut to);
    // Record the access first, because the copy inherits the LRU/LFU metadata.
    let bytes = cx.db.read(&from).map_or(0, |entry| entry.total_bytes());
    let _room = cx.make_room_for(db, &to, bytes)?;
    let Some(entry) = cx.db.copy_entry(&from, &to) else {
        return Ok(Reply::Flag(false));
    };
    if cx.db.exists(&to) && !replace {
        return Ok(Reply::Flag(false));
    }
    cx.db.put(&to, entry);
    cx.changed(&to, Event::generic("copy_to"));
    Ok(Reply::Flag(true))
}

pub const MOVE: Command = Command::new(
    CommandSpec {
        name: "move",
        summary: "Move a key to another database",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Generic,
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::int("db"),
            Arg::pure_token("replace", "REPLACE").since("8.8.0").optional(),
        ],
        plan: Plan::TwoDatabases,
        databases: DatabaseUse::NamedFrom(2),
        differs: "REPLACE overwrites a key in the other database. It follows Valkey 9.2, but is \
                  not tested against that server.",
        ..CommandSpec::BASE
    },
    move_key,
);

fn move_key(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    if cx.has_only_database_0() {
        return Err(cx.only_database_0("ERR MOVE is not allowed in cluster mode"));
    }
    let db = cx.database(args.int32()?)?;
    let replace = match args.left() {
        0 => false,
        1 if args.bytes()?.eq_ignore_ascii_case(b"REPLACE") => true,
        _ => return Err(CmdError::Syntax),
    };
    if db == cx.db.db() {
        return Err(SAME_OBJECT);
    }
    cx.check_placement(db, args.command(), args.request())?;
    let there = cx.db.key_in(db, key.bytes);
    let Some(bytes) = cx.db.write(&key).map(|entry| entry.total_bytes()) else {
        return Ok(Reply::Flag(false));
    };
    cx.check_fits_database(db, bytes)?;
    cx.check_addition(db, bytes as u64)?;
    if cx.db.exists(&there) {
        if !replace {
            return Ok(Reply::Flag(false));
        }
        cx.propagate_deletion_in(db, key.bytes);
    }
    if replace {
        // Redis lacks the option.
        cx.propagate(&[b"MOVE", key.bytes, itoa::Buffer::new().format(db).as_bytes()]);
    }
    let entry = cx.db.take(&key).expect("it was just seen");
    cx.db.put(&there, entry);
    cx.changed_by(&key, Event::generic("move_from"), 0);
    cx.changed(&there, Event::generic("move_to"));
    Ok(Reply::Flag(true))
}
