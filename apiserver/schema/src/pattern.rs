//! Compiles client-supplied regular expressions in Go's syntax (RE2).
//!
//! The `regex` crate's syntax is nearly the same, and the differences are translated. In Go, `\d`, `\w`, `\s` and `\b`
//! are ASCII-only, character classes have no set operators, and a brace that does not start a repetition is a literal.

mod syntax;

use regex::{Regex, RegexBuilder};

pub use self::syntax::{SyntaxError, check_syntax};

/// Compiles a pattern.
///
/// # Errors
/// The pattern is invalid or would take too much memory.
pub fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    Regex::new(&translate(pattern))
}

/// Like [`compile`], with a limit on the size of the compiled pattern.
///
/// # Errors
/// The pattern is invalid or would take more than `bytes`.
pub fn compile_within(pattern: &str, bytes: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&translate(pattern)).size_limit(bytes).build()
}

/// Checks that a pattern is valid in Go.
///
/// # Errors
/// Go's message for a syntax error, and the `regex` crate's otherwise.
pub fn check(pattern: &str) -> Result<(), String> {
    check_syntax(pattern).map_err(|error| error.to_string())?;
    let Err(error) = compile(pattern) else { return Ok(()) };
    let message = error.to_string();
    Err(format!("error parsing regexp: {}", message.lines().last().unwrap_or_default().trim_start_matches("error: ")))
}

fn translate(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len() + 16);
    let mut rest = pattern;
    while let Some(c) = rest.chars().next() {
        let consumed = match c {
            '\\' => translate_escape(rest, false, &mut out),
            '[' => translate_class(rest, &mut out),
            '{' if syntax::counts(rest).is_none() => push_literal(c, &mut out),
            _ => {
                out.push(c);
                c.len_utf8()
            }
        };
        rest = &rest[consumed..];
    }
    out
}

fn push_literal(c: char, out: &mut String) -> usize {
    out.push_str(&regex::escape(c.encode_utf8(&mut [0; 4])));
    c.len_utf8()
}

/// Translates the character class at the start of `text`. Returns the number of bytes consumed.
fn translate_class(text: &str, out: &mut String) -> usize {
    let open = if text.starts_with("[^") { 2 } else { 1 };
    out.push_str(&text[..open]);
    let mut at = open;
    while let Some(rest) = text.get(at..).filter(|rest| !rest.is_empty()) {
        // A `]` directly after the opening bracket is a literal.
        if rest.starts_with(']') && at > open {
            out.push(']');
            return at + 1;
        }
        at += translate_class_item(rest, out);
    }
    at
}

/// Translates a character, a range or a nested class. A dash outside a range is a literal.
fn translate_class_item(text: &str, out: &mut String) -> usize {
    let after_name =
        text.strip_prefix("[:").map(|name| name.trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '^'));
    if let Some(rest) = after_name.and_then(|rest| rest.strip_prefix(":]")) {
        let length = text.len() - rest.len();
        out.push_str(&text[..length]);
        return length;
    }
    let translate_char = |text: &str, out: &mut String| match text.chars().next() {
        Some('\\') => translate_escape(text, true, out),
        other => other.map_or(0, |c| push_literal(c, out)),
    };
    let is_class = text.strip_prefix('\\').is_some_and(|rest| rest.starts_with(|c| "dDsSwWpP".contains(c)));
    let low = translate_char(text, out);
    let Some(high) = text[low..].strip_prefix('-').filter(|high| !is_class && !high.starts_with(']')) else {
        return low;
    };
    out.push('-');
    low + 1 + translate_char(high, out)
}

/// Translates the escape at the start of `rest`. Returns the number of bytes consumed.
fn translate_escape(rest: &str, in_class: bool, out: &mut String) -> usize {
    let Some(letter) = rest[1..].chars().next() else {
        out.push('\\');
        return 1;
    };
    let ascii = match letter {
        'd' => "[0-9]",
        'D' => "[^0-9]",
        'w' => "[0-9A-Za-z_]",
        'W' => "[^0-9A-Za-z_]",
        's' => r"[\t\n\x0C\r ]",
        'S' => r"[^\t\n\x0C\r ]",
        'b' if !in_class => r"(?-u:\b)",
        'B' if !in_class => r"(?-u:\B)",
        '<' => "<",
        '>' => ">",
        'p' | 'P' | 'x' | 'u' | 'U' => {
            let length = match letter {
                _ if rest[2..].starts_with('{') => rest.find('}').map_or(rest.len(), |end| end + 1),
                'x' => 4,
                _ => 3,
            };
            let sequence = rest.get(..length).unwrap_or(rest);
            out.push_str(&sequence.replace("p{^", "P{"));
            return sequence.len();
        }
        // An octal escape. `\1` alone would be a backreference.
        '0'..='7' if letter == '0' || rest[2..].starts_with(|c: char| c.is_digit(8)) => {
            let digits = rest[1..].chars().take(3).map_while(|c| c.to_digit(8));
            out.push_str(&format!(r"\x{{{:x}}}", digits.clone().fold(0, |code, digit| 8 * code + digit)));
            return 1 + digits.count();
        }
        'Q' => {
            let quoted = &rest[2..];
            let end = quoted.find(r"\E").unwrap_or(quoted.len());
            out.push_str(&regex::escape(&quoted[..end]));
            return (2 + end + 2).min(rest.len());
        }
        other => {
            out.extend(['\\', other]);
            return 1 + other.len_utf8();
        }
    };
    out.push_str(ascii);
    2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_go() {
        for (pattern, text, matches) in [
            (r"^\d+$", "12", true),
            (r"^\d+$", "١٢", false),
            (r"^[\w.-]+$", "a-b.c_1", true),
            (r"^[[]$", "[", true),
            (r"^[]a]+$", "]a", true),
            (r"^[^]a]+$", "]", false),
            (r"^[a&&b]+$", "a&b", true),
            (r"^[[:alpha:]]+$", "ab", true),
            (r"^[+--]+$", ",-", true),
            (r"^\Qa.b\E$", "a.b", true),
            (r"^\Qa.b\E$", "axb", false),
            (r"\bfoo\b", "a foo b", true),
            (r"^\p{L}+$", "äx", true),
            (r"^.$", "ä", true),
            (r"^\${.*}$", "${a}", true),
            (r"^{{a{2}}}b{,1}$", "{{aa}}b{,1}", true),
            (r"^\<a\>$", "<a>", true),
            (r"^[--0]$", ".", true),
            (r"^[\pL-_]+$", "a-_", true),
            (r"^[\000-\037]\101\x{42}$", "\tAB", true),
            (r"^\p{^L}$", "1", true),
            (r"(?i)^ä\w\B.$", "ÄAB", true),
        ] {
            let compiled = compile(pattern).unwrap_or_else(|reason| panic!("{pattern}: {reason}"));
            check_syntax(pattern).unwrap();
            assert_eq!(compiled.is_match(text), matches, "{pattern} {text}");
        }
    }

    #[test]
    fn errors_match_go() {
        assert_eq!(check("^a$"), Ok(()));
        for (pattern, reason) in [
            ("a[", "missing closing ]: `[`"),
            ("b?+c", "invalid nested repetition operator: `?+`"),
            ("b{2}{3}", "invalid nested repetition operator: `{2}{3}`"),
            ("b{1001}", "invalid repeat count: `{1001}`"),
            ("(b{40}|c){30}", "invalid repeat count: `{30}`"),
            ("(+b)", "missing argument to repetition operator: `+`"),
            ("[9-0]", "invalid character class range: `9-0`"),
            ("[[:vowel:]]", "invalid character class range: `[:vowel:]`"),
            ("^(?!b)c", "invalid or unsupported Perl syntax: `(?!`"),
            ("(?P<b c>d)", "invalid named capture: `(?P<b c>`"),
            (r"\u00e9", r"invalid escape sequence: `\u`"),
            (r"(b)\1", r"invalid escape sequence: `\1`"),
            ("b)", "unexpected ): `b)`"),
            ("(a", "missing closing ): `(a`"),
            ("*", "missing argument to repetition operator: `*`"),
        ] {
            assert_eq!(check(pattern), Err(format!("error parsing regexp: {reason}")), "{pattern}");
        }
    }

    #[test]
    fn invalid_or_oversized_patterns_are_rejected() {
        for pattern in ["(", "a{2,1}", r"(?=x)", r"((\pL{1000}){1000}){1000}"] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
    }
}
