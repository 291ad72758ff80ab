//! The entries of `--proxy-protocol-trusted-sources`.

use std::str::FromStr;

use kuorum_go_syntax::Host;

use crate::ranges::IpRange;

/// A load balancer that may tell the addresses of its clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustedSource {
    Range(IpRange),
    /// Stands for whichever addresses it resolves to, because a container's address changes.
    Host(String),
}

impl FromStr for TrustedSource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let range = match text.parse::<Host>() {
            Ok(Host::Address(address)) => IpRange::from(address),
            // The name keeps a final dot, without which the resolver would try its search domains.
            Ok(Host::Name(_)) => return Ok(TrustedSource::Host(text.to_owned())),
            Err(_) if text.contains('/') => IpRange::parse(text)?,
            Err(_) => return Err(format!("{text:?} is not an IP address, a CIDR range or a host name")),
        };

        let first = range.nth(0);
        if first.is_unspecified() {
            return Err(format!(
                "{text} is a wildcard: list only load balancers, or clients can forge their addresses"
            ));
        }
        // Peers have canonical addresses, so this would match none.
        if first != first.to_canonical() {
            return Err(format!("{text} is IPv4-mapped: write it as IPv4"));
        }
        Ok(TrustedSource::Range(range))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_ranges_and_names_are_parsed() {
        for (text, range) in [("10.0.0.1", "10.0.0.1/32"), ("fd00::1", "fd00::1/128"), ("10.0.0.0/28", "10.0.0.0/28")] {
            assert_eq!(TrustedSource::from_str(text), IpRange::parse(range).map(TrustedSource::Range));
        }
        assert_eq!(TrustedSource::from_str("haproxy"), Ok(TrustedSource::Host("haproxy".to_owned())));
    }

    #[test]
    fn mistakes_are_rejected() {
        for (text, expected) in [
            ("", "is not an IP address"),
            ("10.0.1", "is not an IP address"),
            ("haproxy:6443", "is not an IP address"),
            ("10.0.0.1/24", "has host bits set"),
            ("0.0.0.0/0", "is a wildcard"),
            ("::/0", "is a wildcard"),
            ("::ffff:10.0.0.1", "is IPv4-mapped"),
        ] {
            let message = TrustedSource::from_str(text).unwrap_err();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}
