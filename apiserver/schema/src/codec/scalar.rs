//! Validates and canonicalizes the scalars that are encoded as strings (base64, times, quantities), as Go does.

use std::borrow::Cow;

use base64::Engine;

use crate::json_text::skip::plain_prefix_len;
use crate::quantity::Quantity;
use crate::text::LENIENT;
use crate::time::Timestamp;

/// `0001-01-01T00:00:00Z`, Go's zero time, in seconds of the Unix epoch.
const ZERO_TIME_SECONDS: i64 = -62_135_596_800;

/// Canonical base64 of the bytes that `text` encodes, or Go's error.
pub(super) fn canonicalize_base64(text: Cow<'_, str>) -> Result<String, String> {
    let form = check_base64(text.as_bytes()).map_err(crate::messages::illegal_base64)?;
    if form == Base64Form::Canonical {
        return Ok(text.into_owned());
    }

    let compact: Vec<u8> = text.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    match LENIENT.decode(&compact) {
        Ok(bytes) => Ok(LENIENT.encode(bytes)),
        Err(_) => Err(crate::messages::illegal_base64(text.len())),
    }
}

#[derive(PartialEq)]
enum Base64Form {
    /// Re-encoding yields the same text.
    Canonical,
    /// Contains line breaks or non-zero trailing bits.
    NonCanonical,
}

/// Validates base64 as Go's decoder does. The error is the offset that Go reports.
fn check_base64(text: &[u8]) -> Result<Base64Form, usize> {
    let symbol = |byte: u8| match byte {
        b'A'..=b'Z' => Some(byte - b'A'),
        b'a'..=b'z' => Some(byte - b'a' + 26),
        b'0'..=b'9' => Some(byte - b'0' + 52),
        b'+' => Some(62),
        b'/' => Some(63),
        _ => None,
    };
    let mut form = Base64Form::Canonical;

    // Whole groups of symbols need no further check. `/` precedes the digits.
    let is_symbol =
        |byte: u8| ((byte | 0x20).wrapping_sub(b'a') < 26) | (byte.wrapping_sub(b'/') < 11) | (byte == b'+');
    let mut at = plain_prefix_len(text, |byte| !is_symbol(byte));
    let skip_breaks = |at: &mut usize, form: &mut Base64Form| {
        while matches!(text.get(*at), Some(b'\r' | b'\n')) {
            *at += 1;
            *form = Base64Form::NonCanonical;
        }
    };

    loop {
        let mut last = 0;
        for index in 0..4 {
            skip_breaks(&mut at, &mut form);
            let Some(&byte) = text.get(at) else {
                return if index == 0 { Ok(form) } else { Err(at - index) };
            };

            at += 1;
            if let Some(value) = symbol(byte) {
                last = value;
                continue;
            }
            if byte != b'=' || index < 2 {
                return Err(at - 1);
            }

            if index == 2 {
                skip_breaks(&mut at, &mut form);
                match text.get(at) {
                    None => return Err(text.len()),
                    Some(b'=') => at += 1,
                    Some(_) => return Err(at - 1),
                }
            }

            skip_breaks(&mut at, &mut form);
            if at < text.len() {
                return Err(at);
            }
            let unused_bits = if index == 2 { 0b1111 } else { 0b11 };
            return Ok(if last & unused_bits == 0 { form } else { Base64Form::NonCanonical });
        }
    }
}

/// `metav1.Time`: UTC, whole seconds; `None` for Go's zero time, which is printed as unset.
pub(super) fn canonicalize_time(text: Cow<'_, str>) -> Result<Option<String>, String> {
    let timestamp = Timestamp::parse(&text).map_err(|error| error.to_string())?;
    if timestamp.seconds == ZERO_TIME_SECONDS && timestamp.nanos == 0 {
        return Ok(None);
    }
    let bytes = text.as_bytes();
    let canonical = bytes.len() == "2006-01-02T15:04:05Z".len() && bytes[10] == b'T' && bytes[19] == b'Z';
    Ok(Some(if canonical { text.into_owned() } else { timestamp.to_rfc3339() }))
}

/// `metav1.MicroTime`: UTC, six fraction digits; `None` for Go's zero time.
pub(super) fn canonicalize_micro_time(text: Cow<'_, str>) -> Result<Option<String>, String> {
    let timestamp = Timestamp::parse_micro(&text).map_err(|error| error.to_string())?;
    let zero = timestamp.seconds == ZERO_TIME_SECONDS && timestamp.nanos == 0;
    Ok((!zero).then(|| timestamp.to_rfc3339_micro()))
}

/// `resource.Quantity` from the raw JSON value, a string or a number.
pub(crate) fn canonicalize_quantity(raw: &str) -> Result<String, String> {
    let inner = raw.strip_circumfix('"', '"').unwrap_or(raw);
    let inner = inner.trim();
    if is_canonical(inner) {
        return Ok(inner.to_owned());
    }
    Quantity::print(inner).map_err(|error| error.to_string())
}

/// Fast check for a quantity that is already canonical: a small integer that no larger suffix could shorten.
fn is_canonical(text: &str) -> bool {
    const DIGITS_MAX: usize = 9;
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, suffix) = text.split_at(digits);
    if digits == 0 || digits > DIGITS_MAX || number.starts_with('0') {
        return text == "0";
    }

    let step: u32 = match suffix {
        "" | "m" | "k" | "M" | "G" => 1000,
        "Ki" | "Mi" | "Gi" => 1024,
        _ => return false,
    };
    number.parse::<u32>().is_ok_and(|number| number % step != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn canonical_quantities_print_as_they_were_read(number in 0_u32..2_000_000_000, suffix in "(m|k|M|G|T|Ki|Mi|Gi|e3|)") {
            let text = format!("{number}{suffix}");
            if is_canonical(&text) {
                prop_assert_eq!(Quantity::print(&text).unwrap(), text);
            }
        }
    }

    #[test]
    fn fast_path_recognizes_canonical_quantities() {
        for text in ["0", "1", "100m", "128Mi", "1500m", "3G"] {
            assert!(is_canonical(text), "{text}");
        }
        for text in ["00", "1000", "2000m", "1024Mi", "0.5", "1e3", "-1", "", "m"] {
            assert!(!is_canonical(text), "{text}");
        }
    }

    #[test]
    fn base64_decoding_matches_go() {
        let run = |text: &'static str| canonicalize_base64(Cow::Borrowed(text));
        assert_eq!(run("").unwrap(), "");
        assert_eq!(run("aGk=").unwrap(), "aGk=");
        assert_eq!(run("aG\nk=\n").unwrap(), "aGk=");
        assert_eq!(run("aGl=").unwrap(), "aGk=");

        for (text, at) in [("!", 0), ("abc", 0), ("abc!", 3), ("abcda", 4), ("ab=", 3), ("a===", 1), ("aGk=x", 4)] {
            assert_eq!(run(text).unwrap_err(), format!("illegal base64 data at input byte {at}"), "{text}");
        }
    }

    #[test]
    fn times_are_normalized_to_utc_seconds() {
        assert_eq!(canonicalize_time("2020-01-02T03:04:05.9+01:00".into()).unwrap().unwrap(), "2020-01-02T02:04:05Z");
        assert_eq!(canonicalize_time("2020-01-02T03:04:05Z".into()).unwrap().unwrap(), "2020-01-02T03:04:05Z");
        assert_eq!(canonicalize_time("0001-01-01T00:00:00Z".into()).unwrap(), None);
        let error = canonicalize_time("yesterday".into()).unwrap_err();
        assert!(error.contains("cannot parse"), "{error}");
    }
}
