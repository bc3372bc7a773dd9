//! Authentication of HTTP requests as ACL users.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header;

use super::message::Request;
use crate::acl::{DEFAULT_USER, User};
use crate::engine::monotonic_millis;
use crate::state::Server;
use crate::state::acl::{AclEntry, Reason};

/// The name and the password of an ACL user.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Credentials {
    pub user: Vec<u8>,
    pub password: Vec<u8>,
}

impl Credentials {
    /// The credentials of HTTP basic authentication. An empty name stands for the default user.
    pub(super) fn basic(request: &Request) -> Option<Credentials> {
        let value = request.head.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let (_, encoded) = value.split_once(' ').filter(|it| it.0.eq_ignore_ascii_case("basic"))?;
        let decoded = STANDARD.decode(encoded.trim()).ok()?;
        let colon = decoded.iter().position(|&byte| byte == b':')?;
        let user = if colon == 0 { DEFAULT_USER } else { &decoded[..colon] };
        Some(Credentials { user: user.to_vec(), password: decoded[colon + 1..].to_vec() })
    }
}

/// The rest of an ACL LOG entry's `client-info`. Client libraries expect the fields of CLIENT INFO.
const NO_CLIENT: &str = "laddr= fd=-1 name= age=0 idle=0 flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 \
    qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r \
    cmd=auth user=default redir=-1 resp=2";

/// The user that the credentials prove. Without credentials, that is the default user if it needs
/// no password. Wrong credentials are recorded like a failed AUTH.
pub(super) fn log_in(
    server: &Server,
    request: &Request,
    credentials: Option<&Credentials>,
) -> Option<Arc<User>> {
    let users = server.acl.users();
    let Some(Credentials { user: name, password }) = credentials else {
        return Some(users.default_user()).filter(|user| user.is_open()).cloned();
    };
    let user = users.get(name).filter(|user| user.accepts(password)).cloned();
    if user.is_none() {
        server.stats.acl_access_denied_auth.fetch_add(1, Ordering::Relaxed);
        let entry = AclEntry {
            count: 1,
            reason: Reason::Auth,
            context: "http",
            object: b"AUTH".to_vec(),
            user: name.clone(),
            at: monotonic_millis(),
            client: format!("id=0 addr={} {NO_CLIENT}", request.peer).into_bytes(),
        };
        server.acl.log.add(entry, server.settings.load().acllog_max_len as usize);
    }
    user
}
