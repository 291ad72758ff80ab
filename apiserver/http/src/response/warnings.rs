//! Writes the warnings collected during a request as RFC 7234 `Warning` headers.

use http::{HeaderMap, HeaderName, HeaderValue};

static WARNING: HeaderName = HeaderName::from_static("warning");

/// Above this total, each warning is truncated to `TEXT_CHARS_MAX`, and those that still do not fit are dropped.
const TOTAL_CHARS_MAX: usize = 4096;
const TEXT_CHARS_MAX: usize = 256;

/// Appends one header per warning. Warnings with control characters are skipped.
pub fn append(headers: &mut HeaderMap, texts: &[String]) {
    let texts = || texts.iter().filter(|text| !text.is_empty() && !text.contains(char::is_control));
    let truncates = texts().map(|text| text.chars().count()).sum::<usize>() > TOTAL_CHARS_MAX;
    let text_max = if truncates { TEXT_CHARS_MAX } else { usize::MAX };
    let mut written = 0;
    for text in texts() {
        if truncates && written >= TOTAL_CHARS_MAX {
            return;
        }
        written += text.chars().count().min(text_max);
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - {}", quoted(text, text_max)).as_bytes()) {
            headers.append(&WARNING, value);
        }
    }
}

/// Formats `text` as a quoted-string of at most `chars_max` characters, escaping `"` and `\`.
fn quoted(text: &str, chars_max: usize) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars().take(chars_max) {
        if matches!(c, '"' | '\\') {
            out.push('\\');
        }
        out.push(c);
    }

    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_quoted() {
        let mut headers = HeaderMap::new();
        append(&mut headers, &[r#"unknown field "x\""#.to_owned(), "two\nlines".to_owned(), "é".to_owned()]);
        let got: Vec<_> = headers
            .get_all(&WARNING)
            .iter()
            .map(|v| std::str::from_utf8(v.as_bytes()).unwrap())
            .collect();
        assert_eq!(got, [r#"299 - "unknown field \"x\\\"""#, r#"299 - "é""#]);
    }

    #[test]
    fn excessive_warnings_are_truncated() {
        let mut headers = HeaderMap::new();
        append(&mut headers, &vec!["y".repeat(1000); 50]);
        let lengths: Vec<usize> = headers.get_all(&WARNING).iter().map(HeaderValue::len).collect();
        assert_eq!(lengths, [256 + "299 - \"\"".len(); 16]);
    }
}
