//! Reads single values of DER, for the code that picks a few fields from a key or a certificate. The crate `der` parses
//! the tags and lengths. Code that needs a whole certificate uses `x509-parser` instead.
//!
//! The crates `pkcs1`, `pkcs8` and `sec1` reject keys that Go accepts. For example, `pkcs1` requires the three CRT
//! values of an RSA key, `pkcs8` checks the version, and `sec1` allows no further fields. With them, a TLS Secret would
//! get a warning that kube-apiserver does not give.

use der::Decode;
use der::asn1::AnyRef;

/// Tags.
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;

/// Object identifiers of the sorts of keys, and of curves, encoded.
pub const OID_RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
pub const OID_EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
pub const OID_ED25519: &[u8] = &[0x2b, 0x65, 0x70];
pub const OID_P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
pub const OID_P384: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x22];
pub const OID_P521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];

/// A DER value without its length.
#[derive(Debug, PartialEq, Eq)]
pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
}

/// The first value of `der`, and what follows it.
pub fn first(der: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let (value, rest) = AnyRef::from_der_partial(der).ok()?;
    Some((Element { tag: *der.first()?, content: value.value() }, rest))
}

/// The content of the first value of `der`, if it has this tag, and what follows it.
pub fn element(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    first(der)
        .filter(|(found, _)| found.tag == tag)
        .map(|(found, rest)| (found.content, rest))
}

/// The bytes of a string of whole bytes, which has the number of unused bits before them.
pub fn bits(der: &[u8]) -> Option<&[u8]> {
    element(der, BIT_STRING)?.0.strip_prefix(&[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_one_after_another() {
        let long = [&[SEQUENCE, 0x82, 0x01, 0x00][..], &[7; 256], &[INTEGER, 0]].concat();
        assert_eq!(first(&long), Some((Element { tag: SEQUENCE, content: &[7; 256] }, &[INTEGER, 0][..])));
        assert_eq!(element(&long, INTEGER), None);
        assert_eq!(bits(&[BIT_STRING, 2, 0, 5]), Some(&[5][..]));

        for cut in [&[][..], &[SEQUENCE], &[SEQUENCE, 1], &[SEQUENCE, 0x80], &[SEQUENCE, 0x84, 0xff, 0xff, 0xff, 0xff]]
        {
            assert_eq!(first(cut), None, "{cut:?}");
        }
    }
}
