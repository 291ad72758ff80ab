//! The CEL parser: tokenizes the source, builds the syntax tree and expands macros.
//!
//! Syntax error messages come from the `cel` crate, whose grammar and messages are those of cel-go.

mod lexer;
mod literals;
mod macros;
mod tree;

use crate::ast::Node;
use crate::declarations::Extensions;

/// Maximum length of an expression, in characters. Longer ones are rejected before parsing.
const LENGTH_MAX: usize = 100_000;
/// Maximum nesting of expressions. Each level uses stack.
const DEPTH_MAX: usize = 250;

/// Maximum depth of the tree, in which macros and `&&` take several levels for each one that [`DEPTH_MAX`] counts.
const TREE_DEPTH_MAX: usize = 2 * DEPTH_MAX + 12;

/// In a source with more punctuation or bytes than this, a syntax error gets a location but no detailed message.
const PUNCTUATION_MAX: usize = 1000;
const EXPLAINED_BYTES_MAX: usize = 8192;
const EXPLAINED_ERRORS_MAX: usize = 100;
/// A longer line is not repeated in an error, as in cel-go.
const SNIPPET_BYTES_MAX: usize = 16_384;
/// Maximum number of nodes that macros may copy. A macro that copies its target can double the expression each time.
const COPIED_NODES_MAX: usize = 200_000;

/// A parse error.
#[derive(Debug)]
enum SyntaxError {
    /// An invalid or unexpected token at this byte offset.
    Token(usize),
    /// A token at this byte offset follows the complete expression.
    Trailing(usize),
    /// An error with cel-go's message.
    Other { offset: usize, message: String },
}

impl SyntaxError {
    fn offset(offset: usize, message: impl Into<String>) -> Self {
        SyntaxError::Other { offset, message: message.into() }
    }
}

/// A parsed expression.
pub struct Parsed {
    pub root: Node,
    /// An exclusive upper bound on the node IDs.
    pub node_count: usize,
}

/// Parses an expression.
///
/// # Errors
/// The syntax error, with the source line and a caret under its position.
pub fn parse(source: &str, extensions: Extensions) -> Result<Parsed, String> {
    let length = source.chars().count();
    if length > LENGTH_MAX {
        let reason = format!("expression code point size exceeds limit: size: {length}, limit {LENGTH_MAX}");
        return Err(format!("ERROR: <input>:-1:0: {reason}"));
    }
    let result = lexer::tokenize(source).and_then(|tokens| tree::Parser::new(tokens, extensions).run());
    result.map_err(|error| match error {
        SyntaxError::Other { offset, message } => format_error(source, offset, &message),
        SyntaxError::Token(offset) | SyntaxError::Trailing(offset) => {
            let is_complete = matches!(error, SyntaxError::Trailing(_));
            detailed_syntax_error(source, is_complete).unwrap_or_else(|| format_error(source, offset, "Syntax error"))
        }
    })
}

/// Returns cel-go's message for a source with a syntax error.
fn detailed_syntax_error(source: &str, is_complete: bool) -> Option<String> {
    // That parser recurses for each bracket and each link of a chain.
    let count = |is: fn(&u8) -> bool| source.bytes().filter(is).count();
    let brackets = count(|b| matches!(b, b'(' | b'[' | b'{' | b'?' | b'!' | b'-'));
    let punctuation = count(|b| b.is_ascii_punctuation()) + source.matches("in").count();
    if source.len() > EXPLAINED_BYTES_MAX || brackets > DEPTH_MAX || punctuation > PUNCTUATION_MAX {
        return None;
    }
    let errors = cel::parser::Parser::default().enable_optional_syntax(true).parse(source).err()?.errors;
    // That parser also reports the gaps that a syntax error leaves in its tree.
    let is_gap = |message: &str| message.starts_with("Incomplete ") || message.starts_with("No `");
    let errors = errors.iter().filter(|error| !is_gap(&error.msg)).take(EXPLAINED_ERRORS_MAX);
    let lines: Vec<String> = errors
        .map(|error| format_error(source, byte_offset(source, error.pos), &reword(&error.msg, is_complete)))
        .collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Converts a line and a column in characters, which both count from one.
fn byte_offset(source: &str, (line, column): (isize, isize)) -> usize {
    let [line, column] = [line, column].map(|number| usize::try_from(number - 1).unwrap_or(0));
    let start: usize = source.split_inclusive('\n').take(line).map(str::len).sum();
    source[start..].char_indices().nth(column).map_or(source.len(), |(at, _)| start + at)
}

/// After a complete expression, cel-go expects only the token that ends it, and none that would continue it. It also
/// has its own message for a keyword in place of a field name.
fn reword(message: &str, is_complete: bool) -> String {
    if let Some((start, expected)) =
        message.rsplit_once(" expecting ").filter(|(_, expected)| expected.contains("'||'"))
        && let Some(end) =
            ["<EOF>", "')'", "':'", "']'", "'}'"].into_iter().find(|end| is_complete || expected.contains(end))
    {
        return format!("{start} expecting {end}");
    }
    match message.strip_prefix("Syntax error: no viable alternative at input '.") {
        Some(keyword @ ("true'" | "false'" | "null'")) => {
            format!("Syntax error: mismatched input '{keyword} expecting IDENTIFIER")
        }
        _ => message.to_owned(),
    }
}

/// Formats `ERROR: <input>:1:5: …` with the source line and a caret under the position.
pub fn format_error(source: &str, offset: usize, message: &str) -> String {
    if source.is_empty() {
        return format!("ERROR: <input>:1:0: {message}");
    }
    let before = source.get(..offset).unwrap_or(source);
    let line = before.matches('\n').count();
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let column = before[start..].chars().count();
    let snippet = source[start..].split('\n').next().unwrap_or_default().replace('\t', " ");
    let head = format!("ERROR: <input>:{}:{}: {message}", line + 1, column + 1);
    if snippet.len() > SNIPPET_BYTES_MAX {
        return head;
    }
    let wide = |c: Option<char>| c.is_some_and(|c| !c.is_ascii());
    let dots: String = snippet.chars().take(column).map(|c| if wide(Some(c)) { '\u{ff0e}' } else { '.' }).collect();
    let caret = if wide(snippet.chars().nth(column)) { '\u{ff3e}' } else { '^' };
    format!("{head}\n | {snippet}\n | {dots}{caret}")
}

#[cfg(test)]
mod tests;
