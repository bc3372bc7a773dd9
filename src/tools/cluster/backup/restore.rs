//! `restore`: writes the keys and functions of a verified backup into a cluster of any shape.

use std::path::Path;

use super::open;
use super::verify::verify;
use crate::base::error::with_causes;
use crate::tools::cluster::Session;
use crate::tools::cluster::deliver::Courier;
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::snapshot::Unpacking;

#[derive(clap::Args)]
pub(in crate::tools::cluster) struct Options {
    /// Any node of the cluster as HOST:PORT, unless -h or -p name it; then a directory that
    /// `backup` or `redis-cli --cluster backup` made, or a snapshot of any server.
    #[arg(required = true, num_args = 1..=2, value_names = ["NODE", "FOLDER"])]
    words: Vec<String>,
    /// Overwrite keys and function libraries that the cluster has already.
    #[arg(long)]
    replace: bool,
    /// Restore the keys of this database of the snapshot, and leave out all others.
    #[arg(long, value_name = "NUMBER")]
    database: Option<u8>,
}

/// Verifies all files, then writes their keys to the nodes that own them now.
///
/// # Errors
/// If a file is corrupt, a node refuses a key, or something was not restored.
pub(in crate::tools::cluster) fn run(
    session: &Session,
    options: &Options,
) -> Result<(), ToolError> {
    let (entry, path) = session.entry_and(&options.words)?;
    let files = verify(Path::new(&path))
        .map_err(|error| match error {
            ToolError::Usage(_) => error,
            _ => ToolError::Failed(format!("{}; nothing was restored", with_causes(&error))),
        })?
        .files;
    let picture = session.survey(entry.as_ref())?;
    let mut courier = Courier::new(session, &picture, options.replace)?;
    let bar = session.show.progress("restoring", 0);
    let database = options.database.map_or(0, u32::from);
    let mut unpacking = Unpacking::new(session, &picture, &mut courier, &bar, database);
    unpacking.replaces_libraries = options.replace;
    for file in &files {
        unpacking.unpack(open(file)?, file.display())?;
    }
    let (elsewhere, kept_libraries) = (unpacking.elsewhere, unpacking.kept_libraries.len());
    courier.flush()?;
    bar.finish_and_clear();
    let done = courier.done;
    session.show.say(format!("{} keys restored", done.keys));
    session.show.result(&serde_json::json!({
        "restored": done.keys, "kept": done.kept, "other_databases": elsewhere,
        "kept_libraries": kept_libraries,
    }))?;
    let mut omissions = Vec::new();
    for (count, what) in [(done.kept, "keys"), (kept_libraries as u64, "function libraries")] {
        if count > 0 {
            omissions.push(format!(
                "{count} {what} were there already and stayed as they are; \
                 --replace overwrites them"
            ));
        }
    }
    match (elsewhere, options.database) {
        (0, _) => {}
        (_, Some(_)) => session.show.say(format!("{elsewhere} keys of other databases left out")),
        (_, None) => omissions.push(format!(
            "{elsewhere} keys are in other databases than 0; --database restores one of those"
        )),
    }
    if omissions.is_empty() { Ok(()) } else { Err(ToolError::Failed(omissions.join(". "))) }
}
