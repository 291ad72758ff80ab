//! Limits on error messages. A request can have an error in every item of a list, and each message can repeat a large
//! part of the request, so without limits the response would grow with the square of the request.

use std::borrow::Cow;

/// Maximum number of errors or conflicts in one response.
pub const LISTED_MAX: usize = 1000;
/// No further error is listed once the listed ones have this many bytes.
pub const LISTED_BYTES_MAX: usize = 1024 * 1024;
/// Longest name that a message repeats in full. The longest valid label key has 317 bytes.
const NAME_BYTES_MAX: usize = 512;
/// Longest value that a message quotes in full, which is the limit for all annotations of an object.
const VALUE_BYTES_MAX: usize = 256 * 1024;

/// Returns whether a list of `count` messages totaling `bytes` bytes has reached a limit.
pub fn is_full(count: usize, bytes: usize) -> bool {
    count >= LISTED_MAX || bytes >= LISTED_BYTES_MAX
}

/// Returns the final message of a truncated list.
pub fn omitted() -> String {
    format!("further errors are omitted: the limit is {LISTED_MAX} errors or {LISTED_BYTES_MAX} bytes")
}

/// Truncates a name from a request, such as a map key, so that many messages can repeat it.
pub fn abbreviate(name: &str) -> Cow<'_, str> {
    truncate(name, NAME_BYTES_MAX)
}

/// Truncates a part of a message that quotes a value. Rendered with its empty fields, a value can be fifty times as
/// long as the request.
pub fn abbreviate_value(text: &str) -> Cow<'_, str> {
    truncate(text, VALUE_BYTES_MAX)
}

fn truncate(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("{}...", &text[..text.floor_char_boundary(bytes_max)]))
}

/// Joins error messages like upstream's `utilerrors.Aggregate`: duplicates are dropped, and several are put in
/// brackets.
pub fn aggregate(errors: &[String]) -> String {
    let mut seen = std::collections::HashSet::new();
    let distinct: Vec<&str> = errors.iter().map(String::as_str).filter(|error| seen.insert(*error)).collect();
    match distinct[..] {
        [one] => one.to_owned(),
        _ => format!("[{}]", distinct.join(", ")),
    }
}

/// The message of Go's `base64.CorruptInputError`.
pub fn illegal_base64(offset: usize) -> String {
    format!("illegal base64 data at input byte {offset}")
}

/// Formats an error and its causes like `{:#}`, but omits the causes that an earlier message already includes.
pub fn with_causes(error: &anyhow::Error) -> String {
    let causes = error.chain().skip(1).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_are_truncated_at_character_boundaries() {
        assert_eq!(abbreviate("short"), "short");
        assert_eq!(abbreviate(&"€".repeat(1000)), format!("{}...", "€".repeat(170)));
    }

    #[test]
    fn each_cause_is_printed_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot read a: {0}")]
        struct Unreadable(#[source] std::io::Error);

        let error = anyhow::Error::new(Unreadable(std::io::Error::other("denied"))).context("plugin");
        assert_eq!(with_causes(&error), "plugin: cannot read a: denied");
    }
}
