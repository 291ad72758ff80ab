//! Legacy and strict validation of IP addresses and CIDR values.
//!
//! The sloppy parser accepts leading zeros in IPv4 octets, as legacy fields always have. Strict validation rejects
//! values that two programs could interpret differently.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const INVALID_IP: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
const INVALID_CIDR: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";

/// Validates an IP address in a legacy field, which allows leading zeros and IPv4-mapped IPv6. Upstream:
/// `IsValidIPForLegacyField`.
pub fn validate_ip(value: &str) -> Vec<String> {
    error_if(parse_ip_sloppy(value).is_none(), INVALID_IP)
}

/// Validates an IP address and rejects ambiguous forms.
pub fn validate_ip_strict(value: &str) -> Vec<String> {
    let Some(address) = parse_ip_sloppy(value) else {
        return vec![INVALID_IP.to_owned()];
    };
    // Only leading zeros make the standard parser reject an address that the sloppy parser accepts.
    if value.parse::<IpAddr>().is_err() {
        return vec!["must not have leading 0s".to_owned()];
    }
    error_if(is_mapped(address), "must not be an IPv4-mapped IPv6 address")
}

/// Validates an IP address in a new field, which requires the canonical form. Upstream: `IsValidIP`.
pub fn validate_ip_canonical(value: &str) -> Vec<String> {
    let errors = validate_ip_strict(value);
    match value.parse::<IpAddr>() {
        Ok(address) if errors.is_empty() => {
            let canonical = address.to_string();
            error_if(value != canonical, &format!("must be in canonical form ({canonical:?})"))
        }
        _ => errors,
    }
}

/// Returns whether an address is link-local unicast: 169.254.0.0/16, fe80::/10.
pub fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

/// Returns whether an address is link-local multicast: 224.0.0.0/24, or IPv6 multicast with link-local scope
/// (`ffx2::/16`).
pub fn is_link_local_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.octets()[..3] == [224, 0, 0],
        IpAddr::V6(v6) => v6.segments()[0] & 0xff0f == 0xff02,
    }
}

/// Equivalent to Go's `IsGlobalUnicast`, which also counts private addresses as global.
pub fn is_global_unicast(address: IpAddr) -> bool {
    let broadcast = matches!(address, IpAddr::V4(v4) if v4.is_broadcast());
    let special = address.is_unspecified() || address.is_loopback() || address.is_multicast();
    !special && !broadcast && !is_link_local(address)
}

/// Validates an IPv4 address.
pub fn validate_ipv4(value: &str) -> Vec<String> {
    let valid = parse_ip_sloppy(value).is_some_and(|address| address.is_ipv4() || is_mapped(address));
    error_if(!valid, "must be a valid IPv4 address")
}

/// Validates an IPv6 address that is not IPv4-mapped.
pub fn validate_ipv6(value: &str) -> Vec<String> {
    let valid = parse_ip_sloppy(value).is_some_and(|address| address.is_ipv6() && !is_mapped(address));
    error_if(!valid, "must be a valid IPv6 address")
}

/// Validates a CIDR value in a legacy field, which allows leading zeros and host bits. Upstream:
/// `IsValidCIDRForLegacyField`.
pub fn validate_cidr(value: &str) -> Vec<String> {
    error_if(parse_cidr_sloppy(value).is_none(), INVALID_CIDR)
}

/// Validates a CIDR value and rejects leading zeros and bits beyond the prefix length.
pub fn validate_cidr_strict(value: &str) -> Vec<String> {
    let Some((address, prefix)) = parse_cidr_sloppy(value) else {
        return vec![INVALID_CIDR.to_owned()];
    };

    let mut errors = Vec::new();
    let (ip_part, prefix_part) = value.split_once('/').unwrap_or((value, ""));
    if ip_part.parse::<IpAddr>().is_err() || (prefix_part.len() > 1 && prefix_part.starts_with('0')) {
        errors.push("must not have leading 0s in IP or prefix length".to_owned());
    } else if is_mapped(address) {
        errors.push("must not have an IPv4-mapped IPv6 address".to_owned());
    } else if mask(address, prefix) != address {
        errors.push("must not have bits set beyond the prefix length".to_owned());
    }
    errors
}

/// Validates a CIDR value in a new field, which requires the canonical form. Upstream: `IsValidCIDR`.
pub fn validate_cidr_canonical(value: &str) -> Vec<String> {
    let errors = validate_cidr_strict(value);
    if errors.is_empty()
        && let Some((address, prefix)) = parse_cidr_sloppy(value)
    {
        let canonical = format!("{address}/{prefix}");
        return error_if(value != canonical, &format!("must be in canonical form ({canonical:?})"));
    }
    errors
}

/// Returns the warning for a non-standard address in a legacy field. Upstream: `GetWarningsForIP`.
pub fn ip_warning(value: &str) -> Option<String> {
    let address = parse_ip_sloppy(value)?.to_canonical().to_string();
    if !validate_ip_strict(value).is_empty() {
        return Some(format!("non-standard IP address {value:?} is invalid: use {address:?}"));
    }
    let non_canonical = value.contains(':') && value != address;
    non_canonical.then(|| format!("IPv6 address {value:?} should be in RFC 5952 canonical format ({address:?})"))
}

/// Returns the warnings for a non-standard CIDR value in a legacy field. Upstream: `GetWarningsForCIDR`.
pub fn cidr_warnings(value: &str) -> Vec<String> {
    let Some((address, prefix)) = parse_cidr_sloppy(value) else {
        return Vec::new();
    };

    let mut warnings = Vec::new();
    let network = format_cidr(mask(address, prefix), prefix);
    if mask(address, prefix) != address {
        let single = format!("{}/{}", address.to_canonical(), if address.is_ipv4() { 32 } else { 128 });
        let text = format!("CIDR value {value:?} is ambiguous in this context (should be {network:?} or {single:?}?)");
        warnings.push(text);
    }

    let (ip_part, prefix_part) = value.split_once('/').unwrap_or((value, ""));
    if ip_part.parse::<IpAddr>().is_err() || prefix_part != prefix.to_string() || is_mapped(address) {
        warnings.push(format!("non-standard CIDR value {value:?} is invalid: use {network:?}"));
    }
    if warnings.is_empty() && address.is_ipv6() && value != network {
        let text = format!("IPv6 CIDR value {value:?} should be in RFC 5952 canonical format ({network:?})");
        warnings.push(text);
    }
    warnings
}

/// Validates a canonical interface address such as `192.168.1.5/24`. Upstream: `IsValidInterfaceAddress`.
pub fn validate_interface_address(value: &str) -> Vec<String> {
    let Some((address, prefix)) = parse_cidr_sloppy(value) else {
        return vec!["must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned()];
    };
    let canonical = format_cidr(address, prefix);
    error_if(value != canonical, &format!("must be in canonical form ({canonical:?})"))
}

/// Prints a CIDR value as Go does, which turns an IPv4-mapped one into IPv4.
fn format_cidr(address: IpAddr, prefix: u8) -> String {
    let mapping_bits = if is_mapped(address) && prefix > 32 { 96 } else { 0 };
    format!("{}/{}", address.to_canonical(), i16::from(prefix) - mapping_bits)
}

/// Returns whether a CIDR value is IPv6 and not IPv4-mapped, or `None` if it is invalid. Upstream:
/// `IPFamilyOfCIDRString`.
pub fn is_ipv6_cidr(value: &str) -> Option<bool> {
    parse_cidr_sloppy(value).map(|(address, prefix)| mask(address, prefix).to_canonical().is_ipv6())
}

/// Parses an address, allowing leading zeros as old Go versions did. Zones are rejected. Upstream: `ParseIPSloppy`.
pub fn parse_ip_sloppy(value: &str) -> Option<IpAddr> {
    if !value.contains(':') {
        return parse_ipv4_sloppy(value).map(IpAddr::V4);
    }
    if let Ok(address) = value.parse::<Ipv6Addr>() {
        return Some(IpAddr::V6(address));
    }

    // Slow path: strip leading zeros from the groups and from a dotted tail, then use the standard parser.
    const TEXT_BYTES_MAX: usize = 256;

    if value.len() > TEXT_BYTES_MAX {
        return None;
    }

    let mut plain = String::with_capacity(value.len());
    for (index, group) in value.split(':').enumerate() {
        if index > 0 {
            plain.push(':');
        }

        if group.contains('.') {
            plain.push_str(&parse_ipv4_sloppy(group)?.to_string());
        } else if group.len() > 4 {
            let digits = group.trim_start_matches('0');
            plain.push_str(if digits.is_empty() { "0" } else { digits });
        } else {
            plain.push_str(group);
        }
    }
    plain.parse::<Ipv6Addr>().ok().map(IpAddr::V6)
}

/// An address and a prefix length (at most 32 or 128), leading zeros allowed.
pub fn parse_cidr_sloppy(value: &str) -> Option<(IpAddr, u8)> {
    let (address, prefix) = value.split_once('/')?;
    let address = parse_ip_sloppy(address)?;
    let prefix = parse_decimal(prefix)?;
    let bits = if address.is_ipv4() { 32 } else { 128 };
    (prefix <= bits).then_some((address, u8::try_from(prefix).ok()?))
}

/// `address` with every bit after the first `prefix` ones cleared.
pub fn mask(address: IpAddr, prefix: u8) -> IpAddr {
    match address {
        IpAddr::V4(v4) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(prefix.min(32))).unwrap_or(0);
            IpAddr::V4(Ipv4Addr::from_bits(v4.to_bits() & mask))
        }
        IpAddr::V6(v6) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(prefix.min(128))).unwrap_or(0);
            IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & mask))
        }
    }
}

fn parse_ipv4_sloppy(value: &str) -> Option<Ipv4Addr> {
    let mut octets = [0u8; 4];
    let mut parts = value.split('.');
    for octet in &mut octets {
        *octet = u8::try_from(parse_decimal(parts.next()?)?).ok()?;
    }
    parts.next().is_none().then(|| Ipv4Addr::from(octets))
}

/// Digits only, any number of leading zeros; `None` above 2^24, where the sloppy parser gives up.
fn parse_decimal(text: &str) -> Option<u32> {
    const LIMIT: u32 = 0xFF_FFFF;
    if text.is_empty() {
        return None;
    }

    text.bytes().try_fold(0u32, |sum, b| {
        let digit = b.is_ascii_digit().then(|| u32::from(b - b'0'))?;
        Some(sum * 10 + digit).filter(|&n| n < LIMIT)
    })
}

fn is_mapped(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some())
}

fn error_if(bad: bool, message: &str) -> Vec<String> {
    if bad { vec![message.to_owned()] } else { Vec::new() }
}
