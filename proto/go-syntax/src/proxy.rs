//! The proxy variables of the environment. Upstream: `httpproxy`, inside apimachinery's `NewProxierWithNoProxyCIDR`.

use std::net::IpAddr;

/// The values of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. Go does not read `ALL_PROXY`.
pub struct ProxyVariables {
    /// The proxy for `http://` URLs, with a scheme.
    pub http: Option<String>,
    /// The proxy for `https://` URLs, with a scheme.
    pub https: Option<String>,
    pub no_proxy: NoProxy,
}

impl ProxyVariables {
    /// Reads the variables through `env`. A lower-case name counts if the upper-case one is unset or empty.
    pub fn read(env: impl Fn(&str) -> Option<String>) -> Self {
        let get = |name: &str| {
            [name, &name.to_lowercase()]
                .into_iter()
                .filter_map(&env)
                .find(|text| !text.is_empty())
        };
        let url = |name: &str| get(name).map(|url| if url.contains("://") { url } else { format!("http://{url}") });
        let no_proxy = NoProxy::parse(&get("NO_PROXY").unwrap_or_default());
        ProxyVariables { http: url("HTTP_PROXY"), https: url("HTTPS_PROXY"), no_proxy }
    }
}

/// The destinations that are dialed directly. Loopback is always among them.
pub struct NoProxy(Vec<Rule>);

struct Rule {
    hosts: Hosts,
    /// Empty for all ports.
    port: String,
}

enum Hosts {
    All,
    /// An address and the length of its prefix.
    Network(IpAddr, u32),
    /// A name and its subdomains.
    Domain(String),
    Subdomains(String),
}

impl NoProxy {
    /// Parses a comma-separated list. A malformed entry matches nothing.
    fn parse(list: &str) -> Self {
        NoProxy(
            list.to_lowercase()
                .split(',')
                .filter_map(|entry| Rule::parse(entry.trim()))
                .collect(),
        )
    }

    /// Whether a destination is dialed directly. An IPv6 address may be in brackets.
    pub fn contains(&self, host: &str, port: u16) -> bool {
        let host = host.trim_matches(['[', ']']);
        let without_zone = host.split_once('%').map_or(host, |(address, _)| address);
        let address = without_zone.parse::<IpAddr>().ok().map(|address| address.to_canonical());
        let name = host.to_lowercase();
        let port = port.to_string();
        let matches = |rule: &Rule| (rule.port.is_empty() || rule.port == port) && rule.hosts.contains(&name, address);
        host == "localhost" || address.is_some_and(|address| address.is_loopback()) || self.0.iter().any(matches)
    }
}

impl Rule {
    fn parse(entry: &str) -> Option<Rule> {
        if entry == "*" {
            return Some(Rule { hosts: Hosts::All, port: String::new() });
        }
        if let Some((address, prefix)) = entry.split_once('/') {
            let hosts = Hosts::network(parse_sloppy_address(address)?, prefix.parse().ok()?)?;
            return Some(Rule { hosts, port: String::new() });
        }

        let (host, port) = split_port(entry);
        let hosts = match (host.parse::<IpAddr>(), host.strip_prefix("*.").or(host.strip_prefix('.'))) {
            (Ok(address), _) => Hosts::network(address, bits(address).1)?,
            (_, Some(parent)) => Hosts::Subdomains(parent.to_owned()),
            _ if host.is_empty() => return None,
            _ => Hosts::Domain(host.to_owned()),
        };
        Some(Rule { hosts, port: port.to_owned() })
    }
}

impl Hosts {
    /// An IPv4 network may be written as IPv6: `::ffff:10.0.0.0/104`.
    fn network(address: IpAddr, prefix: u32) -> Option<Hosts> {
        let host_bits = bits(address).1.checked_sub(prefix)?;
        let address = if host_bits <= u32::BITS { address.to_canonical() } else { address };
        Some(Hosts::Network(address, bits(address).1 - host_bits))
    }

    fn contains(&self, name: &str, address: Option<IpAddr>) -> bool {
        let is_below = |parent: &str| name.strip_suffix(parent).is_some_and(|labels| labels.ends_with('.'));
        match (self, address) {
            (Hosts::All, _) => true,
            (Hosts::Network(network, prefix), Some(address)) => {
                let (network, width) = bits(*network);
                let (address, address_width) = bits(address);
                width == address_width && (network ^ address).checked_shr(width - prefix).unwrap_or(0) == 0
            }
            (Hosts::Domain(domain), None) => name == domain || is_below(domain),
            (Hosts::Subdomains(parent), None) => is_below(parent),
            _ => false,
        }
    }
}

/// Returns the bits of an address, and their number.
fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (address.to_bits().into(), u32::BITS),
        IpAddr::V6(address) => (address.to_bits(), u128::BITS),
    }
}

/// Kubernetes allows leading zeros in the address of an IPv4 CIDR.
fn parse_sloppy_address(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| {
        let octets: Vec<u8> = text.split('.').map(|octet| octet.parse().ok()).collect::<Option<_>>()?;
        <[u8; 4]>::try_from(octets).ok().map(IpAddr::from)
    })
}

/// Splits `host:port` and `[host]:port`. Anything else is a host without a port.
fn split_port(entry: &str) -> (&str, &str) {
    let bracketed = entry.strip_prefix('[').and_then(|rest| rest.split_once("]:"));
    bracketed
        .or(entry.split_once(':').filter(|(_, port)| !port.contains(':')))
        .unwrap_or((entry, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_matches_as_in_go() {
        // the list, hosts that are dialed directly on port 443, hosts that are not
        for (list, direct, proxied) in [
            ("", "localhost 127.0.0.2 [::1] [::ffff:127.0.0.1]", "example.com 192.0.2.1 localhost.example"),
            ("a, *", "example.com 192.0.2.1 [2001:db8::1]", ""),
            (" Example.com ,,:443", "example.com a.b.EXAMPLE.com", "anexample.com example.com.au"),
            (".example.com,*.example.org", "a.example.com a.example.org", "example.com example.org"),
            ("example.com:443,example.org:80", "a.example.com", "example.org"),
            ("192.0.2.1,192.0.2.2:443,192.0.2.3:80", "192.0.2.1 192.0.2.2 [::ffff:192.0.2.1]", "192.0.2.3"),
            ("2001:db8::1,[2001:db8::2]:443,[2001:db8::3]", "[2001:db8:0::1] [2001:db8::2]", "[2001:db8::3]"),
            ("10.1.2.3/8,2001:db8::/32", "10.255.0.1 [2001:db8:1::1]", "11.0.0.1 [2001:db9::1] 10.example"),
            ("010.001.0.0/16,::ffff:192.0.2.0/120", "10.1.0.1 192.0.2.9", "8.1.0.1 192.0.3.9"),
            ("0.0.0.0/0", "192.0.2.1", "[2001:db8::1] example.com"),
            ("::/0,10.0.0.0/33,.2.1", "[2001:db8::1]", "10.0.0.0 192.0.2.1"),
            ("example.com", "", "[2001:db8::1%25.example.com]"),
        ] {
            let no_proxy = NoProxy::parse(list);
            for (hosts, expected) in [(direct, true), (proxied, false)] {
                for host in hosts.split_whitespace() {
                    assert_eq!(no_proxy.contains(host, 443), expected, "{host} under {list:?}");
                }
            }
        }
    }

    #[test]
    fn upper_case_variables_win_unless_they_are_empty() {
        let read = |env: &[(&str, &str)]| {
            ProxyVariables::read(|name| env.iter().find(|(known, _)| *known == name).map(|(_, text)| (*text).into()))
        };
        let both =
            read(&[("HTTPS_PROXY", "socks5://a"), ("https_proxy", "b"), ("HTTP_PROXY", ""), ("http_proxy", "c:1")]);
        assert_eq!((both.https.as_deref(), both.http.as_deref()), (Some("socks5://a"), Some("http://c:1")));

        let other = read(&[("ALL_PROXY", "http://a"), ("no_proxy", "example.com")]);
        assert!(other.http.is_none() && other.https.is_none() && other.no_proxy.contains("example.com", 80));
    }
}
