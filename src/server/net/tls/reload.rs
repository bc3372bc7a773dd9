//! The rules by which one [`Context`] replaces another.
//!
//! An automatic reload must not break what works. The node cannot ask its peers, so it assumes that
//! they have its own CAs and settings. They may not, so a check that the previous certificate also
//! fails proves nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;

use super::ConfigError;
use super::certificate::{self, Role};
use super::chain::Certificate;
use super::context::{self, Context, UNTIMELY};
use super::explain::explain_refusal;
use super::files::Files;
use crate::config::Settings;

const ROLES: [Role; 2] = [Role::Server, Role::Client];

impl Context {
    /// Reads the files and builds a context, at startup or for CONFIG SET. This blocks.
    ///
    /// # Errors
    /// If a file or a setting is unusable, or if a certificate that is not valid now would replace
    /// a valid one of the `previous` context.
    pub(crate) fn load(
        settings: &Settings,
        previous: Option<&Context>,
        sets_authorities: bool,
    ) -> Result<Context, ConfigError> {
        let next = Context::build(settings, Files::read(settings)?)?;
        let Some(previous) = previous else { return Ok(next) };
        next.replacing(previous, sets_authorities)
    }

    /// Like [`Context::load`] with the settings that this context was built from. Returns `None` if
    /// no file has changed. It also refuses damaged files, and files that would break connections.
    pub(crate) fn reload(&self, settings: &Settings) -> Result<Option<Context>, ConfigError> {
        let files = Files::read(settings)?;
        if files == self.files {
            return Ok(None);
        }
        files.check_for_damage(&self.files)?;
        let next = Context::build(settings, files)?.replacing(self, false)?;
        if !next.trust.includes(&self.trust) {
            next.files.check_skipped(&self.files)?;
        }
        let was_asked = self.dials_as.was_asked.load(Ordering::Relaxed);
        if was_asked || context::needs_client_certificate(settings) {
            next.check_role(self, Role::Client, settings)?;
        }
        if settings.tls_port != 0 || uses_tls_bus(settings) || settings.http_uses_tls() {
            next.check_role(self, Role::Server, settings)?;
        }
        next.check_own_root(self, settings)?;
        next.dials_as.was_asked.store(was_asked, Ordering::Relaxed);
        Ok(Some(next))
    }

    fn replacing(
        mut self,
        previous: &Context,
        sets_authorities: bool,
    ) -> Result<Context, ConfigError> {
        for role in ROLES {
            if context::is_untimely(self.own(role)) && !context::is_untimely(previous.own(role)) {
                return Err(ConfigError::new(self.setting(role), UNTIMELY));
            }
        }
        // If the node's certificate moves to another CA, its peers' are about to move too.
        let moves = |role| {
            let before = &previous.own(role).cert;
            before.first() != self.own(role).cert.first() && !self.trust.has_root_of(before)
        };
        if !self.trust.includes(&previous.trust) {
            if !ROLES.into_iter().any(moves) {
                return Ok(self);
            }
            self.warnings.push(ROTATED.to_owned());
        } else if sets_authorities {
            return Ok(self);
        }
        self.trust_period = Arc::clone(&previous.trust_period);
        Ok(self)
    }

    /// Refuses a certificate that fails, in this role, a check which the previous one passes.
    fn check_role(
        &self,
        previous: &Context,
        role: Role,
        settings: &Settings,
    ) -> Result<(), ConfigError> {
        use CertificateError::{BadSignature, Expired, InvalidPurpose, NotValidYet};
        let has_links = uses_tls_bus(settings) || settings.tls_replication;
        // A primary checks no name in the certificate of a replica.
        let checks_name = uses_tls_bus(settings) || (has_links && role == Role::Server);
        let error = match self.verify_own(role, checks_name) {
            _ if permits(previous.own(role), role) && !permits(self.own(role), role) => {
                InvalidPurpose
            }
            Ok(()) => return Ok(()),
            Err(_) if previous.verify_own(role, checks_name).is_err() => return Ok(()),
            Err(error @ (BadSignature | Expired | NotValidYet | InvalidPurpose)) => error,
            Err(error) if has_links => error,
            // Clients have their own CAs and algorithms.
            Err(_) => return Ok(()),
        };
        let links = if role == Role::Client { "outgoing links" } else { "incoming connections" };
        let reason = explain_refusal(&error);
        let reason = format!("peers would refuse the certificate on {links}: {reason}");
        let is_same = self.own(role).cert.first() == previous.own(role).cert.first();
        let setting = if is_same { authorities_setting(settings) } else { self.setting(role) };
        Err(ConfigError::new(setting, reason))
    }

    /// Refuses CAs that lose the issuer of the node's certificate, unless they have that of its
    /// replacement. That issuer completes the served chain, and usually signs for clients too.
    fn check_own_root(&self, previous: &Context, settings: &Settings) -> Result<(), ConfigError> {
        let loses_root = |role| {
            let (before, after) = (&previous.own(role).cert, &self.own(role).cert);
            (context::verifies_peers(settings) || before.first() == after.first())
                && previous.trust.has_root_of(before)
                && !self.trust.has_root_of(after)
                && (before.first() == after.first() || !self.trust.has_root_of(before))
        };
        if ROLES.into_iter().any(loses_root) {
            let reason = "the new CAs would refuse this node's own certificate";
            return Err(ConfigError::new(authorities_setting(settings), reason));
        }
        Ok(())
    }

    /// Verifies an own certificate, as a peer with the same settings would.
    fn verify_own(&self, role: Role, checks_name: bool) -> Result<(), CertificateError> {
        let chain = self.own(role).cert.split_first();
        let ((leaf, sent), now) = (chain.ok_or(CertificateError::BadEncoding)?, UnixTime::now());
        if checks_name {
            return self.for_nodes.verify(leaf, sent, role, now);
        }
        self.trust.verify(&Certificate::parse(leaf)?, sent, role, now)
    }

    fn own(&self, role: Role) -> &CertifiedKey {
        if role == Role::Client { &self.dials_as.pair } else { &self.serves_as }
    }

    fn setting(&self, role: Role) -> &'static str {
        let is_separate = role == Role::Client && self.files.client.is_some();
        if is_separate { "tls-client-cert-file" } else { "tls-cert-file" }
    }
}

const ROTATED: &str = "the CA and the certificate have changed together: open links stay, but new \
    links fail between nodes that do not trust each other's CA";

fn uses_tls_bus(settings: &Settings) -> bool {
    settings.tls_cluster || settings.cluster_allow_mixed_tls
}

fn authorities_setting(settings: &Settings) -> &'static str {
    if settings.tls_ca_cert_file.is_some() { "tls-ca-cert-file" } else { "tls-ca-cert-dir" }
}

/// Whether the certificate's usage extensions permit the role.
pub(super) fn permits(pair: &CertifiedKey, role: Role) -> bool {
    let leaf = pair.cert.first().and_then(|der| certificate::parse(der).ok());
    leaf.is_some_and(|leaf| certificate::permits(&leaf, role))
}
