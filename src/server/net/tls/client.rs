//! The TLS configuration of the command-line tools.
//!
//! Unlike a server, a tool checks host names, unless the certificate has none among its SANs. A
//! host name that is dialled must be in the certificate. Nodes name each other by IP address, which
//! few certificates contain. For an address, the certificate may therefore have the hostname that
//! the cluster announces for it, or a host name that the tool has dialled before.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;

use super::files::{Pair, PemFile};
use super::trust::Trust;
use super::verifier::{Names, Verifier};
use super::{ConfigError, ciphers, context, groups, identity, server_name};

/// A tool's TLS options. Errors name them as `redis-cli` does, without the dashes.
#[derive(Default)]
pub(crate) struct ClientOptions {
    pub cacert: Option<PathBuf>,
    pub cacertdir: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    /// The default is the file of `cert`.
    pub key: Option<PathBuf>,
    pub key_pass: Option<String>,
    pub sni: Option<String>,
    pub skip_name_check: bool,
    pub insecure: bool,
    pub ciphers: Option<String>,
    pub ciphersuites: Option<String>,
}

/// A tool's certificates and its policy for servers.
#[derive(Debug)]
pub(crate) struct Client {
    /// Everything but the verifier, which depends on the host.
    template: ClientConfig,
    /// `None` with `insecure`.
    trust: Option<Arc<Trust>>,
    sni: Option<String>,
    checks_names: bool,
    /// Whether the node's own configuration applies instead of the other fields.
    is_node: bool,
    aliases: Mutex<Aliases>,
}

/// The host names that a certificate may have instead of an IP address.
#[derive(Debug, Default)]
struct Aliases {
    dialled: BTreeSet<String>,
    announced: BTreeMap<String, BTreeSet<String>>,
}

impl Client {
    /// Reads the files. Without a CA option, the client trusts the system's store.
    ///
    /// # Errors
    /// If a file or an option is unusable.
    pub(crate) fn load(options: &ClientOptions) -> Result<Client, ConfigError> {
        if options.sni.as_deref().is_some_and(|name| ServerName::try_from(name).is_err()) {
            return Err(ConfigError::new("sni", "this is not a valid host name"));
        }
        let trust = (!options.insecure).then(|| load_trust(options)).transpose()?;
        let ciphers = options.ciphers.as_deref();
        let suites = options.ciphersuites.as_deref();
        let selection = ciphers::select(None, ciphers, suites, &mut Vec::new())?;
        let builder = ClientConfig::builder_with_provider(selection.provider(groups::ALL))
            .with_protocol_versions(&selection.versions)
            .map_err(|error| ConfigError::new("tls", error.to_string()))?
            .with_root_certificates(rustls::RootCertStore::empty());
        let mut template = match (&options.cert, &options.key) {
            (None, None) => builder.with_no_client_auth(),
            (None, Some(_)) => return Err(ConfigError::new("key", "a key needs a certificate")),
            (Some(cert), key) => {
                let chain = PemFile::read("cert", cert)?;
                let pair = Pair { chain, key: PemFile::read("key", key.as_ref().unwrap_or(cert))? };
                let passphrase = options.key_pass.as_deref().map(str::as_bytes);
                let own = identity::load(&pair, passphrase, &trust.clone().unwrap_or_default())?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
            }
        };
        template.resumption = Resumption::disabled();
        let sni = options.sni.clone();
        let checks_names = !options.skip_name_check;
        Ok(Client { template, trust, sni, checks_names, is_node: false, aliases: Mutex::default() })
    }

    /// A client inside a node: it presents and accepts the same certificates as the node's links.
    ///
    /// # Errors
    /// If TLS is not configured.
    pub(crate) fn of_node() -> std::io::Result<Client> {
        let template = ClientConfig::clone(&super::current()?.outgoing);
        let aliases = Mutex::default();
        Ok(Client { template, trust: None, sni: None, checks_names: true, is_node: true, aliases })
    }

    /// The configuration and the server name for a handshake with `host`.
    pub(crate) fn config_for(&self, host: &str) -> (Arc<ClientConfig>, ServerName<'static>) {
        if self.is_node {
            let current = super::current().map(|context| Arc::clone(&context.outgoing));
            return (current.unwrap_or_else(|_| self.template.clone().into()), server_name(host));
        }
        let names = match self.checks_names {
            true => Names::IfPresent(self.names_for(host)),
            false => Names::Unchecked,
        };
        let mut config = self.template.clone();
        config.dangerous().set_certificate_verifier(Verifier::new(self.trust.clone(), names, true));
        (Arc::new(config), server_name(self.sni.as_deref().unwrap_or(host)))
    }

    /// Records the hostname that a verified node announces for an IP address.
    pub(crate) fn learn_hostname(&self, ip: &str, hostname: &str) {
        let announced = &mut self.aliases.lock().announced;
        announced.entry(ip.to_owned()).or_default().insert(hostname.to_owned());
    }

    fn names_for(&self, host: &str) -> Vec<String> {
        if let Some(name) = &self.sni {
            return vec![name.clone()];
        }
        let mut aliases = self.aliases.lock();
        let mut names = vec![host.to_owned()];
        if host.parse::<IpAddr>().is_ok() {
            let announced = aliases.announced.get(host).into_iter().flatten();
            names.extend(announced.chain(&aliases.dialled).cloned());
        } else {
            aliases.dialled.insert(host.to_owned());
        }
        names
    }
}

fn load_trust(options: &ClientOptions) -> Result<Arc<Trust>, ConfigError> {
    let read = |path: &Path| PemFile::read("cacert", path);
    let mut files = Vec::from_iter(options.cacert.as_deref().map(read).transpose()?);
    if let Some(directory) = &options.cacertdir {
        files.extend(PemFile::read_directory("cacertdir", directory)?.0);
    }
    let certificates = match (files.is_empty(), &options.cacertdir) {
        (false, _) => context::authorities(&files)?,
        (true, Some(_)) => {
            return Err(ConfigError::new("cacertdir", "the directory has no certificate"));
        }
        (true, None) => rustls_native_certs::load_native_certs().certs,
    };
    Ok(Arc::new(Trust::new(&certificates)))
}
