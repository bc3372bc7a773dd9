//! ACL permissions inside a running transaction.
//!
//! Only the control plane changes users, and it applies a transaction's ACL commands after EXEC has
//! ended. Commands queued after such a change must nevertheless run with the new permissions.

use std::sync::Arc;

use crate::acl::Users;
use crate::commands::Ctx;
use crate::state::control::AclRequest;

impl Ctx<'_> {
    /// The users as the running command must see them, including the transaction's pending changes.
    pub(in crate::commands) fn users(&self) -> Arc<Users> {
        self.effects.users.clone().unwrap_or_else(|| self.server.acl.users())
    }

    /// Applies a pending ACL change to the copy of the users that the rest of the transaction sees.
    pub(in crate::commands) fn apply_pending_acl_change(&mut self, change: &AclRequest) {
        let users = self.users();
        let acl = &self.server.acl;
        let changed = match change {
            AclRequest::SetUser { name, rules } => {
                // Invalid rules change nothing. The control plane rejects them later.
                users.with_rules(name, &rules.0, acl.new_users(self.settings)).ok()
            }
            AclRequest::DelUser(names) => Some(users.without(names).0),
            AclRequest::Load | AclRequest::Save | AclRequest::GenPass { .. } => None,
        };
        self.effects.users = Some(changed.map_or(users, Arc::new));
    }

    /// Refreshes the connection's permissions, which an earlier command of this transaction may
    /// have changed. Another client's change applies only after the transaction.
    pub(super) fn refresh_permissions(&mut self) {
        if self.effects.users.is_some() {
            self.reload_user();
        }
    }

    /// Applies the user's current permissions. If the user was deleted, the connection has none.
    pub(in crate::commands) fn reload_user(&mut self) {
        let Some(own) = self.client.user.clone() else { return };
        self.client.become_user(self.server.acl.current(&self.users(), &own));
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::testing::{Local, show};
    use crate::state::Mail;
    use crate::state::control::{AclRequest, Request};

    /// A connection whose user has all permissions.
    fn local() -> Local {
        let mut local = Local::default();
        let new = local.server.acl.new_users(&local.server.settings());
        let rules = ["on", "nopass", "~*", "&*", "+@all"];
        let users = local.server.acl.users().with_rules(b"u", &rules, new).expect("valid rules");
        local.server.put_users(users);
        local.check("AUTH u x => +OK\nSET k v => +OK");
        local
    }

    /// EXEC's reply, after the control plane's requests have been handled.
    fn exec(local: &mut Local) -> String {
        let mut replies = local.feed(b"EXEC\r\n");
        while let Some(ask) = local.control_requests.take() {
            let Request::Acl(change) = ask.request else { panic!("{:?}", ask.request) };
            let server = &local.server;
            let new = local.server.acl.new_users(&local.server.settings());
            let users = match change {
                AclRequest::SetUser { name, rules } => {
                    server.acl.users().with_rules(&name, &rules.0, new).expect("valid rules")
                }
                AclRequest::DelUser(names) => server.acl.users().without(&names).0,
                other => panic!("{other:?}"),
            };
            server.put_users(users);
            let ticket = ask.from.expect("a client waits for the reply").ticket;
            replies = local.deliver(Mail::Reply { ticket, answer: Ok(crate::resp::Value::ok()) });
        }
        show(&replies[0])
    }

    const REFUSED: &str = "-NOPERM ACLs rules changed between the moment the transaction was \
                           accumulated and the EXEC call. This command is no longer allowed for \
                           the following reason: no permission to execute the command or \
                           subcommand";

    #[test]
    fn permission_revoked_in_a_transaction_is_denied_for_its_rest() {
        let mut local = local();
        local.check("MULTI => +OK\nGET k => +QUEUED\nACL SETUSER u -get => +QUEUED");
        local.check("GET k => +QUEUED\nACL SETUSER u +get => +QUEUED\nGET k => +QUEUED");
        assert_eq!(exec(&mut local), format!("[\"v\" +OK {REFUSED} +OK \"v\"]"));
        local.check("GET k => \"v\"");
    }

    #[test]
    fn transaction_that_deletes_its_user_runs_nothing_more() {
        let mut local = local();
        local.check("MULTI => +OK\nACL DELUSER u => +QUEUED\nDEL k => +QUEUED");
        assert_eq!(exec(&mut local), format!("[+OK {REFUSED}]"));
        assert!(local.is_closing());
        assert_eq!(show(&local.another(1).run(&["GET", "k"])), "\"v\"");
    }

    #[test]
    fn permission_revoked_by_another_client_is_denied() {
        let mut local = local();
        local.check("MULTI => +OK\nGET k => +QUEUED");
        let new = local.server.acl.new_users(&local.server.settings());
        let users = local.server.acl.users().with_rules(b"u", &["-get"], new).expect("a rule");
        local.server.put_users(users);
        assert_eq!(exec(&mut local), format!("[{REFUSED}]"));
    }
}
