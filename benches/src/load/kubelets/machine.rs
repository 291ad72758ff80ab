//! The source address of a simulated process, by which servers and load balancers tell machines apart.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, ensure};
use tokio::net::{TcpSocket, TcpStream};

/// Above Linux's ephemeral ports. Binding one of those would take it from the load balancer, whatever the address.
const PORTS: RangeInclusive<u16> = 61_000..=u16::MAX;

/// The default is this machine, with the address that the kernel chooses.
#[derive(Clone, Copy, Default)]
pub struct Machine(Option<Ipv4Addr>);

impl Machine {
    /// Returns a machine with a loopback address of its own.
    pub fn separate() -> Machine {
        static NEXT: AtomicU32 = AtomicU32::new(Ipv4Addr::new(127, 16, 0, 1).to_bits());
        Machine(Some(NEXT.fetch_add(1, Ordering::Relaxed).into()))
    }

    /// Only a server on the IPv4 loopback sees the machine's address.
    pub async fn connect(self, authority: &str) -> Result<TcpStream> {
        let server = authority.parse().ok().filter(|server: &SocketAddrV4| server.ip().is_loopback());
        let Some((address, server)) = self.0.zip(server) else {
            return Ok(TcpStream::connect(authority).await?);
        };

        let socket = TcpSocket::new_v4()?;
        let mut ports = PORTS.map(|_| rand::random_range(PORTS));
        ensure!(ports.any(|port| socket.bind((address, port).into()).is_ok()), "cannot bind a port of {address}");
        Ok(socket.connect(server.into()).await?)
    }
}
