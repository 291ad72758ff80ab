//! The URL of a server, as it is given in a flag.

use std::fmt;
use std::str::FromStr;

use crate::Host;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    fn prefix(self) -> &'static str {
        match self {
            Self::Http => "http://",
            Self::Https => "https://",
        }
    }
}

/// `[SCHEME://]HOST[:PORT][/PATH]`. The clients of etcd and of Kubernetes both let the scheme be left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerUrl {
    pub scheme: Option<Scheme>,
    pub host: Host,
    pub port: Option<u16>,
    /// The host as it is written, without brackets. A resolver needs its final dot, or the zone of its address.
    pub written_host: String,
    after_scheme: String,
}

impl ServerUrl {
    /// Returns the URL as it is written, with `default` if it has no scheme.
    pub fn with_default_scheme(&self, default: Scheme) -> String {
        format!("{}{}", self.scheme.unwrap_or(default).prefix(), self.after_scheme)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let scheme = [Scheme::Http, Scheme::Https]
            .into_iter()
            .find(|scheme| text.starts_with(scheme.prefix()));
        let after_scheme = &text[scheme.map_or(0, |scheme| scheme.prefix().len())..];
        if after_scheme.contains("://") {
            return Err("it must begin with https:// or http://, and be a single URL".to_owned());
        }

        let (authority, path) = after_scheme.split_once('/').unwrap_or((after_scheme, ""));
        if !path.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("its path may have only visible ASCII characters".to_owned());
        }

        let without_user = authority.rsplit('@').next().unwrap_or(authority);
        let (written_host, port) = split_port(without_user)?;
        let without_zone = match written_host.split_once('%') {
            Some((address, _)) if address.contains(':') => address,
            _ => written_host,
        };
        Ok(Self {
            scheme,
            host: without_zone.parse()?,
            port: port.map(parse_port).transpose()?,
            written_host: written_host.to_owned(),
            after_scheme: after_scheme.to_owned(),
        })
    }
}

impl FromStr for ServerUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|reason| format!("{text:?} is not a server's URL: {reason}"))
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.scheme.map_or("", Scheme::prefix), self.after_scheme)
    }
}

/// Go: `net.SplitHostPort`, except that the port is optional.
fn split_port(authority: &str) -> Result<(&str, Option<&str>), &'static str> {
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    };
    let in_brackets = host.strip_circumfix('[', ']');
    let host = in_brackets.unwrap_or(host);
    if in_brackets.is_some() != host.contains(':') || host.contains(['[', ']']) {
        return Err("expected HOST:PORT, with brackets around an IPv6 address only");
    }
    Ok((host, port))
}

fn parse_port(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(port) if !text.starts_with('+') => Ok(port),
        _ => Err(format!("the port {text:?} is not a number up to 65535")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_keeps_its_spelling() {
        for (text, host, written_host, port) in [
            ("https://Store_1.:2379/", "store_1", "Store_1.", Some(2379)),
            ("http://[::1]:1", "::1", "::1", Some(1)),
            ("https://user@a:1", "a", "a", Some(1)),
            ("[::1]", "::1", "::1", None),
            ("https://[fe80::1%eth0]:1", "fe80::1", "fe80::1%eth0", Some(1)),
            ("https://a/k8s/clusters/c:1", "a", "a", None),
        ] {
            let url: ServerUrl = text.parse().unwrap();
            assert_eq!(url.to_string(), text);
            assert_eq!(
                (url.host.to_string().as_str(), url.written_host.as_str(), url.port),
                (host, written_host, port)
            );
        }

        let completed =
            ["a:1", "http://a:1"].map(|text| ServerUrl::parse(text).unwrap().with_default_scheme(Scheme::Https));
        assert_eq!(completed, ["https://a:1", "http://a:1"]);
    }

    #[test]
    fn mistakes_are_rejected_with_the_cause() {
        for (texts, cause) in [
            (&["tcp://a:1", "HTTPS://a", "https://https://a", "https://a:1 https://b:1"][..], "a single URL"),
            (&["fd00::1", "https://fd00::1:2379", "[10.0.0.1]:1", "[::1", "[[::1]]", "a:1:2"], "brackets"),
            (&["a:", "a:65536", "a:+1", "a:1\r", "https:/a"], "the port"),
            (&["", "https://", "https://:1", "https://*.a", "https://a b", "https://10.0.1:1"], "neither a host name"),
            (&["https://a/\r"], "its path"),
        ] {
            for text in texts {
                let error = text.parse::<ServerUrl>().unwrap_err();
                assert!(error.starts_with(&format!("{text:?}")) && error.contains(cause), "{error}");
            }
        }
    }
}
