//! The checks of one certificate chain, by the rules of OpenSSL's `X509_verify_cert` at security
//! level 2. A chain starts with the leaf and ends with the root; `trust.rs` finds the chains.

use rustls::CertificateError;
use rustls::pki_types::{SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::extensions::{AuthorityKeyIdentifier, GeneralName, ParsedExtension};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::SignatureAlgorithm;

use super::certificate::{self, Period, Role};
use super::constraints;
use super::explain::refusal;
use super::name::Name;

const RSA_BITS_MIN: usize = 2048;

const WEAK_SIGNATURE: &str = "its chain has a signature algorithm that is weak or not supported, \
    such as SHA-1, SHA-224, or RSA-PSS with a salt that is not as long as the digest";

/// The encoded identifiers of the extensions that may be critical. Like Redis, redpoll accepts any
/// certificate policy, and does not check revocation.
const KNOWN_EXTENSIONS: [&[u8]; 12] = [
    &[0x55, 0x1d, 15],                // keyUsage
    &[0x55, 0x1d, 17],                // subjectAltName
    &[0x55, 0x1d, 19],                // basicConstraints
    &[0x55, 0x1d, 30],                // nameConstraints
    &[0x55, 0x1d, 31],                // crlDistributionPoints
    &[0x55, 0x1d, 32],                // certificatePolicies
    &[0x55, 0x1d, 33],                // policyMappings
    &[0x55, 0x1d, 36],                // policyConstraints
    &[0x55, 0x1d, 37],                // extendedKeyUsage
    &[0x55, 0x1d, 54],                // inhibitAnyPolicy
    &[0x2b, 6, 1, 5, 5, 7, 48, 1, 5], // OCSP noCheck
    NS_CERT_TYPE,
];
const NS_CERT_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];
const SUBJECT_KEY_ID: &[u8] = &[0x55, 0x1d, 14];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 35];
const PROXY_CERT_INFO: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 14];

/// The prefixes of the identifiers of keys and signatures: RSA, elliptic curves, Edwards curves.
const KEY_FAMILIES: [&[u8]; 3] =
    [&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d], &[0x2a, 0x86, 0x48, 0xce, 0x3d], &[0x2b, 0x65]];

/// A parsed certificate, with the fields that link it to its issuer.
pub(super) struct Certificate<'a> {
    pub parsed: X509Certificate<'a>,
    pub subject: Name,
    pub issuer: Name,
    key_id: Option<&'a [u8]>,
    authority: Option<AuthorityKeyIdentifier<'a>>,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Certificate<'a>, CertificateError> {
        let parsed = certificate::parse(der)?;
        let mut key_id = None;
        let mut authority = None;
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => key_id = Some(id.0),
                ParsedExtension::AuthorityKeyIdentifier(id) => authority = Some(id.clone()),
                _ => {}
            }
        }
        let subject = Name::of(parsed.subject());
        let issuer = Name::of(parsed.issuer());
        Ok(Certificate { parsed, subject, issuer, key_id, authority })
    }

    /// Whether `child` names this certificate as its issuer. This verifies no signature.
    pub(super) fn is_named_by(&self, child: &Certificate<'_>) -> bool {
        let family = |id: &[u8]| KEY_FAMILIES.iter().position(|prefix| id.starts_with(prefix));
        let key = family(self.parsed.public_key().algorithm.algorithm.as_bytes());
        let signature = family(child.parsed.signature_algorithm.algorithm.as_bytes());
        self.subject == child.issuer
            && key.zip(signature).is_none_or(|(key, signature)| key == signature)
            && child.authority.as_ref().is_none_or(|authority| self.has_identifier(authority))
    }

    fn has_identifier(&self, wanted: &AuthorityKeyIdentifier<'_>) -> bool {
        let issuer = wanted.authority_cert_issuer.iter().flatten().find_map(|name| match name {
            GeneralName::DirectoryName(name) => Some(name),
            _ => None,
        });
        wanted.key_identifier.as_ref().zip(self.key_id).is_none_or(|(id, own)| id.0 == own)
            && wanted.authority_cert_serial.is_none_or(|serial| serial == self.parsed.raw_serial())
            && issuer.is_none_or(|name| Name::of(name) == self.issuer)
    }

    /// Whether the certificate names itself as its issuer. A root's signature is never verified.
    pub(super) fn is_self_signed(&self) -> bool {
        self.is_named_by(self)
    }

    /// Whether subject and issuer have the same name. A CA issues such certificates to change its
    /// key.
    fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    pub(super) fn check_signed_by(&self, issuer: &Certificate<'_>) -> Result<(), CertificateError> {
        let algorithm = &self.parsed.signature_algorithm;
        let key = issuer.parsed.public_key();
        if *algorithm != self.parsed.tbs_certificate.signature {
            return Err(CertificateError::BadSignature);
        }
        check_key(&issuer.parsed)?;
        // Refuse RSA with SHA-1 here. It is the only weak algorithm that x509-parser would accept.
        let is_weak = [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&algorithm.algorithm);
        let has_other_salt = matches!(
            SignatureAlgorithm::try_from(algorithm),
            Ok(SignatureAlgorithm::RSASSA_PSS(pss)) if ![32, 48, 64].contains(&pss.salt_length())
        );
        if is_weak || has_other_salt {
            return Err(refusal(WEAK_SIGNATURE));
        }
        match self.parsed.verify_signature(Some(key)) {
            Err(X509Error::SignatureUnsupportedAlgorithm) => {}
            result => return result.map_err(|_| CertificateError::BadSignature),
        }
        // x509-parser lacks ECDSA with SHA-512 or P-521, so fall back to webpki. Its identifiers
        // for these are a tag byte, a length byte and the object identifier.
        let wanted = algorithm.algorithm.as_bytes();
        let mut algorithms = webpki::ALL_VERIFICATION_ALGS.to_vec();
        algorithms.retain(|algorithm| algorithm.signature_alg_id().get(2..) == Some(wanted));
        if algorithms.is_empty() {
            return Err(refusal(WEAK_SIGNATURE));
        }
        let key = SubjectPublicKeyInfoDer::from(key.raw);
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let message = &self.parsed.tbs_certificate;
        let signature = &self.parsed.signature_value;
        let verifies = |it| key.verify_signature(it, message.as_ref(), &signature.data).is_ok();
        algorithms.into_iter().any(verifies).then_some(()).ok_or(CertificateError::BadSignature)
    }
}

/// Verifies the signatures from the root downward, so that only keys that a CA has signed are used.
pub(super) fn check_signatures(chain: &[&Certificate<'_>]) -> Result<(), CertificateError> {
    chain.array_windows().rev().try_for_each(|[subject, issuer]| subject.check_signed_by(issuer))
}

/// Checks everything but the signatures.
pub(super) fn check_contents(
    chain: &[&Certificate<'_>],
    role: Role,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let mut intermediates = 0;
    for (index, current) in chain.iter().enumerate() {
        let parsed = &current.parsed;
        let issuers = &chain[index + 1..];
        Period::of(parsed).check(now)?;
        check_extensions(parsed)?;
        if index == 0 {
            check_key(parsed)?;
            if !certificate::permits(parsed, role) {
                return Err(CertificateError::InvalidPurpose);
            }
        } else {
            certificate::check_issuer(parsed, issuers.is_empty(), intermediates, role)?;
            if current.is_self_issued() {
                continue;
            }
            intermediates += 1;
        }
        issuers.iter().try_for_each(|it| constraints::check(parsed, index == 0, &it.parsed))?;
    }
    Ok(())
}

fn check_key(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    if let Ok(PublicKey::RSA(key)) = certificate.public_key().parsed()
        && key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8 < RSA_BITS_MIN
    {
        return Err(refusal("it or one of its CAs has an RSA key of less than 2048 bits"));
    }
    Ok(())
}

fn check_extensions(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    for extension in certificate.extensions() {
        let id = extension.oid.as_bytes();
        if id == PROXY_CERT_INFO {
            return Err(refusal("it is a proxy certificate"));
        }
        if extension.critical && !KNOWN_EXTENSIONS.contains(&id) {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        let is_used = [NS_CERT_TYPE, SUBJECT_KEY_ID, AUTHORITY_KEY_ID].contains(&id);
        if is_used && extension.parsed_extension().error().is_some() {
            return Err(CertificateError::BadEncoding);
        }
    }
    constraints::check_encoding(certificate)
}
