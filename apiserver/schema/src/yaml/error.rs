//! YAML errors with go-yaml's messages and line numbers.

use std::borrow::Cow;

use crate::text;

/// An error from converting YAML to JSON.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum YamlError {
    /// The text is not YAML.
    #[error("yaml: {0}")]
    Syntax(String),
    /// The text is not YAML at `line`, which counts from 1. `prefix` is the line as go-yaml reports it, which may be
    /// the one before, or none.
    #[error("yaml: {prefix}{problem}")]
    SyntaxAt { line: usize, prefix: String, problem: String },
    /// The text is YAML that go-yaml cannot decode.
    #[error("yaml: {0}")]
    Decode(String),
    /// The value has no form in JSON (a `null` key, an infinite number).
    #[error("{0}")]
    Convert(String),
}

/// Decodes `yaml` as UTF-8, or as UTF-16 if it has a byte order mark, and rejects control characters.
pub(super) fn read(yaml: &[u8]) -> Result<Cow<'_, str>, YamlError> {
    let text = text::decode(yaml).map_err(|error| YamlError::Syntax(error.reason.to_owned()))?;
    let forbidden = |c: char| {
        (c < ' ' && !matches!(c, '\t' | '\n' | '\r'))
            || matches!(c, '\u{7f}'..='\u{84}' | '\u{86}'..='\u{9f}' | '\u{fffe}' | '\u{ffff}')
    };
    if let Some(position) = text.find(forbidden) {
        let line = text[..position].matches('\n').count();
        return Err(syntax_error(line, 0, "control characters are not allowed"));
    }
    Ok(text)
}

/// Builds a scanner error for a 0-based line. go-yaml reports it 1-based, and omits the first line.
pub(super) fn scanner_error(line: usize, problem: &str) -> YamlError {
    syntax_error(line, if line == 0 { 0 } else { line + 1 }, problem)
}

/// Builds a parser error for a 0-based line, which go-yaml reports unchanged.
pub(super) fn parser_error(line: usize, problem: &str) -> YamlError {
    syntax_error(line, line, problem)
}

fn syntax_error(line: usize, reported_line: usize, problem: &str) -> YamlError {
    let prefix = match reported_line {
        0 => String::new(),
        _ => format!("line {reported_line}: "),
    };
    YamlError::SyntaxAt { line: line + 1, prefix, problem: problem.to_owned() }
}
