//! The trusted CA certificates, and the verification of a peer's chain against them.
//!
//! As in OpenSSL, a chain must end in a self-signed certificate that is configured and has not
//! expired. Other configured certificates only serve as intermediates.

use std::cell::Cell;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use super::certificate::{self, Period, Role};
use super::explain::refusal;
use super::fallback;

const RSA_BITS_MIN: usize = 2048;

/// The configured CA certificates.
#[derive(Debug, Default)]
pub(super) struct Trust {
    /// The self-signed certificates, and the same as webpki's anchors in the same order.
    roots: Vec<CertificateDer<'static>>,
    anchors: Vec<TrustAnchor<'static>>,
    intermediates: Vec<CertificateDer<'static>>,
}

impl Trust {
    pub(super) fn new(certificates: &[CertificateDer<'static>]) -> Trust {
        let mut trust = Trust::default();
        for der in certificates {
            let Ok(parsed) = certificate::parse(der) else { continue };
            if !certificate::is_self_issued(&parsed) {
                trust.intermediates.push(der.clone());
            } else if let Ok(anchor) = webpki::anchor_from_trusted_cert(der) {
                trust.roots.push(der.clone());
                trust.anchors.push(anchor.to_owned());
            }
        }
        trust
    }

    pub(super) fn has_root(&self) -> bool {
        !self.roots.is_empty()
    }

    /// Verifies a peer's certificate, given the intermediates that the peer `sent`.
    pub(super) fn verify(
        &self,
        leaf: &X509Certificate<'_>,
        sent: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        Period::of(leaf).check(now)?;
        if !certificate::permits(leaf, role) {
            return Err(CertificateError::InvalidPurpose);
        }
        if let Ok(PublicKey::RSA(key)) = leaf.public_key().parsed()
            && key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8 < RSA_BITS_MIN
        {
            return Err(refusal("it has an RSA key of less than 2048 bits"));
        }
        if self.roots.iter().any(|root| root.as_ref() == leaf.as_raw()) {
            return Ok(());
        }
        let configured = self.intermediates.iter().map(|der| der.as_ref());
        let pool: Vec<CertificateDer<'_>> =
            configured.chain(sent.iter().map(|der| der.as_ref())).map(Into::into).collect();
        if leaf.version() == X509Version::V1 || leaf.is_ca() {
            return fallback::verify(leaf, &pool, &self.roots, role, now);
        }
        match self.verify_with_webpki(leaf, &pool, role, now) {
            Err(CertificateError::UnhandledCriticalExtension) => {
                fallback::verify(leaf, &pool, &self.roots, role, now)
            }
            result => result,
        }
    }

    fn verify_with_webpki(
        &self,
        leaf: &X509Certificate<'_>,
        pool: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let usage = match role {
            Role::Client => KeyUsage::client_auth(),
            Role::Server => KeyUsage::server_auth(),
        };
        let objection = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            self.check_issuers(leaf, path, role, now).map_err(|error| {
                objection.set(Some(error));
                // webpki then tries the other paths.
                webpki::Error::UnknownIssuer
            })
        };
        let der = CertificateDer::from(leaf.as_raw());
        let entity = EndEntityCert::try_from(&der).map_err(from_webpki)?;
        let algorithms = webpki::ALL_VERIFICATION_ALGS;
        entity
            .verify_for_usage(algorithms, &self.anchors, pool, now, usage, None, Some(&check))
            .map(drop)
            .map_err(|error| objection.take().unwrap_or_else(|| from_webpki(error)))
    }

    /// Checks what webpki ignores: the key usage of intermediates, a root's dates and limits, and
    /// name constraints on the leaf's common name.
    fn check_issuers(
        &self,
        leaf: &X509Certificate<'_>,
        path: &VerifiedPath<'_>,
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let check = |der: &[u8], is_root, depth| {
            let issuer = certificate::parse(der)?;
            certificate::check_common_name(leaf, &issuer)?;
            certificate::check_issuer(&issuer, is_root, depth, role, now)
        };
        let mut depth = 0;
        for intermediate in path.intermediate_certificates() {
            check(&intermediate.der(), false, depth)?;
            depth += 1;
        }
        // A renewed root has the same anchor as the expired one.
        let roots = self.roots.iter().zip(&self.anchors).filter(|(_, it)| *it == path.anchor());
        let results = roots.map(|(root, _)| check(root, true, depth));
        results.reduce(Result::or).unwrap_or(Err(CertificateError::UnknownIssuer))
    }
}

fn from_webpki(error: webpki::Error) -> CertificateError {
    use webpki::Error;
    match error {
        Error::UnknownIssuer => CertificateError::UnknownIssuer,
        Error::CertExpired { .. } | Error::InvalidCertValidity => CertificateError::Expired,
        Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        Error::UnsupportedCriticalExtension => CertificateError::UnhandledCriticalExtension,
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            refusal(fallback::WEAK_SIGNATURE)
        }
        other => refusal(format!("its chain is invalid ({other})")),
    }
}
