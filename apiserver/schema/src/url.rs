//! Parses and prints URLs like Go's `net/url`.

use std::fmt;

use crate::bug::OrReportBug;
use kuorum_go_syntax::{percent_decode, quote};

/// The parts of a URL. Two URLs are equal if they print alike.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Url {
    /// In lower case.
    pub scheme: String,
    /// What follows the scheme if it has no slash, as in `mailto:a@b`.
    opaque: String,
    /// The text before the `@`.
    pub user: Option<String>,
    /// With its port and the brackets of an IPv6 address.
    pub host: String,
    /// Percent-encoded. Upstream: `EscapedPath`.
    pub path: String,
    /// The text after the `?`.
    pub query: Option<String>,
    /// Percent-encoded.
    pub fragment: String,
}

/// The punctuation that Go does not escape in a path, and in a fragment.
const PATH_PUNCTUATION: &[u8] = b"-_.~$&+,/:;=@";
const FRAGMENT_PUNCTUATION: &[u8] = b"-_.~$&+,/:;=@?!()*";
/// The punctuation that Go escapes only if something else in the same part must be escaped.
const TOLERATED_PUNCTUATION: &[u8] = b"!'()*[]%";

/// A reference may be empty or relative, whereas the URI of a request may not.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    RequestUri,
    Reference,
}

impl Url {
    /// Parses `https://host[:port][/path][?query]`, `/path[?query]` or `scheme:anything`. A `#` has no meaning.
    /// Upstream: `ParseRequestURI`.
    ///
    /// # Errors
    /// Go's message for an invalid URL.
    pub fn parse(text: &str) -> Result<Url, String> {
        Self::parse_parts(text, Form::RequestUri).map_err(|reason| parse_error(text, &reason))
    }

    /// Accepts what [`Self::parse`] does, but knows fragments and `//host`. Upstream: `ParseRequestURI`, then `Parse`.
    ///
    /// # Errors
    /// Go's message for an invalid URL.
    pub fn parse_reference(text: &str) -> Result<Url, String> {
        Self::parse(text)?;
        Self::parse_relative(text)
    }

    /// Like [`Self::parse_reference`], but also accepts a relative path. Upstream: `Parse`.
    ///
    /// # Errors
    /// Go's message for an invalid URL.
    pub fn parse_relative(text: &str) -> Result<Url, String> {
        let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = Self::parse_parts(rest, Form::Reference).map_err(|reason| parse_error(rest, &reason))?;
        let fragment = escaped(fragment, FRAGMENT_PUNCTUATION).map_err(|reason| parse_error(text, &reason))?;
        Ok(Url { fragment, ..url })
    }

    fn parse_parts(text: &str, form: Form) -> Result<Url, String> {
        if text.bytes().any(|b| b < 0x20 || b == 0x7f) {
            return Err("net/url: invalid control character in URL".into());
        }
        if text.is_empty() && form == Form::RequestUri {
            return Err("empty url".into());
        }

        let (scheme, rest) = split_scheme(text).ok_or("missing protocol scheme")?;
        let (rest, query) = rest
            .split_once('?')
            .map_or((rest, None), |(rest, query)| (rest, Some(query.to_owned())));
        let mut url = Url { scheme: scheme.to_ascii_lowercase(), query, ..Url::default() };

        if !rest.starts_with('/') {
            if !scheme.is_empty() {
                return Ok(Url { opaque: rest.to_owned(), ..url });
            }
            if form == Form::RequestUri {
                return Err("invalid URI for request".into());
            }
            if rest.split('/').next().is_some_and(|segment| segment.contains(':')) {
                return Err("first path segment in URL cannot contain colon".into());
            }
        }

        let may_have_host = !scheme.is_empty() || (form == Form::Reference && !rest.starts_with("///"));
        let path = match rest.strip_prefix("//") {
            Some(rest) if may_have_host => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                let (user, host) = authority
                    .rsplit_once('@')
                    .map_or((None, authority), |(user, host)| (Some(user), host));
                check_host(host, &url.scheme)?;
                user.map_or(Ok(()), check_user)?;
                url.user = user.map(str::to_owned);
                url.host = host.to_owned();
                path
            }
            _ => rest,
        };
        url.path = escaped(path, PATH_PUNCTUATION)?;
        Ok(url)
    }

    /// The approximate length of the printed URL.
    pub fn size(&self) -> usize {
        let parts = [&self.scheme, &self.opaque, &self.host, &self.path, &self.fragment];
        parts.into_iter().chain(&self.user).chain(&self.query).map(String::len).sum()
    }

    /// The host without its port and brackets.
    pub fn hostname(&self) -> &str {
        match self.host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((address, _)) => address,
            None => self.host.rsplit_once(':').map_or(&self.host, |(name, _)| name),
        }
    }

    /// The port, empty where there is none.
    pub fn port(&self) -> &str {
        let after = self.host.rsplit_once(']').map_or(self.host.as_str(), |(_, rest)| rest);
        after.rsplit_once(':').map_or("", |(_, port)| port)
    }

    /// Returns the decoded query parameters in order. Malformed pairs are skipped.
    pub fn parameters(&self) -> impl Iterator<Item = (String, String)> + '_ {
        let pairs = self.query.iter().flat_map(|query| query.split('&'));
        pairs.filter(|pair| !pair.is_empty() && !pair.contains(';')).filter_map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decode = |part: &str| percent_decode(&part.replace('+', " ")).map(String::from_utf8_lossy_owned);
            Some((decode(key)?, decode(value)?))
        })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scheme, opaque, user, host, path, query, fragment } = self;
        if !scheme.is_empty() {
            write!(f, "{scheme}:{opaque}")?;
        }
        if !host.is_empty() || user.is_some() || !(scheme.is_empty() || path.is_empty()) {
            f.write_str("//")?;
        }

        user.iter().try_for_each(|user| write!(f, "{user}@"))?;
        write!(f, "{host}{path}")?;
        query.iter().try_for_each(|query| write!(f, "?{query}"))?;
        if fragment.is_empty() { Ok(()) } else { write!(f, "#{fragment}") }
    }
}

/// Splits the text into the scheme (possibly empty) and the rest. Returns `None` if the text starts with a colon.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' => {}
            b'0'..=b'9' | b'+' | b'-' | b'.' if at > 0 => {}
            b':' => return (at > 0).then(|| (&text[..at], &text[at + 1..])),
            _ => break,
        }
    }
    Some(("", text))
}

/// Upstream: `parseHost`.
fn check_host(host: &str, scheme: &str) -> Result<(), String> {
    let (name, port) = match host.rfind('[') {
        Some(0) => host[1..].rsplit_once(']').ok_or("missing ']' in host")?,
        Some(_) => return Err("invalid IP-literal".into()),
        // The URLs of some databases list several hosts, each with a port.
        None if !matches!(scheme, "http" | "https") => host.split_at(host.rfind(':').unwrap_or(host.len())),
        None => host.split_at(host.find(':').unwrap_or(host.len())),
    };

    if !(port.is_empty()
        || port
            .strip_prefix(':')
            .is_some_and(|port| port.bytes().all(|b| b.is_ascii_digit())))
    {
        return Err(format!("invalid port {port:?} after host"));
    }

    check_escapes(name, |byte| byte == b'%' || !byte.is_ascii())?;
    if let Some(bad) = name.chars().find(|c| r" #\^`{|}".contains(*c)) {
        return Err(format!("invalid character {:?} in host name", bad.to_string()));
    }

    let address = name.split_once("%25").map_or(name, |(address, _zone)| address);
    if host.starts_with('[') && address.parse::<std::net::Ipv6Addr>().is_err() {
        return Err("invalid IP-literal".into());
    }
    Ok(())
}

fn check_user(user: &str) -> Result<(), String> {
    if !user
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(c))
    {
        return Err("net/url: invalid userinfo".into());
    }
    check_escapes(user, |_| true)
}

/// Requires every `%` to start the escape of an allowed byte.
fn check_escapes(text: &str, is_allowed: fn(u8) -> bool) -> Result<(), String> {
    let mut escapes = text
        .match_indices('%')
        .map(|(at, _)| text[at..].chars().take(3).collect::<String>());
    let invalid =
        escapes.find(|escape| !matches!(percent_decode(escape).as_deref(), Some(&[byte]) if is_allowed(byte)));
    invalid.map_or(Ok(()), |escape| Err(format!("invalid URL escape {escape:?}")))
}

/// Returns the text as written if that is a valid encoding, and otherwise encodes all of it again.
fn escaped(text: &str, punctuation: &[u8]) -> Result<String, String> {
    check_escapes(text, |_| true)?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || punctuation.contains(&byte);
    if text.bytes().all(|byte| is_plain(byte) || TOLERATED_PUNCTUATION.contains(&byte)) {
        return Ok(text.to_owned());
    }
    Ok(kuorum_go_syntax::percent_encode(percent_decode(text).or_report_bug(), punctuation))
}

fn parse_error(text: &str, reason: &str) -> String {
    format!("parse {}: {reason}", quote(text))
}

/// Removes empty, `.` and `..` segments from an absolute path, keeping a trailing slash.
pub fn clean_path(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    format!("/{}{}", segments.join("/"), if path.ends_with('/') && !segments.is_empty() { "/" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_split_into_parts() {
        let url = Url::parse("HTTPS://user@[::1]:80/a%20b/c?x=1&y=a+b&x=2").unwrap();
        assert_eq!((url.scheme.as_str(), url.hostname(), url.port()), ("https", "::1", "80"));
        assert_eq!(url.path, "/a%20b/c");
        let parameters: Vec<(String, String)> = url.parameters().collect();
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(parameters, [pair("x", "1"), pair("y", "a b"), pair("x", "2")]);
        assert_eq!(Url::parse("http://a.b").unwrap().hostname(), "a.b");
    }

    #[test]
    fn references_print_as_in_go() {
        for text in ["https://u:p@h/a%2Fb?x#f?g", "https://h?", "mailto:a@b#c", "//h/p", "///p", "file:///p", "/(a)"] {
            assert_eq!(Url::parse_reference(text).unwrap().to_string(), text);
        }
        for (text, printed) in [("HTTP://h/a b/(ä)#c (d)", "http://h/a%20b/%28%C3%A4%29#c%20(d)"), ("/p#", "/p")] {
            assert_eq!(Url::parse_reference(text).unwrap().to_string(), printed);
        }
        assert_eq!(Url::parse_reference("//h/p").unwrap().host, "h");
        let error = Url::parse_reference("https://h/?#%zz").unwrap_err();
        assert!(error.contains("invalid URL escape"), "{error}");
    }

    #[test]
    fn invalid_urls_are_rejected() {
        for (text, expected) in [
            ("", "empty url"),
            ("a", "invalid URI for request"),
            ("a b", "invalid URI for request"),
            ("::", "missing protocol scheme"),
            ("http://a b", "in host name"),
            ("http://a:x", "invalid port"),
            ("http://[::1", "missing ']'"),
            ("/%zz", "invalid URL escape"),
            ("a\n", "invalid control character"),
        ] {
            let error = Url::parse(text).unwrap_err();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
