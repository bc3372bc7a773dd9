//! Transparent huge pages (`disable-thp`).

use std::{fs, io};

use super::syscalls;
use crate::config::Settings;

const MODE_PATH: &str = "/sys/kernel/mm/transparent_hugepage/enabled";

/// Turns huge pages off for this process if the kernel would use them unasked, as Redis does. Pages
/// that are huge already stay so, so call this before the process starts threads or loads data.
///
/// # Errors
/// If the kernel refuses.
pub(in crate::server) fn apply(settings: &Settings) -> io::Result<()> {
    let is_always = || fs::read_to_string(MODE_PATH).is_ok_and(|modes| modes.contains("[always]"));
    if settings.disable_thp && is_always() { syscalls::disable_huge_pages() } else { Ok(()) }
}
