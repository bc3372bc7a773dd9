//! TLS configuration: certificates, peer verification, and the rustls configurations built from
//! the `tls-` settings.
//!
//! The process has one [`Context`]. Every thread fetches it with [`current`] for each handshake,
//! and the control loop replaces it on a reload. Open connections keep the one they began with.

mod certificate;
mod chain;
mod ciphers;
mod client;
mod constraints;
mod context;
#[cfg(any(test, fuzzing))]
pub(in crate::server) mod exercise;
mod explain;
mod files;
mod groups;
mod identity;
mod name;
mod peer;
mod reload;
mod sessions;
mod trust;
mod trust_settings;
mod user;
mod verifier;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;

pub(crate) use self::client::{Client, ClientOptions};
pub(crate) use self::context::Context;
pub(crate) use self::explain::explain;
pub(crate) use self::groups::ServerConfigs;
pub(in crate::server) use self::peer::PeerChain;
pub(in crate::server) use self::user::{has_expired, log_in};
use crate::config::Settings;
pub(crate) use reload::Peers;

static CURRENT: ArcSwapOption<Context> = ArcSwapOption::const_empty();

/// A setting or an option that cannot be used, and the reason. It never contains a passphrase.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}")]
pub(crate) struct ConfigError {
    pub setting: &'static str,
    pub reason: String,
}

impl ConfigError {
    pub(crate) fn new(setting: &'static str, reason: impl Into<String>) -> ConfigError {
        ConfigError { setting, reason: reason.into() }
    }
}

/// Whether the settings turn TLS on for any listener or link, and so need a [`Context`].
pub(crate) fn is_wanted(settings: &Settings) -> bool {
    accepts_tls(settings) || settings.tls_replication
}

fn accepts_tls(settings: &Settings) -> bool {
    settings.tls_port != 0
        || settings.gateway_tls_port != 0
        || uses_tls_bus(settings)
        || settings.http_uses_tls()
}

fn uses_tls_bus(settings: &Settings) -> bool {
    settings.tls_cluster || settings.cluster_allow_mixed_tls
}

/// The context in force.
///
/// # Errors
/// If the settings do not turn TLS on.
pub(crate) fn current() -> io::Result<Arc<Context>> {
    CURRENT.load_full().ok_or_else(|| io::Error::other("TLS is not configured"))
}

/// Replaces the context in force. Only the control plane calls this.
pub(in crate::server) fn install(context: Option<Arc<Context>>) {
    CURRENT.store(context);
}

/// The cryptographic primitives.
fn provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

/// The name under which rustls dials `host`. Only a DNS name is sent to the peer, as SNI.
pub(crate) fn server_name(host: &str) -> ServerName<'static> {
    let unnamed = || ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    ServerName::try_from(host.to_owned()).unwrap_or_else(|_| unnamed())
}
