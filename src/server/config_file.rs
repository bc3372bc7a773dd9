//! Reading the configuration at the start, and writing changed settings back into its file.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use super::argv;
use super::replace::{New, current_text, replace};
use crate::base::text;
use crate::config::arguments::Arguments;
use crate::config::file::{self, LoadError, Origin, Part, SentinelLine};
use crate::config::{Setting, Settings, disk, rewrite};
use crate::resp::Value;
use crate::spec::CmdError;

/// Where a sentinel differs from a server unless it is told otherwise.
const SENTINEL_DEFAULTS: &[u8] = b"port 26379\nprotected-mode no\nworker-threads 1";

/// What the command line and the files it names say.
pub(super) struct Loaded {
    pub settings: Settings,
    pub file: Option<ConfigFile>,
    /// What a sentinel is to watch; `None` for a server.
    pub watched: Option<Vec<SentinelLine>>,
}

/// The configuration file, which CONFIG REWRITE writes.
#[derive(Clone)]
pub(super) struct ConfigFile {
    /// Absolute: the process changes its directory.
    pub path: PathBuf,
    /// Settings that files it includes name.
    included: Vec<&'static Setting>,
}

/// Why the configuration could not be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error("Fatal error, can't open config file '{path}': {cause}")]
    Open { path: String, cause: io::Error },
    #[error("could not read the standard input: {0}")]
    Stdin(io::Error),
    #[error("{0}")]
    Load(#[from] LoadError),
}

/// Reads the file, the standard input and the directives that the arguments name, in this order.
///
/// # Errors
/// If something cannot be read or a line is wrong; `Display` is what to show.
pub(super) fn load(arguments: &[OsString], is_sentinel: bool) -> Result<Loaded, ConfigError> {
    let words: Vec<&[u8]> = arguments.iter().map(|word| word.as_bytes()).collect();
    let arguments = Arguments::sort(&words);
    if let Err(error) = argv::hide(&words, &arguments.secrets) {
        eprintln!("redpoll: the process list shows the passwords on the command line: {error}");
    }
    let (parts, path) = read(&arguments)?;
    if is_sentinel || arguments.sentinel {
        return load_sentinel(parts, path);
    }
    let loaded = file::load(&parts, &mut disk::open_included)?;
    let file = path.map(|path| ConfigFile { path, included: loaded.included });
    Ok(Loaded { settings: loaded.settings, file, watched: None })
}

/// The same for a sentinel, whose own directives stand in the same texts.
fn load_sentinel(mut parts: Vec<Part>, path: Option<PathBuf>) -> Result<Loaded, ConfigError> {
    parts.insert(0, Part { origin: Origin::CommandLine, text: SENTINEL_DEFAULTS.to_vec() });
    let loaded = file::load_sentinel(&parts, &mut disk::open_included)?;
    let file = path.map(|path| ConfigFile { path, included: loaded.included });
    let (save, replicaof) = (Vec::new(), None);
    let (appendonly, cluster_enabled) = (false, false);
    // It keeps no data, whatever a file that was a server's says.
    let settings = Settings { save, appendonly, replicaof, cluster_enabled, ..loaded.settings };
    Ok(Loaded { settings, file, watched: Some(loaded.sentinel_lines) })
}

/// The texts to read settings from, and the file's path.
fn read(arguments: &Arguments) -> Result<(Vec<Part>, Option<PathBuf>), ConfigError> {
    let mut parts = Vec::new();
    let path = arguments.file.clone().map(|path| PathBuf::from(OsString::from_vec(path)));
    let opened = path.map(|path| absolute(&path)).transpose()?;
    if let Some(path) = &opened {
        parts.push(disk::open(path).map_err(|cause| cannot_open(path, cause))?);
    }
    if arguments.stdin {
        let mut text = Vec::new();
        io::stdin().read_to_end(&mut text).map_err(ConfigError::Stdin)?;
        parts.push(Part {
            origin: Origin::StandardInput,
            text: text::decode(text).map_err(ConfigError::Stdin)?,
        });
    }
    parts.push(arguments.overrides());
    Ok((parts, opened))
}

fn absolute(path: &Path) -> Result<PathBuf, ConfigError> {
    // A pipe, as in `<(command)`, has no canonical path.
    fs::canonicalize(path)
        .or_else(|_| std::path::absolute(path))
        .map_err(|cause| cannot_open(path, cause))
}

fn cannot_open(path: &Path, cause: io::Error) -> ConfigError {
    ConfigError::Open { path: path.display().to_string(), cause }
}

impl ConfigFile {
    /// CONFIG REWRITE.
    pub(super) fn rewrite_and_tell(&self, settings: &Settings) -> Result<Value, CmdError> {
        let path = self.path.display();
        self.rewrite(settings).map_err(|error| {
            tracing::warn!(%error, %path, "config rewrite failed");
            CmdError::owned(format!("ERR Rewriting config file: {error}"))
        })?;
        tracing::info!(%path, "config file rewritten");
        Ok(Value::ok())
    }

    /// Writes the settings in force into the file: all of it or nothing.
    ///
    /// # Errors
    /// If the file cannot be read or written; it is then as it was.
    fn rewrite(&self, settings: &Settings) -> io::Result<()> {
        let text = current_text(&self.path)?.unwrap_or_default();
        let text = rewrite::rewrite(&text, settings, &self.included);
        replace(&self.path, &text, New::Private, true)
    }
}

/// Replaces the content of a file that holds no secrets, see [`replace`].
///
/// # Errors
/// If any step fails; the old file then stands.
pub(super) fn write_whole(path: &Path, content: &[u8], sync: bool) -> io::Result<()> {
    replace(path, content, New::Shared, sync)
}
