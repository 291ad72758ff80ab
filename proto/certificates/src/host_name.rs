//! Matches a server's host name or address with the subject alternative names of its certificate.

use std::net::IpAddr;

use crate::error::VerificationError;
use crate::names::Name;

/// The maximum number of a certificate's names in an error message.
const LISTED_NAMES_MAX: usize = 100;

/// Checks that one of `names` covers `host`. The common name never counts. Go: `Certificate.VerifyHostname`.
pub fn verify(names: &[Name], host: &str) -> Result<(), VerificationError> {
    let address = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    let candidates = names.iter().filter_map(|name| match (name, address) {
        (Name::Dns(pattern), None) => Some((pattern.clone(), matches(pattern, host))),
        (Name::Address(bytes), Some(address)) => parse_address(bytes).map(|own| (own.to_string(), own == address)),
        _ => None,
    });
    if candidates.clone().any(|(_, is_match)| is_match) {
        return Ok(());
    }

    let listed: Vec<String> = candidates.take(LISTED_NAMES_MAX).map(|(name, _)| name).collect();
    Err(VerificationError::WrongName(match (listed.is_empty(), address) {
        (true, Some(_)) => format!("cannot validate certificate for {host} because it doesn't contain any IP SANs"),
        (true, None) => format!("certificate is not valid for any names, but wanted to match {host}"),
        (false, _) => format!("certificate is valid for {}, not {host}", listed.join(", ")),
    }))
}

/// A wildcard stands for exactly the first label.
fn matches(pattern: &str, host: &str) -> bool {
    let host = host.trim_suffix('.');
    match pattern.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => pattern.eq_ignore_ascii_case(host),
    }
}

fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    let address = <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.ok().map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn hosts_match_as_in_go() {
        let mut names = ["Hook.ns.svc", "*.local", "*", "x*.org", "10.0.0.2"]
            .map(|name| Name::Dns(name.into()))
            .to_vec();
        names.push(Name::Address(Ipv4Addr::new(10, 0, 0, 1).to_ipv6_mapped().octets().to_vec()));
        for host in ["hook.NS.svc", "hook.ns.svc.", "a.local", "10.0.0.1"] {
            assert!(verify(&names, host).is_ok(), "{host}");
        }
        for host in ["ns.svc", "a.hook.ns.svc", "local", "a.b.local", "xy.org", "10.0.0.2", "::1"] {
            assert_matches!(verify(&names, host), Err(VerificationError::WrongName(_)), "{host}");
        }

        let message = |names, host| verify(names, host).unwrap_err().to_string();
        assert_eq!(message(&names[..2], "b"), "x509: certificate is valid for Hook.ns.svc, *.local, not b");
        assert!(message(&names[..2], "::1").ends_with("because it doesn't contain any IP SANs"));
    }
}
