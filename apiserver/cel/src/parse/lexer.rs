//! The CEL tokenizer.

use std::ops::Range;

use super::tokens::END;
use super::{Errors, literals};
use crate::ast::Literal;

#[derive(Clone, Debug, PartialEq)]
pub enum Token {
    /// An identifier or reserved word.
    Ident(String),
    /// A field name in backticks, without them.
    QuotedIdent(String),
    /// The digits of an integer, without its sign.
    Int(String),
    Uint(u64),
    Double(f64),
    /// A string, bytes, `true`, `false` or `null`.
    Literal(Literal),
    /// An operator or bracket.
    Symbol(&'static str),
    /// A literal of this kind whose value is invalid, and the reason.
    Invalid(&'static str, &'static str),
    End,
}

impl Token {
    /// Returns the name of the token in cel-go's grammar.
    pub fn kind(&self) -> &'static str {
        match self {
            Token::Ident(_) => "IDENTIFIER",
            Token::QuotedIdent(_) => "ESC_IDENTIFIER",
            Token::Int(_) => "NUM_INT",
            Token::Uint(_) => "NUM_UINT",
            Token::Double(_) => "NUM_FLOAT",
            Token::Literal(Literal::Bool(true)) => "true",
            Token::Literal(Literal::Bool(false)) => "false",
            Token::Literal(Literal::Null) => "null",
            Token::Literal(Literal::Bytes(_)) => "BYTES",
            Token::Literal(_) => "STRING",
            Token::Symbol(kind) | Token::Invalid(kind, _) => kind,
            Token::End => END,
        }
    }
}

/// A token and its length in bytes, or the offset of the first character that fits no token.
pub type Lexed = Result<(Token, usize), usize>;

/// Longer symbols come first, so that the longest one matches.
const SYMBOLS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "[", "]", "{", "}", "(", ")", ".", ",", "-", "!", "?", ":", "+", "*",
    "/", "%",
];

/// Splits a source into tokens, each with its byte range. Text that is no token is reported and skipped.
pub fn tokenize(source: &str, errors: &mut Errors) -> Vec<(Range<usize>, Token)> {
    let mut tokens = Vec::with_capacity(source.len() / 3 + 2);
    let mut offset = skip_whitespace(source, 0);
    while offset < source.len() && !errors.is_full() {
        let rest = &source[offset..];
        let length = match lex(rest) {
            Ok((token, length)) => {
                tokens.push((offset..offset + length, token));
                length
            }
            Err(at) => {
                let length = at + rest[at..].chars().next().map_or(0, char::len_utf8);
                errors.push(offset, format!("Syntax error: token recognition error at: '{}'", &rest[..length]));
                length
            }
        };
        offset = skip_whitespace(source, offset + length);
    }

    tokens.push((source.len()..source.len(), Token::End));
    tokens
}

fn lex(rest: &str) -> Lexed {
    match rest.as_bytes() {
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => Ok(lex_number(rest)),
        [b'"' | b'\'', ..] => literals::lex_string(rest),
        [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..] => {
            Ok(literals::lex_prefixed_string(rest).unwrap_or_else(|| lex_word(rest)))
        }
        [b'`', name @ ..] => {
            let length = name
                .iter()
                .take_while(|b| b.is_ascii_alphanumeric() || b"_.-/ ".contains(b))
                .count();
            let is_closed = length > 0 && name.get(length) == Some(&b'`');
            if is_closed {
                Ok((Token::QuotedIdent(rest[1..=length].to_owned()), length + 2))
            } else {
                Err(length + 1)
            }
        }
        // These characters begin a symbol, so the error is in the next one.
        _ => lex_symbol(rest).ok_or(usize::from(rest.starts_with(['=', '&', '|']))),
    }
}

fn skip_whitespace(source: &str, mut offset: usize) -> usize {
    let bytes = source.as_bytes();
    loop {
        match bytes.get(offset) {
            Some(b'\t' | b' ' | b'\r' | b'\n' | b'\x0c') => offset += 1,
            Some(b'/') if bytes.get(offset + 1) == Some(&b'/') => {
                offset += source[offset..].find('\n').unwrap_or(source.len() - offset);
            }
            _ => return offset,
        }
    }
}

fn lex_word(rest: &str) -> (Token, usize) {
    let length = rest
        .bytes()
        .position(|b| !b.is_ascii_alphanumeric() && b != b'_')
        .unwrap_or(rest.len());

    let token = match &rest[..length] {
        "true" => Token::Literal(Literal::Bool(true)),
        "false" => Token::Literal(Literal::Bool(false)),
        "null" => Token::Literal(Literal::Null),
        "in" => Token::Symbol("in"),
        name => Token::Ident(name.to_owned()),
    };
    (token, length)
}

fn lex_symbol(rest: &str) -> Option<(Token, usize)> {
    let found = SYMBOLS.into_iter().find(|symbol| rest.starts_with(symbol))?;
    Some((Token::Symbol(found), found.len()))
}

fn lex_number(source: &str) -> (Token, usize) {
    let rest = source.as_bytes();
    let digits = |from: usize, is: fn(&u8) -> bool| rest[from..].iter().take_while(|b| is(b)).count();
    let is_uint = |end: usize| matches!(rest.get(end), Some(b'u' | b'U'));
    let uint = |digits: &str, radix: u32| {
        u64::from_str_radix(digits, radix).map_or(Token::Invalid("NUM_UINT", "invalid uint literal"), Token::Uint)
    };
    if rest.starts_with(b"0x") && digits(2, u8::is_ascii_hexdigit) > 0 {
        let end = 2 + digits(2, u8::is_ascii_hexdigit);
        if is_uint(end) {
            return (uint(&source[2..end], 16), end + 1);
        }
        return (Token::Int(source[..end].to_owned()), end);
    }

    let mut end = digits(0, u8::is_ascii_digit);
    if is_uint(end) {
        return (uint(&source[..end], 10), end + 1);
    }

    let mut is_integer = true;
    if rest.get(end) == Some(&b'.') && rest.get(end + 1).is_some_and(u8::is_ascii_digit) {
        is_integer = false;
        end += 1 + digits(end + 1, u8::is_ascii_digit);
    }

    if matches!(rest.get(end), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(rest.get(end + 1), Some(b'+' | b'-')));
        let exponent = rest
            .get(end + 1 + sign)
            .map_or(0, |_| digits(end + 1 + sign, u8::is_ascii_digit));
        if exponent > 0 {
            is_integer = false;
            end += 1 + sign + exponent;
        }
    }

    let text = &source[..end];
    if is_integer {
        return (Token::Int(text.to_owned()), end);
    }
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite());
    (value.map_or(Token::Invalid("NUM_FLOAT", "invalid double literal"), Token::Double), end)
}
