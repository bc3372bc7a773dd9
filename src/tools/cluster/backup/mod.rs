//! `backup`: saves every slot from a node that provably held all of its keys at that time.
//!
//! The backup works in rounds. Each round fetches the topology, [plans](plan) where the unsaved
//! slots are, and reads them from [snapshots](save) or [key by key](by_key). A slot counts as saved
//! only if the [observations](observation) around the read agree; the others wait for the next
//! round. The [manifest] lists the slots that each file is valid for.

mod by_key;
mod directory;
mod manifest;
mod observation;
mod plan;
pub(super) mod restore;
mod save;
mod scan;
mod strays;
pub(super) mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::time::Instant;

use indicatif::ProgressBar;

use self::directory::Directory;
use self::manifest::{Manifest, Snapshot};
use self::observation::{Interval, Observation};
use self::plan::{Holders, Obstacle, Plan, Stall};
use self::save::Saved;
use super::plan::failed;
use super::{Session, show};
use crate::base::error::with_causes;
use crate::base::{NodeId, Slot, SlotSet};
use crate::cluster::placement::Placement;
use crate::tools::client::{Address, Info, ToolError, Topology, ranges};
use crate::tools::threads::map_concurrently;

/// After the first round, a node's remaining slots are read key by key if there are at most this
/// many. That is cheaper than a second snapshot.
const BY_KEY_SLOTS_MAX: usize = 64;

#[derive(clap::Args)]
#[command(override_usage = "redpoll cluster backup [OPTIONS] [NODE] DIRECTORY")]
pub(super) struct BackupOptions {
    /// Any node of the cluster as HOST:PORT, unless -h or -p name it; then a directory, which is
    /// created.
    #[arg(required = true, num_args = 1..=2, value_names = ["NODE", "DIRECTORY"])]
    args: Vec<String>,
}

/// Saves all slots into a directory.
///
/// # Errors
/// If some slots cannot be saved, or a file cannot be written. The directory has no backup then.
pub(super) fn backup(session: &Session, options: &BackupOptions) -> Result<(), ToolError> {
    let (entry, path) = session.entry_and(&options.args)?;
    let topology = session.fetch_topology(entry.as_ref())?;
    if topology.assigned_slots().is_empty() {
        return Err(ToolError::Unhealthy("no node owns slots, so there is nothing to save".into()));
    }
    let directory = Directory::lock(Path::new(&path))?;
    let mut backup = Backup {
        session,
        directory: &directory,
        bar: session.show.progress("saving", 0),
        snapshots: Vec::new(),
        saved: SlotSet::empty(),
        file_counts: BTreeMap::new(),
        reads_by_key: false,
        placement: Placement::default(),
    };
    let unsaved_keys = keys_without_slots(session, &topology);
    backup.save_all(topology).map_err(|error| error.after("no backup was made"))?;
    backup.bar.finish_and_clear();
    let unassigned = Slot::all().collect::<SlotSet>().without(&backup.saved);
    let manifest = Manifest::new(backup.snapshots, !backup.placement.whole().is_empty());
    directory.commit(&manifest)?;
    let mut keys = manifest.keys.unwrap_or(0);
    let mut warnings = unsaved_keys;
    if !unassigned.is_empty() {
        let slots = ranges::show_short(&unassigned);
        warnings.push(format!("slots {slots} have no owner, so the backup does not cover them"));
    }
    if manifest.strays_checked.is_some() {
        let verified = verify::verify(Path::new(&path))?;
        keys += verified.strays.keys.len() as u64;
        warnings.extend(verified.strays_warning());
    }
    warnings.iter().for_each(|warning| show::notice(&show::warning(warning)));
    let primaries = manifest.snapshots.iter().map(|it| &it.id).collect::<BTreeSet<_>>().len();
    let bytes = show::bytes(manifest.snapshots.iter().map(|it| it.bytes).sum());
    let summary = format!("{keys} keys of {primaries} primaries, {bytes}, in {path}");
    session.show.say(show::good(&summary));
    session.show.result(&manifest)
}

/// A warning for each primary that has keys but no slots. The backup takes no snapshot of it.
fn keys_without_slots(session: &Session, topology: &Topology) -> Vec<String> {
    let warning = |node: &Address| {
        let before = Observation::before(session, node).ok()?;
        let keys = Info::section(&mut session.link(node).ok()?, "keyspace").ok()?.keys();
        let interval = Interval { before, after: Observation::after(session, node).ok()? };
        (keys > 0 && Slot::all().all(|slot| interval.is_foreign(slot))).then(|| {
            format!("{node} owns no slots but has {keys} stray keys, which were not saved")
        })
    };
    let primaries = topology.primaries().filter(|it| it.slots.is_empty());
    primaries.filter_map(|it| warning(&it.address)).collect()
}

struct Backup<'a> {
    session: &'a Session,
    directory: &'a Directory,
    bar: ProgressBar,
    snapshots: Vec<Snapshot>,
    saved: SlotSet,
    /// The number of file names that have been used for each node.
    file_counts: BTreeMap<NodeId, u32>,
    /// Whether a few slots of one owner are read key by key.
    reads_by_key: bool,
    /// The placement during the reads of `snapshots`.
    placement: Placement,
}

/// One read of a round.
struct Job {
    holders: Holders,
    slots: SlotSet,
    is_snapshot: bool,
    /// The names of the files for the owner and the target.
    names: Vec<String>,
}

impl Backup<'_> {
    fn save_all(&mut self, mut topology: Topology) -> Result<(), ToolError> {
        let mut wanted = SlotSet::empty();
        let mut stall = Stall::default();
        loop {
            let open = topology.primaries().flat_map(|it| &it.open).map(|open| open.slot);
            wanted = wanted.iter().chain(topology.assigned_slots().iter()).chain(open).collect();
            let saved_before = self.saved.len();
            let obstacle = self.round(&topology, &wanted.without(&self.saved))?;
            if self.saved == wanted {
                return Ok(());
            }
            if self.saved.len() > saved_before {
                stall = Stall::default();
                // Allow key-by-key reads only after the first successful round, because only
                // snapshots contain the function libraries.
                self.reads_by_key |= saved_before == 0;
            }
            let Obstacle { reason, limit } =
                obstacle.unwrap_or_else(|| Obstacle::temporary("slots keep moving".to_owned()));
            let Some(pause) = stall.retry_after(limit, Instant::now()) else {
                return Err(ToolError::Unhealthy(reason));
            };
            self.bar.set_message(reason);
            std::thread::sleep(pause);
            topology = refetch_topology(self.session, &topology)?;
        }
    }

    /// Runs the reads for `unsaved` concurrently. Returns why some slots remain unsaved.
    fn round(
        &mut self,
        topology: &Topology,
        unsaved: &SlotSet,
    ) -> Result<Option<Obstacle>, ToolError> {
        let mut plan = Plan::new(topology, unsaved);
        let reads = std::mem::take(&mut plan.reads).into_iter();
        let jobs: Vec<Job> = reads.map(|(holders, slots)| self.job(holders, slots)).collect();
        let results = map_concurrently(&jobs, |job| self.read(topology, job));
        for (job, result) in jobs.into_iter().zip(results) {
            let has_alternative = !job.is_snapshot && job.holders.is_owner_only();
            self.reads_by_key &= !(has_alternative && result.is_err());
            let saved = match result {
                Err(error) if has_alternative || error.is_temporary() => {
                    Saved::nothing(with_causes(&error))
                }
                result => result?,
            };
            if saved.snapshots.is_empty() {
                job.names.iter().for_each(|name| self.directory.discard(name));
            }
            if !saved.snapshots.is_empty() {
                self.follow(saved.placement);
            }
            self.saved = self.saved.union(&saved.slots);
            self.snapshots.extend(saved.snapshots);
            saved.obstacle.into_iter().for_each(|obstacle| plan.report(obstacle));
        }
        Ok(plan.obstacle)
    }

    /// Discards the earlier files if a database has moved since, because they may lack its keys.
    fn follow(&mut self, placement: Placement) {
        if !self.placement.has_same_moves(&placement) {
            self.snapshots.drain(..).for_each(|it| self.directory.discard(&it.file));
            self.saved = SlotSet::empty();
            self.reads_by_key = false;
        }
        self.placement = placement;
    }

    fn job(&mut self, holders: Holders, slots: SlotSet) -> Job {
        let has_whole = self.placement.is_in_use() && slots.contains(Slot::HOME);
        let is_few = self.reads_by_key && slots.len() <= BY_KEY_SLOTS_MAX && !has_whole;
        let name = |node: NodeId| match self
            .file_counts
            .entry(node)
            .and_modify(|it| *it += 1)
            .or_insert(1)
        {
            1 => format!("{node}.rdb"),
            count => format!("{node}-{count}.rdb"),
        };
        let names = [holders.owner].into_iter().chain(holders.target).map(name).collect();
        Job { is_snapshot: holders.is_owner_only() && !is_few, holders, slots, names }
    }

    fn read(&self, topology: &Topology, job: &Job) -> Result<Saved, ToolError> {
        let Backup { session, directory, bar, .. } = self;
        let Job { holders, slots, names, .. } = job;
        match topology.node(holders.owner) {
            Some(owner) if job.is_snapshot => {
                save::save_snapshot((session, directory, bar), &owner.me, &names[0], slots)
            }
            _ => by_key::save_keys((session, directory, topology), holders, names, slots),
        }
    }
}

/// Fetches the topology again, trying the nodes of `earlier` in turn as the entry node.
fn refetch_topology(session: &Session, earlier: &Topology) -> Result<Topology, ToolError> {
    let mut result = Err(ToolError::Failed("no node of the cluster answers".to_owned()));
    for node in &earlier.nodes {
        result = session.fetch_topology(Some(&node.me.address));
        // A node that was removed from the cluster knows no slots.
        if result.as_ref().is_ok_and(|topology| !topology.assigned_slots().is_empty()) {
            break;
        }
    }
    result
}

fn open(path: &Path) -> Result<File, ToolError> {
    File::open(path).map_err(|cause| failed("read", path, cause))
}
