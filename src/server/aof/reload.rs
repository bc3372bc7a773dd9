//! DEBUG LOADAOF: empties the dataset and reloads it from the AOF.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::give_up;
use super::incremental::WriteOptions;
use super::load::{LoadError, Loader};
use super::writer::Writer;
use crate::engine::unix_millis;
use crate::keyspace::LockedSlots;
use crate::replication::Logging;
use crate::resp::Value;
use crate::state::conditions::Condition;
use crate::state::{Mail, Server};

impl Writer {
    /// Performs a requested reload once the AOF holds the dataset. If loading fails the process
    /// exits, as Redis does.
    pub(super) fn reload_if_wanted(&mut self, quit: &AtomicBool) {
        if !self.server.aof.is_reload_wanted() {
            return;
        }
        let server = Arc::clone(&self.server);
        let _replacing = server.replacing.lock();
        if !self.is_complete() {
            return;
        }
        let waiting = server.aof.take_reloads();
        match self.reload(quit) {
            Ok(()) => waiting.into_iter().for_each(|one| one.reply(Ok(Value::ok()))),
            Err(LoadError::Stopped) => {}
            Err(error) => give_up(&error),
        }
    }

    /// Whether the AOF belongs to the current dataset and has its base, or is turned off.
    pub(super) fn is_complete(&self) -> bool {
        match &self.open {
            Some(open) => self.server.aof.has_base() && open.incremental.follows(&self.server.log),
            None => !self.server.settings.load().appendonly,
        }
    }

    fn reload(&mut self, quit: &AtomicBool) -> Result<(), LoadError> {
        self.abandon_rewrite();
        let server = Arc::clone(&self.server);
        // The exclusive lock waits for the batches admitted earlier. After that, no client writes.
        server.conditions.set(Condition::LOADING, true);
        let alone = server.keyspace.keyspace_lock().exclusive();
        let end = server.log.write_position();
        server.log.set_logging(Logging::Off);
        empty(&server);
        drop(alone);
        if let Some(open) = &mut self.open {
            let written = open.incremental.write(&server.log, end, WriteOptions::default());
            // Trim now, so that the loader does not truncate the file under its writer.
            if let Err(error) = written.and_then(|()| open.incremental.output.trim()) {
                tracing::error!(%error, "could not write the end of the AOF before reloading");
            }
        }
        let loaded = Loader::new(Arc::clone(&server), self.lane, quit).load(&self.dir);
        if let Some(open) = &mut self.open {
            open.incremental.output.forget_space();
        }
        let alone = server.keyspace.keyspace_lock().exclusive();
        server.log_if_wanted();
        drop(alone);
        server.conditions.set(Condition::LOADING, false);
        // Blocked clients may find their keys in the reloaded dataset.
        server.clients.all().iter().for_each(|client| client.post(Mail::Recheck));
        loaded.map(drop)
    }
}

/// Empties all databases. The caller holds the exclusive lock.
fn empty(server: &Server) {
    let now = unix_millis();
    for db in server.keyspace.database_numbers() {
        for name in server.watches.names(db) {
            server.watches.touch(db, &name);
        }
        let mut locked = LockedSlots::exclusive(&server.keyspace, db, &mut [], now);
        locked.flush(db);
        let garbage = std::mem::take(&mut locked.garbage);
        locked.release();
        server.garbage.enqueue(garbage);
    }
}
