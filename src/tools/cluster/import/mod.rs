//! `import`: copies the keys and functions of a server or cluster that is in use.
//!
//! The [`driver`] scans the source and receives the names of changed keys from [`listener`]s.
//! The [`copier`] reads such keys on both sides, and the [`merge_state`] decides which may be
//! overwritten. [`finish`] verifies the result and, for a cut-over, [blocks writes](write_block) at
//! the source. All of this covers each database of the [`selection`].

mod copier;
mod driver;
mod endpoint;
mod eviction;
mod fingerprint;
mod finish;
mod libraries;
mod listener;
mod merge_state;
mod primaries;
mod replica;
mod report;
mod selection;
mod snapshot;
mod target;
mod values;
mod write_block;

use std::collections::BTreeSet;
use std::time::Duration;

use self::copier::Copier;
use self::driver::{ChangeSource, ImportDriver, Side};
use self::endpoint::{Endpoint, is_transient};
use self::eviction::Exposure;
use self::finish::Ending;
use self::merge_state::MergeState;
use self::selection::{KeyName, Selection};
use super::interrupt::Interrupt;
use super::place;
use super::tls::SourceTls;
use super::{Session, databases, show};
use crate::tools::client::reply::lossy;
use crate::tools::client::{Address, Login, ToolError, Topology, Url};

/// The pause between two steps of a live import.
const FOLLOW_PAUSE: Duration = Duration::from_millis(10);

#[derive(clap::Args)]
pub(super) struct Options {
    /// Any node of the cluster that gets the keys, as HOST:PORT.
    node: Option<Address>,
    /// A server or any node of a cluster: HOST:PORT, or redis://USER:PASSWORD@HOST:PORT/DATABASE.
    #[arg(long, alias = "cluster-from", value_name = "SOURCE")]
    from: String,
    /// The source's password; better given in the environment, where other users do not see it.
    #[arg(long, alias = "cluster-from-pass", value_name = "PASSWORD")]
    #[arg(env = "REDPOLL_FROM_AUTH", hide_env_values = true)]
    from_pass: Option<String>,
    /// The source's user.
    #[arg(long, alias = "cluster-from-user", value_name = "USER")]
    from_user: Option<String>,
    /// The database of the source to import.
    ///
    /// If a database other than 0 has keys, either this option or --all-databases is required.
    #[arg(long, visible_alias = "db", value_name = "NUMBER")]
    database: Option<u32>,
    /// The database of the cluster that gets the keys. The default is 0.
    #[arg(long, value_name = "NUMBER")]
    target_database: Option<u32>,
    /// Import every database of the source into the cluster's database with the same number.
    #[arg(long, conflicts_with_all = ["database", "target_database"])]
    all_databases: bool,
    /// Keep copying changes until Ctrl-C or SIGTERM, then finish.
    #[arg(long)]
    live: bool,
    /// Finish by stopping writes at the source, so that no write is lost. The source keeps
    /// rejecting writes afterwards.
    ///
    /// Without this option, the tool only reads the source. At the end it waits up to three seconds
    /// for one second without a write. If writes still arrive, it warns, but exits with 0.
    #[arg(long)]
    cut_over: bool,
    /// Take a snapshot and replicate from the source, instead of scanning it.
    #[arg(long)]
    as_replica: bool,
    /// Overwrite keys that the cluster has before the import starts.
    #[arg(long, alias = "cluster-replace")]
    replace: bool,
    /// With --replace: also delete existing keys that the source does not have.
    #[arg(long, requires = "replace")]
    delete_extra: bool,
    /// Leave out and list keys of types that redpoll lacks: arrays, vector sets, module types.
    #[arg(long)]
    skip_unsupported: bool,
    /// Accepted for compatibility with redis-cli: keys are never removed from the source.
    #[arg(long, alias = "cluster-copy", hide = true)]
    copy: bool,
    #[command(flatten)]
    tls: SourceTls,
}

/// Runs an import.
///
/// # Errors
/// If the import is refused, fails, or leaves the two sides different.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let (target, topology) = open_target(session, options)?;
    let (mut source, database) = open_source(options)?;
    let selection = match options.all_databases {
        true => select_all(&mut source, &target, database)?,
        false => select_one(&mut source, database, options)?,
    };
    refuse_overlap(&source, &target)?;
    let highest = selection.targets().into_iter().max().unwrap_or(0);
    databases::check_served_by_all(session, &topology, highest)
        .map_err(|error| error.after("the cluster was not changed"))?;
    if let (Selection::One { source, .. }, None) = (&selection, options.target_database) {
        databases::warn_of_renumbering(session, &topology, *source);
    }
    for database in selection.sources().into_iter().filter(|_| options.delete_extra) {
        let extra = target.keys(&[selection.target_of(database)]);
        if source.keys(&[database]) == 0 && extra > 0 {
            session.show.confirm(&format!(
                "Database {database} of the source is empty. Delete all {extra} keys of the \
                 cluster's database {}?",
                selection.target_of(database)
            ))?;
        }
    }
    let whole = source.primaries.placement().whole().iter().map(u32::from);
    let whole = whole.filter(|it| selection.contains(*it)).map(|it| selection.target_of(it));
    place::keep_whole(session, &topology, whole.filter_map(|it| u8::try_from(it).ok()).collect());
    let merge_state = MergeState::new(options.delete_extra);
    let copier =
        Copier::new(session, (source, target), selection, merge_state, options.skip_unsupported);
    let mut driver = ImportDriver::new(session.show, copier);
    driver.wants_cut_over = options.cut_over;
    match import(&mut driver, options) {
        Ok(ending) => report::finished(&mut driver, &ending, options.live || options.cut_over),
        Err(error) => Err(report::failed(&mut driver, error)),
    }
}

fn open_target(session: &Session, options: &Options) -> Result<(Endpoint, Topology), ToolError> {
    let entry = session.entry(options.node.as_ref());
    let topology = session.fetch_topology(Some(&entry))?;
    if !topology.uncovered().is_empty() {
        let what = "some slots have no owner: run `redpoll cluster fix` first".to_owned();
        return Err(ToolError::Unhealthy(what));
    }
    let target = Endpoint::open(&entry, session.login.clone())?;
    let keys = match options.all_databases {
        true => target.primaries.databases().values().sum(),
        false => target.keys(&[options.target_database.unwrap_or(0)]),
    };
    if keys > 0 && !options.replace {
        return Err(ToolError::Usage(format!(
            "the cluster has {keys} keys already: --replace overwrites those that the source has"
        )));
    }
    Ok((target, topology))
}

/// Returns the source, and the database that `--database` or the URL names.
fn open_source(options: &Options) -> Result<(Endpoint, Option<u32>), ToolError> {
    // Parsed here because clap would repeat the argument, with its password, in an error.
    let url: Url =
        options.from.parse().map_err(|why| ToolError::Usage(format!("--from: {why}")))?;
    let login = Login {
        user: options.from_user.clone().or(url.login.user),
        password: options.from_pass.clone().or(url.login.password),
        tls: options.tls.load(url.is_tls)?,
        ..Login::default()
    };
    if login.user.is_some() && login.password.is_none() {
        return Err(ToolError::Usage("the source's user needs a password: --from-pass".to_owned()));
    }
    match Endpoint::open(&url.address, login) {
        Err(ToolError::Refused { node, answer, .. }) if answer.starts_with("NOAUTH") => {
            let what = format!("the source {node} requires a password: give it with --from-pass");
            Err(ToolError::Failed(what))
        }
        source => Ok((source?, options.database.or(url.database))),
    }
}

fn select_one(
    source: &mut Endpoint,
    database: Option<u32>,
    options: &Options,
) -> Result<Selection, ToolError> {
    let used = source.primaries.databases();
    if database.is_none() && used.keys().any(|database| *database != 0) {
        let used: Vec<String> = used.keys().map(u32::to_string).collect();
        return Err(ToolError::Usage(format!(
            "the source has keys in the databases {}: choose one with --database, or give \
             --all-databases",
            used.join(", ")
        )));
    }
    let database = database.unwrap_or(0);
    source.check_database(database)?;
    Ok(Selection::One { source: database, target: options.target_database.unwrap_or(0) })
}

/// Selects the databases that have keys on either side. The import must know the target's existing
/// keys before it writes, in case the source begins to use their database.
fn select_all(
    source: &mut Endpoint,
    target: &Endpoint,
    in_url: Option<u32>,
) -> Result<Selection, ToolError> {
    if let Some(database @ 1..) = in_url {
        let what = format!("--all-databases contradicts the database {database} in --from");
        return Err(ToolError::Usage(what));
    }
    let mut databases: BTreeSet<u32> = source.primaries.databases().into_keys().collect();
    databases.insert(0);
    databases.iter().try_for_each(|database| source.check_database(*database))?;
    for database in target.primaries.databases().into_keys() {
        match source.check_database(database) {
            // The source has no such database, so the target's keys in it stay as they are.
            Err(error @ ToolError::Refused { .. }) if !is_transient(&error) => {}
            checked => checked.map(|()| databases.extend([database]))?,
        }
    }
    Ok(Selection::All(databases))
}

/// Fails if the source is part of the target cluster. Compares run IDs as well as addresses,
/// because one node may have several addresses.
fn refuse_overlap(source: &Endpoint, target: &Endpoint) -> Result<(), ToolError> {
    let is_target = |theirs: &primaries::Primary| {
        let run_id = theirs.info.text("run_id");
        target.primaries.known.contains(&theirs.address)
            || target.primaries.all.iter().any(|ours| ours.info.text("run_id") == run_id)
    };
    match source.primaries.all.iter().any(is_target) {
        true => Err(ToolError::Usage("the source is part of the cluster itself".to_owned())),
        false => Ok(()),
    }
}

fn import(driver: &mut ImportDriver<'_>, options: &Options) -> Result<Ending, ToolError> {
    // Ctrl-C during the first copy aborts the import, except with `--live` and no `--cut-over`.
    let completes_copy = options.live && !options.cut_over;
    let stop = defer_interrupt(match completes_copy {
        true => "the copy and its verification",
        false => "the current batch of keys",
    })?;
    driver.abort = (!completes_copy).then(|| stop.clone());
    prepare(driver, options)?;
    driver.sync_libraries()?;
    if options.as_replica {
        snapshot::copy(driver)?;
        driver.copier.is_first_copy = false;
        driver.change_source = ChangeSource::Replication;
    } else {
        driver.compare_all_again();
    }
    driver.catch_up()?;
    driver.last_write = None;
    let stop = if options.live { copy_changes(driver, options)? } else { stop };
    match options.cut_over {
        true => finish::cut_over(driver, &stop),
        false => finish::without_cut_over(driver),
    }
}

fn defer_interrupt(waits_for: &str) -> Result<Interrupt, ToolError> {
    let interrupt = Interrupt::install(waits_for)?;
    interrupt.on_exit(format!(
        "the cluster holds an unverified copy, and a pause of the source ends within {} s; {}",
        write_block::LEASE.as_secs(),
        report::HOW_TO_CONTINUE
    ));
    Ok(interrupt)
}

/// Finds the reasons to refuse an import before its first write, and records the target's keys.
fn prepare(driver: &mut ImportDriver<'_>, options: &Options) -> Result<(), ToolError> {
    if !options.as_replica {
        driver.change_source = ChangeSource::Tracking;
        match driver.start_listeners() {
            Err(error) if is_transient(&error) => {}
            Err(error) if options.live || options.cut_over => {
                return Err(ToolError::Failed(format!(
                    "the source does not report which keys change ({error}): allow HELLO and \
                     CLIENT TRACKING, or use --as-replica"
                )));
            }
            Err(_) => driver.change_source = ChangeSource::None,
            Ok(()) => {}
        }
    }
    let Copier { source, target, selection, .. } = &driver.copier;
    let mut exposure = Exposure::new(&source.primaries, &target.primaries, selection);
    if !options.skip_unsupported || !exposure.is_empty() {
        match check_types(driver, &mut exposure, options.skip_unsupported) {
            // The scan was only for the examples, and `--as-replica` needs no right to read keys.
            Err(error) if options.skip_unsupported && error.is_reply("NOPERM") => {
                exposure.forget_keys()
            }
            checked => checked?,
        }
    }
    exposure.warnings().iter().for_each(|text| show::notice(&show::warning(text)));
    if options.replace {
        driver.scan(Side::Target, "reading existing keys", |driver, database, keys| {
            driver.retry(|driver| driver.copier.adopt(database, &keys))
        })?;
    }
    Ok(())
}

/// Scans the source for keys of unsupported types, and for those that lose their protection.
fn check_types(
    driver: &mut ImportDriver<'_>,
    exposure: &mut Exposure,
    skips_unsupported: bool,
) -> Result<(), ToolError> {
    driver.scan(Side::Source, "checking types", |driver, database, keys| {
        let mut ask =
            |command| driver.retry(|it| values::ask_each(&mut it.copier.source, command, &keys));
        let kinds = ask("TYPE")?;
        let ttls = if exposure.depends_on_ttl(database) { ask("PTTL")? } else { Vec::new() };
        for (index, (name, kind)) in keys.into_iter().zip(kinds.iter().map(lossy)).enumerate() {
            if !values::is_unsupported(&kind) {
                let has_ttl = ttls.get(index).is_some_and(|ttl| ttl.as_int() != Some(-1));
                exposure.count(database, (&name, &kind), has_ttl);
            } else if !skips_unsupported {
                driver.copier.skip(KeyName { database, name }, kind)?;
            }
        }
        Ok(())
    })
}

/// Copies changes until Ctrl-C. Returns the guard that defers the next one.
fn copy_changes(driver: &mut ImportDriver<'_>, options: &Options) -> Result<Interrupt, ToolError> {
    let (waits_for, advice) = match options.cut_over {
        true => ("the verification and the cut-over", "press Ctrl-C to cut over"),
        false => (
            "the last changes and the verification",
            "stop the writers, press Ctrl-C, then point them to the cluster",
        ),
    };
    driver.stop_if_interrupted()?;
    driver.abort = None;
    let stop = defer_interrupt(waits_for)?;
    let _spinner = driver.show.waiting("copying changes");
    while !stop.is_set() {
        if !driver.has_claimed_sync {
            driver.catch_up()?;
            driver.show.say(format!("in step with the source (caught up); {advice}"));
            driver.has_claimed_sync = true;
        }
        driver.copy_changes()?;
        std::thread::sleep(FOLLOW_PAUSE);
    }
    driver.has_claimed_sync = false;
    Ok(stop)
}
