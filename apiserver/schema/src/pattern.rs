//! Compiles the regular expressions of users, which have Go's syntax (RE2) and Go's size limits.

mod matcher;
mod syntax;
mod translate;

use regex::{Regex, RegexBuilder};

use self::matcher::{INSTRUCTION_BYTES, Program};
pub use self::syntax::{SyntaxError, check_syntax};

/// The size of a pattern with as many instructions as Go allows: 128 MiB of them, at 40 bytes each.
pub const BYTES_MAX: usize = (128 << 20) / 40 * INSTRUCTION_BYTES;
/// A pattern for which the `regex` crate needs more than this is compiled to a [`Program`].
const REGEX_BYTES_MAX: usize = 256 << 10;
const DEPTH_MAX: u32 = 1000;
/// Each Unicode class is expanded while the pattern is parsed. Go allows 128 MiB of ranges, which this many `\pL` fill.
const UNICODE_CLASSES_MAX: usize = 25_000;

/// Why a pattern cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("error parsing regexp: expression too large")]
    TooLarge,
    #[error("error parsing regexp: {0}")]
    Invalid(String),
}

/// A compiled pattern. A search takes time linear in the length of the text.
#[derive(Clone, Debug)]
pub struct Pattern(Engine);

#[derive(Clone, Debug)]
enum Engine {
    Regex(Regex),
    Program(Program),
}

impl Pattern {
    pub fn is_match(&self, text: &str) -> bool {
        match &self.0 {
            Engine::Regex(regex) => regex.is_match(text),
            Engine::Program(_) => self.find(text).is_some(),
        }
    }

    /// Returns the leftmost match.
    pub fn find<'t>(&self, text: &'t str) -> Option<&'t str> {
        self.find_all(text, 1).pop()
    }

    /// Returns the first `limit` matches that do not overlap.
    pub fn find_all<'t>(&self, text: &'t str, limit: usize) -> Vec<&'t str> {
        match &self.0 {
            Engine::Regex(regex) => regex.find_iter(text).take(limit).map(|found| found.as_str()).collect(),
            Engine::Program(program) => program.find_all(text, limit),
        }
    }
}

/// Compiles a pattern. It may use syntax that only the `regex` crate has, which [`check`] rejects.
///
/// # Errors
/// The pattern is invalid or exceeds Go's size limits.
pub fn compile(pattern: &str) -> Result<Pattern, PatternError> {
    compile_within(pattern, BYTES_MAX)
}

/// Like [`compile`], with a limit on the size of the compiled pattern.
///
/// # Errors
/// The pattern is invalid or would take more than `bytes`.
pub fn compile_within(pattern: &str, bytes: usize) -> Result<Pattern, PatternError> {
    if pattern.matches(r"\p").chain(pattern.matches(r"\P")).count() > UNICODE_CLASSES_MAX {
        return Err(PatternError::TooLarge);
    }
    let translated = translate::translate(pattern);
    if let Ok(regex) = RegexBuilder::new(&translated).size_limit(bytes.min(REGEX_BYTES_MAX)).build() {
        return Ok(Pattern(Engine::Regex(regex)));
    }

    let hir = regex_syntax::ParserBuilder::new()
        .nest_limit(DEPTH_MAX)
        .build()
        .parse(&translated)
        .map_err(|error| {
            // The other lines show the translated pattern.
            let message = error.to_string();
            PatternError::Invalid(
                message
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .trim_start_matches("error: ")
                    .to_owned(),
            )
        })?;
    Ok(Pattern(Engine::Program(Program::compile(&hir, bytes / INSTRUCTION_BYTES)?)))
}

/// Checks that a pattern is valid in Go.
///
/// # Errors
/// Go's message for a syntax error, and the `regex` crate's otherwise.
pub fn check(pattern: &str) -> Result<(), PatternError> {
    check_syntax(pattern).map_err(|SyntaxError(reason, part)| PatternError::Invalid(format!("{reason}: `{part}`")))?;
    compile(pattern).map(drop)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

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
            (r"^(?P<1>a)(?<1>b)(c)$", "abc", true),
            (r"^(?)(?ii)a(?i-i:b)$", "Ab", true),
            (r"^(?)(?ii)a(?i-i:b)$", "AB", false),
            (r"^\P{^L}\P{Cs}$", "a1", true),
            (r"^[^\x{D800}-\x{DFFF}\p{Cs}]+\x{D800}?$", "a😀", true),
            (r"^[a-\x{D800}][\x{DFFF}-\x{10FFFF}]$", "ä😀", true),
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
            assert_eq!(check(pattern).unwrap_err().to_string(), format!("error parsing regexp: {reason}"));
        }
    }

    #[test]
    fn counted_unicode_classes_take_little_memory() {
        let pattern = compile_within(r"^[\p{L}\p{N} ]{1,1000}$", 64 << 10).unwrap();
        for (text, matches) in [("Zürich 1".to_owned(), true), ("ä".repeat(1000), true), ("ä".repeat(1001), false)] {
            assert_eq!(pattern.is_match(&text), matches, "{text}");
        }
        assert_eq!(compile(r"\B\pL{2,256}").unwrap().find_all("abc, éü d xyz", 2), ["bc", "éü"]);
    }

    #[test]
    fn the_limits_are_those_of_go() {
        let nested = |depth: usize| "(a|".repeat(depth) + "b" + &")+".repeat(depth);
        assert!(compile(&nested(330)).unwrap().is_match("b"));

        for pattern in [format!("(?:{}){{1000}}", "a".repeat(3400)), r"\pL".repeat(30_000)] {
            assert_eq!(check(&pattern), Err(PatternError::TooLarge));
        }
        for pattern in ["(", "a{2,1}", r"(?=x)", r"\p{Vowel}", &nested(1000)] {
            assert_matches!(compile(pattern), Err(PatternError::Invalid(_)), "{pattern}");
        }
        assert_matches!(compile(r"((\pL{1000}){1000}){1000}"), Err(PatternError::TooLarge));
    }
}
