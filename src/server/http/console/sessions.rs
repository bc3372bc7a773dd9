//! The logins of the console's viewers. They exist only in this process's memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use crate::acl::{User, Users};
use crate::server::http::login::Credentials;

const IDLE_LIMIT: Duration = Duration::from_secs(3600);
/// The session limit per user. A further login ends that user's least recently used session.
const SESSIONS_PER_USER: usize = 16;
const SESSIONS_MAX: usize = 1024;

/// The sessions by the digests of their tokens, so that the time of a lookup reveals no token.
#[derive(Default)]
pub(super) struct Sessions(BTreeMap<[u8; 32], Session>);

struct Session {
    credentials: Credentials,
    used_at: Instant,
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

impl Sessions {
    /// Returns the token of a new session, or `None` if there are too many.
    pub(super) fn begin(&mut self, credentials: Credentials, now: Instant) -> Option<String> {
        self.expire(now);
        let own = || self.0.iter().filter(|(_, it)| it.credentials.user == credentials.user);
        let oldest = own().min_by_key(|(_, session)| session.used_at).map(|(key, _)| *key);
        if let Some(oldest) = oldest.filter(|_| own().count() >= SESSIONS_PER_USER) {
            self.0.remove(&oldest);
        }
        let mut random = [0; 32];
        if self.0.len() >= SESSIONS_MAX || SystemRandom::new().fill(&mut random).is_err() {
            return None;
        }
        let token = URL_SAFE_NO_PAD.encode(random);
        self.0.insert(digest(&token), Session { credentials, used_at: now });
        Some(token)
    }

    /// The user and the password of a session. Ends the session if they are no longer valid.
    pub(super) fn resume(
        &mut self,
        token: &str,
        users: &Users,
        now: Instant,
    ) -> Option<(Arc<User>, Vec<u8>)> {
        self.expire(now);
        let session = self.0.get_mut(&digest(token))?;
        session.used_at = now;
        let Credentials { user, password } = session.credentials.clone();
        let Some(user) = users.get(&user).filter(|user| user.accepts(&password)) else {
            self.end(token);
            return None;
        };
        Some((Arc::clone(user), password))
    }

    pub(super) fn end(&mut self, token: &str) {
        self.0.remove(&digest(token));
    }

    fn expire(&mut self, now: Instant) {
        self.0.retain(|_, session| now.duration_since(session.used_at) < IDLE_LIMIT);
    }
}
