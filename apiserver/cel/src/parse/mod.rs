//! Reading expressions: words, then their tree, with macros spelled out.
//!
//! An expression that breaks the grammar is explained by the crate `cel`, whose grammar and words are those of cel-go.

mod lexer;
mod literals;
mod macros;
mod tree;

use crate::ast::Node;

/// Longer expressions are refused unread, in characters.
const LENGTH_MAX: usize = 100_000;
/// Expressions within expressions, more than this many times, are refused: each level takes stack.
const DEPTH_MAX: usize = 250;

/// The depth of the tree, in which macros and `&&` take several levels for each one that [`DEPTH_MAX`] counts.
const TREE_DEPTH_MAX: usize = 2 * DEPTH_MAX + 12;

/// A syntax error in a text of more marks or bytes is located, but not explained.
const MARKS_MAX: usize = 1000;
const EXPLAINED_BYTES_MAX: usize = 8192;
const EXPLAINED_ERRORS_MAX: usize = 100;
/// A longer line is not repeated in an error, as in cel-go.
const SNIPPET_BYTES_MAX: usize = 16_384;
/// A macro that copies what it is called on can double an expression each time. Larger ones are refused.
const PARTS_MAX: usize = 200_000;

/// Functions and macros beside those that every expression has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Extras {
    #[default]
    None,
    /// `jsonpatch.escapeKey`, `Object{…}`, `JSONPatch{…}`: what a policy that changes objects needs.
    Mutations,
    /// `cel.bind`, for requests for devices.
    Bindings,
    /// Everything that an earlier version of kuorum took, so that stored expressions go on working.
    Stored,
}

/// Why a source is no expression.
#[derive(Debug)]
enum SyntaxError {
    /// There is no word at this byte, or one that does not fit there.
    Token(usize),
    /// In the words of cel-go.
    Other { at: usize, message: String },
}

impl SyntaxError {
    fn at(at: usize, message: impl Into<String>) -> Self {
        SyntaxError::Other { at, message: message.into() }
    }
}

/// A parsed expression and how many parts it has.
pub struct Parsed {
    pub root: Node,
    /// Above the numbers of all its parts.
    pub parts: usize,
}

/// Reads an expression.
///
/// # Errors
/// What cannot be read, with the line and a mark under the place.
pub fn parse(source: &str, extras: Extras) -> Result<Parsed, String> {
    let length = source.chars().count();
    if length > LENGTH_MAX {
        let why = format!("expression code point size exceeds limit: size: {length}, limit {LENGTH_MAX}");
        return Err(format!("ERROR: <input>:-1:0: {why}"));
    }
    let outcome = lexer::tokens(source).and_then(|tokens| tree::Parser::new(tokens, extras).run());
    outcome.map_err(|error| match error {
        SyntaxError::Other { at, message } => located(source, at, &message),
        SyntaxError::Token(at) => explained(source).unwrap_or_else(|| located(source, at, "Syntax error")),
    })
}

/// What cel-go's grammar says of a source that breaks it.
fn explained(source: &str) -> Option<String> {
    // That parser goes down the stack with each bracket and each link of a chain.
    let count = |is: fn(&u8) -> bool| source.bytes().filter(is).count();
    let brackets = count(|b| matches!(b, b'(' | b'[' | b'{' | b'?' | b'!' | b'-'));
    let marks = count(|b| b.is_ascii_punctuation()) + source.matches("in").count();
    if source.len() > EXPLAINED_BYTES_MAX || brackets > DEPTH_MAX || marks > MARKS_MAX {
        return None;
    }
    let mut errors = cel::parser::Parser::default().enable_optional_syntax(true).parse(source).err()?;
    errors.errors.truncate(EXPLAINED_ERRORS_MAX);
    Some(errors.to_string().replace("\n| ", "\n | "))
}

/// `ERROR: <input>:1:5: …` with the line and a mark under the place.
pub fn located(source: &str, at: usize, message: &str) -> String {
    let before = source.get(..at).unwrap_or(source);
    let line = before.matches('\n').count();
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let column = before[start..].chars().count();
    let shown = source[start..].split('\n').next().unwrap_or_default().replace('\t', " ");
    let head = format!("ERROR: <input>:{}:{}: {message}", line + 1, column + 1);
    if shown.len() > SNIPPET_BYTES_MAX {
        return head;
    }
    let wide = |c: Option<char>| c.is_some_and(|c| !c.is_ascii());
    let dots: String = shown.chars().take(column).map(|c| if wide(Some(c)) { '\u{ff0e}' } else { '.' }).collect();
    let mark = if wide(shown.chars().nth(column)) { '\u{ff3e}' } else { '^' };
    format!("{head}\n | {shown}\n | {dots}{mark}")
}

#[cfg(test)]
mod tests;
