//! Strings as Go's `%q` prints them and as kube-apiserver escapes them, for messages that must match upstream's.

use std::fmt::Write;
use std::sync::LazyLock;

use regex::Regex;

/// Quotes a string as Go's `%q` does, escaping non-printable characters.
pub fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\u{7}' => quoted.push_str("\\a"),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\u{b}' => quoted.push_str("\\v"),
            ' '..='~' => quoted.push(c),
            _ if is_printable(c) => quoted.push(c),
            // Writing to a string cannot fail.
            '\0'..='\u{7f}' => _ = write!(quoted, "\\x{:02x}", u32::from(c)),
            '\u{80}'..='\u{ffff}' => _ = write!(quoted, "\\u{:04x}", u32::from(c)),
            _ => _ = write!(quoted, "\\U{:08x}", u32::from(c)),
        }
    }

    quoted.push('"');
    quoted
}

/// Quotes a list of strings as Go's `%q` does: `["a" "b"]`.
pub fn quote_list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| quote(text)).collect();
    format!("[{}]", quoted.join(" "))
}

/// Escapes a message that a browser or a proxy may show as a page. Quotes stay. Upstream: `responsewriters.sanitizer`.
pub fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Go prints letters, marks, numbers, punctuation and symbols. What Rust's `Debug` prints changes between its releases.
fn is_printable(c: char) -> bool {
    static PRINTABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\pL\pM\pN\pP\pS]").expect("the pattern is valid"));
    PRINTABLE.is_match(c.encode_utf8(&mut [0; 4]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_quote_like_go() {
        for (text, quoted) in [
            ("a", r#""a""#),
            ("a\"\\\n\0", r#""a\"\\\n\x00""#),
            ("été e\u{301} 日本", "\"été e\u{301} 日本\""),
            ("\u{a0}\u{2028}\u{feff}", r#""\u00a0\u2028\ufeff""#),
            ("\u{10ffff}", r#""\U0010ffff""#),
            ("\u{7f}", r#""\x7f""#),
        ] {
            assert_eq!(quote(text), quoted);
        }
        assert_eq!(quote_list(&["a".into(), "é\u{1}".into()]), "[\"a\" \"é\\x01\"]");
    }
}
