//! Escapes the characters in users' text that a terminal would interpret, or that reorder what it shows.

use std::fmt::Write as _;

use kuorum_schema::{Value, yaml};

/// Unicode's `Bidi_Control` characters, and the line and paragraph separators.
fn is_layout_control(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes a user's text for a table or a message.
pub fn printable(text: &str) -> String {
    let escape = |c: char| {
        if c.is_control() || is_layout_control(c) {
            c.escape_default().to_string()
        } else {
            c.into()
        }
    };
    text.chars().map(escape).collect()
}

/// Escapes what JSON allows in a string, but a terminal does not show. The value stays the same.
pub fn printable_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if matches!(c, '\u{7f}'..='\u{9f}') || is_layout_control(c) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Formats an object as YAML. Like Go's, the YAML writer escapes control characters but not those for bidirectional
/// text, so an object with one of these is written in the subset of YAML that is JSON.
pub fn printable_yaml(object: &Value) -> String {
    let text = yaml::write(object);
    if text.contains(is_layout_control) {
        printable_json(&format!("{object}\n"))
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn no_format_passes_a_control_character_or_changes_the_value() {
        for c in ['\u{1b}', '\u{7f}', '\u{85}', '\u{9b}', '\u{200f}', '\u{2028}', '\u{202e}', '\u{2066}'] {
            let object = json!({"name": format!("é{c}\\")});
            let as_json = printable_json(&object.to_string());
            let as_yaml = printable_yaml(&object);
            for text in [&printable(&format!("é{c}")), &as_json, &as_yaml] {
                assert!(!text.contains(c) && text.contains('é'), "{text:?}");
            }
            assert_eq!(serde_json::from_str::<Value>(&as_json).unwrap(), object);
            assert_eq!(yaml::to_json(as_yaml.as_bytes()).unwrap().value, object);
        }
    }
}
