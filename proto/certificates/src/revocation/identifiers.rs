//! The numbers by which lists and audit events name a certificate.

use std::fmt;

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

/// A certificate's serial number, in big-endian order without leading zeros.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(Vec<u8>);

impl Serial {
    pub fn new(bytes: &[u8]) -> Self {
        Serial(bytes.iter().copied().skip_while(|byte| *byte == 0).collect())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Writes `0x` and the digits that `openssl x509 -serial` prints.
impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "0x00" } else { "0x" })?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02X}"))
    }
}

/// The SHA-256 digest of a certificate, in lower-case hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fingerprint(String);

impl Fingerprint {
    pub fn of(certificate_der: &[u8]) -> Self {
        let hash = digest(&SHA256, certificate_der);
        let nibbles = hash.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
        Self(nibbles.filter_map(|nibble| char::from_digit(u32::from(nibble), 16)).collect())
    }

    /// Reads the notation of audit events, of `openssl x509 -fingerprint -sha256`, or the bare digits.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let digits = text
            .trim_start_matches("x509sha256=")
            .trim_start_matches("sha256 fingerprint=")
            .replace(':', "");
        let is_valid = digits.len() == 2 * SHA256_OUTPUT_LEN && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_valid.then_some(Self(digits))
    }
}

/// Writes the credential ID of audit events.
impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "X509SHA256={}", self.0)
    }
}
