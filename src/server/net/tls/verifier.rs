//! The certificate verifier that rustls calls, for both sides of a handshake.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;

use super::certificate::{self, Role};
use super::chain::Certificate;
use super::explain::refusal;
use super::trust::Trust;

/// The accepted names. A peer's certificate must have one of them.
#[derive(Clone, Debug)]
pub(super) enum Names {
    /// Any name will do, as in Redis.
    Unchecked,
    OneOf(Vec<String>),
    /// Like `OneOf`, but a certificate without host names among its SANs passes.
    IfPresent(Vec<String>),
}

/// A policy for peers' certificates. It always verifies that the peer has the private key.
#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any certificate.
    trust: Option<Arc<Trust>>,
    names: Names,
    /// Whether a client must present a certificate.
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        trust: Option<Arc<Trust>>,
        names: Names,
        is_mandatory: bool,
    ) -> Arc<Verifier> {
        let algorithms = super::provider().signature_verification_algorithms;
        Arc::new(Verifier { trust, names, is_mandatory, algorithms })
    }

    pub(super) fn verify(
        &self,
        leaf: &[u8],
        sent: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let Some(trust) = &self.trust else { return Ok(()) };
        let leaf = Certificate::parse(leaf)?;
        trust.verify(&leaf, sent, role, now)?;
        self.check_name(&leaf.parsed)
    }

    pub(super) fn check_name(&self, leaf: &X509Certificate<'_>) -> Result<(), CertificateError> {
        let wanted = match &self.names {
            Names::Unchecked => return Ok(()),
            Names::IfPresent(_) if certificate::hosts(leaf).is_empty() => return Ok(()),
            Names::OneOf(wanted) | Names::IfPresent(wanted) => wanted,
        };
        if wanted.iter().any(|name| certificate::is_for(leaf, name)) {
            return Ok(());
        }
        let mut presented = certificate::hosts(leaf);
        if presented.is_empty() {
            presented.extend(certificate::common_name(leaf).map(str::to_owned));
        }
        presented.truncate(8);
        Err(refusal(format!("it is for {presented:?}, not for the name {}", wanted.join(" or "))))
    }
}

/// The methods that both verifier traits have.
macro_rules! signature_checks {
    () => {
        // rustls' own signature checks take the key from webpki's parser, which refuses version 1.
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = certificate::parse(leaf)?;
            let key = SubjectPublicKeyInfoDer::from(leaf.public_key().raw);
            let key =
                RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
            let schemes =
                self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
            schemes
                .flat_map(|(_, algorithms)| algorithms.iter())
                .any(|algorithm| {
                    key.verify_signature(*algorithm, message, signed.signature()).is_ok()
                })
                .then(HandshakeSignatureValid::assertion)
                .ok_or(CertificateError::BadSignature.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = certificate::parse(leaf)?;
            let key = SubjectPublicKeyInfoDer::from(leaf.public_key().raw);
            verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        _dialled: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, sent, Role::Server, now)?;
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    /// Like Redis, the server names no CA: some clients would withhold a certificate whose issuer
    /// is not in the list.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, sent, Role::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}
