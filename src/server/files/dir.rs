//! The working directory (`dir`), against which all relative paths resolve.

use std::env;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use crate::config::{SetError, Settings};

/// Changes to the configured directory and stores its absolute path in the settings.
///
/// # Errors
/// On an I/O error. The working directory is then unchanged.
pub(in crate::server) fn enter(settings: &mut Settings) -> io::Result<()> {
    env::set_current_dir(OsStr::from_bytes(&settings.dir))?;
    settings.dir = env::current_dir()?.into_os_string().into_vec();
    Ok(())
}

/// Changes the working directory if `dir` has changed.
///
/// # Errors
/// If that is not possible.
pub(in crate::server) fn change(before: &Settings, after: &mut Settings) -> Result<(), SetError> {
    if before.dir == after.dir {
        return Ok(());
    }
    enter(after).map_err(|error| {
        let reason = match error.kind() {
            ErrorKind::NotFound => "No such file or directory",
            ErrorKind::NotADirectory => "Not a directory",
            ErrorKind::PermissionDenied => "Permission denied",
            _ => "the directory cannot be entered",
        };
        SetError::not_applied("dir", reason)
    })
}

/// Returns to the previous directory after another part of the change was rejected.
pub(in crate::server) fn go_back(before: &Settings, after: &Settings) {
    if before.dir != after.dir
        && let Err(error) = env::set_current_dir(OsStr::from_bytes(&before.dir))
    {
        tracing::error!(%error, "could not go back to the working directory");
    }
}
