//! The fields of an X.509 certificate: validity period, permitted usage and names.

use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree, ParsedExtension};
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Version;

use super::explain::refusal;
use crate::config::table::CertificateUser;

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

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Checks a certificate that has signed another, with `depth` intermediates below it.
///
/// As in OpenSSL, a root needs no basic constraints if it has version 1, or a key usage that
/// permits signing.
pub(super) fn check_issuer(
    issuer: &X509Certificate<'_>,
    is_root: bool,
    depth: usize,
    role: Role,
    now: UnixTime,
) -> Result<(), CertificateError> {
    Period::of(issuer).check(now)?;
    let may_sign = issuer.key_usage().ok().flatten().map(|usage| usage.value.key_cert_sign());
    let constraints = issuer.basic_constraints().ok().flatten().map(|found| found.value);
    let is_old_root = is_root && (issuer.version() == X509Version::V1 || may_sign.is_some());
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
        Role::Server => usage.value.server_auth,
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

/// The common name, if it counts as a host: no subject alternative name is a DNS name.
fn common_host<'a>(leaf: &'a X509Certificate<'_>) -> Option<&'a str> {
    let has_dns_name =
        alternative_names(leaf).iter().any(|name| matches!(name, GeneralName::DNSName(_)));
    common_name(leaf).filter(|_| !has_dns_name)
}

/// Whether the certificate is for `wanted`, a host name or an IP address.
pub(super) fn is_for(leaf: &X509Certificate<'_>, wanted: &str) -> bool {
    let common = common_host(leaf);
    hosts(leaf).iter().map(String::as_str).chain(common).any(|name| name_matches(name, wanted))
}

/// Applies an issuer's DNS name constraints to a common name that counts as a host. As in OpenSSL,
/// the name is exempt unless it has the form of a host name with at least two labels.
pub(super) fn check_common_name(
    leaf: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    let is_host = |name: &&str| {
        name.contains('.')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._*".contains(&byte))
    };
    let Some(host) = common_host(leaf).filter(is_host) else { return Ok(()) };
    let constraints = issuer.name_constraints().map_err(|_| CertificateError::BadEncoding)?;
    let Some(constraints) = constraints.map(|found| found.value) else { return Ok(()) };
    let is_permitted = is_in_subtrees(host, constraints.permitted_subtrees.as_deref());
    let is_excluded = is_in_subtrees(host, constraints.excluded_subtrees.as_deref());
    if is_permitted == Some(false) || is_excluded == Some(true) {
        return Err(refusal("its common name violates the name constraints of a CA"));
    }
    Ok(())
}

/// Whether a DNS name among the subtrees covers the host. `None` if there is no DNS name.
fn is_in_subtrees(host: &str, subtrees: Option<&[GeneralSubtree<'_>]>) -> Option<bool> {
    let covers = |subtree: &GeneralSubtree<'_>| match subtree.base {
        GeneralName::DNSName(domain) => Some(is_in_domain(host, domain)),
        _ => None,
    };
    subtrees?.iter().filter_map(covers).reduce(|one, other| one || other)
}

/// Whether the host is the domain or below it. A domain that starts with a dot excludes itself.
fn is_in_domain(host: &str, domain: &str) -> bool {
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    let is_whole_labels = domain.is_empty() || domain.starts_with('.');
    host.strip_suffix(domain.as_str())
        .is_some_and(|rest| is_whole_labels || rest.is_empty() || rest.ends_with('.'))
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
