//! The container's memory limit: the lowest limit of the process's control group (cgroup v1 or v2)
//! and its ancestors. `maxmemory` can be a percentage of it.

mod files;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::resources;
use crate::config::Settings;
use crate::state::Server;

/// cgroup v1 shows "no limit" as a number near 2^63 that depends on the page size.
const UNLIMITED_MIN: u64 = 1 << 62;
/// The most bytes read from one file. `memory.stat` has about 1 KB.
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// The limit is read again after this many ticks: one second.
const TICKS_PER_READ: u32 = 10;

/// The content of one limit file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    Bytes(u64),
    /// The file says that there is no limit.
    Unlimited,
    /// The file does not exist. Most candidates never do.
    Missing,
    /// The file cannot be read or understood.
    Invalid,
}

/// The watcher of the cgroup memory limit.
pub(in crate::server) struct MemoryLimit {
    /// The limit files, each with its latest valid limit.
    files: Vec<(PathBuf, Option<u64>)>,
    system: u64,
    ticks: u32,
    /// The limit and `maxmemory` that were last checked for a warning.
    checked: Option<(Option<u64>, u64)>,
}

impl MemoryLimit {
    /// Finds and reads the limit, applies it to `settings`, and warns if `maxmemory` does not fit.
    pub(in crate::server) fn open(settings: &mut Settings) -> MemoryLimit {
        let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        let groups = read("/proc/self/cgroup");
        let files = match settings.cgroup_dir.as_deref().map(OsStr::from_bytes).map(Path::new) {
            Some(dir) => {
                if !dir.is_dir() {
                    tracing::warn!(dir = %dir.display(), "cgroup-dir is not a directory");
                }
                // Use an absolute path, because CONFIG SET can change the working directory.
                files::under(&std::path::absolute(dir).unwrap_or_else(|_| dir.into()), &groups)
            }
            None => files::mounted(&read("/proc/self/mountinfo"), &groups),
        };
        let files = files.into_iter().map(|file| (file, None)).collect();
        let system = resources::read(0).system;
        let mut limit = MemoryLimit { files, system, ticks: 0, checked: None };
        for file in limit.read(|_| true) {
            tracing::warn!(file = %file.display(), "ignoring an invalid cgroup memory limit");
        }
        settings.set_memory_limits(limit.lowest(), system);
        limit.warn(settings);
        limit
    }

    /// Follows changes of the limit. The control loop calls this ten times a second.
    pub(in crate::server) fn tick(&mut self, server: &Server) {
        self.ticks = self.ticks.wrapping_add(1);
        if self.ticks.is_multiple_of(TICKS_PER_READ) {
            // The statistics can be slow to read, so they are read only after a change.
            let before = self.files.clone();
            self.read(|file| !file.ends_with(files::V1_STATISTICS));
            if self.files != before {
                self.read(|_| true);
            }
        }
        let lowest = self.lowest();
        if lowest != server.settings.load().memory_base.cgroup_limit {
            let mut settings = Settings::clone(&server.settings.load());
            settings.set_memory_limits(lowest, self.system);
            let limit = lowest.unwrap_or(0);
            let maxmemory = settings.maxmemory;
            tracing::info!(limit, maxmemory, "the cgroup memory limit has changed");
            server.apply_settings(Arc::new(settings));
        }
        self.warn(&server.settings.load());
    }

    /// Reads the wanted files, and returns the invalid ones. An invalid or missing file keeps its
    /// previous limit.
    fn read(&mut self, is_wanted: fn(&Path) -> bool) -> Vec<&Path> {
        let mut invalid = Vec::new();
        for (file, latest) in self.files.iter_mut().filter(|(file, _)| is_wanted(file)) {
            match read_limit(file) {
                Limit::Bytes(bytes) => *latest = Some(bytes),
                Limit::Unlimited => *latest = None,
                Limit::Missing => {}
                Limit::Invalid => invalid.push(file.as_path()),
            }
        }
        invalid
    }

    fn lowest(&self) -> Option<u64> {
        self.files.iter().filter_map(|(_, limit)| *limit).min()
    }

    /// Warns if `maxmemory` does not protect the process, once for each pair of values.
    fn warn(&mut self, settings: &Settings) {
        let pair @ (limit, maxmemory) = (self.lowest(), settings.maxmemory);
        if self.checked.replace(pair) == Some(pair) {
            return;
        }
        match limit {
            Some(limit) if maxmemory == 0 => tracing::warn!(
                limit,
                "maxmemory is not set, so the kernel kills this process if it outgrows its cgroup \
                 memory limit; consider `maxmemory 75%`"
            ),
            Some(limit) if maxmemory > limit => tracing::warn!(
                limit,
                maxmemory,
                "maxmemory is above the cgroup memory limit, so the kernel kills this process \
                 before it evicts keys; consider `maxmemory 75%`"
            ),
            None if maxmemory == 0 && settings.memory_base.percent > 0 => tracing::warn!(
                "maxmemory is a percentage, but the machine's memory is unknown: there is no limit"
            ),
            _ => {}
        }
    }
}

fn read_limit(file: &Path) -> Limit {
    let mut text = String::new();
    match File::open(file).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text)) {
        Ok(_) if file.ends_with(files::V1_STATISTICS) => {
            let line =
                text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
            line.map_or(Limit::Unlimited, parse_limit)
        }
        Ok(_) => parse_limit(&text),
        Err(error) => match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Limit::Missing,
            _ => Limit::Invalid,
        },
    }
}

fn parse_limit(text: &str) -> Limit {
    match (text.trim(), text.trim().parse()) {
        ("max" | "-1", _) | (_, Ok(UNLIMITED_MIN..)) => Limit::Unlimited,
        // No process can run in zero bytes, and a percentage of it would mean no limit.
        (_, Ok(0) | Err(_)) => Limit::Invalid,
        (_, Ok(bytes)) => Limit::Bytes(bytes),
    }
}

#[cfg(test)]
mod tests;
