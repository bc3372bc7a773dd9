//! `backup` and `restore`: a snapshot of each primary, and back into any cluster.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};

use super::deliver::Courier;
use super::error::ToolError;
use super::member::Member;
use super::snapshot::{self, Unpacking};
use super::{Session, ranges, show};
use crate::persist::rdb::Fault;
use crate::persist::rdb::file::{Record, Sink};

#[derive(clap::Args)]
pub(super) struct BackupOptions {
    /// Any node of the cluster as HOST:PORT, unless -h or -p name it; then a folder, which is made.
    #[arg(required = true, num_args = 1..=2, value_names = ["NODE", "FOLDER"])]
    words: Vec<String>,
}

#[derive(clap::Args)]
pub(super) struct RestoreOptions {
    /// Any node of the cluster as HOST:PORT, unless -h or -p name it; then a folder that `backup`
    /// made, or a snapshot of any server.
    #[arg(required = true, num_args = 1..=2, value_names = ["NODE", "FOLDER"])]
    words: Vec<String>,
    /// Overwrite keys that the cluster has already.
    #[arg(long)]
    replace: bool,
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
    text.and_then(|text| fs::write(&path, text + "\n"))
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
    let mut written = File::create(&path).map_err(broken)?;
    link.send(b"SYNC\r\n")?;
    let bytes = snapshot::fetch(&mut link, bar, |part| written.write_all(part).map_err(broken))?;
    written.sync_all().map_err(broken)?;
    drop(link);
    // It is read as a node would read it: a backup that cannot be is none.
    let mut tally = Tally::default();
    snapshot::read(open(&path)?, path.display(), &mut tally)?;
    Ok(Snapshot {
        file,
        node: primary.address.to_string(),
        id: primary.id.to_string(),
        slots: ranges::show(&primary.slots),
        keys: tally.0,
        bytes,
    })
}

/// Counts keys.
#[derive(Default)]
struct Tally(u64);

impl Sink for Tally {
    fn key(&mut self, _: Record) -> Result<(), Fault> {
        self.0 += 1;
        Ok(())
    }

    fn function(&mut self, _: Vec<u8>) -> Result<(), Fault> {
        Ok(())
    }
}

/// Puts the keys of snapshots into the cluster, whichever nodes have which slots now.
///
/// # Errors
/// If a file is broken, or a node refuses a key.
pub(super) fn restore(session: &Session, options: &RestoreOptions) -> Result<(), ToolError> {
    let (entry, folder) = session.entry_and(&options.words)?;
    let files = files(Path::new(&folder))?;
    let picture = session.survey(entry.as_ref())?;
    let mut courier = Courier::new(session, &picture, options.replace)?;
    let bar = session.show.progress("restoring", 0);
    let mut unpacking = Unpacking::new(session, &picture, &mut courier, &bar, 0);
    for file in &files {
        unpacking.unpack(open(file)?, file.display())?;
    }
    let elsewhere = unpacking.elsewhere;
    courier.flush()?;
    bar.finish_and_clear();
    let done = courier.done;
    session.show.say(format!("{} keys restored", done.keys));
    session.show.result(&serde_json::json!({
        "restored": done.keys, "kept": done.kept, "other_databases": elsewhere
    }))?;
    match (done.kept, elsewhere) {
        (0, 0) => Ok(()),
        (0, count) => Err(ToolError::Failed(format!(
            "{count} keys are in other databases than 0, which a cluster has not"
        ))),
        (count, _) => Err(ToolError::Failed(format!(
            "{count} keys were there already and stayed as they are; --replace overwrites them"
        ))),
    }
}

/// The snapshots in a folder, or the one file that is named.
fn files(path: &Path) -> Result<Vec<PathBuf>, ToolError> {
    if path.is_file() {
        return Ok(vec![path.to_owned()]);
    }
    let list = path.join(CONTENTS);
    let text = fs::read_to_string(&list).map_err(|cause| failed("read", &list, cause))?;
    let contents: Result<Contents, _> = serde_json::from_str(&text);
    let contents = contents.map_err(|error| failed("read", &list, io::Error::other(error)))?;
    if contents.version != VERSION {
        let what = format!("{}: version {} is not known here", list.display(), contents.version);
        return Err(ToolError::Usage(what));
    }
    Ok(contents.snapshots.iter().map(|snapshot| path.join(&snapshot.file)).collect())
}

fn open(path: &Path) -> Result<File, ToolError> {
    File::open(path).map_err(|cause| failed("read", path, cause))
}

fn failed(what: &str, path: &Path, cause: io::Error) -> ToolError {
    ToolError::File { what: format!("{what} {}", path.display()), cause }
}
