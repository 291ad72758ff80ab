//! The ways in which an operator names the certificates to revoke.

use std::path::PathBuf;

use kuorum_certificates::{Fingerprint, Serial};
use x509_parser::num_bigint::BigUint;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// A certificate, or a kubeconfig that embeds one.
    File(PathBuf),
    /// All certificates with this common name.
    User(String),
    Fingerprint(Fingerprint),
    Serial(Serial),
    /// A serial number whose digits have two readings.
    AmbiguousSerial {
        hexadecimal: Serial,
        decimal: Serial,
    },
}

impl Selector {
    pub fn parse_fingerprint(text: &str) -> Result<Self, String> {
        let fingerprint = Fingerprint::parse(text).ok_or("expected the 64 hexadecimal digits of a SHA-256 digest")?;
        Ok(Self::Fingerprint(fingerprint))
    }

    /// Parses a serial number as openssl prints it. One has at most 20 bytes, so 32 bytes are a fingerprint.
    pub fn parse_serial(text: &str) -> Result<Self, String> {
        if let Some(fingerprint) = Fingerprint::parse(text) {
            return Ok(Self::Fingerprint(fingerprint));
        }

        let digits = text.trim_start_matches("serial=").trim_start_matches("0x").replace(':', "");
        let hexadecimal = parse_digits(&digits, 16).ok_or("expected hexadecimal digits")?;
        // Tools pad only hexadecimal numbers with a zero.
        Ok(match parse_digits(text, 10) {
            Some(decimal) if decimal != hexadecimal && !text.starts_with('0') => {
                Self::AmbiguousSerial { hexadecimal, decimal }
            }
            _ => Self::Serial(hexadecimal),
        })
    }
}

fn parse_digits(digits: &str, radix: u32) -> Option<Serial> {
    let number = BigUint::parse_bytes(digits.as_bytes(), radix)?;
    digits
        .chars()
        .all(|digit| digit.is_digit(radix))
        .then(|| Serial::new(&number.to_bytes_be()))
}
