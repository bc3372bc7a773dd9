//! The certificates of a node at the other end of an open link, and their verification after a
//! reload.

use std::io;
use std::sync::{Arc, Weak};

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::certificate::{self, Role};
use super::{Context, explain};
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
    /// The `trust_period` of that context.
    trusted_in: Weak<()>,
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
            trusted_in: Weak::new(),
        })
    }

    pub(in crate::server) fn is_accepted_by(&self, context: &Arc<Context>) -> bool {
        std::ptr::eq(self.accepted_by.as_ptr(), Arc::as_ptr(context))
    }

    /// Checks the expected names once per context, and the chain whenever a CA has been withdrawn.
    ///
    /// # Errors
    /// The reason why a handshake would refuse the chain.
    pub(in crate::server) fn verify(&mut self, context: &Arc<Context>) -> Result<(), String> {
        if self.is_accepted_by(context) {
            return Ok(());
        }
        let as_text = |error| explain(&io::Error::other(rustls::Error::InvalidCertificate(error)));
        self.check(context).map_err(as_text)?;
        self.accepted_by = Arc::downgrade(context);
        self.trusted_in = Arc::downgrade(&context.trust_period);
        Ok(())
    }

    fn check(&self, context: &Context) -> Result<(), CertificateError> {
        if std::ptr::eq(self.trusted_in.as_ptr(), Arc::as_ptr(&context.trust_period)) {
            return context.for_nodes.check_name(&certificate::parse(&self.leaf)?);
        }
        let role = if self.is_server { Role::Server } else { Role::Client };
        let verify = |time| context.for_nodes.verify(&self.leaf, &self.intermediates, role, time);
        match verify(self.opened_at) {
            // A CA's certificate may have been renewed since the link opened: try the current time.
            Err(CertificateError::NotValidYet) => verify(UnixTime::now()),
            result => result,
        }
    }
}
