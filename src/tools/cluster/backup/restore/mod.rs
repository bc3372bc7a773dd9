//! `restore`: writes the keys and functions of a verified backup into a cluster of any shape.

mod offsets;
mod pass;
mod target;

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::json;

use self::offsets::{Unwritten, WriteOffsets};
use self::pass::{Counts, Mode, Pass, Selection};
use self::target::Target;
use super::verify::{Unsupported, Verified, verify};
use crate::base::DatabaseSet;
use crate::tools::client::{Address, ToolError, Topology};
use crate::tools::cluster::deliver::{Delivered, KeyWriter};
use crate::tools::cluster::interrupt::Interrupt;
use crate::tools::cluster::place;
use crate::tools::cluster::{Session, databases, functions, show};

/// A failover or restart in the target causes another pass, up to this many in all.
const PASSES_MAX: usize = 5;

#[derive(clap::Args)]
#[command(override_usage = "redpoll cluster restore [OPTIONS] [NODE] DIRECTORY")]
pub(in crate::tools::cluster) struct Options {
    /// Any node of the cluster as HOST:PORT, unless -h or -p name it; then a directory that
    /// `backup` or `redis-cli --cluster backup` made, or a snapshot of any server.
    #[arg(required = true, num_args = 1..=2, value_names = ["NODE", "DIRECTORY"])]
    args: Vec<String>,
    /// Overwrite keys and function libraries that the cluster has already.
    #[arg(long)]
    replace: bool,
    /// Continue a restore that was stopped: keys that have the backup's value count as restored.
    ///
    /// So do function libraries that have the backup's code. A value above 256 MiB is not compared:
    /// it stays unchanged, and the exit code is 1.
    #[arg(long)]
    resume: bool,
    /// Restore only this database of the backup, into database 0 or --target-database.
    ///
    /// By default, every database is restored into the one with the same number.
    #[arg(long, value_name = "NUMBER")]
    database: Option<u8>,
    /// With --database: the database of the cluster that gets the keys.
    #[arg(long, value_name = "NUMBER", requires = "database")]
    target_database: Option<u8>,
    /// Skip and list arrays, vector sets and module values instead of refusing the backup.
    #[arg(long)]
    skip_unsupported: bool,
    /// What to do with keys found only on a node that did not own their slot, for example after an
    /// aborted migration.
    ///
    /// By default they are restored, with a warning.
    ///
    /// The exception is a backup by redis-cli, or by release 0.2.0 or earlier, that has a key in
    /// two files, as after an atomic migration. Its stray keys are left out by default, and the
    /// exit code is 1.
    #[arg(long, value_name = "ACTION")]
    stray_keys: Option<StrayKeys>,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum StrayKeys {
    Restore,
    Skip,
}

/// Verifies all files, then writes their keys to the nodes that own them now.
///
/// # Errors
/// If a file is corrupt, a node refuses a key, or something was not restored.
pub(in crate::tools::cluster) fn run(
    session: &Session,
    options: &Options,
) -> Result<(), ToolError> {
    let (entry, path) = session.entry_and(&options.args)?;
    let unchanged = |error: ToolError| error.after("nothing was restored");
    let backup = verify(Path::new(&path)).map_err(unchanged)?;
    check_database(options.database, &backup).map_err(unchanged)?;
    let topology = session.fetch_topology(entry.as_ref())?;
    let target = Target::observe(session, &topology).map_err(unchanged)?;
    check_target_databases(session, options, &backup, &target.topology).map_err(unchanged)?;
    let mut restore = Restore::new(session, options, &backup, &target).map_err(unchanged)?;
    let selection = restore.selection;
    let whole = backup.placement.whole().iter().filter(|it| selection.has_database(*it));
    let whole: DatabaseSet = whole.map(|it| selection.target_of(it)).collect();
    let target = match whole.is_empty() {
        true => target,
        false => {
            place::keep_whole(session, &target.topology, whole);
            Target::observe(session, &target.topology).map_err(unchanged)?
        }
    };

    restore.write(target).map_err(|error| {
        let keys = restore.most_written();
        let advice = continuation(options);
        let libraries = match backup.libraries.len() {
            0 => String::new(),
            count => format!(", and up to {count} function libraries were loaded"),
        };
        error.after(format!("at least {keys} keys were written{libraries}; {advice}"))
    })?;
    restore.report()
}

/// Refuses a database without keys if others have keys: its number is probably a mistake.
fn check_database(database: Option<u8>, backup: &Verified) -> Result<(), ToolError> {
    let databases = &backup.databases;
    let Some(database) = database.filter(|it| !databases.is_empty() && !databases.contains_key(it))
    else {
        return Ok(());
    };
    Err(ToolError::Failed(format!(
        "the backup has no keys in database {database}, but {}",
        list_databases(backup)
    )))
}

fn continuation(options: &Options) -> &'static str {
    match options.replace {
        true => "run the same command again to finish",
        false => "run the same command with --resume to finish",
    }
}

struct Restore<'a> {
    session: &'a Session,
    options: &'a Options,
    backup: &'a Verified,
    selection: Selection,
    writer: KeyWriter,
    interrupt: Interrupt,
    /// The outcome of the finished passes.
    done: Delivered,
    /// The most keys that a later pass has written again.
    rewritten: u64,
    /// Whether the primaries have answered INFO, which shows evictions, restarts and offsets.
    has_info: bool,
    /// False if keys may be missing, and the user may not check that.
    is_verified: bool,
    counts: Counts,
    /// The libraries of which some primary keeps another version.
    kept_libraries: BTreeSet<&'a [u8]>,
    /// The keys that the cluster evicted during the restore, whether restored or not.
    evicted: u64,
    lagging_replicas: Vec<Address>,
}

impl<'a> Restore<'a> {
    fn new(
        session: &'a Session,
        options: &'a Options,
        backup: &'a Verified,
        target: &Target,
    ) -> Result<Restore<'a>, ToolError> {
        let strays = options.stray_keys.map(|action| action == StrayKeys::Restore);
        let restore = Restore {
            session,
            options,
            backup,
            selection: Selection {
                database: options.database,
                target_database: options.target_database.unwrap_or(0),
                strays: strays.unwrap_or(!backup.strays.are_doubtful),
            },
            writer: KeyWriter::new(session, &target.topology, options.replace)?,
            interrupt: Interrupt::install("the current batch of keys")?,
            done: Delivered::default(),
            rewritten: 0,
            has_info: true,
            is_verified: true,
            counts: Counts::default(),
            kept_libraries: BTreeSet::new(),
            evicted: 0,
            lagging_replicas: Vec::new(),
        };
        if let Some(first) = restore.unsupported().next().filter(|_| !options.skip_unsupported) {
            return Err(ToolError::Failed(format!(
                "{} keys have unsupported types, such as {} ({}); --skip-unsupported restores the \
                 others",
                restore.unsupported().count(),
                show::escaped(&first.key),
                first.type_name,
            )));
        }
        Ok(restore)
    }

    fn unsupported(&self) -> impl Iterator<Item = &Unsupported> {
        self.backup.unsupported.iter().filter(|it| self.selection.has_database(it.database))
    }

    fn most_written(&self) -> u64 {
        self.done.keys.max(self.writer.done.keys)
    }

    /// Writes all keys, then repeats the writes that a failover or restart may have lost.
    fn write(&mut self, mut before: Target) -> Result<(), ToolError> {
        self.interrupt
            .on_exit(format!("the restore is incomplete; {}", continuation(self.options)));
        self.writer.absolute_expiry = true;
        self.writer.accepts_equal_keys = self.options.resume;
        let mut offsets = WriteOffsets::new(before.shards());
        let mut unwritten = Unwritten::all();
        let mut are_offsets_complete = true;
        for pass in 0..PASSES_MAX {
            self.writer.done = Delivered::default();
            self.writer.router.record_checkpoints(before.has_info());
            self.writer.router.set_whole(before.placement().whole());
            let has_libraries = self.load_libraries(&before)?;
            let counts = self.pass(Mode::Write(&unwritten, &mut offsets))?;
            self.add_pass(pass == 0, counts);
            let written = Target::observe(self.session, &before.topology)?;
            self.lagging_replicas = written.await_replicas(self.session);
            let after = Target::observe(self.session, &written.topology)?;
            self.evicted += after.evicted_since(&before);
            self.has_info &= before.has_info() && after.has_info();
            if has_libraries && after.has_primaries_of(&before) {
                let may_lack_keys = pass > 0 || self.evicted > 0 || !self.has_info;
                return if may_lack_keys { self.check() } else { Ok(()) };
            }
            self.session.show.say(
                "the cluster's primaries have changed; repeating the writes that they may lack",
            );
            are_offsets_complete &= self.has_info && !after.has_moved_slots_since(&before);
            unwritten = match are_offsets_complete {
                true => offsets.take_lost(|slots| after.lineage(slots, &before)),
                false => Unwritten::all(),
            };
            before = after;
            self.writer.accepts_equal_keys = true;
        }
        Err(ToolError::Failed(format!(
            "the cluster's primaries changed during each of {PASSES_MAX} passes, so written keys \
             may have been lost"
        )))
    }

    /// Counts the results of a pass. A later pass covers some of the keys of the first.
    fn add_pass(&mut self, is_first: bool, counts: Counts) {
        let done = self.writer.done;
        if is_first {
            self.done = done;
            self.counts = counts;
            return;
        }
        self.rewritten = self.rewritten.max(done.keys - done.equal);
        let newly_kept = done.kept.saturating_sub(self.done.kept);
        self.done.kept += newly_kept;
        self.done.keys = self.done.keys.saturating_sub(newly_kept);
    }

    /// Counts the restored keys that do not exist.
    fn check(&mut self) -> Result<(), ToolError> {
        self.writer.router.record_checkpoints(false);
        match self.pass(Mode::Check) {
            // A user who may only write can restore, unless keys are known to have been evicted.
            Err(error) if error.is_reply("NOPERM") && self.evicted == 0 => {
                self.is_verified = false;
            }
            counts => self.counts.missing = counts?.missing,
        }
        Ok(())
    }

    fn pass(&mut self, mode: Mode<'_>) -> Result<Counts, ToolError> {
        let label = if matches!(mode, Mode::Check) { "checking" } else { "restoring" };
        let bar = self.session.show.progress(label, self.backup.databases.values().sum());
        Pass::new(&mut self.writer, &self.interrupt, bar, mode, self.selection).run(self.backup)
    }

    /// Loads the function libraries on all primaries. Returns false if one was unavailable.
    fn load_libraries(&mut self, target: &Target) -> Result<bool, ToolError> {
        self.kept_libraries.clear();
        for primary in target.topology.primaries().filter(|_| !self.backup.libraries.is_empty()) {
            let loaded = self.session.link(&primary.address).and_then(|mut link| {
                for (name, source) in &self.backup.libraries {
                    if !functions::load(&mut link, source, self.options.replace)? {
                        self.kept_libraries.insert(name);
                    }
                }
                Ok(())
            });
            match loaded {
                Err(error) if error.is_temporary() => return Ok(false),
                loaded => loaded?,
            }
        }
        Ok(true)
    }

    fn report(&self) -> Result<(), ToolError> {
        let show = &self.session.show;
        let done = self.done;
        let counts = self.counts;
        for Unsupported { key, type_name, .. } in self.unsupported() {
            show.say(format!("skipped {} ({type_name})", show::escaped(key)));
        }
        for warning in self.warnings() {
            show::notice(&show::warning(&warning));
        }
        let restored = done.keys.saturating_sub(counts.missing);
        let outcome = if self.is_verified { "restored" } else { "written, but not verified" };
        show.say(format!("{restored} keys {outcome}"));
        if counts.expired > 0 {
            show.say(format!("{} keys had expired", counts.expired));
        }
        if counts.other_databases > 0 {
            show.say(format!("{} keys of other databases left out", counts.other_databases));
        }
        let skipped = self.unsupported().map(|it| {
            let key = show::json_bytes(&it.key);
            json!({ "database": it.database, "key": key, "type": it.type_name })
        });
        show.result(&json!({
            "restored": restored, "kept": done.kept, "other_databases": counts.other_databases,
            "kept_libraries": self.kept_libraries.len(), "expired": counts.expired,
            "missing": counts.missing, "stray_keys": counts.strays,
            "missing_slots": self.backup.missing_slots.len(), "rewritten": self.rewritten,
            "verified": self.is_verified, "skipped": skipped.collect::<Vec<_>>(),
        }))?;
        let omissions = self.omissions();
        if omissions.is_empty() { Ok(()) } else { Err(ToolError::Failed(omissions.join(". "))) }
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.backup.missing_slots_warning());
        if !self.has_info {
            let text = "the user may not run INFO, so restarts and lagging replicas go unnoticed";
            warnings.push(text.to_owned());
        }
        if !self.is_verified {
            let text = "the user may not run EXISTS, so evicted or lost keys go unnoticed";
            warnings.push(text.to_owned());
        }
        if self.rewritten > 0 {
            warnings.push(format!(
                "{} keys were written again because a new primary may have lacked them; if a \
                 client had {} one of them in the meantime, that was undone",
                self.rewritten,
                if self.options.replace { "changed or deleted" } else { "deleted" },
            ));
        }
        for replica in &self.lagging_replicas {
            warnings.push(format!("the replica {replica} has not received all restored keys"));
        }
        for name in self.backup.conflicting_libraries.iter().map(|name| show::escaped(name)) {
            warnings
                .push(format!("the snapshots differ in the library {name}; the first was used"));
        }
        if self.evicted > 0 {
            warnings.push(format!("the cluster evicted {} keys during the restore", self.evicted));
        }
        let strays = self.backup.strays.keys.len();
        if strays > 0 && self.selection.strays {
            warnings.push(format!(
                "{strays} stray keys come from the snapshot of a node that did not own their slot, \
                 and may be outdated"
            ));
        }
        warnings
    }

    /// The parts of the backup that are not in the cluster, although the user did not exclude them.
    fn omissions(&self) -> Vec<String> {
        let Options { resume, stray_keys, .. } = *self.options;
        let kept = match resume {
            true => {
                "keys were there already with another value, and stayed as they are; \
                     --replace overwrites them"
            }
            false => {
                "keys were there already and stayed as they are; --replace overwrites them, \
                      and --resume accepts those that have the backup's value"
            }
        };
        let missing = match self.evicted {
            0 => {
                "keys of the backup are missing: clients have deleted them, or the cluster has \
                 evicted or lost them; --resume writes them again"
            }
            _ => {
                "keys of the backup are missing because the cluster is full and evicts keys; \
                 raise maxmemory, add nodes, or set value-compression yes if the backup's cluster \
                 had it; then run the command again with --resume"
            }
        };
        let omissions = [
            (self.done.kept, kept),
            (
                self.kept_libraries.len() as u64,
                "function libraries were there already and stayed as they are; --replace \
                 overwrites them",
            ),
            (self.counts.missing, missing),
            (
                if stray_keys.is_none() { self.counts.strays } else { 0 },
                "keys were left out: only a node without their slot had them, so they had \
                 either moved or been deleted; `--resume --stray-keys restore` adds them",
            ),
        ];
        let omissions = omissions.into_iter().filter(|(count, _)| *count > 0);
        omissions.map(|(count, text)| format!("{count} {text}")).collect()
    }
}

/// Refuses a restore into a cluster that does not serve all databases that it would write to.
fn check_target_databases(
    session: &Session,
    options: &Options,
    backup: &Verified,
    topology: &Topology,
) -> Result<(), ToolError> {
    let check = |database: u8| databases::check_served_by_all(session, topology, database.into());
    match (options.database, options.target_database) {
        (Some(_), Some(target)) => check(target),
        (Some(database), None) => {
            databases::warn_of_renumbering(session, topology, database.into());
            Ok(())
        }
        (None, _) => check(backup.databases.keys().max().copied().unwrap_or(0)).map_err(|error| {
            error.after(format!(
                "the backup has {}, and --database restores only one database",
                list_databases(backup)
            ))
        }),
    }
}

fn list_databases(backup: &Verified) -> String {
    let each = backup.databases.iter();
    let each = each.map(|(number, keys)| format!("{keys} keys in database {number}"));
    each.collect::<Vec<_>>().join(", ")
}
