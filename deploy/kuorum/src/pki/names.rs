//! Parses what `kuorum pki` is told to put into certificates, before any of them is written.

use std::net::IpAddr;
use std::str::FromStr;

use kuorum_go_syntax::{HostPattern, List};

/// A store member and its hosts, parsed from `NAME[=HOST[,HOST...]]`. Loopback is always included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHosts {
    /// The member's name, which is its certificate's common name.
    pub name: String,
    pub hosts: Vec<HostPattern>,
}

impl FromStr for MemberHosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, hosts) = text.split_once('=').map_or((text, None), |(name, hosts)| (name, Some(hosts)));
        let name = parse_file_name(name.trim()).map_err(|reason| format!("member {reason}"))?;
        if ["ca", "front-end", "operator"].contains(&name.as_str()) {
            return Err(format!("member name {name:?} is reserved for another certificate"));
        }

        let hosts = match hosts {
            Some(hosts) if hosts.contains('=') => return Err("repeat --member for each member".to_owned()),
            Some(hosts) => hosts.parse::<List<HostPattern>>()?.into(),
            None => Vec::new(),
        };
        Ok(Self { name, hosts })
    }
}

/// Accepts a name that becomes a file name, and so must not contain a path.
pub fn parse_file_name(name: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.' || c == '_';
    if name.is_empty() || name.starts_with('.') || !name.chars().all(plain) {
        return Err(format!("name {name:?} must consist of letters, digits, '-', '_' and '.'"));
    }
    Ok(name.to_owned())
}

/// The address of the `kubernetes` Service, parsed from a Service CIDR: `10.0.0.1` for `10.0.0.0/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceAddress(pub IpAddr);

impl FromStr for ServiceAddress {
    type Err = String;

    fn from_str(range: &str) -> Result<Self, String> {
        let not_a_cidr = || format!("{range:?} is not a CIDR");
        let (base, bits) = range.split_once('/').ok_or_else(not_a_cidr)?;
        let base: IpAddr = base.parse().map_err(|_| not_a_cidr())?;
        let bits: u32 = bits.parse().map_err(|_| not_a_cidr())?;

        match base {
            IpAddr::V4(v4) if bits <= 30 => {
                let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
                Ok(Self(IpAddr::from(((u32::from(v4) & mask) + 1).to_be_bytes())))
            }
            IpAddr::V6(v6) if bits <= 126 => {
                let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
                Ok(Self(IpAddr::from(((u128::from(v6) & mask) + 1).to_be_bytes())))
            }
            _ => Err(format!("{range:?} is too small")),
        }
    }
}
