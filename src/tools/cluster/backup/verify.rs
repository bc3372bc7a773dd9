//! Verification of a backup: every snapshot loads, and is the file that the manifest describes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::manifest::{self, ListedFile, MANIFEST, Snapshot};
use super::scan::{KeyInfo, Scan};
use crate::base::{Slot, SlotSet};
use crate::cluster::placement::Placement;
use crate::tools::client::{ToolError, ranges};
use crate::tools::cluster::{Session, show};

#[derive(clap::Args)]
pub(in crate::tools::cluster) struct Options {
    /// A directory that `backup` or `redis-cli --cluster backup` made, or a snapshot of any server.
    #[arg(value_name = "DIRECTORY")]
    path: PathBuf,
}

/// A backup that has passed verification.
#[derive(Default)]
pub(super) struct Verified {
    pub files: Vec<ListedFile>,
    /// The number of keys in each database, including stray keys.
    pub databases: BTreeMap<u8, u64>,
    /// The source code of the function libraries, by name.
    pub libraries: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The names of libraries that differ between the snapshots. The first snapshot's is used.
    pub conflicting_libraries: BTreeSet<Vec<u8>>,
    pub unsupported: Vec<Unsupported>,
    pub strays: Strays,
    /// The slots that no snapshot covers.
    pub missing_slots: SlotSet,
    pub placement: Placement,
}

/// A key of a type that redpoll cannot hold.
pub(super) struct Unsupported {
    pub database: u8,
    pub key: Vec<u8>,
    pub type_name: String,
}

/// Stray keys: keys found only on a node that did not own their slot.
///
/// They occur after an aborted migration, and in backups that redis-cli or an earlier release took
/// while slots moved. A key-by-key migration leaves the only copy of a key at the target. But the
/// target of an atomic migration may also hold a key that has since been deleted.
#[derive(Default)]
pub(super) struct Strays {
    /// Their [fingerprints](fingerprint).
    pub keys: BTreeSet<u128>,
    /// Whether the stray keys may have been deleted by clients. True if the backup has not checked
    /// them, and some other key is in both its owner's snapshot and another one. Such duplicates
    /// indicate an atomic migration.
    pub are_doubtful: bool,
}

pub(super) fn fingerprint(database: u8, key: &[u8]) -> u128 {
    xxh3_128_with_seed(key, u64::from(database))
}

/// `verify-backup`: needs no cluster and changes nothing.
///
/// # Errors
/// As [`verify`].
pub(in crate::tools::cluster) fn run(
    session: &Session,
    options: &Options,
) -> Result<(), ToolError> {
    let verified = verify(&options.path)?;
    let snapshots = verified.files.len();
    let keys = verified.databases.values().sum::<u64>();
    let unsupported = verified.unsupported.len();
    let strays = verified.strays.keys.len();
    if unsupported > 0 {
        let text = format!("{unsupported} keys have types that `restore` cannot write");
        session.show.say(show::warning(&text));
    }
    for text in verified.missing_slots_warning().into_iter().chain(verified.strays_warning()) {
        session.show.say(show::warning(&text));
    }
    session.show.say(show::good(&format!("{keys} keys in {snapshots} intact snapshots")));
    session.show.result(&serde_json::json!({
        "snapshots": snapshots, "keys": keys, "databases": verified.databases,
        "unsupported": unsupported, "stray_keys": strays,
        "missing_slots": verified.missing_slots.len(),
    }))
}

/// Reads all of a backup, or a single snapshot, as a node would.
///
/// # Errors
/// If a file is missing or corrupt, or differs from its description in the manifest.
pub(super) fn verify(path: &Path) -> Result<Verified, ToolError> {
    let listing = manifest::list(path)?;
    let mut verified = Verified::default();
    // Possible stray keys (those outside their file's slots), as fingerprint and database.
    let mut foreign = BTreeMap::new();
    for (index, file) in listing.files.iter().enumerate() {
        let scan = Scan::of(&file.path, &file.slots, |database, key, info| {
            if info.is_in_slots {
                *verified.databases.entry(database).or_default() += 1;
            } else if file.stray_slots.contains(info.slot) && !info.is_copy {
                foreign.insert(fingerprint(database, key), database);
            } else {
                return;
            }
            if let Some(type_name) = info.unsupported.map(str::to_owned) {
                verified.unsupported.push(Unsupported { database, key: key.to_vec(), type_name });
            }
        })?;
        file.entry.iter().try_for_each(|entry| compare(&file.path, entry, &scan))?;
        // `backup` has checked that itself, and its files of single slots name no placement.
        let is_unchecked = index > 0 && listing.keys.is_none();
        if is_unchecked && !verified.placement.has_same_moves(&scan.placement) {
            return Err(ToolError::Failed(format!(
                "a database has moved between the snapshots, so {} may lack keys: take the \
                 backup again",
                path.display()
            )));
        }
        if scan.placement.version > verified.placement.version {
            verified.placement = scan.placement;
        }
        scan.libraries.into_iter().for_each(|source| verified.add_library(source));
    }
    let found: u64 = verified.databases.values().sum();
    if let Some(listed) = listing.keys.filter(|listed| *listed != found) {
        return Err(ToolError::Failed(format!(
            "the snapshots have {found} keys, but {MANIFEST} lists {listed}"
        )));
    }
    let all: SlotSet = Slot::all().collect();
    verified.missing_slots = listing.files.iter().fold(all, |rest, it| rest.without(&it.slots));
    verified.files = listing.files;
    verified.find_strays(foreign)?;
    verified.strays.are_doubtful &= !listing.are_strays_checked;
    Ok(verified)
}

impl Verified {
    pub(super) fn missing_slots_warning(&self) -> Option<String> {
        let slots = ranges::show_short(&self.missing_slots);
        let text = format!("the backup is incomplete: no snapshot covers slots {slots}");
        (!self.missing_slots.is_empty()).then_some(text)
    }

    pub(super) fn strays_warning(&self) -> Option<String> {
        let action = match self.strays.are_doubtful {
            true => "may have been deleted before the backup; `restore` needs --stray-keys",
            false => "may be outdated; `restore` writes them unless `--stray-keys skip` is given",
        };
        let count = self.strays.keys.len();
        (count > 0).then(|| {
            format!(
                "{count} stray keys were only on a node that did not own their slot, and {action}"
            )
        })
    }

    fn add_library(&mut self, source: Vec<u8>) {
        let header = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let name = header.split(u8::is_ascii_whitespace).find_map(|it| it.strip_prefix(b"name="));
        let name = name.unwrap_or(header).to_vec();
        if *self.libraries.entry(name.clone()).or_insert_with(|| source.clone()) != source {
            self.conflicting_libraries.insert(name);
        }
    }

    /// Keeps those of the `foreign` keys that the snapshot of their slot's owner lacks.
    fn find_strays(&mut self, mut foreign: BTreeMap<u128, u8>) -> Result<(), ToolError> {
        let count = foreign.len();
        for file in self.files.iter().filter(|_| count > 0) {
            Scan::of(&file.path, &file.slots, |database, key, info: KeyInfo<'_>| {
                if info.is_in_slots {
                    foreign.remove(&fingerprint(database, key));
                }
            })?;
        }
        self.strays.are_doubtful = !foreign.is_empty() && foreign.len() < count;
        for (key, database) in foreign {
            *self.databases.entry(database).or_default() += 1;
            self.strays.keys.insert(key);
        }
        Ok(())
    }
}

fn compare(path: &Path, entry: &Snapshot, scan: &Scan) -> Result<(), ToolError> {
    let difference = if (entry.keys, entry.bytes) != (scan.keys, scan.bytes) {
        format!(
            "has {} keys in {} bytes, but {MANIFEST} lists {} keys in {} bytes",
            scan.keys, scan.bytes, entry.keys, entry.bytes
        )
    } else if entry.sha256.as_ref().is_some_and(|listed| *listed != scan.sha256) {
        format!("does not have the SHA-256 hash that {MANIFEST} lists")
    } else if entry.left_out.is_some_and(|listed| listed != scan.outside) {
        format!("does not match the slots that {MANIFEST} lists")
    } else {
        return Ok(());
    };
    Err(ToolError::Failed(format!("{} {difference}", path.display())))
}
