//! MIGRATE: moves keys to another node, and deletes each one only after the target has accepted it.
//!
//! The keys' slots stay reserved from the dump to the deletion, so no client can change a key in
//! transit. The command is suspended while a helper thread talks to the target. Only clients that
//! need these slots wait. Under the durability guarantee, the keys of a MIGRATING slot move by the
//! protocol of [`crate::cluster::key_transfers`].

pub(super) mod fencing;

use std::collections::BTreeSet;

use crate::base::Millis;
use crate::base::number::parse_i64;
use crate::commands::admission::routing;
use crate::commands::keys::Found;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Key;
use crate::persist::rdb::Object;
use crate::persist::rdb::dump;
use crate::resp::RawRequest;
use crate::resp::client::encode_command;
use crate::spec::{
    Arg, ArgKind, Arity, Begin, Categories, CmdError, CmdResult, CommandSpec, Event, Find, Flags,
    Group, KeyFlags, KeySpec, Plan, Route,
};
use crate::state::control::migrate_client::{
    Failure, KeyBatch, MigrateClient, MigrateOutcome, MigrateTarget,
};
use crate::types::packed::listpack::BackLengths;

const KEY_AND_KEYS: CmdError = CmdError::text(
    "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
);
/// The index of the single key, in the form without KEYS.
const KEY_INDEX: usize = 3;
/// The index of the first option.
const OPTIONS_INDEX: usize = 6;
/// The timeout of each step if the client's timeout is zero or negative.
const TIMEOUT: Millis = Millis(1000);

pub const MIGRATE: Command = Command::new(
    CommandSpec {
        name: "migrate",
        summary: "Atomically transfer a key from a Redis instance to another one.",
        since: "2.6.0",
        complexity: "This command actually executes a DUMP+DEL in the source instance, and a \
            RESTORE in the target instance. See the pages of these commands for time \
            complexity. Also an O(N) data transfer between the two instances is \
            performed.",
        group: Group::Generic,
        arity: Arity::AtLeast(6),
        flags: Flags::WRITE.union(Flags::MIGRATES),
        categories: Some(Categories::KEYSPACE.union(Categories::DANGEROUS)),
        keys: &[
            KeySpec::one(3, KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE)),
            KeySpec {
                begin: Begin::Keyword { word: "KEYS", from: -2 },
                find: Find::Range { last_key: -1, step: 1, limit: 0 },
                flags: KeyFlags::RW
                    .union(KeyFlags::ACCESS)
                    .union(KeyFlags::DELETE)
                    .union(KeyFlags::INCOMPLETE),
                notes: "",
            },
        ],
        args: &[
            Arg::string("host"),
            Arg::int("port"),
            Arg::one_of(
                "key_or_empty_string",
                &[Arg::key("key"), Arg::pure_token("empty_string", "")],
            ),
            Arg::int("destination-db"),
            Arg::int("timeout"),
            Arg::pure_token("copy", "COPY").since("3.0.0").optional(),
            Arg::pure_token("replace", "REPLACE").since("3.0.0").optional(),
            Arg::one_of(
                "authentication",
                &[
                    Arg::string("password").token("AUTH").since("4.0.7").optional(),
                    Arg::block(
                        "username_password",
                        &[Arg::string("username"), Arg::string("password")],
                    )
                    .token("AUTH2")
                    .since("6.0.0")
                    .optional(),
                ],
            )
            .optional(),
            Arg::new("key", ArgKind::Key(1)).token("KEYS").since("3.0.6").optional().multiple(),
        ],
        tips: &["nondeterministic_output"],
        history: &[
            ("3.0.0", "Added the `COPY` and `REPLACE` options."),
            ("3.0.6", "Added the `KEYS` option."),
            ("4.0.7", "Added the `AUTH` option."),
            ("6.0.0", "Added the `AUTH2` option."),
        ],
        plan: Plan::Transfer,
        gateway: Some(Route::Refused),
        differs: "It blocks only commands that need its keys' slots or the whole keyspace. A \
                  request with both a key and KEYS is refused when it runs, but not by COMMAND \
                  GETKEYS.",
        ..CommandSpec::BASE
    },
    |cx, args| cx.as_migration(|cx| migrate(cx, args)),
)
.with_keys(find_keys);

/// Finds the single key, or the keys after KEYS. Option values are skipped, since a password may
/// look like an option.
fn find_keys(request: RawRequest<'_>, found: &mut Found) -> CmdResult<()> {
    let mut index = OPTIONS_INDEX;
    let flags = KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE);
    while let Some(arg) = request.get(index) {
        if arg.eq_ignore_ascii_case(b"keys") && request.arg(KEY_INDEX).is_empty() {
            found.extend((index + 1..request.len()).map(|index| (index as u32, flags)));
            return Ok(());
        }
        index += 1 + values_of(arg);
    }
    found.push((KEY_INDEX as u32, flags));
    Ok(())
}

/// How many values follow an option.
fn values_of(option: &[u8]) -> usize {
    match option.to_ascii_lowercase().as_slice() {
        b"auth" => 1,
        b"auth2" => 2,
        _ => 0,
    }
}

/// The options before the keys.
#[derive(Debug, Default)]
struct Options<'a> {
    copy: bool,
    replace: bool,
    auth: Option<(Option<&'a [u8]>, &'a [u8])>,
    /// KEYS was given: the remaining arguments are keys.
    keys: bool,
}

impl<'a> Options<'a> {
    fn read(args: &mut Args<'a>, has_key: bool) -> CmdResult<Options<'a>> {
        let mut options = Options::default();
        while let Some(token) = args.token() {
            match token.upper() {
                b"COPY" => options.copy = true,
                b"REPLACE" => options.replace = true,
                b"AUTH" => options.auth = Some((None, args.bytes()?)),
                b"AUTH2" => options.auth = Some((Some(args.bytes()?), args.bytes()?)),
                b"KEYS" if has_key => return Err(KEY_AND_KEYS),
                b"KEYS" => {
                    options.keys = true;
                    break;
                }
                _ => return Err(CmdError::Syntax),
            }
        }
        Ok(options)
    }
}

fn migrate(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let (host, port) = (args.bytes()?, args.bytes()?);
    let mut only = *args;
    let name = args.bytes()?;
    let db = args.bytes()?;
    let timeout = args.bytes()?;
    let options = Options::read(args, !name.is_empty())?;
    let timeout = parse_i64(timeout).ok_or(CmdError::NotInteger)?;
    let db = parse_i64(db).ok_or(CmdError::NotInteger)?;
    let timeout = u64::try_from(timeout).ok().filter(|timeout| *timeout > 0).map(Millis);
    let mut keys = Vec::with_capacity(args.left().max(1));
    if options.keys {
        while args.left() > 0 {
            keys.push(args.key()?);
        }
    } else {
        keys.push(only.key()?);
    }
    // Fence only a move to the same database: only then do redirected clients use the target's key.
    let is_fenced = cx.settings.min_replicas_to_ack > 0
        && !options.copy
        && db == i64::from(cx.client.db)
        && cx
            .view
            .zip(keys.first())
            .is_some_and(|(view, key)| view.migrating_to(key.slot).is_some());
    if is_fenced {
        // Remove duplicates: a key sent twice could be deleted both here and on the target.
        let mut seen = BTreeSet::new();
        keys.retain(|key| seen.insert(key.bytes));
    } else if !options.copy {
        routing::check_resolved(cx, &keys)?;
    }
    let (keys, requests) = pack(cx, keys, options.replace);
    if keys.is_empty() {
        return Ok(Reply::Simple("NOKEY"));
    }
    let is_tls = cx.settings.tls_cluster;
    let timeout = timeout.unwrap_or(TIMEOUT);
    let to = MigrateTarget { host, port, is_tls, db, auth: options.auth, timeout };
    let outcome = deliver(cx, to, requests, is_fenced.then(|| keys[0].bytes.to_vec()));
    if is_fenced {
        let unanswered = outcome.unanswered.iter().filter_map(|index| keys.get(*index));
        let names: BTreeSet<_> = unanswered.map(|key| key.bytes.to_vec()).collect();
        if cx.execution.is_some() {
            let moved = keys.iter().zip(&outcome.done).filter(|(_, done)| **done);
            let moved = moved.map(|(key, _)| key.bytes.to_vec());
            cx.effects.migrated.extend(moved.chain(names.iter().cloned()));
        }
        cx.server.key_transfers.lock().leave_unresolved(keys[0].slot, cx.client.db, names);
    }
    let mut removal: Vec<&[u8]> = Vec::with_capacity(keys.len() + 1);
    removal.push(b"DEL");
    for (key, _) in keys.iter().zip(&outcome.done).filter(|(_, done)| **done && !options.copy) {
        if cx.db.remove(key) {
            cx.changed(key, Event::DEL);
            removal.push(key.bytes);
        }
    }
    if removal.len() > 1 {
        cx.propagate(&removal);
    }
    match outcome.failure {
        None => Ok(Reply::Ok),
        Some(failure) => Err(CmdError::owned(failure.to_string())),
    }
}

/// The encoded RESTORE commands of one MIGRATE.
struct Requests {
    usual: Vec<Vec<u8>>,
    /// Replacements by index, for a target that needs [`BackLengths::Short`].
    short_forms: Vec<(usize, Vec<u8>)>,
}

impl Requests {
    /// The commands in the form that the target reads. The other form would crash it.
    fn for_target(
        mut self,
        client: &dyn MigrateClient,
        to: MigrateTarget<'_>,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        if !self.short_forms.is_empty()
            && BackLengths::required_by(&client.server_info(to)?) == Some(BackLengths::Short)
        {
            for (index, request) in self.short_forms {
                self.usual[index] = request;
            }
        }
        Ok(self.usual)
    }
}

/// Sends the requests to the target, while the batch is suspended. With `fenced_key`, the source
/// first takes the fence of that key's slot.
fn deliver(
    cx: &mut Ctx<'_>,
    to: MigrateTarget<'_>,
    requests: Requests,
    fenced_key: Option<Vec<u8>>,
) -> MigrateOutcome {
    let host = to.host.to_vec();
    let port = to.port.to_vec();
    let db = to.db;
    let timeout = to.timeout;
    let is_tls = to.is_tls;
    let auth = to.auth.map(|(user, password)| (user.map(<[u8]>::to_vec), password.to_vec()));
    let outcome = cx.run_blocking(move |server| {
        let auth = auth.as_ref().map(|(user, password)| (user.as_deref(), &password[..]));
        let to = MigrateTarget { host: &host, port: &port, db, auth, timeout, is_tls };
        let client = server.migrate_client.get().ok_or(Failure::Connect)?;
        requests.for_target(&**client, to).map(|requests| match fenced_key {
            Some(key) => client.transfer(server, to, KeyBatch { key, requests }),
            None => client.deliver(to, &requests),
        })
    });
    let failed = |failure| MigrateOutcome { failure: Some(failure), ..MigrateOutcome::default() };
    outcome.unwrap_or(Err(Failure::Connect)).unwrap_or_else(failed)
}

/// Returns the keys that exist, and the RESTORE commands that create them on the target.
fn pack<'a>(cx: &mut Ctx<'_>, keys: Vec<Key<'a>>, replace: bool) -> (Vec<Key<'a>>, Requests) {
    // An importing node redirects a plain RESTORE until it owns the slot.
    let command: &[u8] = if cx.view.is_some() { b"RESTORE-ASKING" } else { b"RESTORE" };
    let mut present = Vec::with_capacity(keys.len());
    let mut requests = Requests { usual: Vec::with_capacity(keys.len()), short_forms: Vec::new() };
    for key in keys {
        let now = cx.now;
        let compress = cx.settings.rdbcompression;
        let Some(entry) = cx.db.read(&key) else { continue };
        let ttl = entry.expiry().map_or(0, |at| at.since(now).0.max(1));
        let object = Object::of(entry);
        let restore = |payload: Vec<u8>| {
            let mut digits = itoa::Buffer::new();
            let args = [command, key.bytes, digits.format(ttl).as_bytes(), &payload, b"REPLACE"];
            encode_command(&args[..if replace { 5 } else { 4 }])
        };
        if let Some(payload) = dump::write_short_form(object, compress) {
            requests.short_forms.push((requests.usual.len(), restore(payload)));
        }
        requests.usual.push(restore(dump::write(object, compress)));
        present.push(key);
    }
    (present, requests)
}

#[cfg(test)]
mod tests;
