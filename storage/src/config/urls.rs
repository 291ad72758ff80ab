//! Parses the URLs that a member listens on, and keeps plaintext on loopback.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use kuorum_go_syntax::{Scheme, ServerUrl};

use super::{Config, Error, flag_error};
use crate::tls::Allowed;

/// The parts of a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub secure: bool,
    pub host: String,
    pub port: u16,
}

impl Address {
    /// Parses a URL from the value of `flag`.
    ///
    /// # Errors
    /// If the scheme is neither `http` nor `https`, the host is invalid, or there is no port.
    pub fn parse(flag: &'static str, url: &str) -> Result<Self, Error> {
        url.parse().map_err(|message: String| flag_error(flag, message))
    }

    pub fn is_loopback(&self) -> bool {
        kuorum_go_syntax::is_loopback_host(&self.host)
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let url: ServerUrl = text.parse()?;
        let scheme = url
            .scheme
            .ok_or_else(|| format!("{text:?} must begin with https:// or http://"))?;
        let port = url.port.ok_or_else(|| format!("{text:?} has no port"))?;
        Ok(Self {
            secure: scheme == Scheme::Https,
            host: url.written_host,
            port,
        })
    }
}

/// Prints `host:port`, with an IPv6 address in brackets.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
}

/// What a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Serves {
    Peers,
    Clients,
    /// Only the metrics and health endpoints.
    Http,
}

impl Serves {
    /// Returns the flags that set the addresses of such listeners.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Peers => "--listen-peer-urls",
            Self::Clients => "--listen-client-urls",
            Self::Http => "--listen-metrics-urls or --listen-client-http-urls",
        }
    }
}

/// Confines `0.0.0.0` to IPv4 on each port that has an IPv6 URL too, which could not be bound otherwise.
fn leave_ipv6_to_its_urls(listeners: &mut [(Serves, Address)]) {
    let ipv6 = listeners.iter().filter(|(_, address)| address.host.parse::<Ipv6Addr>().is_ok());
    let ports: Vec<u16> = ipv6.map(|(_, address)| address.port).collect();
    for (_, address) in listeners {
        if address.host == Ipv4Addr::UNSPECIFIED.to_string() && ports.contains(&address.port) {
            address.host = kuorum_platform::listener::ALL_IPV4.to_string();
        }
    }
}

impl Config {
    /// Returns the addresses to listen on.
    ///
    /// # Errors
    /// If a URL is invalid, lacks its certificates, or is plaintext where that is not allowed.
    pub fn listeners(&self) -> Result<Vec<(Serves, Address)>, Error> {
        let mut listeners = Vec::new();
        for (flag, urls, serves) in [
            ("listen-peer-urls", &self.listen_peer_urls, Serves::Peers),
            ("listen-client-urls", &self.listen_client_urls, Serves::Clients),
            ("listen-client-http-urls", &self.listen_client_http_urls, Serves::Http),
            ("listen-metrics-urls", &self.listen_metrics_urls, Serves::Http),
        ] {
            for url in urls {
                let mut address = Address::parse(flag, url)?;
                if let Some(problem) = self.listener_problem(serves, &address)? {
                    return Err(flag_error(flag, format!("{url} {problem}")));
                }

                // Go prefers IPv4, so clients expect etcd there. The resolver may list ::1 first.
                if address.host == "localhost" {
                    address.host = Ipv4Addr::LOCALHOST.to_string();
                }
                listeners.push((serves, address));
            }
        }

        leave_ipv6_to_its_urls(&mut listeners);
        Ok(listeners)
    }

    fn listener_problem(&self, serves: Serves, address: &Address) -> Result<Option<&'static str>, Error> {
        let (has_tls, allowed) = match serves {
            Serves::Peers => (self.peer_tls()?.is_some(), self.tls.allowed_peers()),
            Serves::Clients => (self.client_tls()?.is_some(), self.tls.allowed_clients()),
            Serves::Http => (self.client_tls()?.is_some(), Allowed::default()),
        };

        // As in etcd, local clients may have a plaintext URL beside one with TLS.
        let has_secure_url = self.listen_client_urls.iter().any(|url| url.starts_with("https://"));
        let leaves_tls_unused = has_tls && (serves == Serves::Peers || (serves == Serves::Clients && !has_secure_url));
        Ok(if address.secure {
            (!has_tls).then_some("needs certificate flags")
        } else if leaves_tls_unused {
            Some("is plain text, but certificates are given")
        } else if !address.is_loopback() {
            Some("would be plain text on the network: only loopback may be http://")
        } else if allowed != Allowed::default() {
            Some("is plain text, so the allowed names and the revocation list cannot be enforced")
        } else if has_tls && serves == Serves::Clients && self.require_certificate_roles {
            Some("is plain text, so --require-certificate-roles cannot be enforced")
        } else {
            None
        })
    }
}
