//! The fields of an X.509 certificate: validity period, permitted usage and names.

use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::Any;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Version;

use super::explain::refusal;
use crate::config::table::CertificateUser;

/// The encoded identifiers of Microsoft's and Netscape's Server Gated Cryptography. OpenSSL accepts
/// these extended key usages instead of `serverAuth`.
const SERVER_GATED: [&[u8]; 2] =
    [&[0x2b, 6, 1, 4, 1, 0x82, 0x37, 10, 3, 3], &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 4, 1]];

/// The side of a handshake that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

/// Parses a certificate of any version. A malformed or repeated extension is an error, so that a
/// restriction is never overlooked.
pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let Ok(([], parsed)) = X509Certificate::from_der(der) else {
        return Err(CertificateError::BadEncoding);
    };
    let is_readable = parsed.basic_constraints().is_ok()
        && parsed.key_usage().is_ok()
        && parsed.extended_key_usage().is_ok()
        && parsed.subject_alternative_name().is_ok();
    is_readable.then_some(parsed).ok_or(CertificateError::BadEncoding)
}

/// Splits concatenated DER values.
pub(super) fn elements(mut der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut found = Vec::new();
    while !der.is_empty() {
        let (rest, element) = Any::from_der(der).ok()?;
        found.push(element);
        der = rest;
    }
    Some(found)
}

/// A validity period in Unix seconds, both ends included.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub not_before: i64,
    pub not_after: i64,
}

impl Period {
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Period {
        let validity = certificate.validity();
        Period {
            not_before: validity.not_before.timestamp(),
            not_after: validity.not_after.timestamp(),
        }
    }

    pub(super) fn check(self, now: UnixTime) -> Result<(), CertificateError> {
        match i64::try_from(now.as_secs()).unwrap_or(i64::MAX) {
            now if now < self.not_before => Err(CertificateError::NotValidYet),
            now if now > self.not_after => Err(CertificateError::Expired),
            _ => Ok(()),
        }
    }
}

/// Checks a certificate that has signed another, with `depth` intermediates below it.
///
/// As in OpenSSL, a root needs no basic constraints if it has version 1, or a key usage or an
/// `nsCertType` that permits signing.
pub(super) fn check_issuer(
    issuer: &X509Certificate<'_>,
    is_root: bool,
    depth: usize,
    role: Role,
) -> Result<(), CertificateError> {
    let may_sign = issuer.key_usage().ok().flatten().map(|usage| usage.value.key_cert_sign());
    let constraints = issuer.basic_constraints().ok().flatten().map(|found| found.value);
    let is_netscape_ca = issuer.iter_extensions().any(
        |it| matches!(it.parsed_extension(), ParsedExtension::NSCertType(kind) if kind.ssl_ca()),
    );
    let is_old_root =
        is_root && (issuer.version() == X509Version::V1 || may_sign.is_some() || is_netscape_ca);
    if !constraints.map_or(is_old_root, |it| it.ca) || may_sign == Some(false) {
        return Err(refusal("its issuer is not a CA"));
    }
    if constraints.and_then(|it| it.path_len_constraint).is_some_and(|most| depth > most as usize) {
        return Err(refusal("its chain is longer than a CA permits"));
    }
    has_purpose(issuer, role).then_some(()).ok_or(CertificateError::InvalidPurpose)
}

/// Whether the extended key usage, if there is one, permits the role.
fn has_purpose(certificate: &X509Certificate<'_>, role: Role) -> bool {
    certificate.extended_key_usage().ok().flatten().is_none_or(|usage| match role {
        Role::Client => usage.value.client_auth,
        Role::Server => {
            let mut others = usage.value.other.iter();
            usage.value.server_auth || others.any(|id| SERVER_GATED.contains(&id.as_bytes()))
        }
    })
}

/// Whether every usage extension of a leaf permits the role, by OpenSSL's rules.
pub(super) fn permits(leaf: &X509Certificate<'_>, role: Role) -> bool {
    let is_server = role == Role::Server;
    has_purpose(leaf, role)
        && leaf.iter_extensions().all(|extension| match extension.parsed_extension() {
            ParsedExtension::KeyUsage(usage) => {
                usage.digital_signature()
                    || usage.key_agreement()
                    || (is_server && usage.key_encipherment())
            }
            ParsedExtension::NSCertType(kind) if is_server => kind.ssl_server(),
            ParsedExtension::NSCertType(kind) => kind.ssl_client(),
            _ => true,
        })
}

pub(super) fn alternative_names<'a>(leaf: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    match leaf.subject_alternative_name() {
        Ok(Some(names)) => &names.value.general_names,
        _ => &[],
    }
}

pub(super) fn common_name<'a>(leaf: &'a X509Certificate<'_>) -> Option<&'a str> {
    leaf.subject().iter_common_name().next()?.as_str().ok()
}

/// The ACL users that a client certificate names in `field`.
pub(super) fn user_names<'a>(
    leaf: &'a X509Certificate<'_>,
    field: CertificateUser,
) -> Vec<&'a str> {
    let uri = |name: &GeneralName<'a>| match *name {
        GeneralName::URI(uri) => Some(uri),
        _ => None,
    };
    match field {
        CertificateUser::Off => Vec::new(),
        CertificateUser::CommonName => common_name(leaf).into_iter().collect(),
        CertificateUser::Uri => alternative_names(leaf).iter().filter_map(uri).collect(),
    }
}

/// The DNS names and IP addresses among the subject alternative names.
pub(super) fn hosts(leaf: &X509Certificate<'_>) -> Vec<String> {
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .ok()
            .map(|ip| ip.to_string()),
        _ => None,
    };
    alternative_names(leaf).iter().filter_map(host).collect()
}

/// Whether any subject alternative name is a DNS name. If none is, the common name counts as a host
/// name.
pub(super) fn has_dns_name(leaf: &X509Certificate<'_>) -> bool {
    alternative_names(leaf).iter().any(|name| matches!(name, GeneralName::DNSName(_)))
}

/// Whether the certificate is for `wanted`, a host name or an IP address.
pub(super) fn is_for(leaf: &X509Certificate<'_>, wanted: &str) -> bool {
    let common = common_name(leaf).filter(|_| !has_dns_name(leaf));
    hosts(leaf).iter().map(String::as_str).chain(common).any(|name| name_matches(name, wanted))
}

/// Compares a certificate's name with a host. A leading `*` stands for exactly one label.
fn name_matches(presented: &str, wanted: &str) -> bool {
    if let Ok(ip) = wanted.parse::<IpAddr>() {
        return presented.parse() == Ok(ip);
    }
    let wanted = wanted.strip_suffix('.').unwrap_or(wanted);
    match (presented.strip_prefix("*."), wanted.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && domain.contains('.') && domain.eq_ignore_ascii_case(rest)
        }
        _ => presented.eq_ignore_ascii_case(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_exactly_one_label() {
        for (presented, wanted, is_match) in [
            ("Cache.Example", "cache.example.", true),
            ("*.db.example", "a.DB.example", true),
            ("*.db.example", "db.example", false),
            ("*.db.example", ".db.example", false),
            ("*.db.example", "a.b.db.example", false),
            ("*.example", "a.example", false),
            ("*.0.0.1", "127.0.0.1", false),
            ("::1", "0:0::1", true),
            ("cache.example\0.other", "cache.example", false),
        ] {
            assert_eq!(name_matches(presented, wanted), is_match, "{presented} for {wanted}");
        }
    }
}
