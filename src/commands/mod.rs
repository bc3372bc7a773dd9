//! L6: the commands. Each family has a directory, and each command is a [`Command`] constant right
//! above its handler.
//!
//! A handler gets a [`Ctx`] and its [`Args`], and does not deal with sockets, batches or locks. It
//! reports its changes through [`Ctx::changed`], which drives propagation and all change
//! notifications.

pub mod acl;
pub mod admission;
mod args;
pub mod autopilot;
pub mod bitmap;
mod blocking;
pub mod bloom;
mod call;
pub mod cluster;
pub mod connection;
mod context;
mod databases;
mod deferred_messages;
mod difference;
mod durable;
mod early_pushes;
pub mod expiry;
pub mod gateway;
pub mod generic;
pub mod geo;
mod growth;
pub mod hash;
pub mod help;
pub mod hyperloglog;
pub mod json;
pub mod keys;
mod limits;
pub mod list;
mod module_types;
pub mod monitor;
pub mod observers;
pub mod permission;
mod propagation_error;
pub mod pubsub;
mod recorder;
pub mod reference;
pub mod replication;
pub mod reply_limit;
mod requirements;
pub mod scan;
pub mod scripting;
pub mod sentinel;
pub mod server;
pub mod set;
pub mod stream;
pub mod string;
pub mod suspension;
pub mod table;
mod tracking;
pub mod transactions;
pub mod zset;

pub use args::{Args, Once, Token};
pub use blocking::{BlockRequest, Blocking, ReadyKeys};
pub use call::{AdmissionChecks, CallContext, NestedCommand};
pub use context::{Ctx, DeferredPosition, Effects, Reply, Retry};
pub use deferred_messages::DeferredMessages;
pub use durable::{AOF_DISABLED, DurabilityRequest, GETACK, Report};
pub use early_pushes::PushOrder;
pub use limits::limits_of;
pub use observers::Observers;
pub use recorder::CommandRecorder;
pub use requirements::{Requirements, parse_database};
pub use table::{FAMILIES, Family, Registered, Table};

use crate::resp::{Encoder, RawRequest};
use crate::spec::{CmdError, CommandSpec};
use crate::types::ValueRef;

/// A command's handler. If it returns an error, any partial reply is discarded.
pub type Handler = fn(&mut Ctx<'_>, &mut Args<'_>) -> Result<Reply, CmdError>;

/// Finds the keys of a command whose key specs cannot describe them; pushes argument indexes.
pub type KeyFinder = fn(RawRequest<'_>, &mut keys::Found) -> Result<(), CmdError>;

/// Names the commands whose permission a request needs in place of its own command's: any one of
/// them is enough. `None` for a request that is checked as usual.
pub type RightsFinder = fn(RawRequest<'_>) -> Option<&'static [&'static str]>;

/// A command's declaration and its handler.
#[derive(Debug)]
pub struct Command {
    pub spec: CommandSpec,
    pub run: Handler,
    pub find_keys: Option<KeyFinder>,
    pub find_rights: Option<RightsFinder>,
}

impl Command {
    /// Rejects contradictory declarations at compile time.
    #[must_use]
    pub const fn new(spec: CommandSpec, run: Handler) -> Command {
        use crate::spec::{Flags, Plan};
        let bits = spec.flags.bits();
        assert!(
            bits & Flags::WRITE.bits() == 0 || bits & Flags::READONLY.bits() == 0,
            "a command cannot both write and be read-only"
        );
        assert!(!spec.name.is_empty(), "a command needs a name");
        assert!(
            !matches!(spec.plan, Plan::Batch) || bits & Flags::BLOCKING.bits() == 0,
            "a blocking command cannot share a batch"
        );
        Command { spec, run, find_keys: None, find_rights: None }
    }

    /// Adds a custom key finder, for grammars that key specs cannot express.
    #[must_use]
    pub const fn with_keys(mut self, find_keys: KeyFinder) -> Command {
        self.find_keys = Some(find_keys);
        self
    }

    /// Adds a finder for the forms of the command that need another command's permission.
    #[must_use]
    pub const fn with_rights(mut self, find_rights: RightsFinder) -> Command {
        self.find_rights = Some(find_rights);
        self
    }
}

/// Writes a stored field, member or value as a bulk string.
#[inline]
fn bulk_value(out: &mut Encoder, value: ValueRef<'_>) {
    match value {
        ValueRef::Int(number) => out.bulk_int(number),
        ValueRef::Bytes(bytes) => out.bulk(bytes),
    }
}
