//! Compares the names of issuers as OpenSSL does, regardless of string type, ASCII case and extra white space.
//!
//! Tools encode a CA's name anew when they sign a list, so a comparison of bytes would miss revoked certificates.

use std::collections::BTreeSet;

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// A distinguished name in canonical form: a sequence of sets of attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerName(Vec<BTreeSet<Attribute>>);

impl IssuerName {
    pub fn new(name: &X509Name<'_>) -> Self {
        Self(name.iter().map(|set| set.iter().map(Attribute::new).collect()).collect())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Attribute {
    oid: Vec<u8>,
    value: String,
}

impl Attribute {
    fn new(attribute: &AttributeTypeAndValue<'_>) -> Self {
        let text = decode(attribute.attr_value()).to_ascii_lowercase();
        let words: Vec<&str> = text.split_whitespace().collect();
        Self {
            oid: attribute.attr_type().as_bytes().to_vec(),
            value: words.join(" "),
        }
    }
}

/// Invalid characters all become the same one, which can only make more names equal.
fn decode(value: &Any<'_>) -> String {
    let char_bytes = match value.tag() {
        Tag::Utf8String => return String::from_utf8_lossy(value.data).into_owned(),
        Tag::UniversalString => 4,
        Tag::BmpString => 2,
        _ => 1,
    };

    let code_point = |bytes: &[u8]| bytes.iter().fold(0_u32, |code, byte| (code << 8) | u32::from(*byte));
    let code_points = value.data.chunks(char_bytes).map(code_point);
    code_points
        .map(|code| char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
        .collect()
}
