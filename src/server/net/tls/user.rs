//! Authentication of a new client by its TLS certificate (`tls-auth-clients-user`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::certificate::{self, Period};
use crate::base::Millis;
use crate::commands::Table;
use crate::commands::connection::describe;
use crate::server::net::Socket;
use crate::state::acl::{AclEntry, Reason};
use crate::state::{Client, Server};

/// Whether a peer's certificate is outside its validity period, as it may be in a resumed session.
pub(in crate::server) fn has_expired(der: &CertificateDer<'_>) -> bool {
    !certificate::parse(der).is_ok_and(|leaf| Period::of(&leaf).check(UnixTime::now()).is_ok())
}

/// Logs the client in as the first enabled user that its verified certificate names. If there is no
/// such user, the client stays the default user, and the ACL log records the name.
///
/// # Errors
/// If the certificate has expired since it was verified. Resuming a session verifies nothing and
/// yields a new ticket, so a client could otherwise keep its access forever.
pub(in crate::server) fn log_in(
    server: &Server,
    client: &mut Client,
    socket: &Socket,
    now: Millis,
) -> io::Result<()> {
    let Some(der) = socket.peer_certificate() else { return Ok(()) };
    let leaf = certificate::parse(der).map_err(|_| io::Error::other("malformed certificate"))?;
    if Period::of(&leaf).check(UnixTime::now()).is_err() {
        return Err(io::Error::other("the certificate of a resumed TLS session has expired"));
    }
    let settings = server.settings.load();
    let names = certificate::user_names(&leaf, settings.tls_auth_clients_user);
    let Some(first) = names.first() else { return Ok(()) };
    let users = server.acl.users();
    let mut named = names.iter().filter_map(|name| users.get(name.as_bytes()));
    if let Some(user) = named.find(|user| user.enabled) {
        client.authenticated = true;
        client.become_user(Arc::clone(user));
        return Ok(());
    }
    server.stats.acl_access_denied_tls_cert.fetch_add(1, Ordering::Relaxed);
    let entry = AclEntry {
        count: 1,
        reason: Reason::Certificate,
        context: "toplevel",
        object: Vec::new(),
        user: first.as_bytes().to_vec(),
        at: now,
        client: describe(Table::get(), &client.shared, now),
    };
    server.acl.log.add(entry, settings.acllog_max_len as usize);
    Ok(())
}
