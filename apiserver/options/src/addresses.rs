//! The addresses at which others reach a front-end.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::OnceLock;

use kuorum_go_syntax::{Host, ServerUrl};

use super::ranges::IpRange;
use super::{Config, ConfigError, EndpointReconciler};

/// Addresses that are reserved for documentation, so that only a default route leads to them.
const REMOTE_IPV4: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const REMOTE_IPV6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1));

impl Config {
    /// Whether the `kubernetes` Service, which is in the first Service range, has an IPv6 address.
    pub fn is_service_ipv6(&self) -> bool {
        self.service_cluster_ip_range
            .first()
            .is_some_and(|range| IpRange::parse(range).is_ok_and(|range| range.is_v6()))
    }

    /// Returns the address at which the cluster reaches this front-end, or loopback on a host without a default route.
    /// Upstream: `DefaultAdvertiseAddress`.
    pub fn advertised_address(&self) -> IpAddr {
        self.choose_advertised_address(first_source_address)
    }

    fn choose_advertised_address(&self, source_address: impl Fn(IpAddr) -> Option<IpAddr>) -> IpAddr {
        let advertised = self.advertise_address.map(|address| address.to_canonical());
        let bound = Some(self.bind_address.to_canonical()).filter(|address| !address.is_loopback());

        // The other family gives the Service no usable endpoint, but it does tell the front-ends apart.
        let remotes = if self.is_service_ipv6() {
            [REMOTE_IPV6, REMOTE_IPV4]
        } else {
            [REMOTE_IPV4, REMOTE_IPV6]
        };
        let given = advertised.into_iter().chain(bound).find(|address| !address.is_unspecified());
        given
            .or_else(|| remotes.into_iter().find_map(source_address))
            .unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    /// Explains why Pods cannot reach this front-end through the `kubernetes` Service, if they are meant to.
    pub fn advertised_address_problem(&self) -> Option<String> {
        if self.endpoint_reconciler_type == EndpointReconciler::None || self.bind_address.is_loopback() {
            return None;
        }

        let address = self.advertised_address();
        let is_ipv6 = self.is_service_ipv6();
        let family = if is_ipv6 { "IPv6" } else { "IPv4" };
        (address.is_loopback() || address.is_ipv6() != is_ipv6).then(|| {
            format!(
                "the kubernetes Service cannot reach this front-end at {address}: set --advertise-address to an \
                 {family} address of this host, as the first --service-cluster-ip-range is {family}"
            )
        })
    }

    /// Returns the host of `--external-hostname`, which may also have a port.
    pub fn external_host(&self) -> Result<Option<Host>, ConfigError> {
        let text = self.external_hostname.as_str();
        if text.is_empty() {
            return Ok(None);
        }

        let host = match text.parse::<ServerUrl>() {
            Ok(url) if !text.contains(['/', '@']) => Ok(url.host),
            _ => text.parse(),
        };
        host.map(Some)
            .map_err(|reason| ConfigError::Invalid { flag: "external-hostname", reason })
    }

    /// Returns the `host:port` for URLs that clients outside the cluster use.
    pub fn external_address(&self, port: u16) -> String {
        let host = self.external_hostname.as_str();
        let ip = match host.parse() {
            Ok(ip) => ip,
            Err(_) if host.is_empty() => self.advertise_address.unwrap_or(self.bind_address).to_canonical(),
            Err(_) if host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) => return host.into(),
            Err(_) => return format!("{host}:{port}"),
        };
        SocketAddr::new(if ip.is_unspecified() { self.advertised_address() } else { ip }, port).to_string()
    }
}

/// The address is a front-end's identity. It must not change when a later look fails, as it does without a descriptor.
fn first_source_address(remote: IpAddr) -> Option<IpAddr> {
    static BY_FAMILY: [OnceLock<IpAddr>; 2] = [OnceLock::new(), OnceLock::new()];
    let first = &BY_FAMILY[usize::from(remote.is_ipv6())];
    let look = || source_address(remote).map(|source| first.get_or_init(|| source));
    first.get().or_else(look).copied()
}

/// Returns the address from which this host would reach `remote`. No packet is sent: UDP's connect only picks a route.
fn source_address(remote: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if remote.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((remote, 9)).ok()?;

    let source = socket.local_addr().ok()?.ip();
    // A router's advertisement gives a default route even to a host that has only a link-local address.
    let is_link_local = matches!(source, IpAddr::V6(source) if source.is_unicast_link_local());
    (!is_link_local && !source.is_loopback() && !source.is_unspecified()).then_some(source)
}

#[cfg(test)]
mod tests {
    use super::*;

    const V4: &str = "10.96.0.0/12";
    const V6: &str = "fd00:1::/112";

    fn config(ranges: &[&str], bind: &str, advertise: &str) -> Config {
        Config {
            service_cluster_ip_range: ranges.iter().map(|range| (*range).to_owned()).collect(),
            bind_address: bind.parse().unwrap(),
            advertise_address: advertise.parse().ok(),
            ..Config::default()
        }
    }

    #[test]
    fn the_advertised_address_is_in_the_family_of_the_first_service_range() {
        let both = "10.1.0.5 fd00::5";
        // Service ranges, --bind-address, --advertise-address, the host's addresses with a default route, the result
        for (ranges, bind, advertise, routed, expected) in [
            (&[V4][..], "0.0.0.0", "", both, "10.1.0.5"),
            (&[V4, V6], "::", "", both, "10.1.0.5"),
            (&[V6], "0.0.0.0", "", both, "fd00::5"),
            (&[V6, V4], "127.0.0.1", "", both, "fd00::5"),
            (&[V6], "0.0.0.0", "::", both, "fd00::5"),
            (&[V6], "fd00::7", "", both, "fd00::7"),
            (&[V6], "fd00::7", "fd00::8", both, "fd00::8"),
            (&[V4], "::ffff:0.0.0.0", "", both, "10.1.0.5"),
            (&[V4], "0.0.0.0", "::ffff:10.1.0.9", both, "10.1.0.9"),
            (&[V4], "0.0.0.0", "", "fd00::5", "fd00::5"),
            (&[V6], "0.0.0.0", "", "", "127.0.0.1"),
        ] {
            let source = |remote: IpAddr| {
                let mut addresses = routed.split(' ').filter_map(|address| address.parse::<IpAddr>().ok());
                addresses.find(|address| address.is_ipv6() == remote.is_ipv6())
            };
            let chosen = config(ranges, bind, advertise).choose_advertised_address(source);
            assert_eq!(chosen.to_string(), expected, "{ranges:?} {bind} {advertise} {routed}");
        }
    }

    #[test]
    fn an_address_that_the_service_cannot_use_is_reported() {
        for (range, advertise, is_reported) in
            [(V4, "10.1.0.5", false), (V6, "fd00::5", false), (V6, "10.1.0.5", true), (V4, "127.0.0.1", true)]
        {
            let problem = config(&[range], "0.0.0.0", advertise).advertised_address_problem();
            assert_eq!(problem.is_some(), is_reported, "{range} {advertise}");
        }
    }

    #[test]
    fn the_external_address_can_be_part_of_a_url() {
        for (host, bind, advertise, expected) in [
            ("", "127.0.0.1", "", "127.0.0.1:6443"),
            ("", "0.0.0.0", "fd00::5", "[fd00::5]:6443"),
            ("fd00::6", "0.0.0.0", "fd00::5", "[fd00::6]:6443"),
            ("[fd00::6]", "0.0.0.0", "", "[fd00::6]:6443"),
            ("api.example.com", "0.0.0.0", "", "api.example.com:6443"),
            ("api.example.com:443", "0.0.0.0", "", "api.example.com:443"),
        ] {
            let config = Config {
                external_hostname: host.to_owned(),
                ..config(&[V6], bind, advertise)
            };
            assert_eq!(config.external_address(6443), expected);
        }
    }
}
