//! Writes objects as YAML like `sigs.k8s.io/yaml`: keys in natural order, lists at the indentation of their key,
//! strings unquoted where unambiguous, and multi-line strings as blocks.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::codec::shallow::{self, Shallow};
use crate::value::Key;
use crate::{Value, common_prefix_len};

/// Returns `value` as a YAML document with a final newline.
pub fn write(value: &Value) -> String {
    let mut writer = Writer::new(value.to_string().into());
    let mut out = String::new();
    while writer.write_next(&mut out) {}
    out
}

/// Converts a JSON document to YAML, a line at a time. It holds only the JSON and the keys of the open mappings.
#[derive(Default)]
pub struct Writer {
    json: Arc<str>,
    /// What remains of each open value, with its level of indentation. The innermost is last.
    open: Vec<(Rest, usize)>,
    /// The first key or item of a list item follows its dash.
    is_after_dash: bool,
}

/// The unwritten part of a value. Offsets refer to the JSON.
enum Rest {
    Document,
    Mapping(std::vec::IntoIter<(Key, usize)>),
    Sequence {
        offset: usize,
    },
    /// The lines of a literal block from the byte `start` on.
    Block {
        text: String,
        start: usize,
    },
}

impl Writer {
    /// Creates a writer for valid JSON.
    pub fn new(json: Arc<str>) -> Self {
        Writer { json, open: vec![(Rest::Document, 0)], is_after_dash: false }
    }

    /// Appends at most one line. Returns `false`, and appends nothing, if the document is complete.
    pub fn write_next(&mut self, out: &mut String) -> bool {
        let Some((rest, level)) = self.open.last_mut() else { return false };
        let level = *level;
        match rest {
            Rest::Document => {
                self.open.clear();
                self.begin(shallow::value(&self.json, 0), 0, 0, out);
            }
            Rest::Mapping(members) => match members.next() {
                Some((key, offset)) => self.write_member(&key, offset, level, out),
                None => drop(self.open.pop()),
            },
            Rest::Sequence { offset } => match shallow::next_item(&self.json, *offset) {
                Some(item) => {
                    *offset = item.end;
                    self.write_item(item.start, level, out);
                }
                None => drop(self.open.pop()),
            },
            Rest::Block { text, start } => match text[*start..].split_inclusive('\n').next() {
                Some(line) => {
                    *start += line.len();
                    write_indent(out, if line == "\n" { 0 } else { level });
                    out.extend([line.trim_end_matches('\n'), "\n"]);
                }
                None => drop(self.open.pop()),
            },
        }
        true
    }

    fn write_member(&mut self, key: &str, offset: usize, level: usize, out: &mut String) {
        self.begin_line(level, out);
        write_inline_string(out, key);
        let value = shallow::value(&self.json, offset);
        out.push_str(if matches!(value, Shallow::Leaf(_)) { ": " } else { ":\n" });
        let level = if matches!(value, Shallow::List) { level } else { level + 1 };
        self.begin(value, offset, level, out);
    }

    fn write_item(&mut self, offset: usize, level: usize, out: &mut String) {
        self.begin_line(level, out);
        out.push_str("- ");
        let value = shallow::value(&self.json, offset);
        self.is_after_dash = !matches!(value, Shallow::Leaf(_));
        self.begin(value, offset, level + 1, out);
    }

    fn begin_line(&mut self, level: usize, out: &mut String) {
        if !std::mem::take(&mut self.is_after_dash) {
            write_indent(out, level);
        }
    }

    /// Writes a value that fits on the current line, and opens any other.
    fn begin(&mut self, value: Shallow, offset: usize, level: usize, out: &mut String) {
        let rest = match value {
            Shallow::Map => {
                let mut members = shallow::members(&self.json, offset);
                members.sort_by(|(a, _), (b, _)| compare_keys(a, b));
                Rest::Mapping(members.into_iter())
            }
            Shallow::List => Rest::Sequence { offset },
            Shallow::Leaf(Value::String(text)) if is_block(&text) => {
                out.push_str(match text.len() - text.trim_end_matches('\n').len() {
                    0 => "|-\n",
                    1 => "|\n",
                    _ => "|+\n",
                });
                Rest::Block { text: text.into_string(), start: 0 }
            }
            Shallow::Leaf(value) => return write_leaf(out, &value),
        };
        self.open.push((rest, level));
    }
}

fn write_indent(out: &mut String, level: usize) {
    const SPACES: &str = "                                                                ";
    out.extend(std::iter::repeat_n(SPACES, 2 * level / SPACES.len()));
    out.push_str(&SPACES[..2 * level % SPACES.len()]);
}

fn write_leaf(out: &mut String, value: &Value) {
    match value {
        Value::Null => out.push_str("null"),
        Value::Bool(b) => out.push_str(if *b { "true" } else { "false" }),
        Value::Number(n) => out.push_str(&n.to_string()),
        Value::String(s) => write_inline_string(out, s),
        Value::Array(_) => out.push_str("[]"),
        Value::Object(_) => out.push_str("{}"),
    }
    out.push('\n');
}

/// Returns whether the string has several lines that a literal block preserves.
fn is_block(s: &str) -> bool {
    let has_outer_space = || s.starts_with([' ', '\n']) || s.contains(" \n") || s.ends_with(' ');
    s.contains('\n') && !has_outer_space() && s.chars().all(|c| c == '\n' || is_printable(c))
}

fn is_printable(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{feff}' | '\u{2028}' | '\u{2029}')
}

fn write_inline_string(out: &mut String, s: &str) {
    // Most strings have no space, control character or Unicode. Without an early exit, the test is vectorized.
    let is_word = s.bytes().fold(true, |all, byte| all & byte.is_ascii_graphic());
    if resolves_to_non_string(s) || !(is_word || s.chars().all(is_printable)) {
        write_double_quoted(out, s);
    } else if has_plain_ends(s) && (is_word || !(s.contains(": ") || s.contains(" #"))) {
        out.push_str(s);
    } else {
        out.push('\'');
        out.push_str(&s.replace('\'', "''"));
        out.push('\'');
    }
}

fn write_double_quoted(out: &mut String, s: &str) {
    out.push('"');
    for c in s.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0' => out.push_str("\\0"),
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\u{b}' => out.push_str("\\v"),
            '\u{c}' => out.push_str("\\f"),
            '\u{1b}' => out.push_str("\\e"),
            '\u{85}' => out.push_str("\\N"),
            '\u{2028}' => out.push_str("\\L"),
            '\u{2029}' => out.push_str("\\P"),
            c if c.is_control() && (c as u32) < 0x100 => out.push_str(&format!("\\x{:02X}", c as u32)),
            '\u{feff}' => out.push_str("\\uFEFF"),
            c => out.push(c),
        }
    }
    out.push('"');
}

/// Returns whether a string without quotes may begin and end like this one.
fn has_plain_ends(s: &str) -> bool {
    let mut chars = s.chars();
    let Some(first) = chars.next() else { return false };
    let second = chars.next();
    if s.starts_with("---") || s.starts_with("...") || s.ends_with([' ', ':']) || first == ' ' {
        return false;
    }

    match first {
        '#' | ',' | '[' | ']' | '{' | '}' | '&' | '*' | '!' | '|' | '>' | '\'' | '"' | '%' | '@' | '`' => false,
        '?' | ':' | '-' => second.is_some_and(|c| c != ' '),
        _ => true,
    }
}

/// Whether a YAML 1.1 reader would take the plain text for something other than a string.
fn resolves_to_non_string(s: &str) -> bool {
    const WORDS: &[&str] = &[
        "", "y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "n", "N", "no", "No", "NO", "off", "Off", "OFF", "true",
        "True", "TRUE", "false", "False", "FALSE", "~", "null", "Null", "NULL", ".nan", ".NaN", ".NAN", ".inf", ".Inf",
        ".INF", "+.inf", "+.Inf", "+.INF", "-.inf", "-.Inf", "-.INF", "<<", "=",
    ];
    let may_be_numeric = matches!(s.as_bytes(), [b'0'..=b'9' | b'+' | b'-' | b'.' | b'_', ..]);
    (s.len() <= "false".len() && WORDS.contains(&s))
        || (may_be_numeric && (is_number(s) || is_base60(s) || is_timestamp(s)))
}

fn is_number(s: &str) -> bool {
    let s: String = s.chars().filter(|c| *c != '_').collect();
    let unsigned = s.strip_prefix(['+', '-']).unwrap_or(&s);
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return false;
    }

    for (prefix, radix) in [("0x", 16), ("0b", 2), ("0o", 8)] {
        if let Some(digits) = unsigned.strip_prefix(prefix) {
            return !digits.is_empty() && digits.chars().all(|c| c.is_digit(radix));
        }
    }

    let (mantissa, exponent) = match unsigned.find(['e', 'E']) {
        Some(at) => (&unsigned[..at], Some(&unsigned[at + 1..])),
        None => (unsigned, None),
    };

    let digits = |t: &str| !t.is_empty() && t.bytes().all(|b| b.is_ascii_digit());
    let mantissa_ok = match mantissa.split_once('.') {
        Some((whole, part)) => {
            (digits(whole) || whole.is_empty()) && (digits(part) || part.is_empty()) && mantissa != "."
        }
        None => digits(mantissa),
    };
    mantissa_ok && exponent.is_none_or(|e| digits(e.strip_prefix(['+', '-']).unwrap_or(e)))
}

/// Returns whether YAML 1.1 would parse the text as a base 60 number, such as `190:20:30`.
fn is_base60(s: &str) -> bool {
    let unsigned = s.strip_prefix(['+', '-']).unwrap_or(s);
    let (body, part) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let mut parts = body.split(':');
    let first = parts.next().unwrap_or("");
    let rest: Vec<&str> = parts.collect();
    !rest.is_empty()
        && first.starts_with(|c: char| c.is_ascii_digit())
        && first.bytes().all(|b| b.is_ascii_digit() || b == b'_')
        && rest
            .iter()
            .all(|p| matches!(p.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9']))
        && part.bytes().all(|b| b.is_ascii_digit() || b == b'_')
}

fn is_timestamp(s: &str) -> bool {
    let bytes = s.as_bytes();
    let digits = |range: std::ops::Range<usize>| bytes.get(range).is_some_and(|d| d.iter().all(u8::is_ascii_digit));
    if !digits(0..4) || bytes.get(4) != Some(&b'-') {
        return false;
    }

    let mut at = 5;
    let mut number = |most: usize| {
        let length = bytes[at.min(bytes.len())..]
            .iter()
            .take(most)
            .take_while(|b| b.is_ascii_digit())
            .count();
        at += length;
        (length > 0, at)
    };

    let (month, after) = number(2);
    if !month || bytes.get(after) != Some(&b'-') {
        return false;
    }

    at = after + 1;
    let day = bytes[at..].iter().take(2).take_while(|b| b.is_ascii_digit()).count();
    let rest = &s[at + day..];
    day > 0 && (rest.is_empty() || rest.starts_with(['T', 't', ' ']) && rest[1..].contains(':'))
}

/// A character or a run of digits in a mapping key. Variants and fields are in the order in which they sort.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum KeyToken<'a> {
    LetterAfterDigits(&'a str),
    Symbol(&'a str),
    Number { significant_digits: usize, value: &'a str, digits: usize },
    Letter(&'a str),
}

/// Compares in the [`natural_order`], without most of the tokens that both keys begin with.
fn compare_keys(a: &str, b: &str) -> Ordering {
    let common = &a.as_bytes()[..common_prefix_len(a.as_bytes(), b.as_bytes())];
    let start = common
        .iter()
        .rposition(|byte| byte.is_ascii() && !byte.is_ascii_digit())
        .map_or(0, |last| last + 1);
    natural_order(&a[start..]).cmp(natural_order(&b[start..]))
}

/// Returns the sort key of a mapping key. Like go-yaml, it compares runs of digits by their value. Unlike go-yaml's
/// comparison, the order is total, without which sorting may panic.
fn natural_order(mut key: &str) -> impl Iterator<Item = KeyToken<'_>> {
    let mut is_after_digits = false;
    std::iter::from_fn(move || {
        let first = key.chars().next()?;
        let digits = key.bytes().take_while(u8::is_ascii_digit).count();
        let (token, rest) = key.split_at(digits.max(first.len_utf8()));
        key = rest;

        let value = token.trim_start_matches('0');
        // After digits a letter comes first, elsewhere last.
        Some(match (std::mem::replace(&mut is_after_digits, digits > 0), first.is_alphabetic()) {
            _ if digits > 0 => KeyToken::Number { significant_digits: value.len(), value, digits },
            (true, true) => KeyToken::LetterAfterDigits(token),
            (false, true) => KeyToken::Letter(token),
            (_, false) => KeyToken::Symbol(token),
        })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::json;

    #[test]
    fn output_matches_upstream() {
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "data": {"a": "1\n", "b": "<2> & \"x\"", "yes": "no", "time": "2024-05-01T10:00:00Z", "empty": ""},
            "metadata": {"name": "a", "finalizers": ["x", "y"], "owners": [{"uid": "u", "name": "n"}], "labels": {}},
            "n": 1, "t": true,
        });

        let want = concat!(
            "apiVersion: v1\ndata:\n  a: |\n    1\n  b: <2> & \"x\"\n  empty: \"\"\n  time: \"2024-05-01T10:00:00Z\"\n",
            "  \"yes\": \"no\"\nkind: ConfigMap\nmetadata:\n  finalizers:\n  - x\n  - \"y\"\n  labels: {}\n  name: a\n",
            "  owners:\n  - name: \"n\"\n    uid: u\n\"n\": 1\nt: true\n"
        );
        assert_eq!(write(&object), want);
    }

    #[test]
    fn strings_round_trip() {
        for text in [
            "",
            " a",
            "a ",
            "a: b",
            "a #b",
            "- a",
            "-a",
            "?",
            "*x",
            "0x1F",
            "1e3",
            "1_000",
            "0o14",
            "12:30",
            "~",
            "null",
            "a\nb",
            "a\n",
            "a\n\n",
            "\na",
            " a\nb",
            "tab\there",
            "it's",
            "\"q\"",
            "{a}",
            "[a]",
            "%x",
            "@x",
            "`x`",
            "!x",
            "2024-05-01",
            "é",
            "\u{1}",
            "a\\b",
            "a:",
            ":a",
            "...",
            "---",
            "y",
            "1.2.3",
            "123",
            "1.5",
            ".5",
            "+1",
            "0b11",
        ] {
            let document = write(&json!({"k": text, "list": [text], "nested": [{"k": text}]}));
            let read = crate::yaml::to_json(document.as_bytes()).unwrap().value;
            assert_eq!(read, json!({"k": text, "list": [text], "nested": [{"k": text}]}), "{text:?}:\n{document}");
        }
    }

    #[test]
    fn nested_lists_and_blocks_are_indented() {
        let object = json!({"a": [[1, [2, {"b": "x\n\ny\n\n", "c": [null]}]], [], {}], "d": {"e": ["- ", "p\nq"]}});
        let want = concat!(
            "a:\n- - 1\n  - - 2\n    - b: |+\n        x\n\n        y\n\n      c:\n      - null\n- []\n- {}\n",
            "d:\n  e:\n  - '- '\n  - |-\n    p\n    q\n"
        );
        assert_eq!(write(&object), want);
        assert_eq!(write(&json!("text")), "text\n");
    }

    #[test]
    fn keys_are_in_natural_order() {
        let keys =
            ["a", "a-", "a1", "a1b", "a1-", "a01", "a2", "a12", "a20", "a100", "a99999999999999999999", "aB", "ab"];
        let object = Value::Object(keys.iter().map(|key| (*key, Value::Null)).collect());
        assert_eq!(write(&object), keys.map(|key| format!("{key}: null\n")).concat());
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_common_prefix_does_not_change_the_order(prefix in "[a0é1-]{0,3}", a in "[a0éè1-]{0,3}", b in "[a0éè1-]{0,3}") {
            let (a, b) = (prefix.clone() + &a, prefix + &b);
            assert_eq!(compare_keys(&a, &b), natural_order(&a).cmp(natural_order(&b)));
        }
    }
}
