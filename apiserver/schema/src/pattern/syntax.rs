//! Finds the first syntax error that Go's `regexp/syntax` reports, which is stricter than the `regex` crate.
//!
//! Each function consumes one construct from the start of a text and returns the rest.

/// The limit on a repetition's count, and on the product of nested counts.
const REPEAT_MAX: u32 = 1000;
const POSIX_CLASSES: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
const BAD_RANGE: &str = "invalid character class range";

/// A mistake in a pattern, and the part that it concerns.
#[derive(Debug, thiserror::Error)]
#[error("error parsing regexp: {0}: `{1}`")]
pub struct SyntaxError<'p>(pub(super) &'static str, pub(super) &'p str);

type Rest<'p> = Result<&'p str, SyntaxError<'p>>;

/// Checks the syntax of a pattern without compiling it.
///
/// # Errors
/// The first mistake, in Go's words.
pub fn check_syntax(pattern: &str) -> Result<(), SyntaxError<'_>> {
    // The highest product of counts in each open group, and that of the operand which a repetition would apply to.
    let mut groups = Vec::<u32>::new();
    let mut operand = None;
    let mut text = pattern;

    while let Some(first) = text.chars().next() {
        (text, operand) = match (first, repetition(text)?) {
            (_, Some((count, rest))) => (rest, Some(repeat(operand, count, text, rest)?)),
            ('(', _) => match group_start(text)? {
                // `(?i)` only sets flags.
                rest if consumed(text, rest).ends_with(')') => (rest, operand),
                rest => {
                    groups.push(1);
                    (rest, None)
                }
            },
            (')', _) => (&text[1..], Some(groups.pop().ok_or(SyntaxError("unexpected )", pattern))?)),
            ('|', _) => (&text[1..], None),
            _ => (atom(text)?, Some(1)),
        };

        if let (Some(highest), Some(count)) = (groups.last_mut(), operand) {
            *highest = count.max(*highest);
        }
    }

    if groups.is_empty() {
        Ok(())
    } else {
        Err(SyntaxError("missing closing )", pattern))
    }
}

fn consumed<'p>(text: &'p str, rest: &str) -> &'p str {
    &text[..text.len() - rest.len()]
}

fn skip_char(text: &str) -> &str {
    text.strip_prefix(|_: char| true).unwrap_or(text)
}

/// Consumes `*`, `+`, `?` or a count in braces, and returns its highest explicit count.
fn repetition(text: &str) -> Result<Option<(u32, &str)>, SyntaxError<'_>> {
    let operator = text
        .strip_prefix(['*', '+', '?'])
        .map(|rest| (Counts { least: 1, most: 1 }, rest));
    let Some((Counts { least, most }, rest)) = operator.or_else(|| counts(text)) else {
        return Ok(None);
    };
    if least > most || most > REPEAT_MAX {
        return Err(SyntaxError("invalid repeat count", consumed(text, rest)));
    }
    Ok(Some((most, rest.trim_prefix('?'))))
}

/// The explicit bounds of a repetition.
pub(super) struct Counts {
    least: u32,
    most: u32,
}

/// Consumes `{2}`, `{2,}` or `{2,3}`. Any other brace is a literal.
pub(super) fn counts(text: &str) -> Option<(Counts, &str)> {
    let (least, rest) = number(text.strip_prefix('{')?)?;
    let (most, rest) = rest
        .strip_prefix(',')
        .map_or((least, rest), |rest| number(rest).unwrap_or((least, rest)));
    Some((Counts { least, most }, rest.strip_prefix('}')?))
}

fn number(text: &str) -> Option<(u32, &str)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let digits = consumed(text, rest);
    (digits == "0" || digits.starts_with(|c| c != '0')).then(|| (digits.parse().unwrap_or(u32::MAX), rest))
}

/// Applies the repetition at the start of `text` to its operand, and returns the product of their counts.
fn repeat<'p>(operand: Option<u32>, count: u32, text: &'p str, rest: &'p str) -> Result<u32, SyntaxError<'p>> {
    let product =
        count * operand.ok_or(SyntaxError("missing argument to repetition operator", consumed(text, rest)))?;
    if product > REPEAT_MAX {
        return Err(SyntaxError("invalid repeat count", consumed(text, rest)));
    }

    match repetition(rest)? {
        Some((_, rest)) => Err(SyntaxError("invalid nested repetition operator", consumed(text, rest))),
        None => Ok(product),
    }
}

/// Consumes `(`, `(?P<name>`, `(?flags:` or `(?flags)`.
fn group_start(text: &str) -> Rest<'_> {
    const FLAGS: [char; 4] = ['i', 'm', 's', 'U'];
    let Some(options) = text.strip_prefix("(?") else {
        return Ok(&text[1..]);
    };

    if let Some(named) = options
        .strip_prefix("P<")
        .or(options.strip_prefix('<'))
        .filter(|named| !named.is_empty())
    {
        let (name, rest) = named.split_once('>').unwrap_or_default();
        let is_word = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        return if is_word {
            Ok(rest)
        } else {
            Err(SyntaxError("invalid named capture", consumed(text, rest)))
        };
    }

    let end = options.trim_start_matches(FLAGS);
    let end = end.strip_prefix('-').map_or(end, |cleared| cleared.trim_start_matches(FLAGS));
    match end.strip_prefix([':', ')']) {
        Some(rest) if !consumed(text, end).ends_with('-') => Ok(rest),
        _ => Err(SyntaxError("invalid or unsupported Perl syntax", consumed(text, skip_char(end)))),
    }
}

fn atom(text: &str) -> Rest<'_> {
    match text.as_bytes() {
        [b'[', ..] => class(text),
        [b'\\', b'A' | b'b' | b'B' | b'z', ..] => Ok(&text[2..]),
        [b'\\', b'Q', ..] => Ok(text.split_once(r"\E").unwrap_or_default().1),
        _ => named_class(text).unwrap_or_else(|| Ok(character(text)?.1)),
    }
}

fn class(text: &str) -> Rest<'_> {
    let mut rest = text.strip_prefix("[^").unwrap_or(&text[1..]);
    while !rest.is_empty() {
        rest = named_class(rest).unwrap_or_else(|| range(rest))?;
        if let Some(rest) = rest.strip_prefix(']') {
            return Ok(rest);
        }
    }
    Err(SyntaxError("missing closing ]", text))
}

/// Consumes `\d`, `\pL`, `\p{Greek}` or `[:alpha:]`. The names of Unicode classes are left to the compiler.
fn named_class(text: &str) -> Option<Rest<'_>> {
    Some(match text.as_bytes() {
        [b'\\', b'd' | b'D' | b's' | b'S' | b'w' | b'W', ..] => Ok(&text[2..]),
        [b'\\', b'p' | b'P', b'{', ..] => {
            text.split_once('}').map(|(_, rest)| rest).ok_or(SyntaxError(BAD_RANGE, text))
        }
        [b'\\', b'p' | b'P', ..] => Ok(skip_char(&text[2..])),
        [b'[', b':', ..] => {
            let name = text.strip_prefix("[:^").unwrap_or(&text[2..]);
            let end = name.trim_start_matches(char::is_alphanumeric);
            let rest = end.strip_prefix(":]")?;
            let is_known = POSIX_CLASSES.split(' ').any(|known| known == consumed(name, end));
            if is_known {
                Ok(rest)
            } else {
                Err(SyntaxError(BAD_RANGE, consumed(text, rest)))
            }
        }
        _ => return None,
    })
}

/// Consumes `a` or `a-z`.
fn range(text: &str) -> Rest<'_> {
    let (low, rest) = character(text)?;
    let Some(end) = rest.strip_prefix('-').filter(|end| end.starts_with(|c| c != ']')) else {
        return Ok(rest);
    };

    let (high, rest) = character(end)?;
    if low <= high {
        Ok(rest)
    } else {
        Err(SyntaxError(BAD_RANGE, consumed(text, rest)))
    }
}

/// Consumes a plain or escaped character, and returns its code point.
pub(super) fn character(text: &str) -> Result<(u32, &str), SyntaxError<'_>> {
    let Some(escape) = text.strip_prefix('\\') else {
        return Ok((text.chars().next().map_or(0, u32::from), skip_char(text)));
    };

    let rest = skip_char(escape);
    let (code, rest) = match escape
        .chars()
        .next()
        .ok_or(SyntaxError("trailing backslash at end of expression", ""))?
    {
        digit @ '0'..='7' if digit == '0' || rest.starts_with(|c: char| c.is_digit(8)) => {
            let (digits, rest) = escape.split_at(escape.chars().take(3).take_while(|c| c.is_digit(8)).count());
            (u32::from_str_radix(digits, 8).ok(), rest)
        }
        'x' if rest.starts_with('{') => {
            let end = rest[1..].trim_start_matches(|c: char| c.is_ascii_hexdigit());
            let digits = consumed(&rest[1..], end);
            let code = if end.starts_with('}') {
                u32::from_str_radix(digits, 16).ok()
            } else {
                None
            };
            (code, skip_char(end))
        }
        'x' => (rest.get(..2).and_then(|digits| u32::from_str_radix(digits, 16).ok()), skip_char(skip_char(rest))),
        'a' => (Some(7), rest),
        c if c.is_ascii() && !c.is_ascii_alphanumeric() => (Some(c.into()), rest),
        // These stand for the consecutive characters from the tab on.
        c => ("tnvfr".find(c).map(|at| u32::from('\t') + at as u32), rest),
    };
    Ok((code.ok_or(SyntaxError("invalid escape sequence", consumed(text, rest)))?, rest))
}
