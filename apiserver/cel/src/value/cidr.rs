//! The `net.CIDR` value: an address and a prefix length.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use kuorum_schema::gofmt::quote;

use super::address;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cidr {
    pub address: IpAddr,
    pub bits: u8,
}

impl Cidr {
    /// Reads `10.0.0.0/8`.
    pub fn parse(text: &str) -> Result<Cidr, String> {
        const FAILED: &str = "network address parse error during conversion from string";
        let error = |reason: &str| format!("{FAILED}: netip.ParsePrefix({}): {reason}", quote(text));
        let (address, digits) = text.rsplit_once('/').ok_or_else(|| error("no '/'"))?;
        if address.contains('%') {
            return Err(error("IPv6 zones cannot be present in a prefix"));
        }

        let address = address::parse(address).map_err(|reason| error(&reason))?;
        let legal = digits.bytes().all(|b| b.is_ascii_digit()) && (digits.len() == 1 || !digits.starts_with('0'));
        let bits = match digits.parse::<u32>() {
            Ok(bits) if legal => bits,
            _ => return Err(error(&format!("bad bits after slash: {}", quote(digits)))),
        };
        let bits = match u8::try_from(bits) {
            Ok(bits) if bits <= width(address) => bits,
            _ => return Err(error("prefix length out of range")),
        };
        if matches!(address, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some()) {
            return Err(format!("IPv4-mapped IPv6 address {} is not allowed", quote(text)));
        }
        Ok(Cidr { address, bits })
    }

    /// Returns the network with its host bits cleared.
    pub fn masked(&self) -> Cidr {
        Cidr { address: masked(self.address, self.bits), bits: self.bits }
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        width(address) == width(self.address) && masked(address, self.bits) == masked(self.address, self.bits)
    }

    pub fn covers(&self, other: &Cidr) -> bool {
        self.bits <= other.bits && self.contains(other.address)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn masked(address: IpAddr, bits: u8) -> IpAddr {
    match address {
        IpAddr::V4(address) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0);
            Ipv4Addr::from(u32::from(address) & mask).into()
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
            Ipv6Addr::from(u128::from(address) & mask).into()
        }
    }
}
