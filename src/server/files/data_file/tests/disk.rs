//! A model of what a power failure leaves of a test's files. Bytes that were not fsynced are lost.
//! A new name may be on disk at once, or only after an fsync of its directory.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// How long files were when they were last synced, by device and inode.
static SYNCED: Mutex<BTreeMap<(u64, u64), u64>> = Mutex::new(BTreeMap::new());
/// The steps of all tests, each with its directory.
static STEPS: Mutex<Vec<(PathBuf, Step)>> = Mutex::new(Vec::new());

/// A rename, or an fsync of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Placed(Placed),
    DirSynced,
}

/// A file was given its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::server) struct Placed {
    pub name: String,
    pub content: Vec<u8>,
    /// The files in the directory that had unsynced bytes at that time.
    pub unsynced: Vec<String>,
}

fn inode(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Records a new file, and forgets the previous user of its inode.
pub(in crate::server) fn created(file: &File) {
    let file = file.metadata().expect("it is open");
    SYNCED.lock().remove(&inode(&file));
}

pub(in crate::server) fn synced(file: &File) {
    let file = file.metadata().expect("it is open");
    SYNCED.lock().insert(inode(&file), file.len());
}

pub(in crate::server) fn placing(from: &Path, to: &Path) {
    let directory = to.parent().expect("files are in directories");
    let mut unsynced = Vec::new();
    for entry in fs::read_dir(directory).expect("it is there") {
        let entry = entry.expect("it can be read");
        // Another thread may delete obsolete files meanwhile.
        let Ok(file) = entry.metadata() else { continue };
        let on_disk = SYNCED.lock().get(&inode(&file)).copied().unwrap_or(0);
        if file.is_file() && on_disk != file.len() {
            let path = entry.path();
            unsynced.push(name(if path == from { to } else { &path }));
        }
    }
    let content = fs::read(from).unwrap_or_default();
    let step = Step::Placed(Placed { name: name(to), content, unsynced });
    STEPS.lock().push((directory.to_owned(), step));
}

pub(in crate::server) fn directory_synced(directory: &Path) {
    STEPS.lock().push((directory.to_owned(), Step::DirSynced));
}

/// The files that were renamed into a directory, in order.
///
/// # Panics
/// If one was renamed before it was fsynced, or the directory was not fsynced afterwards.
pub(in crate::server) fn placed_in(directory: &Path) -> Vec<Placed> {
    let steps = STEPS.lock();
    let mut steps =
        steps.iter().filter(|(where_to, _)| where_to == directory).map(|(_, step)| step);
    let mut all = Vec::new();
    while let Some(step) = steps.next() {
        let Step::Placed(placed) = step else { continue };
        assert!(!placed.unsynced.contains(&placed.name), "cut off by a crash: {placed:?}");
        assert_eq!(steps.next(), Some(&Step::DirSynced), "{} may be gone", placed.name);
        all.push(placed.clone());
    }
    all
}
