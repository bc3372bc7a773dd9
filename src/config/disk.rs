//! Reading of configuration files, the only disk access in this module.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::file::{Origin, Part};
use crate::base::{glob, text};

/// Reads a configuration file.
///
/// # Errors
/// When it cannot be read.
pub fn open(path: &Path) -> io::Result<Part> {
    let origin = Origin::File(path.display().to_string());
    Ok(Part { origin, text: text::decode(fs::read(path)?)? })
}

/// The files an `include` names, in the order of their names.
///
/// Any part of the path may be a pattern, which may match nothing; a plain path must exist.
///
/// # Errors
/// When a file or a pattern's directory cannot be read.
pub fn open_included(pattern: &[u8]) -> io::Result<Vec<Part>> {
    let path = Path::new(OsStr::from_bytes(pattern));
    if !is_pattern(pattern) {
        return Ok(vec![open(path)?]);
    }
    let mut found = vec![PathBuf::new()];
    for part in path.components() {
        let part = part.as_os_str();
        found = match is_pattern(part.as_bytes()) {
            true => {
                let matching = found.iter().map(|directory| matching(directory, part.as_bytes()));
                matching.collect::<io::Result<Vec<_>>>()?.concat()
            }
            false => found.iter().map(|directory| directory.join(part)).collect(),
        };
    }
    found.retain(|path| path.is_file());
    found.iter().map(|path| open(path)).collect()
}

fn is_pattern(part: &[u8]) -> bool {
    part.iter().any(|byte| b"*?[".contains(byte))
}

/// The sorted entries of a directory that match a pattern. As in a shell, a leading dot must be
/// matched explicitly.
fn matching(directory: &Path, pattern: &[u8]) -> io::Result<Vec<PathBuf>> {
    let listed = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    if !listed.is_dir() {
        return Ok(Vec::new());
    }
    let mut paths = Vec::new();
    for entry in fs::read_dir(listed)? {
        let name = entry?.file_name();
        let is_shown = !name.as_bytes().starts_with(b".") || pattern.starts_with(b".");
        if is_shown && glob::matches(pattern, name.as_bytes(), false) {
            paths.push(directory.join(name));
        }
    }
    paths.sort();
    Ok(paths)
}
