//! Distinguished names in OpenSSL's canonical form, in which the string type, ASCII case and
//! repeated white space make no difference.

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// A sequence of relative names. Each is a sorted set of attributes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(Vec<Vec<Attribute>>);

/// An attribute's encoded type, and the tag and the contents of its value.
type Attribute = (Vec<u8>, u32, Vec<u8>);

impl Name {
    pub(super) fn of(name: &X509Name<'_>) -> Name {
        let sets = name.iter_rdn().map(|set| {
            let mut attributes: Vec<Attribute> = set.iter().map(canonical).collect();
            attributes.sort();
            attributes
        });
        Name(sets.collect())
    }

    /// Whether this name is `base` or below it.
    pub(super) fn is_within(&self, base: &Name) -> bool {
        self.0.starts_with(&base.0)
    }
}

fn canonical(attribute: &AttributeTypeAndValue<'_>) -> Attribute {
    let kind = attribute.attr_type().as_bytes().to_vec();
    let value = attribute.attr_value();
    let Some(text) = text(value) else { return (kind, value.tag().0, value.data.to_vec()) };
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    (kind, Tag::Utf8String.0, words.join(" ").to_ascii_lowercase().into_bytes())
}

/// Decodes a string of any type that names use. OpenSSL reads the 8-bit types as Latin-1.
pub(super) fn text(value: &Any<'_>) -> Option<String> {
    let width = match value.tag() {
        Tag::Utf8String => return String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::T61String | Tag::Ia5String | Tag::VisibleString => 1,
        Tag::BmpString => 2,
        Tag::UniversalString => 4,
        _ => return None,
    };
    let decode = |unit: &[u8]| {
        let code = unit.iter().fold(0, |code, byte| (code << 8) | u32::from(*byte));
        char::from_u32(code).filter(|_| unit.len() == width)
    };
    value.data.chunks(width).map(decode).collect()
}
