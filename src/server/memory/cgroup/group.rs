//! One control group's files: its memory limits, and the usage that the kernel cannot reclaim.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// cgroup v1 shows "no limit" as a number near 2^63 that depends on the page size.
pub(super) const UNLIMITED_MIN: u64 = 1 << 62;
/// The most bytes read from one file. `memory.stat` has about 1 KB.
const FILE_BYTES_MAX: u64 = 64 * 1024;
pub(super) const STATISTICS: &str = "memory.stat";
/// The kernel's structures for an open socket, without its buffers.
const SOCKET_BYTES: u64 = 4096;
/// The part of them, an inode and a directory entry, that the kernel lists as reclaimable although
/// the socket pins it.
const SOCKET_PINNED_BYTES: u64 = 1024;
/// A page table has eight bytes for each page of 4 KB.
const BYTES_PER_PAGE_TABLE_BYTE: u64 = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V2,
}

/// The content of one limit file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    Bytes(u64),
    /// The file says that there is no limit.
    Unlimited,
    /// The file does not exist. Most candidates never do.
    Missing,
    /// The file cannot be read or understood.
    Invalid,
}

impl Limit {
    pub(super) fn parse(text: &str) -> Limit {
        match (text.trim(), text.trim().parse()) {
            ("max" | "-1", _) | (_, Ok(UNLIMITED_MIN..)) => Limit::Unlimited,
            // No process can run in zero bytes, and a percentage of it would mean no limit.
            (_, Ok(0) | Err(_)) => Limit::Invalid,
            (_, Ok(bytes)) => Limit::Bytes(bytes),
        }
    }

    fn read(file: &Path) -> Limit {
        match read_text(file) {
            Ok(text) => Limit::parse(&text),
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Limit::Missing,
                _ => Limit::Invalid,
            },
        }
    }

    /// The limit that applies now. An invalid or missing file keeps its previous limit.
    fn or(self, previous: Option<u64>) -> Option<u64> {
        match self {
            Limit::Bytes(bytes) => Some(bytes),
            Limit::Unlimited => None,
            Limit::Missing | Limit::Invalid => previous,
        }
    }
}

/// The process's group or an ancestor, with its latest valid limits. The directory may not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) dir: PathBuf,
    version: Version,
    /// Whether this group's statistics supply `inherited`.
    inherits: bool,
    /// The limit at which the kernel kills a process.
    max: Option<u64>,
    /// In cgroup v2, the limit at which the kernel throttles the group.
    high: Option<u64>,
    /// In cgroup v1, the lowest `max` of the ancestors, even those that a container cannot see.
    inherited: Option<u64>,
}

impl Group {
    pub(super) fn new(dir: PathBuf, version: Version, is_innermost: bool) -> Group {
        let inherits = is_innermost && version == Version::V1;
        Group { dir, version, inherits, max: None, high: None, inherited: None }
    }

    /// The limit at which the kernel kills a process.
    pub(super) fn hard_limit(&self) -> Option<u64> {
        self.max.into_iter().chain(self.inherited).min()
    }

    /// The limit at which the kernel kills or throttles a process.
    pub(super) fn lowest_limit(&self) -> Option<u64> {
        self.hard_limit().into_iter().chain(self.high).min()
    }

    /// Reads the group's own limits, and returns the invalid files.
    pub(super) fn read_limits(&mut self) -> Vec<PathBuf> {
        let mut invalid = Vec::new();
        let mut read = |name: &str, previous| {
            let file = self.dir.join(name);
            let limit = Limit::read(&file);
            invalid.extend((limit == Limit::Invalid).then_some(file));
            limit.or(previous)
        };
        match self.version {
            Version::V1 => self.max = read("memory.limit_in_bytes", self.max),
            Version::V2 => {
                self.max = read("memory.max", self.max);
                self.high = read("memory.high", self.high);
            }
        }
        invalid
    }

    /// Reads the statistics for the sake of the inherited limit.
    pub(super) fn read_inherited_limit(&mut self) {
        if self.inherits {
            self.read_statistics();
        }
    }

    /// Reads the statistics, which is slow in a large group, and notes the inherited limit.
    fn read_statistics(&mut self) -> Option<String> {
        let text = read_text(&self.dir.join(STATISTICS)).ok().filter(|text| !text.is_empty())?;
        if self.inherits {
            let limit = field(&text, "hierarchical_memory_limit");
            self.inherited = limit.map_or(Limit::Unlimited, Limit::parse).or(self.inherited);
        }
        Some(text)
    }

    /// Reads the group's usage less what the kernel can reclaim, given this process's resident
    /// bytes and open sockets. Files in tmpfs count: they are on the lists of anonymous pages.
    pub(super) fn read_usage(&mut self, resident: u64, sockets: u64) -> Option<u64> {
        let total = match self.version {
            Version::V1 => "memory.usage_in_bytes",
            Version::V2 => "memory.current",
        };
        let before = self.read_number(total)?;
        let statistics = self.read_statistics()?;
        let bytes = |name| field(&statistics, name).and_then(|it| it.parse().ok()).unwrap_or(0_u64);
        let reclaimable = match self.version {
            Version::V1 => {
                // Version 1 does not say how much kernel memory is a cache, so only an estimate of
                // this process's part counts.
                let kernel = self.read_number("memory.kmem.usage_in_bytes").unwrap_or(0);
                let caches = kernel
                    .saturating_sub(sockets.saturating_mul(SOCKET_BYTES))
                    .saturating_sub(resident / BYTES_PER_PAGE_TABLE_BYTE);
                [bytes("total_active_file"), bytes("total_inactive_file"), caches]
            }
            Version::V2 => {
                let pinned = sockets.saturating_mul(SOCKET_PINNED_BYTES);
                let caches = bytes("slab_reclaimable").saturating_sub(pinned);
                [bytes("active_file"), bytes("inactive_file"), caches]
            }
        };
        // A file that is deleted or written meanwhile may be in one total but not in the
        // statistics. Its pages must not count as unreclaimable.
        let usage = before.min(self.read_number(total)?);
        Some(reclaimable.into_iter().fold(usage, u64::saturating_sub))
    }

    fn read_number(&self, name: &str) -> Option<u64> {
        read_text(&self.dir.join(name)).ok()?.trim().parse().ok()
    }
}

/// Opens the file for each reading, because a file in `cgroup-dir` may have been replaced.
fn read_text(file: &Path) -> io::Result<String> {
    let mut text = String::with_capacity(4096);
    File::open(file)?.take(FILE_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

fn field<'a>(statistics: &'a str, name: &str) -> Option<&'a str> {
    statistics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
}
