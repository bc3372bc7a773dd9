//! The startup of a replica whose own snapshot or AOF does not fit its container.
//!
//! The replica keeps running so that it can report the shortage. It stays in the LOADING state, in
//! which it writes no data file, because those files may be the last copy of the data.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::load;
use crate::base::NoRoom;
use crate::commands::scripting::function::install;
use crate::replication::shortage::OwnFiles;
use crate::state::Server;
use crate::state::scripting::functions::Sources;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the startup `load`. If a replica's load fails for lack of room, which `no_room` finds in
/// the error, this blocks until the primary link has the load repeated or skipped.
///
/// # Errors
/// That of `load`, if it has another cause, the node is or becomes a primary, or `quit` is set.
pub(in crate::server) fn load_own_files<E>(
    server: &Server,
    quit: Option<&AtomicBool>,
    mut load: impl FnMut() -> Result<(), E>,
    no_room: fn(&E) -> Option<NoRoom>,
) -> Result<(), E> {
    let state = &server.replication.own_files;
    let may_wait = || {
        server.replication.is_replica() && !quit.is_some_and(|quit| quit.load(Ordering::Acquire))
    };
    while *state.lock() == OwnFiles::Wanted {
        let Err(error) = load() else { return Ok(()) };
        let Some(no_room) = no_room(&error).filter(|_| may_wait()) else { return Err(error) };
        server.loading.end();
        load::flush(server, false);
        install(server, &Sources::new(), false);
        *state.lock() = OwnFiles::TooLarge(no_room);
        while *state.lock() == OwnFiles::TooLarge(no_room) {
            if !may_wait() {
                return Err(error);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    tracing::warn!(
        "skipping this replica's data files: the primary's smaller dataset replaces them"
    );
    Ok(())
}
