//! The name constraints of a CA (RFC 5280, section 4.2.1.10), as OpenSSL applies them.
//!
//! A name must be within one of the permitted subtrees of its type, if there are any, and within no
//! excluded one. A name that cannot be compared with a subtree of its type is refused.

use std::mem::discriminant;

use rustls::CertificateError;
use x509_parser::asn1_rs::{Any, Class, FromDer, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;

use super::certificate::{self, elements};
use super::explain::refusal;
use super::name::{self, Name};

/// The most pairs of a name and a subtree that one certificate and one CA may have.
const COMPARISONS_MAX: usize = 1 << 20;
/// The encoded identifier of an `otherName` that is an internationalized mail address.
const SMTP_UTF8_MAILBOX: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 8, 9];

struct Subtree<'a> {
    base: GeneralName<'a>,
    is_excluded: bool,
    /// Whether it has a minimum or a maximum depth, which RFC 5280 forbids.
    has_bounds: bool,
}

/// Checks the names of `subject` against the constraints of a CA above it.
pub(super) fn check(
    subject: &X509Certificate<'_>,
    is_leaf: bool,
    authority: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    let subtrees = subtrees(authority)?;
    if subtrees.is_empty() {
        return Ok(());
    }
    let hosts = if is_leaf { common_hosts(subject) } else { Vec::new() };
    let mut names = names(subject).ok_or(CertificateError::BadEncoding)?;
    names.extend(hosts.iter().map(|host| GeneralName::DNSName(host)));
    let is_allowed = names.len().saturating_mul(subtrees.len()) <= COMPARISONS_MAX
        && names.iter().all(|name| is_allowed(name, &subtrees) == Some(true));
    is_allowed.then_some(()).ok_or_else(|| refusal("it violates the name constraints of a CA"))
}

/// Refuses malformed constraints, even in a certificate that has issued none.
pub(super) fn check_encoding(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    subtrees(certificate).map(drop)
}

fn subtrees<'a>(authority: &X509Certificate<'a>) -> Result<Vec<Subtree<'a>>, CertificateError> {
    match authority.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS) {
        Ok(None) => Ok(Vec::new()),
        Ok(Some(extension)) => parse(extension.value).ok_or(CertificateError::BadEncoding),
        Err(_) => Err(CertificateError::BadEncoding),
    }
}

/// Parses the extension. x509-parser would skip a malformed list, and so lift its restriction.
fn parse(extension: &[u8]) -> Option<Vec<Subtree<'_>>> {
    let (_, lists) = Any::from_der(extension).ok().filter(|(_, it)| it.tag() == Tag::Sequence)?;
    let mut found = Vec::new();
    for list in elements(lists.data)? {
        let is_excluded = match (list.class(), list.tag()) {
            (Class::ContextSpecific, Tag(0)) => false,
            (Class::ContextSpecific, Tag(1)) => true,
            _ => return None,
        };
        for subtree in elements(list.data)? {
            let mut fields = elements(subtree.data)?.into_iter();
            let base = GeneralName::try_from(fields.next()?).ok().filter(is_valid)?;
            let has_bounds = fields.any(|bound| bound.tag() != Tag(0) || bound.data != [0]);
            found.push(Subtree { base, is_excluded, has_bounds });
        }
    }
    Some(found)
}

fn is_valid(name: &GeneralName<'_>) -> bool {
    !matches!(name, GeneralName::Invalid(..))
}

/// The subject, its mail addresses, and the alternative names. `None` if one is malformed.
fn names<'a>(certificate: &'a X509Certificate<'_>) -> Option<Vec<GeneralName<'a>>> {
    let subject = certificate.subject();
    let mut names = Vec::new();
    if subject.iter_attributes().next().is_some() {
        names.push(GeneralName::DirectoryName(subject.clone()));
    }
    for address in subject.iter_email() {
        names.push(GeneralName::RFC822Name(address.as_str().ok()?));
    }
    for name in certificate::alternative_names(certificate) {
        names.push(match name {
            GeneralName::OtherName(kind, tagged) if kind.as_bytes() == SMTP_UTF8_MAILBOX => {
                let (_, value) = Any::from_der(Any::from_der(tagged).ok()?.1.data).ok()?;
                GeneralName::RFC822Name(std::str::from_utf8(value.data).ok()?)
            }
            other => Some(other.clone()).filter(is_valid)?,
        });
    }
    Some(names)
}

/// The common names that count as DNS names: those with two labels or more, in a leaf without a DNS
/// name among its alternative names.
fn common_hosts(leaf: &X509Certificate<'_>) -> Vec<String> {
    if certificate::has_dns_name(leaf) {
        return Vec::new();
    }
    let is_label = |it: &str| !it.is_empty() && !it.starts_with('-') && !it.ends_with('-');
    let is_host = |name: &String| {
        name.contains('.')
            && name.split('.').all(is_label)
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._*\0".contains(&byte))
    };
    let names = leaf.subject().iter_common_name().filter_map(|it| name::text(it.attr_value()));
    names.filter(is_host).collect()
}

fn is_allowed(name: &GeneralName<'_>, subtrees: &[Subtree<'_>]) -> Option<bool> {
    let applies = |subtree: &&Subtree<'_>| match (name, &subtree.base) {
        (GeneralName::OtherName(kind, _), GeneralName::OtherName(other, _)) => kind == other,
        (name, base) => discriminant(name) == discriminant(base),
    };
    let mut is_permitted = None;
    for subtree in subtrees.iter().filter(applies) {
        let is_within = is_within(name, &subtree.base).filter(|_| !subtree.has_bounds)?;
        if !subtree.is_excluded {
            is_permitted = is_permitted.max(Some(is_within));
        } else if is_within {
            return Some(false);
        }
    }
    Some(is_permitted != Some(false))
}

/// `None` if the two cannot be compared.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    use GeneralName::{DNSName, DirectoryName, IPAddress, RFC822Name, URI};
    match (name, base) {
        (DirectoryName(name), DirectoryName(base)) => {
            Some(Name::of(name).is_within(&Name::of(base)))
        }
        (DNSName(host), DNSName(domain)) => {
            (!host.contains('\0')).then(|| is_in_domain(host, domain))
        }
        (RFC822Name(address), RFC822Name(base)) => {
            let (user, host) = address.rsplit_once('@')?;
            Some(match base.rsplit_once('@') {
                Some((only, at)) => ["", user].contains(&only) && host.eq_ignore_ascii_case(at),
                None => is_host_of(host, base),
            })
        }
        (URI(uri), URI(base)) => Some(is_host_of(uri_host(uri)?, base)),
        (IPAddress(ip), IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let agrees = |((own, wanted), mask): ((&u8, &u8), &u8)| (own ^ wanted) & mask == 0;
            ([4, 16].contains(&ip.len()) && [8, 32].contains(&base.len()))
                .then(|| ip.len() == mask.len() && ip.iter().zip(network).zip(mask).all(agrees))
        }
        _ => None,
    }
}

/// Whether the host is the domain or below it. A domain that starts with a dot excludes itself.
fn is_in_domain(host: &str, domain: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let domain = domain.to_ascii_lowercase();
    let is_whole_labels = domain.is_empty() || domain.starts_with('.');
    host.strip_suffix(domain.as_str())
        .is_some_and(|rest| is_whole_labels || rest.is_empty() || rest.ends_with('.'))
}

/// The rule for mail addresses and URIs: `base` is one host, unless it starts with a dot.
fn is_host_of(host: &str, base: &str) -> bool {
    if base.starts_with('.') { is_in_domain(host, base) } else { host.eq_ignore_ascii_case(base) }
}

fn uri_host(uri: &str) -> Option<&str> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let address = authority.rsplit('@').next()?;
    let host = match address.find(']') {
        Some(end) => address.get(..=end),
        None => address.split(':').next(),
    };
    host.filter(|host| !host.is_empty())
}
