//! `import`: the keys of another server, or of all primaries of another cluster, while they are in
//! use. All keys are copied; those that change meanwhile are copied again, until the cluster has
//! what the source has. The source is only read.

mod replica;
mod verify;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use indicatif::ProgressBar;
use serde::Serialize;

use self::watcher::Heard;
use super::address::Address;
use super::deliver::{Courier, Parcel};
use super::error::ToolError;
use super::link::{Link, Login, Words, words};
use super::picture::Picture;
use super::snapshot::Unpacking;
use super::{REPLY_LIMIT, Session, functions, mover, show, survey};
use crate::base::Millis;
use crate::engine::unix_millis;
use crate::resp::Value;

/// Keys that are asked for together.
const KEYS_TOGETHER: usize = 500;
/// Rounds after which a source that is written to without end is taken to be as copied as can be.
const ROUNDS: usize = 50;

#[derive(clap::Args)]
pub(super) struct Options {
    /// Any node of the cluster that gets the keys, as HOST:PORT.
    node: Option<Address>,
    /// The source: a server, or any node of another cluster.
    #[arg(long, alias = "cluster-from", value_name = "HOST:PORT")]
    from: Address,
    /// The source's password.
    #[arg(long, alias = "cluster-from-pass", value_name = "PASSWORD")]
    from_pass: Option<String>,
    /// The source's user.
    #[arg(long, alias = "cluster-from-user", value_name = "USER", requires = "from_pass")]
    from_user: Option<String>,
    /// Which of the source's databases; a cluster has one alone.
    #[arg(long, visible_alias = "db", value_name = "NUMBER")]
    database: Option<u32>,
    /// Stay in step with the source until Ctrl-C: time to point applications to the cluster.
    #[arg(long)]
    live: bool,
    /// Take a snapshot and follow the source as its replica, instead of scanning it.
    #[arg(long)]
    as_replica: bool,
    /// Overwrite keys that the cluster has already.
    #[arg(long, alias = "cluster-replace")]
    replace: bool,
    /// Keys are never taken away from the source.
    #[arg(long, alias = "cluster-copy", hide = true)]
    copy: bool,
}

impl Options {
    fn login(&self) -> Login {
        Login { user: self.from_user.clone(), password: self.from_pass.clone() }
    }
}

/// A server that is copied.
struct Source {
    link: Link,
    heard: Arc<Heard>,
    /// Whether it tells what changes.
    tells: bool,
}

#[derive(Serialize)]
struct Imported {
    keys: u64,
    verified: u64,
    /// Keys that changed whenever they were compared.
    restless: u64,
    /// Of functions.
    libraries: usize,
    sources: usize,
}

/// Copies all keys.
///
/// # Errors
/// If the cluster has keys already, a node refuses, or source and cluster differ at the end.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let entry = session.entry(options.node.as_ref());
    let picture = session.survey(Some(&entry))?;
    let login = options.login();
    let addresses = sources(options, &login)?;
    if addresses.iter().any(|address| picture.everybody().any(|own| own.address == *address)) {
        return Err(ToolError::Usage("the source is part of the cluster itself".to_owned()));
    }
    if !options.replace {
        refuse_keys(session, &picture)?;
    }
    let stop = mover::stop_flag()?;
    let mut sources: Vec<Source> = Vec::new();
    let mut listeners = Vec::new();
    for address in &addresses {
        let listener = if options.as_replica { None } else { watcher::open(address, &login)? };
        let (heard, tells) = (Arc::new(Heard::default()), options.as_replica || listener.is_some());
        listeners.extend(listener.map(|link| (link, Arc::clone(&heard))));
        let mut link = Link::open(address, &login, REPLY_LIMIT)?;
        if let Some(database) = options.database {
            link.ask(&words(&format!("SELECT {database}")))?;
        }
        sources.push(Source { link, heard, tells });
    }
    let done = std::thread::scope(|scope| {
        for (link, heard) in &mut listeners.into_iter() {
            scope.spawn(move || watcher::listen(link, &heard));
        }
        let done = copy(session, &picture, options, &mut sources, &stop);
        sources.iter().for_each(|source| source.heard.end());
        done
    })?;
    let count = done.verified;
    let text = format!("{} keys are in the cluster, {count} compared with the source", done.keys);
    session.show.say(show::good(&text));
    if done.restless > 0 {
        session.show.say(show::warning(&format!(
            "{} keys of the source are written to all the time, and are as they were a moment ago: \
             --live keeps them in step until applications have moved",
            done.restless
        )));
    }
    session.show.result(&done)
}

/// The servers that hold the source's keys.
fn sources(options: &Options, login: &Login) -> Result<Vec<Address>, ToolError> {
    let from = &options.from;
    let mut link = Link::open(from, login, REPLY_LIMIT)?;
    if link.text("INFO cluster")?.contains("cluster_enabled:1") {
        let picture = survey::survey(from, login)?;
        if let Some(silent) = picture.silent.iter().find(|one| !one.seen.slots.is_empty()) {
            let what = format!("{} of the source does not answer", silent.seen.address);
            return Err(ToolError::Unsound(what));
        }
        return Ok(picture.primaries().map(|primary| primary.address.clone()).collect());
    }
    let keyspace = link.text("INFO keyspace")?;
    let used = keyspace.lines().filter_map(|line| line.strip_prefix("db")?.split(':').next());
    let used: Vec<&str> = used.collect();
    if options.database.is_none() && used.iter().any(|database| *database != "0") {
        return Err(ToolError::Usage(format!(
            "{from} has keys in the databases {}, and a cluster has one alone: --database says \
             which is copied",
            used.join(", ")
        )));
    }
    Ok(vec![from.clone()])
}

fn refuse_keys(session: &Session, picture: &Picture) -> Result<(), ToolError> {
    for primary in picture.primaries() {
        let keys = session.link(&primary.address)?.number("DBSIZE")?;
        if keys > 0 {
            let node = &primary.address;
            return Err(ToolError::Usage(format!(
                "{node} has {keys} keys already: with --replace the source's copies win"
            )));
        }
    }
    Ok(())
}

fn copy(
    session: &Session,
    picture: &Picture,
    options: &Options,
    sources: &mut [Source],
    stop: &AtomicBool,
) -> Result<Imported, ToolError> {
    let mut courier = Courier::new(session, picture, true)?;
    copy_functions(session, picture, sources)?;
    let bar = session.show.progress("copying", 0);
    for source in sources.iter_mut() {
        if options.as_replica {
            let address = &source.link.address;
            let mut bytes = replica::start(address, &options.login(), Arc::clone(&source.heard))?;
            let database = options.database.unwrap_or(0);
            Unpacking::new(session, picture, &mut courier, &bar, database)
                .unpack(&mut bytes, format!("the snapshot of {address}"))
                .map_err(|error| source.heard.take().err().unwrap_or(error))?;
            continue;
        }
        bar.inc_length(source.link.number("DBSIZE")?);
        scan(source, |link, keys| {
            bar.inc(keys.len() as u64);
            if stop.load(Ordering::Relaxed) && !options.live {
                let what = "the cluster has a part of the keys; --replace begins anew";
                return Err(ToolError::Interrupted(what.to_owned()));
            }
            fetch(link, keys, &mut courier)
        })?;
    }
    courier.flush()?;
    bar.finish_and_clear();
    if options.live {
        session.show.say("in step with the source; point applications to the cluster, then Ctrl-C");
        let bar = session.show.progress("following", 0);
        while !stop.load(Ordering::Relaxed) {
            let changed = follow(sources, &mut courier)?;
            count(&bar, changed);
            std::thread::sleep(Duration::from_millis(20));
        }
        bar.finish_and_clear();
    }
    for _ in 0..ROUNDS {
        sources.iter().filter(|source| source.tells).try_for_each(|one| one.heard.catch_up())?;
        if follow(sources, &mut courier)? == 0 {
            break;
        }
    }
    // Nobody tells when these change.
    let libraries = copy_functions(session, picture, sources)?;
    let verified = verify::verify(session, picture, sources, &mut courier)?;
    follow(sources, &mut courier)?;
    let keys = picture.primaries().map(|one| session.link(&one.address)?.number("DBSIZE"));
    let keys = keys.sum::<Result<u64, ToolError>>()?;
    let (restless, verified) = (verified.restless, verified.keys);
    Ok(Imported { keys, verified, restless, libraries, sources: sources.len() })
}

/// Gives all primaries the source's functions; in how many libraries they are.
fn copy_functions(
    session: &Session,
    picture: &Picture,
    sources: &mut [Source],
) -> Result<usize, ToolError> {
    // Those of a cluster are the same on each of its nodes.
    let Some(source) = sources.first_mut() else { return Ok(0) };
    let mut copied = picture
        .primaries()
        .map(|primary| functions::copy(&mut source.link, &mut session.link(&primary.address)?));
    copied.try_fold(0, |_, count| count)
}

fn count(bar: &ProgressBar, changed: usize) {
    bar.inc_length(changed as u64);
    bar.inc(changed as u64);
}

/// Copies what has changed since the last time; how many keys that were.
fn follow(sources: &mut [Source], courier: &mut Courier) -> Result<usize, ToolError> {
    let mut count = 0;
    for source in sources {
        let changed: Vec<Vec<u8>> = source.heard.take()?.into_iter().collect();
        count += changed.len();
        for keys in changed.chunks(KEYS_TOGETHER) {
            fetch(&mut source.link, keys, courier)?;
        }
    }
    courier.flush()?;
    Ok(count)
}

/// Walks over all keys of a source.
fn scan(
    source: &mut Source,
    mut each: impl FnMut(&mut Link, &[Vec<u8>]) -> Result<(), ToolError>,
) -> Result<(), ToolError> {
    let mut cursor = b"0".to_vec();
    loop {
        let count = KEYS_TOGETHER.to_string();
        let reply = source.link.ask(&[b"SCAN".as_slice(), &cursor, b"COUNT", count.as_bytes()])?;
        let [next, keys] = reply.items().unwrap_or_default() else {
            return Err(source.link.strange("SCAN"));
        };
        let keys = keys.items().unwrap_or_default().iter();
        let keys: Vec<Vec<u8>> = keys.filter_map(|key| Some(key.text()?.to_vec())).collect();
        each(&mut source.link, &keys)?;
        cursor = next.text().unwrap_or(b"0").to_vec();
        if cursor == b"0" {
            return Ok(());
        }
    }
}

/// Copies keys as they are now; those that are gone are deleted in the cluster as well.
fn fetch(link: &mut Link, keys: &[Vec<u8>], courier: &mut Courier) -> Result<(), ToolError> {
    let ask =
        |key: &Vec<u8>| [vec![b"PTTL".to_vec(), key.clone()], vec![b"DUMP".to_vec(), key.clone()]];
    let commands: Vec<Words> = keys.iter().flat_map(ask).collect();
    let now = unix_millis();
    let replies = link.call_all(&commands)?;
    for (key, pair) in keys.iter().zip(replies.chunks(2)) {
        let refused = pair.iter().find_map(Value::error);
        if let Some(text) = refused {
            return Err(link.refusal(&["DUMP"], text));
        }
        let payload = pair[1].text().map(<[u8]>::to_vec);
        let left = pair[0].as_int().and_then(|left| u64::try_from(left).ok());
        let expiry = left.map(|left| now + Millis(left));
        courier.send(Parcel { key: key.clone(), payload, expiry })?;
    }
    Ok(())
}
