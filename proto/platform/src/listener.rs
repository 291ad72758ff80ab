//! TCP listeners that treat addresses as Go's `net.Listen` does, since installers write their flags for Go programs.

mod activation;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::problems::{self, Kind, Problem};

/// The subject of the problem of a listener.
pub const CANNOT_ACCEPT: &str = "it cannot accept connections";

/// The address that stands for all interfaces in IPv4 alone: `::ffff:0.0.0.0`.
pub const ALL_IPV4: IpAddr = IpAddr::V6(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped());

/// The kernel lowers this to `net.core.somaxconn`. With the usual 128, most of the kubelets that reconnect after a
/// restart would wait for their SYN to be retransmitted.
const BACKLOG: u16 = u16::MAX;

/// Whether other processes can bind the same port.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    Exclusive,
    Shared,
}

/// A bound socket on which this process does not accept connections yet.
#[derive(Debug)]
pub struct Port {
    socket: TcpSocket,
    address: SocketAddr,
    is_shared: bool,
}

impl Port {
    /// Binds `address`. `0.0.0.0` and `::` both stand for all interfaces in both IP families, or in IPv4 on a host
    /// without IPv6. Other processes of the same user can bind a shared port too.
    pub fn bind(address: SocketAddr, sharing: Sharing) -> io::Result<Self> {
        Self::bind_with(address, sharing, TcpSocket::new_v6)
    }

    fn bind_with(
        address: SocketAddr,
        sharing: Sharing,
        new_ipv6_socket: fn() -> io::Result<TcpSocket>,
    ) -> io::Result<Self> {
        let (socket, bound) = match canonical(address) {
            _ if address.ip().is_unspecified() => match dual_stack(new_ipv6_socket) {
                Ok(socket) => (socket, (Ipv6Addr::UNSPECIFIED, address.port()).into()),
                Err(_) => (TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, address.port()).into()),
            },
            bound @ SocketAddr::V4(_) => (TcpSocket::new_v4()?, bound),
            bound @ SocketAddr::V6(_) => (new_ipv6_socket()?, bound),
        };
        socket.set_reuseaddr(true)?;

        let is_shared = sharing == Sharing::Shared;
        if is_shared {
            crate::share_port(&socket)?;
        }

        socket.bind(bound)?;
        let mut address = canonical(address);
        address.set_port(socket.local_addr()?.port());

        let port = Port { socket, address, is_shared };
        if !port.has_other_listener() {
            // Only this reserves the port, and makes early clients wait instead of being refused.
            SockRef::from(&port.socket).listen(BACKLOG.into())?;
        }
        Ok(port)
    }

    /// Returns the port that systemd has passed to this process by socket activation, if there is one.
    pub fn activated() -> io::Result<Option<Self>> {
        let Some(socket) = activation::passed_socket()? else {
            return Ok(None);
        };

        let socket = TcpSocket::from_std_stream(socket.into());
        Ok(Some(Port {
            address: canonical(socket.local_addr()?),
            socket,
            is_shared: false,
        }))
    }

    /// See [`Listener::address`].
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether another socket listens on this shared port.
    pub fn has_other_listener(&self) -> bool {
        self.is_shared && crate::has_other_listener(&self.socket)
    }

    /// Starts to accept connections. On a shared port, an earlier listener gets no more of them.
    pub fn listen(self) -> io::Result<Listener> {
        let takes_over = self.has_other_listener();
        let socket = self.socket.listen(BACKLOG.into())?;
        if takes_over {
            crate::prefer_second_listener(&socket)?;
        }
        Ok(Listener { socket, address: self.address, is_shared: self.is_shared })
    }
}

/// A listening socket.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    is_shared: bool,
}

impl Listener {
    /// Listens on a port that is not shared. See [`Port::bind`].
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Port::bind(address, Sharing::Exclusive)?.listen()
    }

    /// Whether another socket listens on this shared port.
    pub fn has_other_listener(&self) -> bool {
        self.is_shared && crate::has_other_listener(&self.socket)
    }

    /// Returns the address that was requested, with the port that the operating system chose for port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for a connection, and returns it with the client's address. An IPv4 client has an IPv4 address, also on a
    /// socket for both families. No connection is lost if the call is cancelled.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, client) = self.socket.accept().await.inspect_err(|error| {
            let problem = Problem::new(Kind::Limit, CANNOT_ACCEPT).detail(format!("last error: {error}"));
            problems::record(
                problem.detail("stop the client that keeps connections, or raise the limit on open files"),
            );
        })?;
        Ok((stream, canonical(client)))
    }

    /// Accepts the connections that are already waiting, which closing the listener would reset.
    pub fn backlog(&self) -> impl Iterator<Item = (TcpStream, SocketAddr)> {
        let waiting = std::iter::from_fn(|| SockRef::from(&self.socket).accept().ok());
        waiting.take(BACKLOG.into()).filter_map(|(socket, client)| {
            socket.set_nonblocking(true).ok()?;
            Some((TcpStream::from_std(socket.into()).ok()?, canonical(client.as_socket()?)))
        })
    }
}

/// Opens a socket for both families, whatever the default of the host is (`net.ipv6.bindv6only`).
fn dual_stack(new_ipv6_socket: fn() -> io::Result<TcpSocket>) -> io::Result<TcpSocket> {
    let socket = new_ipv6_socket()?;
    SockRef::from(&socket).set_only_v6(false)?;
    Ok(socket)
}

/// Converts an IPv4-mapped address to IPv4.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const IPV4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn any_port(ip: &str) -> SocketAddr {
        SocketAddr::new(ip.parse().unwrap(), 0)
    }

    /// Connects from the loopback address `ip`, and returns the address that the listener sees.
    async fn client_address(listener: &Listener, ip: IpAddr) -> IpAddr {
        let _stream = TcpStream::connect((ip, listener.address().port())).await.unwrap();
        listener.accept().await.unwrap().1.ip()
    }

    #[tokio::test]
    async fn an_unspecified_address_accepts_both_families() {
        let ipv6 = Listener::bind(any_port("::1")).ok().map(|listener| listener.address().ip());
        for all in ["0.0.0.0", "::"] {
            let listener = Listener::bind(any_port(all)).unwrap();
            assert_eq!(listener.address().ip().to_string(), all);
            for ip in ipv6.into_iter().chain([IPV4]) {
                assert_eq!(client_address(&listener, ip).await, ip, "{all}");
            }
        }
    }

    #[tokio::test]
    async fn without_ipv6_an_unspecified_address_accepts_ipv4() {
        let no_ipv6 = || Err(io::ErrorKind::Unsupported.into());
        for all in ["0.0.0.0", "::"] {
            let listener = Port::bind_with(any_port(all), Sharing::Exclusive, no_ipv6)
                .unwrap()
                .listen()
                .unwrap();
            assert_eq!(client_address(&listener, IPV4).await, IPV4, "{all}");
        }
        let error = Port::bind_with(any_port("::1"), Sharing::Exclusive, no_ipv6)
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(error.contains("unsupported"), "{error}");
    }

    #[tokio::test]
    async fn a_mapped_address_listens_in_ipv4_alone() {
        let listener = Listener::bind(SocketAddr::new(ALL_IPV4, 0)).unwrap();
        assert_eq!(listener.socket.local_addr().unwrap().ip(), Ipv4Addr::UNSPECIFIED);
    }

    #[tokio::test]
    async fn a_port_that_is_in_use_in_one_family_is_an_error() {
        for taken in ["127.0.0.1", "::1"]
            .into_iter()
            .filter_map(|ip| Listener::bind(any_port(ip)).ok())
        {
            let error = Listener::bind((Ipv4Addr::UNSPECIFIED, taken.address().port()).into()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse, "{taken:?}");
        }
    }

    #[tokio::test]
    async fn each_successor_gets_all_connections_once_it_listens() {
        let mut old = Port::bind(any_port("127.0.0.1"), Sharing::Shared).unwrap().listen().unwrap();
        let address = old.address();
        let connect = || [(); 20].map(|()| std::net::TcpStream::connect(address).unwrap());

        for _ in 0..3 {
            let port = Port::bind(address, Sharing::Shared).unwrap();
            assert_eq!((port.has_other_listener(), old.has_other_listener()), (true, false));

            let before = connect();
            let new = port.listen().unwrap();
            for _ in connect() {
                new.accept().await.unwrap();
            }
            assert!(old.has_other_listener());
            assert_eq!((old.backlog().count(), new.backlog().count()), (before.len(), 0));
            old = new;
        }
    }

    #[tokio::test]
    async fn hundreds_of_connections_can_wait_to_be_accepted() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn")
            .unwrap()
            .trim()
            .parse()
            .unwrap();

        let listener = Listener::bind(any_port("127.0.0.1")).unwrap();
        for connection in 0..usize::min(allowed, 300) {
            // A connection stays in the backlog after the client has closed it.
            let connected = std::net::TcpStream::connect_timeout(&listener.address(), Duration::from_secs(10));
            assert!(connected.is_ok(), "connection {connection}: {connected:?}");
        }
    }
}
