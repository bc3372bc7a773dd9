//! `backup`: a snapshot of each primary, and a manifest that describes them.

pub(super) mod restore;
pub(super) mod verify;

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};

use super::error::ToolError;
use super::member::Member;
use super::{Session, ranges, show, snapshot};

#[derive(clap::Args)]
pub(super) struct BackupOptions {
    /// Any node of the cluster as HOST:PORT, unless -h or -p name it; then a folder, which is made.
    #[arg(required = true, num_args = 1..=2, value_names = ["NODE", "FOLDER"])]
    words: Vec<String>,
}

/// What the folder holds, in a file of its own.
#[derive(Serialize, Deserialize)]
struct Contents {
    version: u32,
    snapshots: Vec<Snapshot>,
}

#[derive(Serialize, Deserialize)]
struct Snapshot {
    file: String,
    node: String,
    id: String,
    slots: String,
    keys: u64,
    bytes: u64,
}

const CONTENTS: &str = "cluster.json";
const VERSION: u32 = 1;

/// Saves a snapshot of each primary, all at the same time.
///
/// # Errors
/// If a primary is missing or refuses, or a file cannot be written.
pub(super) fn backup(session: &Session, options: &BackupOptions) -> Result<(), ToolError> {
    let (entry, folder) = session.entry_and(&options.words)?;
    let picture = session.survey(entry.as_ref())?;
    if let Some(silent) = picture.silent.iter().find(|one| !one.seen.slots.is_empty()) {
        let (node, why) = (&silent.seen.address, &silent.why);
        return Err(ToolError::Unsound(format!("{node} has slots and does not answer: {why}")));
    }
    if picture.primaries().all(|primary| primary.slots.is_empty()) {
        let what = "nobody owns any slots, so there is nothing to save".to_owned();
        return Err(ToolError::Unsound(what));
    }
    let folder = PathBuf::from(folder);
    fs::create_dir_all(&folder).map_err(|cause| failed("make", &folder, cause))?;
    if folder.join(CONTENTS).exists() {
        return Err(ToolError::Usage(format!("{} has a backup already", folder.display())));
    }
    let primaries: Vec<&Member> =
        picture.primaries().filter(|primary| !primary.slots.is_empty()).collect();
    let bar = session.show.progress("saving", 0);
    let saved: Vec<Result<Snapshot, ToolError>> = std::thread::scope(|scope| {
        let (folder, bar) = (&folder, &bar);
        let start = |primary| scope.spawn(move || save(session, primary, folder, bar));
        let threads: Vec<_> = primaries.into_iter().map(start).collect();
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).collect()
    });
    bar.finish_and_clear();
    let snapshots = saved.into_iter().collect::<Result<Vec<_>, _>>()?;
    let contents = Contents { version: VERSION, snapshots };
    let text = serde_json::to_string_pretty(&contents).map_err(io::Error::other);
    let path = folder.join(CONTENTS);
    text.and_then(|text| write_manifest(&path, &text))
        .map_err(|cause| failed("write", &path, cause))?;
    let (mut keys, mut bytes) = (0, 0);
    for snapshot in &contents.snapshots {
        keys += snapshot.keys;
        bytes += snapshot.bytes;
    }
    let (count, bytes) = (contents.snapshots.len(), show::bytes(bytes));
    let text = format!("{keys} keys of {count} primaries, {bytes}, in {}", folder.display());
    session.show.say(show::good(&text));
    session.show.result(&contents)
}

fn save(
    session: &Session,
    primary: &Member,
    folder: &Path,
    bar: &ProgressBar,
) -> Result<Snapshot, ToolError> {
    let file = format!("{}.rdb", primary.id);
    let path = folder.join(&file);
    let mut link = session.link(&primary.address)?;
    // Not every version knows that nothing is to follow the snapshot.
    link.call(&["REPLCONF", "rdb-only", "1"])?;
    let broken = |cause| failed("write", &path, cause);
    let mut written = create_private(&path).map_err(broken)?;
    link.send(b"SYNC\r\n")?;
    let bytes = snapshot::fetch(&mut link, bar, |part| written.write_all(part).map_err(broken))?;
    written.sync_all().map_err(broken)?;
    drop(link);
    // It is read as a node would read it: a backup that cannot be is none.
    let keys = verify::count_keys(&path)?;
    Ok(Snapshot {
        file,
        node: primary.address.to_string(),
        id: primary.id.to_string(),
        slots: ranges::show(&primary.slots),
        keys,
        bytes,
    })
}

/// Creates or empties a file that only its owner can read.
fn create_private(path: &Path) -> io::Result<File> {
    const MODE: u32 = 0o600;
    let file = File::options().write(true).create(true).truncate(true).mode(MODE).open(path)?;
    // An interrupted backup may have left the file with another mode.
    if file.metadata()?.permissions().mode() & 0o777 != MODE {
        // Some network file systems have no modes; a backup there is still a backup.
        file.set_permissions(Permissions::from_mode(MODE)).ok();
    }
    Ok(file)
}

/// Writes the manifest durably: a directory without one is no backup.
fn write_manifest(path: &Path, text: &str) -> io::Result<()> {
    let mut file = create_private(path)?;
    writeln!(file, "{text}")?;
    file.sync_all()
}

fn open(path: &Path) -> Result<File, ToolError> {
    File::open(path).map_err(|cause| failed("read", path, cause))
}

fn failed(what: &str, path: &Path, cause: io::Error) -> ToolError {
    ToolError::File { what: format!("{what} {}", path.display()), cause }
}
