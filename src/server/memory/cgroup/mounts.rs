//! The control groups that can limit this process's memory, derived from `/proc/self/cgroup` and
//! `/proc/self/mountinfo`. Not all of their directories exist.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use super::group::{Group, STATISTICS, Version};
use crate::config::Settings;

/// The usual mount point. cgroup v1 has its memory controller in a subdirectory.
const USUAL_DIR: &str = "/sys/fs/cgroup";

/// A mounted cgroup hierarchy that may have the memory controller.
struct Mount {
    version: Version,
    /// The group that appears at `point`.
    root: PathBuf,
    point: PathBuf,
}

impl Mount {
    /// Parses a line of mountinfo: `ID PARENT DEVICE ROOT POINT ... - TYPE SOURCE OPTIONS`.
    fn parse(line: &str) -> Option<Mount> {
        let (place, file_system) = line.split_once(" - ")?;
        let version = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => Version::V2,
            ["cgroup", _, options, ..] if has_memory(options) => Version::V1,
            _ => return None,
        };
        let mut paths = place.split(' ').skip(3).map(unescape);
        Some(Mount { version, root: paths.next()?, point: paths.next()? })
    }

    /// The mounts of both versions as they would be laid out in `dir`.
    fn usual(dir: &Path) -> [Mount; 3] {
        [(Version::V2, dir.into()), (Version::V1, dir.join("memory")), (Version::V1, dir.into())]
            .map(|(version, point)| Mount { version, root: "/".into(), point })
    }

    /// The process's group and its ancestors in this mount.
    fn groups(&self, groups: &str) -> Vec<Group> {
        let is_outside = |path: &Path| path.components().any(|part| part == Component::ParentDir);
        let below = match own_group(groups, self.version).strip_prefix(&self.root) {
            Ok(below) if !is_outside(below) => below,
            // The mount's root is above the cgroup namespace, which hides the path down from it.
            Err(_) if self.root.ends_with("..") => Path::new(""),
            // The mount shows other groups.
            _ => return Vec::new(),
        };
        let mut found = Vec::new();
        let mut is_innermost = true;
        for dir in below.ancestors().map(|group| self.point.join(group)) {
            let exists = dir.join(STATISTICS).exists();
            found.push(Group::new(dir, self.version, is_innermost));
            is_innermost &= !exists;
        }
        found
    }
}

/// The value of `cgroup-dir`.
pub(super) fn configured_dir(settings: &Settings) -> Option<&Path> {
    settings.cgroup_dir.as_deref().map(OsStr::from_bytes).map(Path::new)
}

/// The process's groups and their ancestors, whose limits are not read yet.
pub(super) fn groups(settings: &Settings) -> Vec<Group> {
    let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let groups = read("/proc/self/cgroup");
    match configured_dir(settings) {
        // Use an absolute path, because CONFIG SET can change the working directory.
        Some(dir) => under(&std::path::absolute(dir).unwrap_or_else(|_| dir.into()), &groups),
        None => mounted(&read("/proc/self/mountinfo"), &groups),
    }
}

/// The groups in the mounted hierarchies. `groups` is the text of `/proc/self/cgroup`.
pub(super) fn mounted(mountinfo: &str, groups: &str) -> Vec<Group> {
    let mut mounts: Vec<Mount> = mountinfo.lines().filter_map(Mount::parse).collect();
    // Some sandboxes provide the files without a cgroup mount.
    let is_listed = |usual: &Mount| mounts.iter().any(|mount| mount.point == usual.point);
    let unlisted: Vec<Mount> =
        Mount::usual(Path::new(USUAL_DIR)).into_iter().filter(|it| !is_listed(it)).collect();
    mounts.extend(unlisted);
    mounts.iter().flat_map(|mount| mount.groups(groups)).collect()
}

/// The groups in a directory that takes the place of the usual mount point.
pub(super) fn under(dir: &Path, groups: &str) -> Vec<Group> {
    Mount::usual(dir).iter().flat_map(|mount| mount.groups(groups)).collect()
}

/// The process's group, from lines of the form `ID:CONTROLLERS:PATH`. The root if none is listed.
fn own_group(groups: &str, version: Version) -> &Path {
    let path = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_wanted = match version {
            Version::V1 => has_memory(controllers),
            Version::V2 => controllers.is_empty(),
        };
        (is_wanted && path.starts_with('/')).then_some(path)
    });
    Path::new(path.unwrap_or("/"))
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|name| name == "memory")
}

/// Decodes the four characters that mountinfo escapes.
fn unescape(path: &str) -> PathBuf {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(path.to_owned(), |path, (code, plain)| path.replace(code, plain)).into()
}
