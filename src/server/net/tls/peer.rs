//! The certificates of a node at the other end of an open link, and their verification after a
//! reload.

use std::io;
use std::sync::{Arc, Weak};

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

use super::{Context, explain, server_name};
use crate::server::net::Stream;

/// The chain that a node presented in a link's handshake.
pub(in crate::server) struct PeerChain {
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    /// Whether the peer accepted the connection, and thus was the handshake's server.
    is_server: bool,
    /// Validity periods are checked for this time. A link outlives the certificate that opened it,
    /// which the peer has usually renewed since.
    opened_at: UnixTime,
    /// The latest context that accepted the chain. A new link has none, because a reload may have
    /// happened during its handshake.
    accepted_by: Weak<Context>,
}

impl PeerChain {
    /// `None` for a connection without TLS.
    pub(in crate::server) fn of(stream: &Stream, is_server: bool) -> Option<PeerChain> {
        let Stream::Tls(stream) = stream else { return None };
        let (leaf, intermediates) = stream.peer_chain()?.split_first()?;
        Some(PeerChain {
            leaf: leaf.clone(),
            intermediates: intermediates.to_vec(),
            is_server,
            opened_at: UnixTime::now(),
            accepted_by: Weak::new(),
        })
    }

    pub(in crate::server) fn is_accepted_by(&self, context: &Arc<Context>) -> bool {
        std::ptr::eq(self.accepted_by.as_ptr(), Arc::as_ptr(context))
    }

    /// Verifies the chain against the CAs and the expected names of `context`, once per context.
    ///
    /// # Errors
    /// The reason why a handshake would refuse the chain.
    pub(in crate::server) fn verify(&mut self, context: &Arc<Context>) -> Result<(), String> {
        if self.is_accepted_by(context) {
            return Ok(());
        }
        let (leaf, sent, time) = (&self.leaf, self.intermediates.as_slice(), self.opened_at);
        let verified = if self.is_server {
            // The verifier ignores the name that was dialled.
            context.for_nodes.verify_server_cert(leaf, sent, &server_name(""), &[], time).map(drop)
        } else {
            context.for_nodes.verify_client_cert(leaf, sent, time).map(drop)
        };
        verified.map_err(|error| explain(&io::Error::other(error)))?;
        self.accepted_by = Arc::downgrade(context);
        Ok(())
    }
}
