//! The choice of the key exchange group.
//!
//! A rustls server ranks P-384 above X25519 and P-256, whatever the order of its provider. P-384 is
//! several times slower, and costs most clients a `HelloRetryRequest`, since they send no key share
//! for it. A listener therefore has two configurations, and the `ClientHello` decides between them.

use std::sync::Arc;

use rustls::crypto::SupportedKxGroup;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::{NamedGroup, ServerConfig};

pub(super) type Groups = &'static [&'static dyn SupportedKxGroup];

/// A client sends key shares for the first group and for its X25519 part, which Redis accepts.
pub(super) static ALL: Groups = &[X25519MLKEM768, X25519, SECP256R1, SECP384R1];
pub(super) static FAST: Groups = &[X25519MLKEM768, X25519, SECP256R1];

/// The two configurations of a listener. They share their sessions.
pub(crate) struct ServerConfigs {
    pub(super) fast: Arc<ServerConfig>,
    pub(super) all: Arc<ServerConfig>,
}

impl ServerConfigs {
    /// The configuration for a client that offers these groups.
    pub(in crate::server) fn choose(&self, offered: &[NamedGroup]) -> Arc<ServerConfig> {
        // X25519MLKEM768 alone does not suffice, because TLS 1.2 cannot use it.
        let has_fast = [NamedGroup::X25519, NamedGroup::secp256r1].map(|it| offered.contains(&it));
        Arc::clone(if has_fast.contains(&true) { &self.fast } else { &self.all })
    }
}
