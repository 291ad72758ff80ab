//! The query string as ordered, decoded pairs, with Go's parsing of numbers and booleans.

use kuorum_schema::patch::gofmt::quote;
use std::borrow::Cow;

use crate::status::ApiError;

/// A decoded query string. Most requests have none, which costs no allocation.
#[derive(Clone, Debug, Default)]
pub struct Query<'a> {
    pairs: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Query<'a> {
    /// Parses `a=b&c=d`. Pairs that fail to decode are skipped, as in Go's `URL.Query()`.
    pub fn parse(raw: &'a str) -> Self {
        let mut pairs = Vec::new();
        for pair in raw.split('&') {
            if pair.is_empty() || pair.contains(';') {
                continue;
            }
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            if let (Some(key), Some(value)) = (unescape_query(key), unescape_query(value)) {
                pairs.push((key, value));
            }
        }
        Query { pairs }
    }

    /// Encodes the query as Go does, sorted by name.
    pub fn encode(&self) -> String {
        encode_query(self.pairs.iter().map(|(key, value)| (&**key, &**value)))
    }

    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// The first value of a parameter.
    #[inline]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.pairs.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_ref())
    }

    /// Like [`Query::text`], but the result borrows from the raw query string instead of from `self`.
    pub fn value(&self, key: &str) -> Cow<'a, str> {
        self.pairs
            .iter()
            .find(|(k, _)| k == key)
            .map(|(_, v)| v.clone())
            .unwrap_or_default()
    }

    /// All values of a parameter, in order.
    pub fn all<'q>(&'q self, key: &'q str) -> impl Iterator<Item = &'q str> {
        self.pairs.iter().filter(move |(k, _)| k == key).map(|(_, v)| v.as_ref())
    }

    /// The first value, empty where absent.
    #[inline]
    pub fn text(&self, key: &str) -> &str {
        self.get(key).unwrap_or("")
    }

    /// Parses a boolean as apimachinery does: absent, `0` and `false` in any case are false; everything else, including
    /// the empty value, is true.
    pub fn flag(&self, key: &str) -> bool {
        self.optional_flag(key).unwrap_or(false)
    }

    pub fn optional_flag(&self, key: &str) -> Option<bool> {
        self.get(key).map(|v| v != "0" && !v.eq_ignore_ascii_case("false"))
    }

    /// Parses a 64-bit integer, with the error messages of Go's strconv.
    pub fn integer(&self, key: &str) -> Result<Option<i64>, ApiError> {
        self.get(key).map(parse_int).transpose().map_err(ApiError::bad_request)
    }
}

/// `strconv.ParseInt(text, 10, 64)` with its error text.
pub fn parse_int(text: &str) -> Result<i64, String> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("strconv.ParseInt: parsing {}: invalid syntax", quote(text)));
    }
    text.parse()
        .map_err(|_| format!("strconv.ParseInt: parsing {text:?}: value out of range"))
}

/// `strconv.ParseUint(text, 10, 64)` with its error text.
pub fn parse_uint(text: &str) -> Result<u64, String> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("strconv.ParseUint: parsing {}: invalid syntax", quote(text)));
    }
    text.parse()
        .map_err(|_| format!("strconv.ParseUint: parsing {text:?}: value out of range"))
}

/// Percent-decodes a path. Returns `None` for a bad escape or bytes that are not UTF-8.
pub fn unescape_path(text: &str) -> Option<Cow<'_, str>> {
    unescape(text, Component::Path)
}

/// Like [`unescape_path`], but `+` is a space.
fn unescape_query(text: &str) -> Option<Cow<'_, str>> {
    unescape(text, Component::Query)
}

/// The part of a URL that a text belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Component {
    Path,
    Query,
}

fn unescape(text: &str, component: Component) -> Option<Cow<'_, str>> {
    let plus_is_space = component == Component::Query;
    if !text.bytes().any(|b| b == b'%' || (plus_is_space && b == b'+')) {
        return Some(Cow::Borrowed(text));
    }

    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut index = 0;

    while index < bytes.len() {
        match bytes[index] {
            b'%' => {
                let hex = |b: u8| (b as char).to_digit(16);
                let high = hex(*bytes.get(index + 1)?)?;
                let low = hex(*bytes.get(index + 2)?)?;
                out.push((high * 16 + low) as u8);
                index += 3;
            }
            b'+' if plus_is_space => {
                out.push(b' ');
                index += 1;
            }
            other => {
                out.push(other);
                index += 1;
            }
        }
    }
    String::from_utf8(out).ok().map(Cow::Owned)
}

/// Escapes a name for use as a path segment. RBAC names may contain any character except `/` and `%`.
pub fn escape_segment(name: &str) -> String {
    escape(name, b":")
}

/// `?a=b&c=d`, sorted by name; empty without pairs.
pub fn encode_query<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut pairs: Vec<_> = pairs.collect();
    pairs.sort_by_key(|(key, _)| *key);
    let escaped = |text| escape(text, b" ").replace(' ', "+");
    let pairs = pairs.iter().enumerate().map(|(index, (key, value))| {
        format!("{}{}={}", if index == 0 { '?' } else { '&' }, escaped(key), escaped(value))
    });
    pairs.collect()
}

/// Percent-encodes a decoded path.
pub fn encode_path(path: &str) -> String {
    escape(path, b"$&+,/:;=@")
}

/// Percent-encodes all but letters, digits, `-._~` and `kept`.
pub fn escape(text: &str, kept: &[u8]) -> String {
    kuorum_go_syntax::percent_encode(text, &[b"-._~", kept].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_in_order() {
        let q = Query::parse("a=1&b=x%2Cy+z&a=2&bad=%zz&flag&off=False&zero=0");
        assert_eq!(q.get("a"), Some("1"));
        assert_eq!(q.all("a").collect::<Vec<_>>(), ["1", "2"]);
        assert_eq!(q.text("b"), "x,y z");
        assert_eq!(q.get("bad"), None);
        assert!(q.flag("flag") && !q.flag("off") && !q.flag("zero") && !q.flag("none"));
    }

    #[test]
    fn integer_errors_match_go() {
        let q = Query::parse("a=abc&b=99999999999999999999&c=-3&d=");
        assert_eq!(q.integer("a").unwrap_err().to_string(), r#"strconv.ParseInt: parsing "abc": invalid syntax"#);
        assert_eq!(
            q.integer("b").unwrap_err().to_string(),
            r#"strconv.ParseInt: parsing "99999999999999999999": value out of range"#
        );
        assert_eq!(q.integer("c").unwrap(), Some(-3));
        assert_eq!(q.integer("d").unwrap_err().to_string(), r#"strconv.ParseInt: parsing "": invalid syntax"#);
        assert_eq!(q.integer("e").unwrap(), None);
    }
}
