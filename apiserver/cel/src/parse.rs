//! The CEL parser: tokenizes the source, builds the syntax tree and expands macros.

mod lexer;
mod literals;
mod macros;
mod tokens;
mod tree;

pub use macros::MACRO_NAMES;

use crate::ast::Node;
use crate::declarations::Extensions;
use crate::dialect::Dialect;

/// Maximum length of an expression, in characters. Longer ones are rejected before parsing.
const LENGTH_MAX: usize = 100_000;
/// Maximum nesting of expressions. Each level uses stack.
const DEPTH_MAX: usize = 250;

/// Maximum depth of the tree, in which macros and `&&` take several levels for each one that [`DEPTH_MAX`] counts.
const TREE_DEPTH_MAX: usize = 2 * DEPTH_MAX + 12;

/// Further errors are not reported, as in cel-go.
const ERRORS_MAX: usize = 100;
/// A longer line is not repeated in an error, as in cel-go.
const SNIPPET_BYTES_MAX: usize = 16_384;
/// Maximum number of nodes that macros may copy. A macro that copies its target can double the expression each time.
const COPIED_NODES_MAX: usize = 200_000;

/// A parse error.
#[derive(Debug)]
enum SyntaxError {
    /// An error that is among the [`Errors`] already, and after which parsing can resume.
    Reported,
    /// An error that is not reported yet, with cel-go's message.
    Other { offset: usize, message: String },
}

impl SyntaxError {
    fn offset(offset: usize, message: impl Into<String>) -> Self {
        SyntaxError::Other { offset, message: message.into() }
    }
}

/// The byte offsets and messages of an expression's errors.
#[derive(Default)]
struct Errors(Vec<(usize, String)>);

impl Errors {
    fn push(&mut self, offset: usize, message: String) {
        if !self.is_full() {
            self.0.push((offset, message));
        }
    }

    fn is_full(&self) -> bool {
        self.0.len() >= ERRORS_MAX
    }

    fn format(mut self, source: &str) -> String {
        self.0.sort_by_key(|(offset, _)| *offset);
        self.0
            .iter()
            .map(|(offset, message)| format_error(source, *offset, message))
            .collect::<Vec<_>>()
            .join("\n")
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
/// The syntax errors, each with the source line and a caret under its position.
pub fn parse(source: &str, extensions: Extensions, dialect: Dialect) -> Result<Parsed, String> {
    let length = source.chars().count();
    if length > LENGTH_MAX {
        let reason = format!("expression code point size exceeds limit: size: {length}, limit {LENGTH_MAX}");
        return Err(format!("ERROR: <input>:-1:0: {reason}"));
    }

    let mut errors = Errors::default();
    let tokens = lexer::tokenize(source, &mut errors);
    let tokens = tokens::Tokens::new(source, tokens, errors);
    tree::Parser::new(tokens, extensions, dialect)
        .run()
        .map_err(|errors| errors.format(source))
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
    let dots: String = snippet
        .chars()
        .take(column)
        .map(|c| if wide(Some(c)) { '\u{ff0e}' } else { '.' })
        .collect();
    let caret = if wide(snippet.chars().nth(column)) { '\u{ff3e}' } else { '^' };
    format!("{head}\n | {snippet}\n | {dots}{caret}")
}

#[cfg(test)]
mod tests;
