//! The allocation ranges for Service IPs and node ports. Each has a lower band for static assignment, which dynamic
//! allocation only uses once the upper band is exhausted.

use std::net::IpAddr;
use std::ops::Range;

use super::{Config, ConfigError};

/// The bands in allocation order, as offsets from the start of the range.
pub type Bands = [Range<u128>; 2];

/// Searches the bands in order for a free offset, starting at a random position in each.
pub fn find_free<T>(bands: Bands, mut free: impl FnMut(u128) -> Option<T>) -> Option<T> {
    bands.into_iter().filter(|band| !band.is_empty()).find_map(|band| {
        let start = rand::random_range(band.clone());
        (start..band.end).chain(band.start..start).find_map(&mut free)
    })
}

/// Returns the size of the static band: `size / step`, clamped to between 16 and `max`. Ranges of at most 16 have none.
fn lower_band(size: u128, step: u128, max: u128) -> u128 {
    const MIN: u128 = 16;
    if size <= MIN { 0 } else { (size / step).clamp(MIN, max) }
}

/// One CIDR. Addresses are numbered from its base.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpRange {
    base: u128,
    prefix: u8,
    v6: bool,
}

impl IpRange {
    /// Parses a CIDR such as `10.0.0.0/24`. Host bits must be zero.
    pub fn parse(text: &str) -> Result<Self, String> {
        let invalid = || format!("invalid CIDR address: {text}");
        let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
        let address: IpAddr = address.parse().map_err(|_| invalid())?;
        let prefix: u8 = prefix.parse().map_err(|_| invalid())?;
        let v6 = address.is_ipv6();
        if prefix > if v6 { 128 } else { 32 } {
            return Err(invalid());
        }

        let range = IpRange { base: to_number(address), prefix, v6 };
        if range.base & (range.size() - 1) != 0 {
            return Err(format!("{text} has host bits set"));
        }
        Ok(range)
    }

    /// Like [`IpRange::parse`], but also enforces the size limits of `--service-cluster-ip-range`.
    pub fn parse_flag(text: &str) -> Result<Self, String> {
        let range = Self::parse(text)?;
        if range.size() < 8 {
            return Err(format!("{text} is too small: it must hold at least 8 addresses"));
        }
        if !range.is_usable() {
            return Err(format!("{text} is too large: the shortest prefix of an IPv6 range is 64"));
        }
        Ok(range)
    }

    /// Whether addresses can be allocated from the range. IPv6 ranges larger than /64 are not used.
    pub fn is_usable(&self) -> bool {
        !self.v6 || self.prefix >= 64
    }

    /// The number of addresses, capped at 2^127.
    pub fn size(&self) -> u128 {
        let width = if self.v6 { 128 } else { 32 };
        1u128 << (width - u32::from(self.prefix)).min(127)
    }

    pub fn is_v6(&self) -> bool {
        self.v6
    }

    /// `IPv4` or `IPv6`.
    pub fn family(&self) -> &'static str {
        if self.v6 { "IPv6" } else { "IPv4" }
    }

    /// Returns the address at `offset` from the base.
    pub fn nth(&self, offset: u128) -> IpAddr {
        let n = self.base + offset;
        if self.v6 {
            IpAddr::V6(n.into())
        } else {
            IpAddr::V4((n as u32).into())
        }
    }

    /// Whether the address is in the range and is neither the network address nor the IPv4 broadcast address.
    pub fn is_allocatable(&self, address: IpAddr) -> bool {
        self.offset(address).is_some_and(|offset| (1..self.end()).contains(&offset))
    }

    /// Whether `other` lies entirely within this range.
    pub fn contains(&self, other: &IpRange) -> bool {
        self.v6 == other.v6 && self.prefix <= other.prefix && self.offset(other.nth(0)).is_some()
    }

    pub fn bands(&self) -> Bands {
        let upper = 1 + lower_band(self.size(), 16, 256);
        [upper..self.end(), 1..upper.min(self.end())]
    }

    /// The offset after the last allocatable address.
    fn end(&self) -> u128 {
        if self.v6 { self.size() } else { self.size() - 1 }
    }

    fn offset(&self, address: IpAddr) -> Option<u128> {
        if address.is_ipv6() != self.v6 {
            return None;
        }
        to_number(address).checked_sub(self.base).filter(|o| *o < self.size())
    }
}

impl From<IpAddr> for IpRange {
    /// Returns the range of only this address.
    fn from(address: IpAddr) -> Self {
        let v6 = address.is_ipv6();
        IpRange {
            base: to_number(address),
            prefix: if v6 { 128 } else { 32 },
            v6,
        }
    }
}

impl std::fmt::Display for IpRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.nth(0), self.prefix)
    }
}

fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(a) => u128::from(u32::from(a)),
        IpAddr::V6(a) => u128::from(a),
    }
}

/// Ports `first..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl PortRange {
    /// Parses `30000-32767`, `30000+100` or a single port.
    pub fn parse(text: &str) -> Result<Self, String> {
        let bad = || format!("{text:?} is not a port range (first-last)");
        let port = |t: &str| t.trim().parse::<u16>().map_err(|_| bad());
        let range = if let Some((first, last)) = text.split_once('-') {
            PortRange { first: port(first)?, last: port(last)? }
        } else if let Some((first, more)) = text.split_once('+') {
            let first = port(first)?;
            PortRange { first, last: first.checked_add(port(more)?).ok_or_else(bad)? }
        } else {
            PortRange { first: port(text)?, last: port(text)? }
        };

        if range.first == 0 || range.first > range.last {
            Err(bad())
        } else {
            Ok(range)
        }
    }

    pub fn contains(&self, port: i64) -> bool {
        (i64::from(self.first)..=i64::from(self.last)).contains(&port)
    }

    pub fn bands(&self) -> Bands {
        let size = u128::from(self.last - self.first) + 1;
        let upper = lower_band(size, 32, 128);
        [upper..size, 0..upper]
    }
}

impl std::fmt::Display for PortRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

/// The Service IP and node port ranges from the flags.
pub struct ServiceRanges {
    /// At most one range per IP family, primary family first. They initialize the `kubernetes` ServiceCIDR. Services
    /// get addresses of these families from all existing ServiceCIDRs.
    pub addresses: Vec<IpRange>,
    pub ports: PortRange,
}

impl ServiceRanges {
    pub fn from_config(config: &Config) -> Result<Self, ConfigError> {
        let invalid = |flag, reason| ConfigError::Invalid { flag, reason };
        let addresses = config
            .service_cluster_ip_range
            .iter()
            .map(|text| IpRange::parse_flag(text).map_err(|reason| invalid("service-cluster-ip-range", reason)))
            .collect::<Result<Vec<_>, _>>()?;

        let ports = PortRange::parse(&config.service_node_port_range)
            .map_err(|reason| invalid("service-node-port-range", reason))?;
        match addresses.as_slice() {
            [_] => {}
            [a, b] if a.is_v6() != b.is_v6() => {}
            _ => {
                let reason = "needs one range, or two of different families".to_owned();
                return Err(invalid("service-cluster-ip-range", reason));
            }
        }
        Ok(ServiceRanges { addresses, ports })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_numbered_from_the_base() {
        let r = IpRange::parse("10.0.0.0/24").unwrap();
        assert_eq!((r.size(), r.nth(1).to_string()), (256, "10.0.0.1".to_owned()));
        assert!(r.is_allocatable("10.0.0.1".parse().unwrap()));

        for excluded in ["10.0.0.0", "10.0.0.255", "10.0.1.1", "fd00::1"] {
            assert!(!r.is_allocatable(excluded.parse().unwrap()), "{excluded}");
        }
        for (bad, expected) in [
            ("10.0.0.0", "invalid CIDR"),
            ("10.0.0.1/24", "host bits"),
            ("10.0.0.0/33", "invalid CIDR"),
            ("10.0.0.0/30", "too small"),
            ("x/8", "invalid CIDR"),
            ("fd00::/63", "too large"),
        ] {
            let error = IpRange::parse_flag(bad).unwrap_err();
            assert!(error.contains(expected), "{bad}: {error}");
        }
        assert_eq!(IpRange::parse("fd00:1::/108").unwrap().to_string(), "fd00:1::/108");

        let contains = |a: &str, b: &str| IpRange::parse(a).unwrap().contains(&IpRange::parse(b).unwrap());
        assert!(contains("10.0.0.0/16", "10.0.3.0/24") && contains("10.0.0.0/16", "10.0.0.0/16"));
        assert!(!contains("10.0.3.0/24", "10.0.0.0/16") && !contains("10.0.0.0/16", "fd00::/112"));
    }

    #[test]
    fn lower_band_is_reserved_for_static_allocation() {
        let bands = |text: &str| IpRange::parse(text).unwrap().bands();
        assert_eq!(bands("10.0.0.0/24"), [17..255, 1..17]);
        assert_eq!(bands("10.0.0.0/16"), [257..65535, 1..257]);
        assert_eq!(bands("10.0.0.0/28"), [1..15, 1..1]);
        assert_eq!(bands("fd00::/120"), [17..256, 1..17]);
        assert!(bands("10.0.0.1/32").into_iter().all(|band| band.is_empty()));
        assert_eq!(PortRange::parse("30000-32767").unwrap().bands(), [86..2768, 0..86]);
        assert_eq!(PortRange::parse("30000-30015").unwrap().bands(), [0..16, 0..0]);
    }

    #[test]
    fn all_free_offsets_are_found_in_band_order() {
        let mut remaining: Vec<u128> = (1..30).collect();
        while !remaining.is_empty() {
            let found = find_free([20..30, 1..20], |n| remaining.contains(&n).then_some(n)).unwrap();
            assert!(found >= 20 || remaining.iter().all(|n| *n < 20));
            remaining.retain(|n| *n != found);
        }
        assert_eq!(find_free([20..30, 1..20], |_| None::<u128>), None);
    }

    #[test]
    fn port_ranges_are_parsed_and_validated() {
        assert_eq!(PortRange::parse("30000+10").unwrap().last, 30010);
        for bad in ["", "0-5", "9-8", "a-b", "65535+5"] {
            let error = PortRange::parse(bad).unwrap_err();
            assert!(error.contains("is not a port range"), "{bad}: {error}");
        }
    }
}
