//! Host names and IP addresses, as they appear in flags, URLs and certificates.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

/// The limits of RFC 1035.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// An IP address or a host name. An IPv6 address may be written in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    Address(IpAddr),
    /// In lower case and without a final dot, which is how TLS clients look for it in a certificate.
    Name(String),
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(address) = parse_address(text) {
            return Ok(Self::Address(address));
        }
        dns_name(text).map(Self::Name).map_err(|reason| not_a_host(text, reason))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

/// What a certificate can be valid for: a [`Host`], or `*.DOMAIN`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPattern(String);

impl HostPattern {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<Host> for HostPattern {
    fn from(host: Host) -> Self {
        Self(host.to_string())
    }
}

impl FromStr for HostPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(domain) = text.strip_prefix("*.") else {
            return text.parse::<Host>().map(Self::from);
        };
        let domain = dns_name(domain).map_err(|reason| not_a_host(text, reason))?;
        Ok(Self(format!("*.{domain}")))
    }
}

/// Whether the host of a URL is `localhost` or a loopback address. An IPv6 address may be in brackets.
pub fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || parse_address(host).is_some_and(|address| address.is_loopback())
}

fn parse_address(text: &str) -> Option<IpAddr> {
    match text.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
        None => text.parse().ok(),
    }
}

/// Like Go, this allows underscores, which Compose's service names have.
fn dns_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim_suffix('.');
    if let Some(character) = name
        .chars()
        .find(|c| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '.'))
    {
        return Err(match character {
            ':' | '/' => "give the host alone, without a scheme, port, path or prefix length",
            '*' => "a wildcard is allowed only in a certificate, as the whole first label",
            _ if character.is_whitespace() => "it contains white space",
            _ if !character.is_ascii() => "write an international name in its ASCII form, which has xn--",
            _ => "a name has only letters, digits, '-', '_' and '.'",
        });
    }

    let is_label =
        |label: &str| (1..=LABEL_BYTES_MAX).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-');
    if name.len() > NAME_BYTES_MAX || !name.split('.').all(is_label) {
        return Err("a name has at most 253 characters, in labels of 1 to 63 that neither begin nor end with '-'");
    }

    // A resolver would read a mistyped address such as `10.0.1` as another address.
    let last_label = name.rsplit('.').next().unwrap_or(name);
    // Docker names a container with twelve hexadecimal digits, which may all be decimal, and are too many for an address.
    let is_container = name.len() == 12 && last_label == name;
    if last_label.bytes().all(|byte| byte.is_ascii_digit()) && !is_container {
        return Err("an IPv4 address has four numbers from 0 to 255, without leading zeros");
    }
    Ok(name.to_ascii_lowercase())
}

fn not_a_host(text: &str, reason: &str) -> String {
    format!("{text:?} is neither a host name nor an IP address: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_localhost_and_loopback_addresses_are_loopback_hosts() {
        for host in ["localhost", "127.0.0.1", "127.8.9.10", "::1", "[::1]"] {
            assert!(is_loopback_host(host), "{host}");
        }
        for host in ["", "0.0.0.0", "[::]", "192.0.2.1", "localhost.example", "127.0.0.1.example"] {
            assert!(!is_loopback_host(host), "{host}");
        }
    }

    #[test]
    fn a_host_gets_the_spelling_that_clients_look_for() {
        for (text, expected) in [
            ("API.Example.com.", "api.example.com"),
            ("project_store_1", "project_store_1"),
            ("1.example", "1.example"),
            ("123456789012", "123456789012"),
            ("xn--bcher-kva.example", "xn--bcher-kva.example"),
            ("*.Example.com.", "*.example.com"),
            ("[FD00:0::1]", "fd00::1"),
            ("192.0.2.1", "192.0.2.1"),
        ] {
            assert_eq!(text.parse::<HostPattern>().unwrap().as_str(), expected);
        }
        assert!("*.example.com".parse::<Host>().unwrap_err().contains("only in a certificate"));
    }

    #[test]
    fn other_text_is_rejected_with_the_cause() {
        let long_label = "a".repeat(64);
        let long_name = "a.".repeat(128);
        for (texts, cause) in [
            (&["a:6443", "https://a", "10.0.0.0/24", "10.0.0.1:1", "DNS:a"][..], "the host alone"),
            (&["*", "a*.b", "a.*.b", "*.*.b"], "wildcard"),
            (&["a b", "a\r", "a\u{a0}"], "white space"),
            (&["bücher.example"], "xn--"),
            (&["\"a\"", "a;b", "b=a", "[10.0.0.1]", "[::1]:1", "$HOST"], "only letters"),
            (&["", ".", "*.", ".a", "a..b", "a..", "-a", "a-.b", &long_label, &long_name], "in labels"),
            (&["10.0.1", "10.0.0.256", "10.0.0.01", "10.0.0.1.", "*.10.0.0.1", "6443"], "four numbers"),
        ] {
            for text in texts {
                let error = text.parse::<HostPattern>().unwrap_err();
                assert!(error.starts_with(&format!("{text:?}")) && error.contains(cause), "{error}");
            }
        }
    }
}
