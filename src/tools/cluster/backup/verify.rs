//! Verification of a backup: every snapshot loads, and is the file that the manifest describes.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{CONTENTS, Contents, VERSION, failed, open};
use crate::persist::rdb::Fault;
use crate::persist::rdb::file::{Record, Sink};
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::{Session, show, snapshot};

#[derive(clap::Args)]
pub(in crate::tools::cluster) struct Options {
    /// A directory that `backup` or `redis-cli --cluster backup` made, or a snapshot of any server.
    #[arg(value_name = "DIRECTORY")]
    path: PathBuf,
}

/// The manifest that `redis-cli --cluster backup` writes.
const REDIS_CLI_MANIFEST: &str = "nodes.json";

/// An entry of [`REDIS_CLI_MANIFEST`].
#[derive(Deserialize)]
struct RedisCliNode {
    name: String,
    host: String,
    port: u16,
    /// A replica's primary. Replicas have no snapshot in the backup.
    replicate: Option<String>,
}

/// A snapshot that a backup lists.
struct Listed {
    path: PathBuf,
    /// Its keys and bytes, if the manifest records them.
    size: Option<(u64, u64)>,
}

/// The snapshots of a backup that has passed verification.
pub(super) struct Verified {
    pub files: Vec<PathBuf>,
    pub keys: u64,
}

/// `verify-backup`: needs no cluster and changes nothing.
///
/// # Errors
/// As [`verify`].
pub(in crate::tools::cluster) fn run(
    session: &Session,
    options: &Options,
) -> Result<(), ToolError> {
    let Verified { files, keys } = verify(&options.path)?;
    let snapshots = files.len();
    session.show.say(show::good(&format!("{keys} keys in {snapshots} intact snapshots")));
    session.show.result(&serde_json::json!({ "snapshots": snapshots, "keys": keys }))
}

/// Reads all of a backup, or a single snapshot, as a node would.
///
/// # Errors
/// If a file is missing or corrupt, or has another size or number of keys than the manifest says.
pub(super) fn verify(path: &Path) -> Result<Verified, ToolError> {
    let mut verified = Verified { files: Vec::new(), keys: 0 };
    for Listed { path, size } in list(path)? {
        let keys = count_keys(&path)?;
        let bytes = fs::metadata(&path).map_err(|cause| failed("read", &path, cause))?.len();
        if let Some((listed_keys, listed_bytes)) = size.filter(|size| *size != (keys, bytes)) {
            return Err(ToolError::Failed(format!(
                "{} has {keys} keys in {bytes} bytes, but {CONTENTS} lists {listed_keys} keys in \
                 {listed_bytes} bytes",
                path.display()
            )));
        }
        verified.keys += keys;
        verified.files.push(path);
    }
    Ok(verified)
}

/// The snapshots that a directory's manifest lists, or the one file that `path` names.
fn list(path: &Path) -> Result<Vec<Listed>, ToolError> {
    if path.is_file() {
        return Ok(vec![Listed { path: path.to_owned(), size: None }]);
    }
    let (ours, theirs) = (path.join(CONTENTS), path.join(REDIS_CLI_MANIFEST));
    let listed: Vec<Listed> = if !ours.exists() && theirs.exists() {
        let nodes: Vec<RedisCliNode> = read_json(&theirs)?;
        let file = |RedisCliNode { name, host, port, .. }| Listed {
            path: path.join(format!("redis-node-{host}-{port}-{name}.rdb")),
            size: None,
        };
        nodes.into_iter().filter(|node| node.replicate.is_none()).map(file).collect()
    } else {
        let Contents { version, snapshots } = read_json(&ours)?;
        if version != VERSION {
            let what = format!("{}: version {version} is not known here", ours.display());
            return Err(ToolError::Usage(what));
        }
        let file = |it: super::Snapshot| Listed {
            path: path.join(it.file),
            size: Some((it.keys, it.bytes)),
        };
        snapshots.into_iter().map(file).collect()
    };
    if listed.is_empty() {
        return Err(ToolError::Failed(format!(
            "the manifest in {} lists no snapshot",
            path.display()
        )));
    }
    Ok(listed)
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, ToolError> {
    let text = fs::read_to_string(path).map_err(|cause| failed("read", path, cause))?;
    serde_json::from_str(&text).map_err(|error| failed("read", path, io::Error::other(error)))
}

/// Decodes a whole snapshot and checks its checksum; returns its number of keys.
///
/// # Errors
/// If a node would not load it.
pub(super) fn count_keys(path: &Path) -> Result<u64, ToolError> {
    let mut count = KeyCount(0);
    snapshot::read(open(path)?, path.display(), &mut count)?;
    Ok(count.0)
}

struct KeyCount(u64);

impl Sink for KeyCount {
    fn key(&mut self, _: Record) -> Result<(), Fault> {
        self.0 += 1;
        Ok(())
    }

    fn function(&mut self, _: Vec<u8>) -> Result<(), Fault> {
        Ok(())
    }
}
