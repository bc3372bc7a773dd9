//! A check for keys in an RDB file, without loading it.

use std::fs::File;
use std::io::Seek;

use crate::commands::limits_of;
use crate::persist::rdb::file::{LoadOptions, Record, Sink, load};
use crate::persist::rdb::{Fault, RdbError};
use crate::state::Server;

/// A sink that stops at the first key.
struct Probe {
    holds_keys: bool,
}

impl Sink for Probe {
    fn key(&mut self, _: Record) -> Result<(), Fault> {
        self.holds_keys = true;
        Err(Fault::Refused("one key is enough".to_owned()))
    }

    fn unsupported(&mut self, _: u8, _: &[u8], _: &str) -> Result<(), Fault> {
        self.holds_keys = true;
        Err(Fault::Refused("one key is enough".to_owned()))
    }

    fn function(&mut self, _: Vec<u8>) -> Result<(), Fault> {
        Ok(())
    }
}

/// Whether a file holds any key. Reads no further than the first.
///
/// # Errors
/// If it cannot be read up to there.
pub(in crate::server) fn holds_keys(server: &Server, file: &mut File) -> Result<bool, RdbError> {
    let mut probe = Probe { holds_keys: false };
    let settings = server.settings();
    let limits = limits_of(&settings, &server.keyspace);
    let databases = server.loadable_databases();
    let loading = LoadOptions { limits: &limits, databases, checksum: false };
    file.rewind().map_err(|error| RdbError { at: 0, fault: Fault::Io(error) })?;
    let outcome = load(file, loading, &mut probe);
    if probe.holds_keys { Ok(true) } else { outcome.map(|outcome| outcome.keys > 0) }
}
