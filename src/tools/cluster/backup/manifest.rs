//! The manifests of backup directories: `cluster.json`, and `nodes.json` of redis-cli.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::failed;
use crate::base::{Slot, SlotSet};
use crate::tools::client::{ToolError, ranges};

pub(super) const MANIFEST: &str = "cluster.json";
pub(super) const REDIS_CLI_MANIFEST: &str = "nodes.json";

/// The manifest version if every key in every snapshot belongs to the backup.
const VERSION_UNFILTERED: u32 = 1;
/// The manifest version if a snapshot has keys outside its listed slots, so readers must filter.
const VERSION_FILTERED: u32 = 2;

/// The manifest version if a database is whole, so that its keys belong to slot 0.
const VERSION_PLACED: u32 = 3;

/// The contents of [`MANIFEST`]. Earlier releases did not write the optional fields.
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    version: u32,
    /// The number of keys in all snapshots, counting only those in each snapshot's listed slots.
    pub keys: Option<u64>,
    /// `true` if the backup has stray keys, and has checked that none of them is the copy of an
    /// atomic migration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strays_checked: Option<bool>,
    pub snapshots: Vec<Snapshot>,
}

/// An RDB file of a backup.
#[derive(Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub file: String,
    pub node: String,
    pub id: String,
    /// The slots whose keys in this file belong to the backup.
    pub slots: String,
    /// The number of keys in the file.
    pub keys: u64,
    /// The number of keys in the file that are outside `slots`.
    pub left_out: Option<u64>,
    /// The slots in which the node had keys although it neither owned nor migrated them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stray_slots: Option<String>,
    pub bytes: u64,
    pub sha256: Option<String>,
}

impl Manifest {
    pub(super) fn new(snapshots: Vec<Snapshot>, has_whole: bool) -> Manifest {
        let left_out: u64 = snapshots.iter().filter_map(|snapshot| snapshot.left_out).sum();
        let keys = snapshots.iter().map(|snapshot| snapshot.keys).sum::<u64>() - left_out;
        let version = match left_out {
            _ if has_whole => VERSION_PLACED,
            0 => VERSION_UNFILTERED,
            _ => VERSION_FILTERED,
        };
        let strays_checked = snapshots.iter().any(|it| it.stray_slots.is_some()).then_some(true);
        Manifest { version, keys: Some(keys), strays_checked, snapshots }
    }
}

/// An entry of [`REDIS_CLI_MANIFEST`].
#[derive(Deserialize)]
struct RedisCliNode {
    name: String,
    host: String,
    port: u16,
    /// A replica's primary. Replicas have no snapshot in the backup.
    replicate: Option<String>,
    slots: Option<Vec<RedisCliRange>>,
}

/// A range of slots, which redis-cli writes as `[first,last]` or `[slot]`.
#[derive(Deserialize)]
struct RedisCliRange(u16, #[serde(default)] Option<u16>);

/// The files of a backup in any supported format.
pub(super) struct Listing {
    pub files: Vec<ListedFile>,
    /// The manifest's total number of keys. `None` for a single file, and for a backup made by
    /// redis-cli or an earlier release.
    pub keys: Option<u64>,
    /// See [`Manifest::strays_checked`].
    pub are_strays_checked: bool,
}

pub(super) struct ListedFile {
    pub path: PathBuf,
    pub slots: SlotSet,
    /// The slots in which a key outside `slots` may be the only copy (see `verify::Strays`).
    pub stray_slots: SlotSet,
    /// The file's entry, if the manifest is [`MANIFEST`].
    pub entry: Option<Snapshot>,
}

/// Reads the manifest of a directory. A single file is a backup of all slots.
///
/// # Errors
/// If the manifest is missing or invalid.
pub(super) fn list(path: &Path) -> Result<Listing, ToolError> {
    let (ours, theirs) = (path.join(MANIFEST), path.join(REDIS_CLI_MANIFEST));
    let listing = if path.is_file() {
        let slots = Slot::all().collect();
        let stray_slots = SlotSet::empty();
        let file = ListedFile { path: path.to_owned(), slots, stray_slots, entry: None };
        Listing { files: vec![file], keys: None, are_strays_checked: false }
    } else if ours.exists() || !path.is_dir() {
        list_ours(path, &ours)?
    } else if theirs.exists() {
        list_redis_cli(path, read_json(&theirs)?)
    } else {
        let path = path.display();
        return Err(ToolError::Failed(format!(
            "{path} has no {MANIFEST}: it is not a backup, or the backup did not finish"
        )));
    };
    if listing.files.is_empty() {
        let path = path.display();
        return Err(ToolError::Failed(format!("the manifest in {path} lists no snapshot")));
    }
    Ok(listing)
}

fn list_ours(directory: &Path, path: &Path) -> Result<Listing, ToolError> {
    let Manifest { version, keys, strays_checked, snapshots } = read_json(path)?;
    if ![VERSION_UNFILTERED, VERSION_FILTERED, VERSION_PLACED].contains(&version) {
        let path = path.display();
        return Err(ToolError::Usage(format!("{path}: version {version} is not supported")));
    }
    let parse =
        |text: &str| ranges::parse(text).map_err(|why| failed("read", path, io::Error::other(why)));
    let file = |entry: Snapshot| {
        let stray_slots = match &entry.stray_slots {
            Some(text) => parse(text)?,
            None if keys.is_none() => Slot::all().collect(),
            None => SlotSet::empty(),
        };
        let path = directory.join(&entry.file);
        let slots = parse(&entry.slots)?;
        Ok(ListedFile { path, slots, stray_slots, entry: Some(entry) })
    };
    let files = snapshots.into_iter().map(file).collect::<Result<_, ToolError>>()?;
    Ok(Listing { files, keys, are_strays_checked: strays_checked == Some(true) })
}

fn list_redis_cli(directory: &Path, nodes: Vec<RedisCliNode>) -> Listing {
    let file = |RedisCliNode { name, host, port, slots, .. }| {
        let ranges = slots.unwrap_or(vec![RedisCliRange(0, Some(u16::MAX))]).into_iter();
        let numbers = ranges.flat_map(|RedisCliRange(first, last)| first..=last.unwrap_or(first));
        ListedFile {
            path: directory.join(format!("redis-node-{host}-{port}-{name}.rdb")),
            slots: numbers.filter_map(Slot::new).collect(),
            stray_slots: Slot::all().collect(),
            entry: None,
        }
    };
    let primaries = nodes.into_iter().filter(|node| node.replicate.is_none());
    Listing { files: primaries.map(file).collect(), keys: None, are_strays_checked: false }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, ToolError> {
    let text = fs::read_to_string(path).map_err(|cause| failed("read", path, cause))?;
    serde_json::from_str(&text).map_err(|error| failed("read", path, io::Error::other(error)))
}
