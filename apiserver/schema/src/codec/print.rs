//! Schemaless JSON output that matches Go's `encoding/json` in escapes, floats and indentation.

use core::fmt::NumBuffer;

use crate::json_text::skip::plain_prefix_len;
use crate::{Number, Value};

/// Appends `value` as compact JSON, objects in the order of their keys.
pub fn print(value: &Value, out: &mut Vec<u8>) {
    print_with(value, out, &|_, _| false);
}

/// As [`print()`], but copies the unmodified parts of a stored object, with their order of keys and their zero values.
pub fn print_verbatim(value: &Value, out: &mut Vec<u8>) {
    print_with(value, out, &copy_stored);
}

/// Appends the text of an unmodified part of a stored object, and returns whether `value` is one.
pub(crate) fn copy_stored(value: &Value, out: &mut Vec<u8>) -> bool {
    value
        .stored_json()
        .inspect(|text| out.extend_from_slice(text.as_bytes()))
        .is_some()
}

/// As [`print()`], except for the values that `special` prints, for which it returns true.
pub(crate) fn print_with(value: &Value, out: &mut Vec<u8>, special: &impl Fn(&Value, &mut Vec<u8>) -> bool) {
    if special(value, out) {
        return;
    }

    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Bool(true) => out.extend_from_slice(b"true"),
        Value::Bool(false) => out.extend_from_slice(b"false"),
        Value::Number(number) => print_number(number, out),
        Value::String(text) => print_string(text, out),
        Value::Array(items) => {
            out.push(b'[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                print_with(item, out, special);
            }
            out.push(b']');
        }
        Value::Object(members) => {
            out.push(b'{');
            for (at, (key, value)) in members.iter().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                print_string(key, out);
                out.push(b':');
                print_with(value, out, special);
            }
            out.push(b'}');
        }
    }
}

pub(crate) fn print_number(number: &Number, out: &mut Vec<u8>) {
    if let Some(integer) = number.as_i64() {
        out.extend_from_slice(integer.format_into(&mut NumBuffer::new()).as_bytes());
    } else if let Some(integer) = number.as_u64() {
        out.extend_from_slice(integer.format_into(&mut NumBuffer::new()).as_bytes());
    } else {
        print_float(number.as_f64().unwrap_or_default(), out);
    }
}

/// Prints the shortest text that round-trips, in exponent form outside 1e-6..1e21, as Go does.
fn print_float(value: f64, out: &mut Vec<u8>) {
    let magnitude = value.abs();
    if magnitude != 0.0 && !(1e-6..1e21).contains(&magnitude) {
        let text = format!("{value:e}");
        match text.split_once('e') {
            Some((digits, exponent)) if !exponent.starts_with('-') => {
                out.extend_from_slice(digits.as_bytes());
                out.extend_from_slice(b"e+");
                out.extend_from_slice(exponent.as_bytes());
            }
            _ => out.extend_from_slice(text.as_bytes()),
        }
        return;
    }
    out.extend_from_slice(format!("{value}").as_bytes());
}

/// Prints a string with Go's escaping, which includes `<`, `>` and `&` for safe embedding in HTML.
pub(crate) fn print_string(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    let bytes = text.as_bytes();
    // `"` and `&` differ in one bit, and so do `<` and `>`.
    let special = |byte: u8| (byte < 0x20) | (byte | 4 == b'&') | (byte | 2 == b'>') | (byte == b'\\') | (byte == 0xe2);
    let plain = plain_prefix_len(bytes, special);

    let mut copied = 0;

    for (at, &byte) in bytes.iter().enumerate().skip(plain) {
        if !MAY_NEED_ESCAPE[usize::from(byte)] {
            continue;
        }

        let escape: &[u8] = match byte {
            b'"' => b"\\\"",
            b'\\' => b"\\\\",
            b'\n' => b"\\n",
            b'\r' => b"\\r",
            b'\t' => b"\\t",
            0x08 => b"\\b",
            0x0c => b"\\f",
            // U+2028 and U+2029 are line ends in JavaScript.
            0xe2 => match bytes.get(at + 1..at + 3) {
                Some([0x80, 0xa8]) => b"\\u2028",
                Some([0x80, 0xa9]) => b"\\u2029",
                _ => continue,
            },
            _ => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                out.extend_from_slice(&bytes[copied..at]);
                out.extend_from_slice(b"\\u00");
                out.extend_from_slice(&[HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
                copied = at + 1;
                continue;
            }
        };

        out.extend_from_slice(&bytes[copied..at]);
        out.extend_from_slice(escape);
        copied = at + if byte == 0xe2 { 3 } else { 1 };
    }

    out.extend_from_slice(&bytes[copied..]);
    out.push(b'"');
}

/// The bytes that [`print_string`] may have to escape.
const MAY_NEED_ESCAPE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 0x20 {
        table[byte] = true;
        byte += 1;
    }

    table[b'"' as usize] = true;
    table[b'\\' as usize] = true;
    table[b'<' as usize] = true;
    table[b'>' as usize] = true;
    table[b'&' as usize] = true;
    table[0xe2] = true;
    table
};

/// Appends `json`, which is compact and valid, indented by two spaces as Go's `json.MarshalIndent` prints it.
pub fn pretty(json: &[u8], out: &mut Vec<u8>) {
    Indenter::default().write(json, out);
}

/// Indents JSON as [`pretty`] does, in pieces that may end anywhere.
#[derive(Default)]
pub struct Indenter {
    depth: usize,
    position: Position,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Position {
    #[default]
    BetweenTokens,
    /// A line break follows, unless the list or map is empty.
    AfterOpening,
    InString,
    AfterBackslash,
}

impl Indenter {
    /// Appends the next piece of the document.
    pub fn write(&mut self, mut json: &[u8], out: &mut Vec<u8>) {
        while let Some(&byte) = json.first() {
            let len = match self.position {
                Position::BetweenTokens | Position::AfterOpening => {
                    self.write_outside_string(byte, out);
                    json = &json[1..];
                    continue;
                }
                Position::AfterBackslash => {
                    self.position = Position::InString;
                    1
                }
                Position::InString => memchr::memchr2(b'"', b'\\', json).map_or(json.len(), |at| {
                    self.position = if json[at] == b'"' {
                        Position::BetweenTokens
                    } else {
                        Position::AfterBackslash
                    };
                    at + 1
                }),
            };
            out.extend_from_slice(&json[..len]);
            json = &json[len..];
        }
    }

    fn write_outside_string(&mut self, byte: u8, out: &mut Vec<u8>) {
        if byte.is_ascii_whitespace() {
            return;
        }

        let opened = self.position == Position::AfterOpening;
        let closes = matches!(byte, b'}' | b']');
        self.depth = self.depth.saturating_sub(closes.into());
        if opened != closes {
            new_line(self.depth, out);
        }

        out.push(byte);
        self.position = Position::BetweenTokens;
        match byte {
            b'"' => self.position = Position::InString,
            b'{' | b'[' => (self.depth, self.position) = (self.depth + 1, Position::AfterOpening),
            b',' => new_line(self.depth, out),
            b':' => out.push(b' '),
            _ => {}
        }
    }
}

fn new_line(depth: usize, out: &mut Vec<u8>) {
    out.push(b'\n');
    out.resize(out.len() + 2 * depth, b' ');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;

    fn printed(value: &Value) -> String {
        let mut out = Vec::new();
        print(value, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_character_is_escaped_alike_within_a_long_string() {
        for character in (0..128).map(char::from).chain(['\u{2028}']) {
            let alone = printed(&character.to_string().into());
            let padding = "a".repeat(20);
            let expected = format!("\"{padding}{}{padding}\"", &alone[1..alone.len() - 1]);
            assert_eq!(printed(&format!("{padding}{character}{padding}").into()), expected);
        }
    }

    #[test]
    fn escapes_and_floats_match_go() {
        let text = json!("a<b>&\"\\\n\r\t\u{8}\u{c}\u{1}\u{7f}\u{2028}\u{2029}é…");
        let expected = r#""a\u003cb\u003e\u0026\"\\\n\r\t\b\f\u0001"#.to_owned() + "\u{7f}" + r#"\u2028\u2029é…""#;
        assert_eq!(printed(&text), expected);

        for (value, expected) in [
            (1.0, "1"),
            (0.1, "0.1"),
            (1e20, "100000000000000000000"),
            (1e21, "1e+21"),
            (1.5e-7, "1.5e-7"),
            (0.000001, "0.000001"),
            (-2.5, "-2.5"),
        ] {
            assert_eq!(printed(&json!(value)), expected);
        }
    }

    #[test]
    fn pretty_is_marshal_indent() {
        let mut out = Vec::new();
        pretty(br#"{"a":{},"b":[],"c":[1,{"d":"x{,:\"}"}]}"#, &mut out);
        let expected =
            "{\n  \"a\": {},\n  \"b\": [],\n  \"c\": [\n    1,\n    {\n      \"d\": \"x{,:\\\"}\"\n    }\n  ]\n}";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn indentation_does_not_depend_on_the_pieces() {
        let json = br#"{"a":{},"b":[[],[{}]],"c":["\\","\"]",1.5,null]}"#;
        let mut whole = Vec::new();
        pretty(json, &mut whole);
        assert_eq!(whole, format!("{:#}", crate::codec::parse(json).unwrap()).as_bytes());

        for len in 1..json.len() {
            let mut indenter = Indenter::default();
            let mut out = Vec::new();
            json.chunks(len).for_each(|piece| indenter.write(piece, &mut out));
            assert_eq!(out, whole, "pieces of {len}");
        }
    }
}
