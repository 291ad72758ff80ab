//! Decodes text files: UTF-8, or UTF-16 with a byte order mark, as PowerShell's `>` and Notepad write it.

use std::borrow::Cow;

use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// An error for bytes that are not valid UTF-8 or UTF-16.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8 ({reason}); save the file as UTF-8")]
pub struct EncodingError {
    /// The cause, in go-yaml's wording.
    pub reason: &'static str,
    /// The 1-based line number.
    pub line: usize,
}

/// Decodes text according to its byte order mark, which is removed. The default is UTF-8.
///
/// # Errors
/// The bytes are invalid in that encoding, for example because they use a legacy code page.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes).map(Cow::Owned),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes).map(Cow::Owned),
        _ => {
            let bytes = bytes.trim_prefix(b"\xef\xbb\xbf");
            std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let (before, rest) = bytes.split_at(error.valid_up_to());
                let reason = match rest.first() {
                    _ if error.error_len().is_none() => "incomplete UTF-8 octet sequence",
                    Some(0xC2..=0xF4) => "invalid trailing UTF-8 octet",
                    _ => "invalid leading UTF-8 octet",
                };
                EncodingError {
                    reason,
                    line: before.iter().filter(|byte| **byte == b'\n').count() + 1,
                }
            })
        }
    }
}

fn utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    let failed = |text: &str, reason| Err(EncodingError { reason, line: text.matches('\n').count() + 1 });
    for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match character.map_err(|error| error.unpaired_surrogate()) {
            Ok(character) => text.push(character),
            Err(0xdc00..) => return failed(&text, "unexpected low surrogate area"),
            Err(_) => return failed(&text, "expected low surrogate area"),
        }
    }

    if rest.is_empty() {
        Ok(text)
    } else {
        failed(&text, "incomplete UTF-16 character")
    }
}

/// Like [`decode`], but passes invalid input through, for parsers that report their own errors (PEM).
pub fn to_utf8_bytes(bytes: &[u8]) -> Cow<'_, [u8]> {
    match decode(bytes) {
        Ok(Cow::Borrowed(text)) => Cow::Borrowed(text.as_bytes()),
        Ok(Cow::Owned(text)) => Cow::Owned(text.into_bytes()),
        Err(_) => Cow::Borrowed(bytes),
    }
}

/// The standard alphabet. Like Go, it accepts non-zero trailing bits.
pub(crate) const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical),
);

/// Standard Base64 for the data of Secrets, with vector instructions where there are any.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
pub(crate) static BASE64: std::sync::LazyLock<base64::engine::Simd> =
    std::sync::LazyLock::new(|| base64::engine::Simd::standard(GeneralPurposeConfig::new()));
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
pub(crate) use base64::engine::general_purpose::STANDARD as BASE64;

/// Decodes base64 from a file. Line breaks are ignored, as in Go.
pub fn decode_base64(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    let compact: Vec<u8> = text.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    LENIENT.decode(compact)
}

#[cfg(test)]
mod tests {
    use base64::DecodeError::{InvalidByte, InvalidPadding};

    use super::*;

    fn utf16(text: &str, bytes: impl Fn(u16) -> [u8; 2]) -> Vec<u8> {
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        for text in ["", "a: é\r\n", "\u{1f600}"] {
            for bytes in [
                text.as_bytes().to_vec(),
                ["\u{feff}", text].concat().into_bytes(),
                utf16(text, u16::to_le_bytes),
                utf16(text, u16::to_be_bytes),
            ] {
                assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
                assert_eq!(*to_utf8_bytes(&bytes), *text.as_bytes(), "{bytes:?}");
            }
        }
    }

    #[test]
    fn invalid_encodings_are_rejected() {
        for (bytes, line, reason) in [
            (&b"a\r\ncaf\xe9 au lait"[..], 2, "invalid trailing UTF-8 octet"),
            (b"\x80", 1, "invalid leading UTF-8 octet"),
            (b"\xc3", 1, "incomplete UTF-8 octet sequence"),
            (b"\xff\xfea", 1, "incomplete UTF-16 character"),
            (b"\xff\xfe\n\0\x00\xdc", 2, "unexpected low surrogate area"),
            (b"\xff\xfe\x00\xd8a\0", 1, "expected low surrogate area"),
        ] {
            assert_eq!(decode(bytes), Err(EncodingError { reason, line }), "{bytes:?}");
            assert_eq!(*to_utf8_bytes(bytes), *bytes);
        }
    }

    #[test]
    fn wrapped_base64_is_read() {
        for text in ["aGVsbG8=", "aGVs\r\nbG8=\r\n", "\naGVsbG8=\n\n", "aGVsbG9="] {
            assert_eq!(decode_base64(text).unwrap(), b"hello", "{text:?}");
        }
        for (text, error) in [
            ("aGVsbG8", InvalidPadding),
            ("aGVs bG8=", InvalidByte(4, b' ')),
            ("aGVsbG8=x", InvalidByte(7, b'=')),
            ("-_==", InvalidByte(0, b'-')),
        ] {
            assert_eq!(decode_base64(text), Err(error), "{text:?}");
        }
    }
}
