//! The rules by which one [`Context`] replaces another.
//!
//! An automatic reload must not break what works: it installs no files under which the node's own
//! chain fails a check that it passes now. The CAs and settings of peers may differ from this
//! node's, so a check that the previous chain also fails proves nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;

use super::certificate::{self, Role};
use super::chain::{self, Certificate};
use super::context::{self, Context, UNTIMELY};
use super::explain::{explain_refusal, refusal};
use super::files::Files;
use super::{ConfigError, uses_tls_bus};
use crate::config::Settings;
use crate::server::net::Socket;

const ROLES: [Role; 2] = [Role::Server, Role::Client];
/// The time limit of a trial handshake with another node.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes to which this one connects with TLS.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// Their hosts and TLS client ports.
    pub addresses: Vec<(String, u16)>,
    /// How many of these nodes the CAs of an automatic reload may lock out.
    pub expelled_max: usize,
}

impl Context {
    /// Builds a context at startup, or for a CONFIG SET of the settings `names`. The files of other
    /// settings are replaced only if [`Context::reload`] accepts them. This blocks.
    ///
    /// # Errors
    /// If a file or a setting is unusable, or if a certificate that is not valid now would replace
    /// a valid one.
    pub(crate) fn load(
        settings: &Settings,
        names: &[String],
        peers: &Peers,
    ) -> Result<Context, ConfigError> {
        let previous = super::current().ok();
        let files = Files::read(settings, previous.as_ref().map(|it| &it.files), names)?;
        let mut next = Context::build(settings, files, previous.as_deref())?;
        let Some(previous) = previous else { return Ok(next) };
        match next.reload(settings, peers) {
            Ok(reloaded) => next = reloaded.unwrap_or(next),
            Err(error) => next.warnings.push(format!("keeping the previous TLS files: {error}")),
        }
        next.replacing(&previous, names.iter().any(|name| name.starts_with("tls-ca-cert-")))
    }

    /// Reads the files again, with the settings that this context was built from. Returns `None` if
    /// none has changed. Refuses damaged files, and files that would break connections.
    pub(crate) fn reload(
        &self,
        settings: &Settings,
        peers: &Peers,
    ) -> Result<Option<Context>, ConfigError> {
        let files = Files::read(settings, None, &[])?;
        if files == self.files {
            return Ok(None);
        }
        files.check_for_damage(&self.files)?;
        let next = Context::build(settings, files, Some(self))?.replacing(self, false)?;
        if !next.trust.includes(&self.trust) {
            next.files.check_skipped(&self.files)?;
        }
        next.check_own_root(self, settings)?;
        let was_asked = self.dials_as.was_asked.load(Ordering::Relaxed);
        if was_asked || context::needs_client_certificate(settings) {
            next.check_role(self, Role::Client, settings)?;
        }
        if super::accepts_tls(settings) {
            next.check_role(self, Role::Server, settings)?;
        }
        if !Arc::ptr_eq(&next.trust_period, &self.trust_period) {
            let checked = next.check_peers(self, peers);
            checked.map_err(|reason| ConfigError::new(authorities_setting(settings), reason))?;
        }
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
        // If the node's certificate moves to another CA, its peers' certificates will soon follow,
        // so open links are not verified again.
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
        // A primary checks no name in the certificate of a replica.
        let checks_name =
            uses_tls_bus(settings) || (settings.tls_replication && role == Role::Server);
        let [before, after] = [previous, self].map(|it| it.verdicts(previous, role, checks_name));
        let mut verdicts = before.into_iter().zip(after);
        let Some(error) = verdicts.find_map(|(before, after)| before.ok().and(after.err())) else {
            return Ok(());
        };
        let links = if role == Role::Client { "outgoing links" } else { "incoming connections" };
        let reason = explain_refusal(&error);
        let reason = format!("peers would refuse the certificate on {links}: {reason}");
        let is_same = self.own(role).cert.first() == previous.own(role).cert.first();
        let setting = if is_same { authorities_setting(settings) } else { self.setting(role) };
        Err(ConfigError::new(setting, reason))
    }

    /// Refuses a CA set that drops the issuer of the node's certificate, unless it has the issuer
    /// of the new certificate. That issuer completes the served chain, and usually signs for
    /// clients too.
    fn check_own_root(&self, previous: &Context, settings: &Settings) -> Result<(), ConfigError> {
        let loses_root = |role| {
            let (before, after) = (&previous.own(role).cert, &self.own(role).cert);
            previous.trust.has_root_of(before)
                && !self.trust.has_root_of(before)
                && !self.trust.has_root_of(after)
        };
        if ROLES.into_iter().any(loses_root) {
            let reason = "the new CAs would refuse this node's own certificate";
            return Err(ConfigError::new(authorities_setting(settings), reason));
        }
        Ok(())
    }

    /// Refuses CAs that would cut this node off from more peers than it may expel. Open links may
    /// have outdated certificates, so this asks the peers for their current ones.
    ///
    /// Once refused, the same CA files stay refused until a handshake succeeds with every peer.
    /// Otherwise they could pass while a peer restarts, or when only one peer has yet to renew its
    /// certificate.
    fn check_peers(&self, previous: &Context, peers: &Peers) -> Result<(), String> {
        let was_refused = self.refused.lock().as_ref() == Some(&self.files.authorities);
        let lost_max = if was_refused { 0 } else { peers.expelled_max };
        let lost = peers.addresses.iter().filter(|(host, port)| {
            let dial = |context: &Context| {
                Socket::dial_with(host, *port, TRIAL_TIMEOUT, Some(Arc::clone(&context.outgoing)))
            };
            (was_refused || dial(previous).is_ok()) && dial(self).is_err()
        });
        let lost = Vec::from_iter(lost.take(lost_max + 1).map(|it| format!("{}:{}", it.0, it.1)));
        let is_refused = lost.len() > lost_max;
        *self.refused.lock() = is_refused.then(|| self.files.authorities.clone());
        match is_refused {
            true => {
                Err(format!("with the new CAs, no handshake succeeds with {}", lost.join(" or ")))
            }
            false => Ok(()),
        }
    }

    /// The results of four checks of this node's own chain: the usage check that every peer makes,
    /// verification with this node's CAs, another node's name check, and verification by a peer
    /// that trusts a root unknown to this node.
    fn verdicts(
        &self,
        previous: &Context,
        role: Role,
        checks_name: bool,
    ) -> [Result<(), CertificateError>; 4] {
        let own = self.own(role);
        let now = UnixTime::now();
        let [before, path] = [previous, self].map(|it| it.trust.path(&it.own(role).cert, now));
        let leaf = || path.first().ok_or(CertificateError::BadEncoding);
        let usable = permits(own, role).then_some(()).ok_or(CertificateError::InvalidPurpose);
        let trusted = leaf().and_then(|leaf| self.trust.verify(leaf, &own.cert, role, now));
        let named = trusted.clone().and_then(|()| self.for_nodes.check_name(&leaf()?.parsed));
        let root = |path: &[Certificate<'_>]| path.last().map(|last| last.issuer.clone());
        // The issuers of all but the last certificate are intermediates.
        let ends_at_intermediate =
            before.iter().rev().skip(1).any(|it| Some(&it.issuer) == root(&path).as_ref());
        let is_short = path.len() < before.len() || ends_at_intermediate;
        let intact = match is_short && root(&path) != root(&before) {
            true => Err(refusal("its chain lacks an intermediate")),
            false => chain::check_contents(&Vec::from_iter(&path), role, now),
        };
        [usable, trusted.clone(), if checks_name { named } else { Ok(()) }, trusted.or(intact)]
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

fn authorities_setting(settings: &Settings) -> &'static str {
    if settings.tls_ca_cert_file.is_some() { "tls-ca-cert-file" } else { "tls-ca-cert-dir" }
}

/// Whether the certificate's usage extensions permit the role.
pub(super) fn permits(pair: &CertifiedKey, role: Role) -> bool {
    let leaf = pair.cert.first().and_then(|der| certificate::parse(der).ok());
    leaf.is_some_and(|leaf| certificate::permits(&leaf, role))
}
