//! Extracts a request's credentials and strips them from its headers.
//!
//! This runs before anything else sees the request, so that an identity header cannot mislead a later handler or a
//! server to which the request is proxied.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderName, HeaderValue};
use kuorum_apiserver_http::request::query::unescape_path;
use kuorum_apiserver_http::request::upgrade::is_websocket;

use super::RequestHeaderNames;

const IMPERSONATE: &str = "impersonate-";
const IMPERSONATE_EXTRA: &str = "impersonate-extra-";
/// The prefix of a subprotocol that carries a bearer token. Browsers cannot set headers on a WebSocket request.
const WEBSOCKET_BEARER: &str = "base64url.bearer.authorization.k8s.io.";
/// The prefix of front proxy headers, which are stripped even if no front proxy is configured.
const REMOTE_PREFIX: &str = "x-remote-";

/// The credentials found in a request's headers.
#[derive(Debug, Default)]
pub struct Credentials {
    /// The raw `Authorization` header.
    authorization: Option<HeaderValue>,
    /// The token from a WebSocket subprotocol, or `Err` if it is malformed.
    pub websocket: Option<Result<String, &'static str>>,
    /// Headers that a front proxy may set.
    proxy: HeaderMap,
    /// The `Impersonate-*` headers.
    impersonate: HeaderMap,
}

impl Credentials {
    /// Removes all credentials from `headers` and returns them.
    pub fn take(headers: &mut HeaderMap, names: Option<&RequestHeaderNames>) -> Self {
        let mut credentials = Credentials {
            authorization: headers.remove(AUTHORIZATION),
            ..Self::default()
        };

        let is_proxy = |name: &str| name.starts_with(REMOTE_PREFIX) || names.is_some_and(|n| n.contains(name));
        if headers
            .keys()
            .any(|name| name.as_str().starts_with(IMPERSONATE) || is_proxy(name.as_str()))
        {
            credentials.impersonate = split_off(headers, |name| name.starts_with(IMPERSONATE));
            credentials.proxy = split_off(headers, is_proxy);
        }

        if headers.contains_key(SEC_WEBSOCKET_PROTOCOL) && is_websocket(headers) {
            credentials.websocket = take_websocket_token(headers);
        }
        credentials
    }

    /// Returns the token of `Authorization: Bearer <token>`, or `None` for another scheme or an empty token. A token
    /// that is not UTF-8 is still returned, so that its request is not served as anonymous.
    pub fn bearer_token(&self) -> Option<Cow<'_, str>> {
        let mut words = self.authorization.as_ref()?.as_bytes().trim_ascii().split(|byte| *byte == b' ');
        let scheme = words.next()?;
        let token = words.next()?;
        (scheme.eq_ignore_ascii_case(b"bearer") && !token.is_empty()).then(|| String::from_utf8_lossy(token))
    }

    pub fn proxy_headers(&self) -> &HeaderMap {
        &self.proxy
    }

    pub fn impersonation(&self) -> Impersonation<'_> {
        Impersonation(&self.impersonate)
    }
}

/// Moves the headers that match `belongs` into a new map.
fn split_off(headers: &mut HeaderMap, belongs: impl Fn(&str) -> bool) -> HeaderMap {
    let names: Vec<HeaderName> = headers.keys().filter(|name| belongs(name.as_str())).cloned().collect();
    let mut removed = HeaderMap::new();
    for name in names {
        if let http::header::Entry::Occupied(entry) = headers.entry(&name) {
            let (_, values) = entry.remove_entry_mult();
            for value in values {
                removed.append(&name, value);
            }
        }
    }
    removed
}

/// Removes the bearer token from the WebSocket subprotocols and returns it.
fn take_websocket_token(headers: &mut HeaderMap) -> Option<Result<String, &'static str>> {
    let mut token = None;
    let mut others: Vec<String> = Vec::new();
    let values: Vec<String> = headers.get_all(SEC_WEBSOCKET_PROTOCOL).into_iter().map(lossy_string).collect();

    for protocol in values.iter().flat_map(|v| v.split(',')).map(str::trim) {
        let Some(encoded) = protocol.strip_prefix(WEBSOCKET_BEARER) else {
            others.push(protocol.to_owned());
            continue;
        };
        if token.is_some() {
            return Some(Err("multiple base64.bearer.authorization tokens specified"));
        }

        let decoded = URL_SAFE_NO_PAD
            .decode(encoded)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        token = Some(decoded.ok_or("invalid base64.bearer.authorization token encoding"));
    }

    let token = token?;
    if others.is_empty() {
        return Some(Err("missing additional subprotocol"));
    }

    // Rejoining parts of a valid header value should always yield a valid value.
    match HeaderValue::from_bytes(others.join(",").as_bytes()) {
        Ok(value) => headers.insert(SEC_WEBSOCKET_PROTOCOL, value),
        Err(_) => headers.remove(SEC_WEBSOCKET_PROTOCOL),
    };
    Some(token)
}

/// The identity that a request asks to impersonate.
pub struct Impersonation<'a>(&'a HeaderMap);

impl Impersonation<'_> {
    /// Whether there are no impersonation headers, which is the common case.
    #[inline]
    pub fn is_none(&self) -> bool {
        self.0.is_empty()
    }

    pub fn user(&self) -> String {
        self.first("impersonate-user")
    }

    pub fn uid(&self) -> String {
        self.first("impersonate-uid")
    }

    pub fn groups(&self) -> Vec<String> {
        self.0.get_all("impersonate-group").into_iter().map(lossy_string).collect()
    }

    pub fn extra(&self) -> BTreeMap<String, Vec<String>> {
        extra(self.0, IMPERSONATE_EXTRA)
    }

    /// Returns a header's first value, decoded lossily. Treating a non-UTF-8 value as absent would run the request with
    /// the impersonator's permissions.
    fn first(&self, name: &str) -> String {
        self.0.get(name).map(lossy_string).unwrap_or_default()
    }
}

pub(super) fn lossy_string(value: &HeaderValue) -> String {
    String::from_utf8_lossy(value.as_bytes()).into_owned()
}

/// Collects user extra values from the headers that start with `prefix`. The rest of the name is the percent-encoded
/// key.
pub(super) fn extra(headers: &HeaderMap, prefix: &str) -> BTreeMap<String, Vec<String>> {
    let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for name in headers.keys() {
        let Some(key) = name.as_str().strip_prefix(prefix) else { continue };
        let key = unescape_path(key).map_or_else(|| key.to_owned(), |k| k.into_owned());
        extra
            .entry(key)
            .or_default()
            .extend(headers.get_all(name).into_iter().map(lossy_string));
    }
    extra
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in list {
            headers.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    #[test]
    fn identity_headers_are_stripped() {
        let mut map = headers(&[
            ("authorization", "Bearer t1"),
            ("x-remote-user", "root"),
            ("x-remote-group", "system:masters"),
            ("x-remote-extra-a%2fb", "c"),
            ("x-my-user", "root"),
            ("impersonate-user", "bob"),
            ("impersonate-group", "g1"),
            ("impersonate-group", "g2"),
            ("impersonate-extra-ex.io%2fkey", "v"),
            ("accept", "application/json"),
        ]);

        let names = RequestHeaderNames {
            user: vec!["X-My-User".to_owned()],
            ..RequestHeaderNames::default()
        };
        let credentials = Credentials::take(&mut map, Some(&names.lowercased()));
        assert_eq!(map.keys().map(HeaderName::as_str).collect::<Vec<_>>(), ["accept"]);
        assert_eq!(credentials.bearer_token().as_deref(), Some("t1"));

        let requested = credentials.impersonation();
        assert_eq!([requested.user(), requested.uid()], ["bob", ""]);
        assert_eq!(requested.groups(), ["g1", "g2"]);
        assert_eq!(requested.extra()["ex.io/key"], ["v"]);
        assert_eq!(credentials.proxy_headers().get("x-my-user").unwrap(), "root");
    }

    #[test]
    fn only_the_bearer_scheme_yields_a_token() {
        for (value, token) in [
            ("Bearer abc", Some("abc")),
            ("bearer abc", Some("abc")),
            ("Bearer  abc", None),
            ("Bearer ", None),
            ("Bearer abc def", Some("abc")),
            ("Bearer äbc", Some("äbc")),
            ("Basic abc", None),
            ("abc", None),
        ] {
            let credentials = Credentials::take(&mut headers(&[("authorization", value)]), None);
            assert_eq!(credentials.bearer_token().as_deref(), token, "{value:?}");
        }
    }

    #[test]
    fn a_websocket_subprotocol_can_carry_the_token() {
        let upgrade = [("connection", "Upgrade"), ("upgrade", "websocket")];
        let token = format!("{WEBSOCKET_BEARER}{}", URL_SAFE_NO_PAD.encode("secret"));
        let take = |protocols: &str, upgrades: bool| {
            let mut map = headers(&[("sec-websocket-protocol", protocols)]);
            if upgrades {
                map.extend(headers(&upgrade));
            }
            let credentials = Credentials::take(&mut map, None).websocket;
            (credentials, map.get(SEC_WEBSOCKET_PROTOCOL).map(lossy_string).unwrap_or_default())
        };
        assert_eq!(
            take(&format!("v5.channel.k8s.io, {token}"), true),
            (Some(Ok("secret".to_owned())), "v5.channel.k8s.io".to_owned())
        );
        assert_eq!(take(&format!("a,{token}"), false).0, None);
        assert_eq!(take(&format!("ä,{token}"), true).0, Some(Ok("secret".to_owned())));
        assert_eq!(take("a,b", true), (None, "a,b".to_owned()));
        assert_eq!(take(&token, true).0, Some(Err("missing additional subprotocol")));
        for (protocols, error) in [
            (format!("a,{token},{token}"), "multiple base64.bearer.authorization tokens specified"),
            (format!("a,{WEBSOCKET_BEARER}!!"), "invalid base64.bearer.authorization token encoding"),
        ] {
            assert_eq!(take(&protocols, true).0, Some(Err(error)));
        }
    }
}
