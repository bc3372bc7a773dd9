//! The databases that a connection may use.

use super::{CallContext, Ctx, Registered, parse_database};
use crate::resp::RawRequest;
use crate::spec::{CmdError, CmdResult, Flags, Plan};
use crate::state::ClientFlags;
use crate::state::clients::client::Selection;

const ONLY_DATABASE_0: &str = "ERR This cluster has only database 0. The others need \
    cluster-databases, or cluster-single-shard yes";

impl Ctx<'_> {
    /// The number of databases that this connection may use.
    #[must_use]
    pub fn databases(&self) -> usize {
        match self.view {
            Some(_) => self.server.served_databases(self.settings),
            None => self.server.loadable_databases(),
        }
    }

    /// Whether this is a sharded cluster without further databases, as every Redis cluster is.
    pub(super) fn has_only_database_0(&self) -> bool {
        self.is_sharded() && self.settings.cluster_databases == 1
    }

    /// The error for a command that needs another database in such a cluster. Clients of a node's
    /// own port get `text`, which is Redis' error.
    pub(super) fn only_database_0(&self, text: &'static str) -> CmdError {
        let is_gateway = self.client.flags.contains(ClientFlags::GATEWAY);
        CmdError::text(if is_gateway { ONLY_DATABASE_0 } else { text }).unsupported()
    }

    /// Validates the number of a database that a command names.
    pub(super) fn database(&self, number: i32) -> CmdResult<u8> {
        // Without further databases, accept any configured one: the caller rejects those other
        // than 0 with its own error.
        let count = match self.has_only_database_0() {
            true => self.settings.databases as usize,
            false => self.databases(),
        };
        let db = u8::try_from(number).ok().filter(|db| usize::from(*db) < count);
        db.ok_or(CmdError::DbOutOfRange)
    }

    /// The database other than the selected one that a SELECT, MOVE or COPY names.
    #[inline]
    pub(super) fn other_database(
        &self,
        command: &Registered,
        request: RawRequest<'_>,
    ) -> Option<u8> {
        let named = match command.spec.plan {
            Plan::TwoDatabases => command.target_place(request, self.databases()).map(|it| it.db),
            _ if command.flags.contains(Flags::SELECTS) => {
                request.get(1).and_then(|db| parse_database(db, self.databases()))
            }
            _ => None,
        };
        named.filter(|db| *db != self.client.db)
    }

    /// Switches the connection to a database, and remembers a cluster's refusal.
    pub(super) fn select(&mut self, number: i32) -> CmdResult<()> {
        let db = match self.has_only_database_0() && number != 0 {
            true => Err(self.only_database_0("ERR SELECT is not allowed in cluster mode")),
            false => self.database(number),
        };
        if db.is_ok() {
            self.client.selection = Selection::Accepted;
        } else if self.view.is_some() {
            self.client.refuse_select(number.into(), self.settings);
        }
        match self.within {
            // A script's SELECT ends with the script, so other clients must not see it.
            CallContext::Script => self.client.db = db?,
            CallContext::TopLevel | CallContext::Transaction => self.client.select(db?),
        }
        Ok(())
    }
}
