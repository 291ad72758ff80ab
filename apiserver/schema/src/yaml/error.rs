//! YAML errors with go-yaml's messages and line numbers.

use std::borrow::Cow;

use crate::text;

/// An error from converting YAML to JSON.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum YamlError {
    /// The text is not YAML; the message contains the line, if it is not the first.
    #[error("yaml: {0}")]
    Syntax(String),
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
    if text.contains(forbidden) {
        return Err(YamlError::Syntax("control characters are not allowed".to_owned()));
    }
    Ok(text)
}

/// Builds a scanner error for a 0-based line. go-yaml reports it 1-based, and omits the first line.
pub(super) fn scanner_error(line: usize, message: &str) -> YamlError {
    with_line(if line == 0 { 0 } else { line + 1 }, message)
}

/// Builds a parser error for a 0-based line, which go-yaml reports unchanged.
pub(super) fn parser_error(line: usize, message: &str) -> YamlError {
    with_line(line, message)
}

fn with_line(line: usize, message: &str) -> YamlError {
    YamlError::Syntax(if line == 0 {
        message.to_owned()
    } else {
        format!("line {line}: {message}")
    })
}
