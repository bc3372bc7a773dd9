//! The control plane's part in the shared configuration: it puts a saved document in force.

use std::sync::Arc;

use super::{ControlLoop, acl};
use crate::config::Settings;
use crate::resp::Value;
use crate::server::autopilot::shared::store::{Store, Unreadable, Update};
use crate::state::Server;
use crate::state::conditions::Condition;
use crate::state::shared_config::Overlay;

/// Reads the saved document, and applies its settings before any component reads them.
pub(in crate::server) fn open(
    settings: &mut Settings,
) -> Result<(Arc<Store>, Overlay), Unreadable> {
    let (store, document) = Store::open(settings)?;
    let mut overlay = Overlay { document: Arc::new(document), ..Overlay::default() };
    overlay.apply_to_settings(settings);
    Ok((Arc::new(store), overlay))
}

/// Applies the saved users, before the first client is accepted.
pub(in crate::server) fn start(server: &Server, mut overlay: Overlay) {
    server.conditions.set(Condition::USERS_UNCONFIRMED, server.settings().has_autopilot());
    server.put_users(overlay.apply_to_users(&server.acl.users(), server.acl.catalog));
    publish(server, overlay);
}

pub(super) fn apply(node: &mut ControlLoop, (document, _done): Update) {
    let server = Arc::clone(&node.server);
    let mut overlay = Overlay { document, ..Overlay::clone(&server.autopilot.overlay.load()) };
    let (mut settings, before) = (Settings::clone(&server.settings()), server.acl.users());
    overlay.apply_to_settings(&mut settings);
    node.put_shared_settings(settings);
    let users = overlay.apply_to_users(&before, server.acl.catalog);
    acl::replace_users(&server, users.clone(), None, Value::ok());
    if server.conditions.load().contains(Condition::USERS_UNCONFIRMED) {
        // These clients may have logged in with a password that was already revoked.
        let mut clients = server.clients.all();
        clients.retain(|client| {
            let name = &client.details.lock().user;
            before.get(name) != users.get(name)
        });
        server.kill(&clients, None, Value::ok());
    }
    tracing::info!(version = overlay.document.version.0, "shared configuration applied");
    publish(&server, overlay);
}

fn publish(server: &Server, overlay: Overlay) {
    let (settings, users) = (&overlay.invalid_settings, &overlay.invalid_users);
    if !settings.is_empty() || !users.is_empty() {
        tracing::warn!(?settings, ?users, "could not apply entries of the shared configuration");
    }
    server.autopilot.overlay.store(Arc::new(overlay));
}

/// Changes the overlay after a command on the node's own port. Removing an entry from
/// `own_settings` or `own_users` makes the value in force the node's own.
pub(super) fn edit_overlay<T>(server: &Server, edit: impl FnOnce(&mut Overlay) -> T) -> T {
    let mut overlay = Overlay::clone(&server.autopilot.overlay.load());
    let result = edit(&mut overlay);
    server.autopilot.overlay.store(Arc::new(overlay));
    result
}
