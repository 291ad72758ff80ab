//! Lexes string and bytes literals.

use super::lexer::{Lexed, Token};
use crate::ast::Literal;

/// Lexes a literal with an `r` or `b` prefix. Returns `None` if the token is an identifier.
pub fn lex_prefixed_string(source: &str) -> Option<(Token, usize)> {
    let rest = source.as_bytes();
    let bytes = matches!(rest[0], b'b' | b'B');
    let raw = matches!(rest.get(usize::from(bytes)), Some(b'r' | b'R'));
    let length = usize::from(bytes) + usize::from(raw);
    matches!(rest.get(length), Some(b'"' | b'\'')).then(|| lex_quoted(source, Prefix { length, bytes, raw }).ok())?
}

pub fn lex_string(source: &str) -> Lexed {
    lex_quoted(source, Prefix::default())
}

/// The letters before the quotes: `b`, `r`, both or none.
#[derive(Default)]
struct Prefix {
    length: usize,
    bytes: bool,
    raw: bool,
}

fn lex_quoted(source: &str, prefix: Prefix) -> Lexed {
    let Prefix { length: prefix, bytes, raw } = prefix;
    let rest = &source[prefix..];
    let single = &rest[..1];
    let triple = rest.get(..3).filter(|quote| *quote == single.repeat(3));

    // Triple quotes that are not closed begin with an empty string.
    let (quote, end) = match triple.map(|quote| (quote, find_closing_quote(rest, quote, raw))) {
        Some((quote, Ok(end))) => (quote, end),
        _ => (single, find_closing_quote(rest, single, raw).map_err(|at| prefix + at)?),
    };

    let content = &rest[quote.len()..end];
    let token = match (bytes, raw) {
        (false, true) => Token::Literal(Literal::String(content.to_owned())),
        (true, true) => Token::Literal(Literal::Bytes(content.as_bytes().to_vec())),
        (false, false) => (unescape(content).map(Literal::String))
            .map_or(Token::Invalid("STRING", "invalid unicode code point"), Token::Literal),
        (true, false) => (unescape_bytes(content).map(Literal::Bytes))
            .map_or(Token::Invalid("BYTES", "unable to unescape string"), Token::Literal),
    };
    Ok((token, prefix + end + quote.len()))
}

/// Returns the byte offset of the closing quote, or that of the first character that the literal cannot contain.
fn find_closing_quote(literal: &str, quote: &str, raw: bool) -> Result<usize, usize> {
    let bytes = literal.as_bytes();
    let mut offset = quote.len();
    while !bytes[offset..].starts_with(quote.as_bytes()) {
        offset = match bytes.get(offset) {
            None => return Err(offset),
            Some(b'\n' | b'\r') if quote.len() == 1 => return Err(offset),
            Some(b'\\') if !raw => skip_escape(bytes, offset + 1)?,
            _ => offset + 1,
        };
    }
    Ok(offset)
}

/// Returns the end of the escape whose backslash precedes `offset`, or the offset of its first invalid character.
fn skip_escape(bytes: &[u8], offset: usize) -> Result<usize, usize> {
    let (digits, radix) = match bytes.get(offset) {
        Some(b'x' | b'X') => (2, 16),
        Some(b'u') => (4, 16),
        Some(b'U') => (8, 16),
        Some(b'0'..=b'3') => (2, 8),
        Some(letter) if b"abfnrtv\"'\\?`".contains(letter) => return Ok(offset + 1),
        _ => return Err(offset),
    };
    let end = offset + 1 + digits;
    (offset + 1..end)
        .find(|at| !bytes.get(*at).is_some_and(|b| char::from(*b).is_digit(radix)))
        .map_or(Ok(end), Err)
}

/// The value of an escape sequence.
enum Escaped {
    Char(char),
    /// `\x41`, `\101`: a character in strings, a byte in bytes.
    Code(u8),
}

/// Decodes the escape at the start of `rest`, which follows a backslash, and returns its length.
fn parse_escape(rest: &str) -> Option<(Escaped, usize)> {
    let code = |from: usize, to: usize, radix: u32| u32::from_str_radix(rest.get(from..to)?, radix).ok();
    let plain = |c: char| Some((Escaped::Char(c), 1));
    match rest.chars().next()? {
        'a' => plain('\x07'),
        'b' => plain('\x08'),
        'f' => plain('\x0c'),
        'n' => plain('\n'),
        'r' => plain('\r'),
        't' => plain('\t'),
        'v' => plain('\x0b'),
        c @ ('"' | '\'' | '\\' | '?' | '`') => plain(c),
        'x' | 'X' => Some((Escaped::Code(code(1, 3, 16)? as u8), 3)),
        'u' => Some((Escaped::Char(char::from_u32(code(1, 5, 16)?)?), 5)),
        'U' => Some((Escaped::Char(char::from_u32(code(1, 9, 16)?)?), 9)),
        '0'..='3' => Some((Escaped::Code(code(0, 3, 8)? as u8), 3)),
        _ => None,
    }
}

fn unescape(content: &str) -> Option<String> {
    let mut out = String::with_capacity(content.len());
    let mut rest = content;
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        let (escaped, length) = parse_escape(after)?;
        out.push(match escaped {
            Escaped::Char(c) => c,
            Escaped::Code(code) => char::from(code),
        });
        rest = &after[length..];
    }

    out.push_str(rest);
    Some(out)
}

fn unescape_bytes(content: &str) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(content.len());
    let mut rest = content;
    while let Some((before, after)) = rest.split_once('\\') {
        out.extend_from_slice(before.as_bytes());
        let (escaped, length) = parse_escape(after)?;
        match escaped {
            Escaped::Code(code) => out.push(code),
            Escaped::Char(c) if c.is_ascii() => out.push(c as u8),
            // Unicode escapes are not allowed in bytes literals.
            Escaped::Char(_) => return None,
        }
        rest = &after[length..];
    }

    out.extend_from_slice(rest.as_bytes());
    Some(out)
}
