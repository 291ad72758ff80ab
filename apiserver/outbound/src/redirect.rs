//! Decides which redirects a call follows, and where they lead.

use http::header::LOCATION;
use http::uri::Authority;
use http::{Response, StatusCode, Uri};
use kuorum_schema::url::clean_path;

use crate::error::CallError;

/// The redirects that a call follows.
#[derive(Clone, Copy, PartialEq)]
pub enum Redirects {
    /// Those within the server that repeat the request. After any other, a success would not mean that the body was
    /// delivered.
    KeepingBody,
    /// Those within the server, because a review is meant for the configured one.
    SameServer,
    /// Also those to other HTTPS servers, which get no credentials.
    AnyServer,
}

/// Returns the `Location` of a redirect response.
pub fn redirect_target<B>(response: &Response<B>) -> Option<&str> {
    if !response.status().is_redirection() {
        return None;
    }
    response.headers().get(LOCATION)?.to_str().ok()
}

/// Whether a redirect repeats the request. The others turn it into a GET.
pub fn keeps_body(status: StatusCode) -> bool {
    matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT)
}

/// Resolves the `Location` of a response from `from`. `host` is the `Host` header, if it differs from the dialed
/// address. A URL of the same server is returned with the authority of `from`; any other must use HTTPS.
pub fn resolve(from: &Uri, host: Option<&str>, location: &str) -> Result<Uri, CallError> {
    let text = absolute(from, location);
    let not_https = || CallError::BadResponse(format!("{text} is not an https URL"));
    let next: Uri = text.parse().map_err(|_| not_https())?;
    let default_port = if from.scheme_str() == Some("http") { 80 } else { 443 };
    let server = |name: &Authority| (name.host().to_ascii_lowercase(), name.port_u16().unwrap_or(default_port));

    let names = [from.authority().cloned(), host.and_then(|host| host.parse().ok())];
    let is_own_name = names
        .iter()
        .flatten()
        .any(|name| Some(server(name)) == next.authority().map(server));
    if is_own_name && next.scheme() == from.scheme() {
        let mut parts = next.into_parts();
        parts.authority = from.authority().cloned();
        return Uri::from_parts(parts).map_err(|_| not_https());
    }

    if next.scheme_str() == Some("https") {
        Ok(next)
    } else {
        Err(not_https())
    }
}

/// Resolves a URL reference (RFC 3986, section 5.2).
fn absolute(from: &Uri, reference: &str) -> String {
    let scheme = from.scheme_str().unwrap_or("https");
    let authority = from.authority().map_or("", Authority::as_str);
    let (path, query) = reference.split_at(reference.find(['?', '#']).unwrap_or(reference.len()));
    let directory = from.path().rsplit_once('/').unwrap_or_default().0;
    match path {
        "" => format!("{scheme}://{authority}{}{query}", from.path()),
        _ if path.starts_with("//") => format!("{scheme}:{reference}"),
        _ if path.starts_with('/') => format!("{scheme}://{authority}{reference}"),
        _ if path.contains("://") => reference.to_owned(),
        _ => format!("{scheme}://{authority}{}{query}", clean_path(&format!("{directory}/{path}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_resolved_to_the_dialed_address() {
        let from: Uri = "https://10.0.0.1:8443/a/hook?timeout=1s".parse().unwrap();
        for (location, expected) in [
            ("/hook/", Some("https://10.0.0.1:8443/hook/")),
            ("hook/?next=https://b", Some("https://10.0.0.1:8443/a/hook/?next=https://b")),
            ("../b#part", Some("https://10.0.0.1:8443/b")),
            ("?x=1", Some("https://10.0.0.1:8443/a/hook?x=1")),
            ("https://hook.ns.svc/hook/", Some("https://10.0.0.1:8443/hook/")),
            ("//HOOK.ns.svc:443/hook/", Some("https://10.0.0.1:8443/hook/")),
            ("https://hook.ns.svc:444/", Some("https://hook.ns.svc:444/")),
            ("http://hook.ns.svc:443/", None),
        ] {
            let resolved = resolve(&from, Some("hook.ns.svc:443"), location)
                .ok()
                .map(|url| url.to_string());
            assert_eq!(resolved.as_deref(), expected, "{location}");
        }
    }
}
