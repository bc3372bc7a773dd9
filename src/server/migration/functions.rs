//! Function libraries in a slot migration. As in Redis, `CLUSTER MIGRATION IMPORT` copies them and
//! replaces libraries of the same name. As in Valkey, `CLUSTER MIGRATESLOTS` does not.

use std::cell::{Cell, RefCell};
use std::io;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;

use super::control::Writer;
use crate::persist::rdb::functions;
use crate::resp::client::encode_command;
use crate::state::Server;
use crate::state::scripting::functions::Sources;

/// Whether the target wants the libraries, and which version of them it has.
#[derive(Default)]
pub(super) struct Functions {
    is_requested: Cell<bool>,
    sent: RefCell<Arc<Sources>>,
}

impl Functions {
    pub(super) fn request(&self) {
        self.is_requested.set(true);
    }

    /// Sends the libraries if the target wants them and they have changed since the last call.
    pub(super) async fn send_changes(&self, server: &Server, write: &mut Writer) -> io::Result<()> {
        if !self.is_requested.get() {
            return Ok(());
        }
        let sources = server.functions.sources();
        if self.sent.replace(Arc::clone(&sources)) == sources {
            return Ok(());
        }
        let payload = functions::write(&sources, false);
        write
            .write_all(&encode_command(&[&b"FUNCTION"[..], b"RESTORE", &payload, b"REPLACE"]))
            .await
    }
}
