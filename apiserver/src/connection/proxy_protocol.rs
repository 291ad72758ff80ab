//! The PROXY protocol, versions 1 and 2, in which a TCP load balancer tells its client's address before TLS begins.
//!
//! The header is optional, so that front-ends and the load balancer can switch one after the other. Only that of a
//! trusted source is parsed.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_apiserver_options::ranges::IpRange;
use kuorum_apiserver_options::trusted_source::TrustedSource;
use kuorum_platform::dns;
use proxy_header::{ParseConfig, Protocol, ProxyHeader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const V1_PREFIX: &[u8] = b"PROXY ";
const V2_PREFIX: &[u8] = b"\r\n\r\n\0\r";
/// The protocol's own limit.
const V1_BYTES_MAX: usize = 107;
/// Leaves room for the extensions that cloud load balancers add. They are skipped.
const V2_BYTES_MAX: usize = 2048;
/// Counts from the header's first byte, and allows for TCP retransmissions.
const HEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads the headers of one front-end's connections.
#[derive(Default)]
pub struct ProxyProtocol {
    trusted_ranges: Vec<IpRange>,
    trusted_hosts: Vec<String>,
}

/// Why a header closes its connection.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("PROXY header from an address that is not in --proxy-protocol-trusted-sources")]
    Untrusted,
    #[error("PROXY header from an address that cannot be checked: {0}")]
    Unresolved(io::Error),
    #[error("malformed PROXY header")]
    Malformed,
    #[error("PROXY header of more than {0} bytes")]
    Oversized(usize),
    #[error("PROXY header is incomplete after {HEADER_TIMEOUT:?}")]
    Slow,
}

impl From<Rejection> for io::Error {
    fn from(rejection: Rejection) -> Self {
        io::Error::new(ErrorKind::InvalidData, rejection)
    }
}

impl ProxyProtocol {
    pub fn new(sources: &[TrustedSource]) -> Self {
        let mut protocol = Self::default();
        for source in sources {
            match source {
                TrustedSource::Range(range) => protocol.trusted_ranges.push(*range),
                TrustedSource::Host(host) => protocol.trusted_hosts.push(host.clone()),
            }
        }
        protocol
    }

    /// Keeps the addresses of the trusted hosts current, so that their connections never wait for DNS.
    pub async fn refresh_hosts(self: Arc<Self>) {
        join_all(self.trusted_hosts.iter().map(|host| dns::keep_refreshing(host))).await;
    }

    /// Consumes the header, if there is one, and returns the client that it names. A health check's may name none.
    pub async fn accept(&self, socket: &mut TcpStream, sender: IpAddr) -> io::Result<Option<SocketAddr>> {
        let mut start = [0; V1_PREFIX.len()];
        let length = socket.peek(&mut start).await?;
        let bytes_max = match &start[..length] {
            [] => return Err(ErrorKind::UnexpectedEof.into()),
            start if V1_PREFIX.starts_with(start) => V1_BYTES_MAX,
            start if V2_PREFIX.starts_with(start) => V2_BYTES_MAX,
            _ => return Ok(None),
        };

        self.check_source(sender).await?;
        tokio::time::timeout(HEADER_TIMEOUT, read_header(socket, bytes_max))
            .await
            .map_err(|_| Rejection::Slow)?
    }

    async fn check_source(&self, sender: IpAddr) -> Result<(), Rejection> {
        if self.is_known_source(sender) {
            return Ok(());
        }

        // A load balancer whose name has only just appeared must not be rejected until the next refresh.
        let lookups = self.trusted_hosts.iter().map(|host| dns::last_or_first_addresses(host));
        let mut rejection = Rejection::Untrusted;
        for lookup in join_all(lookups).await {
            match lookup {
                Ok(addresses) if addresses.contains(&sender) => return Ok(()),
                Ok(_) => {}
                Err(error) => rejection = Rejection::Unresolved(error),
            }
        }
        Err(rejection)
    }

    fn is_known_source(&self, sender: IpAddr) -> bool {
        let is_in_range = self.trusted_ranges.iter().any(|range| range.contains(&IpRange::from(sender)));
        let mut addresses = self.trusted_hosts.iter().filter_map(|host| dns::last_addresses(host)).flatten();
        is_in_range || addresses.any(|address| address == sender)
    }
}

/// Peeks before it reads, so that the ClientHello stays in the socket.
async fn read_header(socket: &mut TcpStream, bytes_max: usize) -> io::Result<Option<SocketAddr>> {
    let mut buffer = vec![0; bytes_max];
    let mut consumed = 0;
    while consumed < bytes_max {
        let received = consumed + socket.peek(&mut buffer[consumed..]).await?;
        if received == consumed {
            return Err(ErrorKind::UnexpectedEof.into());
        }

        let header = parse(&buffer[..received])?;
        let end = header.as_ref().map_or(received, |header| header.length);
        let unread = buffer.get_mut(consumed..end).ok_or(Rejection::Malformed)?;
        consumed += socket.read_exact(unread).await?;
        if let Some(header) = header {
            return Ok(header.client);
        }
    }
    Err(Rejection::Oversized(bytes_max).into())
}

struct Header {
    client: Option<SocketAddr>,
    length: usize,
}

/// Returns `None` if the header is incomplete.
fn parse(bytes: &[u8]) -> Result<Option<Header>, Rejection> {
    let (header, length) = match ProxyHeader::parse(bytes, ParseConfig::default()) {
        Ok(parsed) => parsed,
        Err(proxy_header::Error::BufferTooShort) => return Ok(None),
        Err(_) => return Err(Rejection::Malformed),
    };

    let client = match header.proxied_address() {
        Some(proxied) if matches!(proxied.protocol, Protocol::Datagram) => return Err(Rejection::Malformed),
        // An IPv4 client of a dual-stack load balancer must not be a second owner.
        Some(proxied) => Some(SocketAddr::new(proxied.source.ip().to_canonical(), proxied.source.port())),
        None => None,
    };
    Ok(Some(Header { client, length }))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    const V1: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.2 257 443\r\n";
    const V1_MAPPED: &[u8] = b"PROXY TCP6 ::ffff:192.0.2.1 ::1 257 443\r\n";
    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x02\x01\x01\x01\xbb";

    /// Returns both ends of a connection on which `bytes` have arrived.
    async fn connection_with(bytes: &[u8]) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        client.write_all(bytes).await.unwrap();
        server.readable().await.unwrap();
        (client, server)
    }

    async fn rejection(protocol: &ProxyProtocol, bytes: &[u8]) -> String {
        let (_client, mut server) = connection_with(bytes).await;
        protocol
            .accept(&mut server, IpAddr::from([127, 0, 0, 1]))
            .await
            .unwrap_err()
            .to_string()
    }

    fn trusting(source: &str) -> ProxyProtocol {
        ProxyProtocol::new(&[source.parse().unwrap()])
    }

    #[tokio::test]
    async fn a_header_may_be_split_anywhere_and_what_follows_stays_unread() {
        for header in [V1, V1_MAPPED, V2] {
            for split in 1..header.len() {
                let (mut client, mut server) = connection_with(&header[..split]).await;
                let mut reading = Box::pin(read_header(&mut server, V1_BYTES_MAX));
                assert!(reading.as_mut().now_or_never().is_none());

                client.write_all(&[&header[split..], b"!".as_slice()].concat()).await.unwrap();
                let address = reading.await.unwrap();
                assert_eq!(address, Some(SocketAddr::from(([192, 0, 2, 1], 257))));
                assert_eq!(server.read_u8().await.unwrap(), b'!');
            }
        }
    }

    #[tokio::test]
    async fn a_rejection_names_its_cause() {
        let protocol = trusting("127.0.0.1");
        assert_eq!(rejection(&protocol, b"PROXY TCP4 nonsense \r\n").await, "malformed PROXY header");

        let datagram = [&V2[..13], b"\x12".as_slice(), &V2[14..]].concat();
        assert_eq!(rejection(&protocol, &datagram).await, "malformed PROXY header");

        let oversized = [&V2[..14], [0xff; V2_BYTES_MAX].as_slice()].concat();
        assert_eq!(rejection(&protocol, &oversized).await, "PROXY header of more than 2048 bytes");

        assert!(
            rejection(&trusting("127.0.0.2"), V1)
                .await
                .contains("not in --proxy-protocol-trusted-sources")
        );

        tokio::time::pause();
        assert_eq!(rejection(&protocol, &V1[..20]).await, "PROXY header is incomplete after 3s");
    }

    /// The resolver rejects this name without asking a name server.
    fn unresolvable() -> TrustedSource {
        TrustedSource::Host("no\0name".to_owned())
    }

    #[tokio::test]
    async fn a_name_that_does_not_resolve_is_not_trusted() {
        let protocol = ProxyProtocol::new(&[unresolvable()]);
        assert!(rejection(&protocol, V1).await.contains("cannot be checked: DNS lookup of"));
    }

    #[tokio::test]
    async fn a_known_source_waits_for_no_lookup() {
        let sender = IpAddr::from([127, 0, 0, 1]);
        dns::last_or_first_addresses("localhost").await.unwrap();

        for source in ["127.0.0.1", "localhost"] {
            let protocol = ProxyProtocol::new(&[unresolvable(), source.parse().unwrap()]);
            assert_matches!(protocol.check_source(sender).now_or_never(), Some(Ok(())), "{source}");
        }
    }
}
