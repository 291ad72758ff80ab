//! Percent-encoding, as Go's `net/url` reads and writes it.

use std::fmt::Write;

/// Percent-encodes all bytes but letters, digits and the ASCII `punctuation` that the context allows.
pub fn percent_encode(bytes: impl AsRef<[u8]>, punctuation: &[u8]) -> String {
    let mut encoded = String::with_capacity(bytes.as_ref().len());
    for &byte in bytes.as_ref() {
        if byte.is_ascii_alphanumeric() || punctuation.contains(&byte) {
            encoded.push(byte.into());
        } else {
            // Writing to a string cannot fail.
            _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

/// Decodes percent-encoded text. Returns `None` if an escape is malformed.
pub fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            out.push(byte);
            continue;
        }
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        out.push(u8::try_from(digit()? * 16 + digit()?).ok()?);
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_given_punctuation_is_kept() {
        assert_eq!(percent_encode("aZ9:/% é", b":"), "aZ9:%2F%25%20%C3%A9");
    }
}
