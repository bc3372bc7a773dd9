//! OpenSSL's trust settings, which follow the certificate in a `TRUSTED CERTIFICATE` section.

use x509_parser::asn1_rs::{Any, Class, FromDer, Tag};

use super::certificate::elements;

/// The encoded object identifiers of extended key usages.
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
const ANY_USAGE: &[u8] = &[0x55, 0x1d, 0x25, 0];

/// Returns the certificate in a PEM section, and whether its trust settings, if it has any, permit
/// both sides of TLS. Returns `None` if the section is malformed.
pub(super) fn split(section: &[u8]) -> Option<(&[u8], bool)> {
    let (settings, _) = Any::from_der(section).ok()?;
    let certificate = section.strip_suffix(settings)?;
    let fields = match elements(settings)?.as_slice() {
        [] => Vec::new(),
        [sequence] if sequence.tag() == Tag::Sequence => elements(sequence.data)?,
        _ => return None,
    };
    let mut is_trusted = true;
    for field in fields {
        let is_reject_list = match (field.class(), field.tag()) {
            (Class::Universal, Tag::Sequence) => false,
            (Class::ContextSpecific, Tag(0)) => true,
            _ => continue,
        };
        let usages = elements(field.data)?;
        let lists = |usage: &[u8]| usages.iter().any(|it| it.data == usage || it.data == ANY_USAGE);
        is_trusted &= [SERVER_AUTH, CLIENT_AUTH].map(lists) == [!is_reject_list; 2];
    }
    Some((certificate, is_trusted))
}
