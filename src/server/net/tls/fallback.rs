//! Chain verification for the certificates that OpenSSL accepts and webpki does not: leaves with
//! X.509 version 1 or `CA:TRUE`, and chains with critical certificate policies.
//!
//! The caller has checked the leaf's dates and usage. This verifier follows one path without
//! backtracking, and refuses every restriction that it does not implement.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};

use super::certificate::{self, Role};
use super::explain::refusal;

/// The most signatures that one chain may cost. It also limits the chain's length.
const SIGNATURES_MAX: u32 = 8;

pub(super) const WEAK_SIGNATURE: &str = "its chain has a signature algorithm that is weak or not \
    supported, such as SHA-1, SHA-224, or RSA-PSS with a salt that is not as long as the digest";

/// Verifies that a chain leads from `leaf` through `intermediates` to one of the `roots`.
pub(super) fn verify(
    leaf: &X509Certificate<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
    role: Role,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let roots = roots.iter().map(|der| (der.as_ref(), true));
    let candidates = roots.chain(intermediates.iter().map(|der| (der.as_ref(), false)));
    let candidates: Vec<(X509Certificate<'_>, bool)> = candidates
        .filter_map(|(der, is_root)| Some((certificate::parse(der).ok()?, is_root)))
        .filter(|(issuer, is_root)| *is_root || !certificate::is_self_issued(issuer))
        .collect();
    let (mut subject, mut depth, mut budget) = (leaf, 0, SIGNATURES_MAX);
    'chain: loop {
        check_subject(subject)?;
        let mut failure = CertificateError::UnknownIssuer;
        for (issuer, is_root) in &candidates {
            if issuer.subject().as_raw() != subject.issuer().as_raw() {
                continue;
            }
            budget = budget.checked_sub(1).ok_or_else(|| refusal("its chain is too long"))?;
            let signed = check_signature(subject, issuer);
            match signed.and_then(|()| check_issuer(issuer, *is_root, depth, role, now)) {
                Ok(()) if *is_root => return Ok(()),
                Ok(()) => {
                    (subject, depth) = (issuer, depth + 1);
                    continue 'chain;
                }
                Err(error) => failure = error,
            }
        }
        return Err(failure);
    }
}

fn check_signature(
    subject: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    match subject.verify_signature(Some(issuer.public_key())) {
        Err(X509Error::SignatureUnsupportedAlgorithm) => {}
        result => return result.map_err(|_| CertificateError::BadSignature),
    }
    // x509-parser lacks ECDSA with SHA-512 or P-521. Their identifiers are a tag, a length and an
    // object identifier, without parameters.
    let wanted = subject.signature_algorithm.algorithm.as_bytes();
    let mut algorithms = webpki::ALL_VERIFICATION_ALGS.to_vec();
    algorithms.retain(|algorithm| algorithm.signature_alg_id().get(2..) == Some(wanted));
    if algorithms.is_empty() {
        return Err(refusal(WEAK_SIGNATURE));
    }
    let key = SubjectPublicKeyInfoDer::from(issuer.public_key().raw);
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let (message, signature) = (subject.tbs_certificate.as_ref(), &subject.signature_value.data);
    let is_valid =
        algorithms.iter().any(|it| key.verify_signature(*it, message, signature).is_ok());
    is_valid.then_some(()).ok_or(CertificateError::BadSignature)
}

/// Checks a certificate below the root. Like Redis, redpoll accepts any certificate policy.
fn check_subject(subject: &X509Certificate<'_>) -> Result<(), CertificateError> {
    // x509-parser verifies these two, and no other weak algorithm.
    if [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&subject.signature_algorithm.algorithm) {
        return Err(refusal(WEAK_SIGNATURE));
    }
    let mut critical = subject.iter_extensions().filter(|extension| extension.critical);
    let is_understood = critical.all(|extension| {
        matches!(
            extension.parsed_extension(),
            ParsedExtension::BasicConstraints(_)
                | ParsedExtension::CertificatePolicies(_)
                | ParsedExtension::KeyUsage(_)
                | ParsedExtension::ExtendedKeyUsage(_)
                | ParsedExtension::SubjectAlternativeName(_)
        )
    });
    is_understood.then_some(()).ok_or(CertificateError::UnhandledCriticalExtension)
}

/// Checks an issuer as the other verifier does, but refuses name constraints.
fn check_issuer(
    issuer: &X509Certificate<'_>,
    is_root: bool,
    depth: usize,
    role: Role,
    now: UnixTime,
) -> Result<(), CertificateError> {
    if !matches!(issuer.name_constraints(), Ok(None)) {
        return Err(refusal(
            "name constraints need a version 3 leaf without CA:TRUE, and no critical policies",
        ));
    }
    certificate::check_issuer(issuer, is_root, depth, role, now)
}
