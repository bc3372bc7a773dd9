//! The rustls configurations that one version of the settings and of the files yields.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, ServerConfig};

use super::certificate::{self, Period, Role};
use super::explain::explain_refusal;
use super::files::{Files, PemFile};
use super::groups::{self, Groups, ServerConfigs};
use super::sessions::{SessionCache, Tickets};
use super::trust::Trust;
use super::verifier::{Names, Verifier};
use super::{ConfigError, ciphers, identity};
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
    /// The setting of an own certificate that is outside its validity period.
    untimely: Option<&'static str>,
    /// The pair for outgoing links, and the verifier that this node applies to other nodes.
    dials_as: Arc<CertifiedKey>,
    pub(super) for_nodes: Arc<Verifier>,
    files: Files,
}

impl Context {
    /// Reads the files and builds a context. This blocks.
    ///
    /// # Errors
    /// If a file or a setting is unusable, or if a certificate that is not valid now would replace
    /// a valid one of the `previous` context.
    pub(crate) fn load(
        settings: &Settings,
        previous: Option<&Context>,
    ) -> Result<Context, ConfigError> {
        Context::build(settings, Files::read(settings)?)?.replacing(previous)
    }

    /// Like [`Context::load`] with the settings that this context was built from. Returns `None` if
    /// no file has changed. It also refuses a certificate that would break outgoing links.
    pub(crate) fn reload(&self, settings: &Settings) -> Result<Option<Context>, ConfigError> {
        let files = Files::read(settings)?;
        if files == self.files {
            return Ok(None);
        }
        let next = Context::build(settings, files)?.replacing(Some(self))?;
        if dials_with_tls(settings) && next.dials_as.cert != self.dials_as.cert {
            next.check_dialing(self)?;
        }
        Ok(Some(next))
    }

    /// Refuses a certificate for outgoing links that fails a check which the previous one passes.
    /// Peers may trust other CAs than this node, so a check that both fail proves nothing.
    fn check_dialing(&self, previous: &Context) -> Result<(), ConfigError> {
        let Err(error) = self.verify_as_peer() else { return Ok(()) };
        let loses_usage = may_dial(&previous.dials_as) && !may_dial(&self.dials_as);
        if !loses_usage && previous.verify_as_peer().is_err() {
            return Ok(());
        }
        let has_own_pair = self.files.client.is_some();
        let setting = if has_own_pair { "tls-client-cert-file" } else { "tls-cert-file" };
        let reason = explain_refusal(&error);
        let reason = format!("peers would refuse the certificate on outgoing links: {reason}");
        Err(ConfigError::new(setting, reason))
    }

    /// Verifies the certificate for outgoing links, as a peer with the same settings would.
    fn verify_as_peer(&self) -> Result<(), CertificateError> {
        let (leaf, sent) = self.dials_as.cert.split_first().ok_or(CertificateError::BadEncoding)?;
        self.for_nodes.verify(leaf, sent, Role::Client, UnixTime::now())
    }

    fn replacing(self, previous: Option<&Context>) -> Result<Context, ConfigError> {
        let Some((setting, previous)) = self.untimely.zip(previous) else { return Ok(self) };
        let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
        let own = [&previous.certificates.server, &previous.certificates.client];
        let has_expired = own.into_iter().flatten().any(|status| status.not_after < now);
        if has_expired || previous.untimely.is_some() {
            return Ok(self);
        }
        Err(ConfigError::new(setting, UNTIMELY))
    }

    fn build(settings: &Settings, files: Files) -> Result<Context, ConfigError> {
        let mut warnings = Vec::new();
        let server = identity::load(&files.server, settings.tls_key_file_pass.as_deref())?;
        let passphrase = settings.tls_client_key_file_pass.as_deref();
        let client =
            files.client.as_ref().map(|pair| identity::load(pair, passphrase)).transpose()?;
        let authorities = authorities(&files.authorities)?;
        let trust = Arc::new(Trust::new(&authorities));
        check_authorities(settings, &authorities, &trust, &mut warnings)?;
        let own = [("tls-cert-file", Some(&server)), ("tls-client-cert-file", client.as_ref())];
        let untimely = own.into_iter().find(|(_, pair)| pair.is_some_and(|pair| is_untimely(pair)));
        let untimely = untimely.map(|(setting, _)| setting);
        warnings.extend(untimely.map(|setting| format!("{setting}: {UNTIMELY}")));
        let dials_as = client.as_ref().unwrap_or(&server);
        warnings.extend(likely_mistakes(settings, dials_as).map(str::to_owned));
        let lists = [&settings.tls_protocols, &settings.tls_ciphers, &settings.tls_ciphersuites];
        let lists = lists.map(|list| list.as_deref().map(String::from_utf8_lossy));
        let [versions, ciphers, suites] = lists.each_ref().map(Option::as_deref);
        let selection = ciphers::select(versions, ciphers, suites, &mut warnings)?;
        let builder = Builder { settings, selection, trust };
        let failed = |error: rustls::Error| ConfigError::new("tls-protocols", error.to_string());
        Ok(Context {
            clients: Arc::new(builder.clients(&server).map_err(failed)?),
            bus: Arc::new(builder.bus(&server).map_err(failed)?),
            outgoing: Arc::new(builder.outgoing(dials_as).map_err(failed)?),
            certificates: Certificates {
                server: server.cert.first().and_then(status),
                client: client.as_ref().and_then(|pair| status(pair.cert.first()?)),
                ca: authorities.iter().filter_map(status).min_by_key(|status| status.not_after),
            },
            warnings,
            untimely,
            dials_as: Arc::clone(dials_as),
            for_nodes: builder.for_nodes(),
            files,
        })
    }
}

const UNTIMELY: &str = "the certificate has expired or is not valid yet";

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
            dials_with_tls(settings) && !may_dial(dials_as),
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

fn dials_with_tls(settings: &Settings) -> bool {
    settings.tls_cluster || settings.tls_replication
}

/// Whether the certificate's usage extensions permit outgoing links.
fn may_dial(pair: &CertifiedKey) -> bool {
    let leaf = pair.cert.first().and_then(|der| certificate::parse(der).ok());
    leaf.is_some_and(|leaf| certificate::permits(&leaf, Role::Client))
}

fn is_untimely(pair: &CertifiedKey) -> bool {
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

    fn outgoing(&self, own: &Arc<CertifiedKey>) -> Result<ClientConfig, rustls::Error> {
        let mut config = ClientConfig::builder_with_provider(self.selection.provider(groups::ALL))
            .with_protocol_versions(&self.selection.versions)?
            .dangerous()
            .with_custom_certificate_verifier(self.for_nodes())
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))));
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}
