//! Translates Go's syntax into that of the `regex` crate.
//!
//! In Go, `\d`, `\w`, `\s` and `\b` are ASCII-only, character classes have no set operators, and a brace that does not
//! start a repetition is a literal.

use super::syntax;

/// A class without characters. It stands for surrogates, which Go allows in a pattern although no text contains them.
const NOTHING: &str = r"[^\x00-\x{10FFFF}]";

pub fn translate(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len() + 16);
    let mut rest = pattern;
    while let Some(c) = rest.chars().next() {
        let consumed = match c {
            '\\' => translate_escape(rest, Position::TopLevel, &mut out),
            '[' => translate_class(rest, &mut out),
            '(' => translate_group(rest, &mut out),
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

/// Translates the start of a group. Nothing reads captures, and Go allows more names for them, so they are dropped.
fn translate_group(text: &str, out: &mut String) -> usize {
    let named = text.strip_prefix("(?P<").or(text.strip_prefix("(?<"));
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let rest = named.and_then(|name| name.trim_start_matches(is_word).strip_prefix('>'));
    if rest.is_none() && text.starts_with("(?") {
        return translate_flags(text, out);
    }

    out.push_str("(?:");
    rest.map_or(1, |rest| text.len() - rest.len())
}

/// Translates `(?flags`. In Go, flags may repeat or be absent.
fn translate_flags(text: &str, out: &mut String) -> usize {
    const FLAGS: &str = "imsU";
    if text.starts_with("(?)") {
        return 3;
    }

    let end = text.len() - text[2..].trim_start_matches(|c| c == '-' || FLAGS.contains(c)).len();
    let (set, cleared) = text[2..end].split_once('-').unwrap_or((&text[2..end], ""));
    out.push_str("(?");
    out.extend(FLAGS.chars().filter(|flag| set.contains(*flag) && !cleared.contains(*flag)));
    out.extend(text[2..end].contains('-').then_some('-'));
    out.extend(FLAGS.chars().filter(|flag| cleared.contains(*flag)));
    end
}

/// Returns the length of the escape at the start of `text`, if it denotes a surrogate.
fn surrogate(text: &str) -> Option<usize> {
    let (code, rest) = syntax::character(text).ok()?;
    (0xD800..=0xDFFF).contains(&code).then_some(text.len() - rest.len())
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
    let after_name = text
        .strip_prefix("[:")
        .map(|name| name.trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '^'));
    if let Some(rest) = after_name.and_then(|rest| rest.strip_prefix(":]")) {
        let length = text.len() - rest.len();
        out.push_str(&text[..length]);
        return length;
    }

    let translate_char = |text: &str, out: &mut String| match text.chars().next() {
        Some('\\') => translate_escape(text, Position::InClass, out),
        other => other.map_or(0, |c| push_literal(c, out)),
    };
    let is_class = text
        .strip_prefix('\\')
        .is_some_and(|rest| rest.starts_with(|c| "dDsSwWpP".contains(c)));

    let start = out.len();
    let low = translate_char(text, out);
    let Some(high) = text[low..].strip_prefix('-').filter(|high| !is_class && !high.starts_with(']')) else {
        return low;
    };

    // A range shrinks to the characters that it contains.
    let high_length = match (surrogate(text), surrogate(high)) {
        (Some(_), Some(length)) => length,
        (None, Some(length)) => {
            out.push_str(r"-\x{D7FF}");
            length
        }
        (low_surrogate, None) => {
            if low_surrogate.is_some() {
                out.replace_range(start.., r"\x{E000}");
            }
            out.push('-');
            translate_char(high, out)
        }
    };
    low + 1 + high_length
}

/// Whether an escape stands between the brackets of a character class.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    TopLevel,
    InClass,
}

/// Translates the escape at the start of `rest`. Returns the number of bytes consumed.
fn translate_escape(rest: &str, position: Position, out: &mut String) -> usize {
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
        'b' if position == Position::TopLevel => r"(?-u:\b)",
        'B' if position == Position::TopLevel => r"(?-u:\B)",
        '<' => "<",
        '>' => ">",
        'p' | 'P' | 'x' | 'u' | 'U' => {
            let length = match letter {
                _ if rest[2..].starts_with('{') => rest.find('}').map_or(rest.len(), |end| end + 1),
                'x' => 4,
                _ => 3,
            };

            let sequence = rest.get(..length).unwrap_or(rest);
            match sequence.replace("p{^", "P{").replace("P{^", "p{").as_str() {
                _ if surrogate(sequence).is_some() => out.push_str(NOTHING),
                r"\p{Cs}" => out.push_str(NOTHING),
                r"\P{Cs}" => out.push_str(r"\p{Any}"),
                translated => out.push_str(translated),
            }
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
