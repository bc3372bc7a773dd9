//! Startup and shutdown of the long-script threads.

use std::io;
use std::sync::Arc;

use super::resources::flush_thread_caches;
use crate::engine::run_long_scripts;
use crate::state::lanes::SCRIPTS_MAX;
use crate::state::{Lane, Server};

/// Starts the threads.
///
/// # Errors
/// If one cannot be created.
pub(super) fn start(server: &Arc<Server>) -> io::Result<()> {
    server.long_scripts.serve(true);
    for index in 0..SCRIPTS_MAX {
        let (lane, server) = (server.lane(Lane::Script(index)), Arc::clone(server));
        let thread = std::thread::Builder::new().name(format!("script-{index}"));
        thread.spawn(move || run_long_scripts(lane, &server, flush_thread_caches))?;
    }
    Ok(())
}

/// Kills all scripts because the process is exiting. Their partial writes are not persisted. The
/// threads are not joined, because a single command may also take long.
pub(super) fn stop(server: &Server) {
    server.long_scripts.serve(false);
    server.scripts.kill_all();
}
