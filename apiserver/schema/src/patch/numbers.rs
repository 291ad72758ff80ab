//! Preserves number literals that a patch writes differently than Go prints them, such as `2.0` or `1e3`. Upstream's
//! library copies the patch text into the object verbatim, so the decoder rejects `2.0` in an integer field and quotes
//! it as sent.

use std::collections::BTreeMap;

use crate::{Number, Value};

use crate::codec;

/// The original text of such numbers, keyed by value. Stored objects contain none, because Go printed them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NumberLiterals(BTreeMap<u64, String>);

/// Maximum length of a preserved literal. It is printed for every number with the same value, so it must be short.
const TEXT_BYTES_MAX: usize = 64;

impl NumberLiterals {
    /// Finds the numbers in a JSON text that is known to be valid.
    pub(super) fn find(json: &[u8]) -> Self {
        let mut literals = BTreeMap::new();
        let mut at = 0;
        while let Some(&byte) = json.get(at) {
            at += 1;
            if byte == b'"' {
                while let Some(&byte) = json.get(at) {
                    at += if byte == b'\\' { 2 } else { 1 };
                    if byte == b'"' {
                        break;
                    }
                }
            } else if byte == b'-' || byte.is_ascii_digit() {
                let rest = json.get(at..).unwrap_or_default();
                let end = at + rest.iter().take_while(|byte| is_number_byte(**byte)).count();
                record_literal(&json[at - 1..end], &mut literals);
                at = end;
            }
        }
        NumberLiterals(literals)
    }

    /// Serializes a patched document, using the patch's number literals.
    pub(super) fn print(&self, document: &Value, out: &mut Vec<u8>) {
        codec::print_with(document, out, &|value, out| match value.as_number().and_then(|number| self.text(number)) {
            Some(text) => {
                out.extend_from_slice(text.as_bytes());
                true
            }
            None => codec::copy_stored(value, out),
        });
    }

    fn text(&self, number: &Number) -> Option<&str> {
        if !number.is_f64() {
            return None;
        }
        let bits = number.as_f64()?.to_bits();
        self.0.get(&bits).map(String::as_str)
    }
}

fn is_number_byte(byte: u8) -> bool {
    byte.is_ascii_digit() || matches!(byte, b'.' | b'e' | b'E' | b'+' | b'-')
}

fn record_literal(text: &[u8], literals: &mut BTreeMap<u64, String>) {
    // Integers are printed as they are written.
    let is_short_integer = text.len() < 16 && !text.iter().any(|byte| matches!(byte, b'.' | b'e' | b'E'));
    if is_short_integer || text.len() > TEXT_BYTES_MAX {
        return;
    }
    let Ok(text) = std::str::from_utf8(text) else { return };
    let Some(number) = text.parse::<f64>().ok().and_then(Number::from_f64) else {
        return;
    };

    let mut printed = Vec::new();
    codec::print_number(&number, &mut printed);
    if printed != text.as_bytes() && text.parse::<i64>().is_err() && text.parse::<u64>().is_err() {
        literals
            .entry(number.as_f64().unwrap_or_default().to_bits())
            .or_insert_with(|| text.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use crate::json;

    use crate::patch::{JsonPatch, MergePatch};

    #[test]
    fn number_literals_are_preserved() {
        let before = json!({"a": 1, "e": 0.5});
        let text = r#"{"a":2.0,"b":{"c":[1e3,5,-7,"2.0"]},"d":1.10,"x\"1.0":12345678901234567890123}"#;
        let patch = MergePatch::decode(text.as_bytes()).unwrap();
        let printed = patch.print(&patch.apply(before.clone()).unwrap());
        assert_eq!(
            String::from_utf8(printed).unwrap(),
            r#"{"a":2.0,"b":{"c":[1e3,5,-7,"2.0"]},"d":1.10,"e":0.5,"x\"1.0":12345678901234567890123}"#
        );

        let patch = JsonPatch::decode(br#"[{"op":"add","path":"/a","value":3.0}]"#).unwrap();
        assert_eq!(patch.print(&patch.apply(before).unwrap()), br#"{"a":3.0,"e":0.5}"#);
    }
}
