//! The rustls configurations that one version of the settings and of the files yields.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};

use super::certificate::{self, Period, Role};
use super::files::{Files, PemFile};
use super::groups::{self, Groups, ServerConfigs};
use super::identity::{self, ClientIdentity};
use super::sessions::{SessionCache, Tickets};
use super::trust::Trust;
use super::verifier::{Names, Verifier};
use super::{ConfigError, ciphers, reload};
use crate::config::Settings;
use crate::config::table::AuthClients;
use crate::state::tls::{CertificateStatus, Certificates};

/// The TLS configuration of a server or a sentinel.
pub(crate) struct Context {
    /// For `tls-port`. It follows `tls-auth-clients`.
    pub clients: Arc<ServerConfigs>,
    /// For incoming bus links. It always demands a certificate, and resumes no session.
    pub bus: Arc<ServerConfigs>,
    /// For all outgoing links.
    pub outgoing: Arc<ClientConfig>,
    /// The certificates, as INFO reports them.
    pub certificates: Certificates,
    /// The parts of the settings that are ignored, and other likely mistakes, for the server log.
    pub warnings: Vec<String>,
    pub(super) serves_as: Arc<CertifiedKey>,
    pub(super) dials_as: Arc<ClientIdentity>,
    pub(super) trust: Arc<Trust>,
    /// The verifier that this node applies to other nodes.
    pub(super) for_nodes: Arc<Verifier>,
    /// A token that successive contexts share until a CA is withdrawn. The chain of an open link is
    /// verified once per token.
    pub(super) trust_period: Arc<()>,
    pub(super) files: Files,
    /// The CA files that a reload has last refused because they would lock out peers. Successive
    /// contexts share them.
    pub(super) refused: Arc<Mutex<Option<Vec<PemFile>>>>,
}

impl Context {
    pub(super) fn build(
        settings: &Settings,
        files: Files,
        previous: Option<&Context>,
    ) -> Result<Context, ConfigError> {
        let mut warnings: Vec<String> = files.warnings().collect();
        let authorities = authorities(&files.authorities)?;
        let trust = Arc::new(Trust::new(&authorities));
        let server = identity::load(&files.server, settings.tls_key_file_pass.as_deref(), &trust)?;
        let passphrase = settings.tls_client_key_file_pass.as_deref();
        let client = files.client.as_ref().map(|pair| identity::load(pair, passphrase, &trust));
        let client = client.transpose()?;
        check_authorities(settings, &authorities, &trust, &mut warnings)?;
        let own = [("tls-cert-file", Some(&server)), ("tls-client-cert-file", client.as_ref())];
        let untimely = own.into_iter().find(|(_, pair)| pair.is_some_and(|pair| is_untimely(pair)));
        warnings.extend(untimely.map(|(setting, _)| format!("{setting}: {UNTIMELY}")));
        let pair = Arc::clone(client.as_ref().unwrap_or(&server));
        warnings.extend(likely_mistakes(settings, &pair).map(str::to_owned));
        let was_asked = previous.map(|it| Arc::clone(&it.dials_as.was_asked)).unwrap_or_default();
        let dials_as = Arc::new(ClientIdentity { pair, was_asked });
        let lists = [&settings.tls_protocols, &settings.tls_ciphers, &settings.tls_ciphersuites];
        let lists = lists.map(|list| list.as_deref().map(String::from_utf8_lossy));
        let [versions, ciphers, suites] = lists.each_ref().map(Option::as_deref);
        let selection = ciphers::select(versions, ciphers, suites, &mut warnings)?;
        let builder = Builder { settings, selection, trust };
        let failed = |error: rustls::Error| ConfigError::new("tls-protocols", error.to_string());
        Ok(Context {
            clients: Arc::new(builder.clients(&server).map_err(failed)?),
            bus: Arc::new(builder.bus(&server).map_err(failed)?),
            outgoing: Arc::new(builder.outgoing(&dials_as).map_err(failed)?),
            certificates: Certificates {
                server: server.cert.first().and_then(status),
                client: client.as_ref().and_then(|pair| status(pair.cert.first()?)),
                ca: authorities.iter().filter_map(status).min_by_key(|status| status.not_after),
            },
            warnings,
            serves_as: server,
            dials_as,
            for_nodes: builder.for_nodes(),
            trust: builder.trust,
            trust_period: Arc::default(),
            files,
            refused: previous.map(|it| Arc::clone(&it.refused)).unwrap_or_default(),
        })
    }
}

pub(super) const UNTIMELY: &str = "the certificate has expired or is not valid yet";

/// The certificates in all CA files.
pub(super) fn authorities(files: &[PemFile]) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let lists: Result<Vec<_>, _> = files.iter().map(PemFile::certificates).collect();
    Ok(lists?.concat())
}

fn check_authorities(
    settings: &Settings,
    authorities: &[CertificateDer<'_>],
    trust: &Trust,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let verifies_peers = settings.tls_auth_clients != AuthClients::No
        || settings.tls_cluster
        || settings.tls_replication;
    if verifies_peers && authorities.is_empty() {
        return Err(match settings.tls_ca_cert_dir {
            Some(_) => ConfigError::new("tls-ca-cert-dir", "the directory has no certificate"),
            None => ConfigError::new(
                "tls-ca-cert-file",
                "tls-auth-clients, tls-cluster and tls-replication need it, or tls-ca-cert-dir",
            ),
        });
    }
    if verifies_peers && !trust.has_root() {
        let warning = "no CA certificate is a self-signed root: every peer will be refused";
        warnings.push(warning.to_owned());
    }
    Ok(())
}

/// Warnings about settings that are accepted but probably do not do what the operator expects.
fn likely_mistakes(
    settings: &Settings,
    dials_as: &CertifiedKey,
) -> impl Iterator<Item = &'static str> + use<> {
    let mistakes = [
        (
            needs_client_certificate(settings) && !reload::permits(dials_as, Role::Client),
            "the certificate for outgoing links is not for clients: set tls-client-cert-file",
        ),
        (
            settings.tls_client_cert_file.is_some() != settings.tls_client_key_file.is_some(),
            "tls-client-cert-file and tls-client-key-file have no effect unless both are set",
        ),
        (
            settings.tls_dh_params_file.is_some(),
            "tls-dh-params-file has no effect: all key exchanges use elliptic curves",
        ),
    ];
    mistakes.into_iter().filter_map(|(applies, warning)| applies.then_some(warning))
}

/// Whether a peer with the same settings requests a certificate on this node's outgoing links.
pub(super) fn needs_client_certificate(settings: &Settings) -> bool {
    settings.tls_cluster
        || (settings.tls_replication && settings.tls_auth_clients != AuthClients::No)
}

pub(super) fn is_untimely(pair: &CertifiedKey) -> bool {
    let leaf = pair.cert.first().and_then(|der| certificate::parse(der).ok());
    leaf.is_some_and(|leaf| Period::of(&leaf).check(UnixTime::now()).is_err())
}

fn status(der: &CertificateDer<'_>) -> Option<CertificateStatus> {
    let parsed = certificate::parse(der).ok()?;
    let digits = parsed.serial.to_str_radix(16).to_uppercase();
    // OpenSSL prints whole bytes.
    let serial = if digits.len() % 2 == 1 { format!("0{digits}") } else { digits };
    Some(CertificateStatus { serial, not_after: Period::of(&parsed).not_after })
}

/// The inputs that the three configurations share.
struct Builder<'a> {
    settings: &'a Settings,
    selection: ciphers::Selection,
    trust: Arc<Trust>,
}

impl Builder<'_> {
    /// The verifier for other nodes, in both directions.
    fn for_nodes(&self) -> Arc<Verifier> {
        let list = self.settings.tls_expected_peer_name.as_deref().unwrap_or_default();
        let list: Vec<String> =
            String::from_utf8_lossy(list).split_ascii_whitespace().map(str::to_owned).collect();
        let is_set = self.settings.tls_expected_peer_name.is_some();
        let names = if is_set { Names::OneOf(list) } else { Names::Unchecked };
        Verifier::new(Some(Arc::clone(&self.trust)), names, true)
    }

    /// A configuration without session resumption.
    fn server(
        &self,
        own: &Arc<CertifiedKey>,
        verifier: Option<Arc<Verifier>>,
        groups: Groups,
    ) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(self.selection.provider(groups))
            .with_protocol_versions(&self.selection.versions)?;
        let builder = match verifier {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config =
            builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))));
        config.ignore_client_order = self.settings.tls_prefer_server_ciphers;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn bus(&self, own: &Arc<CertifiedKey>) -> Result<ServerConfigs, rustls::Error> {
        let config = |groups| self.server(own, Some(self.for_nodes()), groups).map(Arc::new);
        Ok(ServerConfigs { fast: config(groups::FAST)?, all: config(groups::ALL)? })
    }

    fn clients(&self, own: &Arc<CertifiedKey>) -> Result<ServerConfigs, rustls::Error> {
        let settings = self.settings;
        let verifier = (settings.tls_auth_clients != AuthClients::No).then(|| {
            let is_mandatory = settings.tls_auth_clients == AuthClients::Yes;
            Verifier::new(Some(Arc::clone(&self.trust)), Names::Unchecked, is_mandatory)
        });
        let mut fast = self.server(own, verifier.clone(), groups::FAST)?;
        let mut all = self.server(own, verifier, groups::ALL)?;
        let timeout = settings.tls_session_cache_timeout;
        if settings.tls_session_caching && timeout > 0 {
            let cache = Arc::new(SessionCache::new(settings.tls_session_cache_size, timeout));
            let tickets = Arc::new(Tickets::new(timeout)?);
            for config in [&mut fast, &mut all] {
                config.session_storage = Arc::<SessionCache>::clone(&cache);
                config.ticketer = Arc::<Tickets>::clone(&tickets);
                config.send_tls13_tickets = 1;
            }
        }
        Ok(ServerConfigs { fast: Arc::new(fast), all: Arc::new(all) })
    }

    fn outgoing(&self, own: &Arc<ClientIdentity>) -> Result<ClientConfig, rustls::Error> {
        let mut config = ClientConfig::builder_with_provider(self.selection.provider(groups::ALL))
            .with_protocol_versions(&self.selection.versions)?
            .dangerous()
            .with_custom_certificate_verifier(self.for_nodes())
            .with_client_cert_resolver(Arc::<ClientIdentity>::clone(own));
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}
