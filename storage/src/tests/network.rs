//! A network in memory, because the paused clock would skip ahead while the kernel holds a message. All tests of the
//! process share it, and each has ports of its own.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use kuorum_raft::ports::LogDisk;
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use crate::engine::StateLocation;
use crate::platform::{Listener, Os, Platform, Stream};
use crate::{Config, DataDir, Result};

/// Bytes in a connection before its writer waits.
const BUFFER_BYTES: usize = 256 << 10;

/// Where the connections to each port go.
static LISTENERS: Mutex<BTreeMap<u16, mpsc::UnboundedSender<DuplexStream>>> = Mutex::new(BTreeMap::new());

/// Returns a URL whose port no other member has had.
pub fn new_url() -> String {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(1024);
    format!("https://{}", address(NEXT_PORT.fetch_add(1, Ordering::Relaxed)))
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Opens a connection, which is refused unless a member listens on `port`.
pub fn connect(port: u16) -> io::Result<DuplexStream> {
    let (client, server) = tokio::io::duplex(BUFFER_BYTES);
    let queued = LISTENERS.lock().get(&port).and_then(|listener| listener.send(server).ok());
    queued.map(|()| client).ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
}

/// A machine on this network, with the real file system.
pub struct Host;

#[tonic::async_trait]
impl Platform for Host {
    async fn connect(&self, _host: &str, port: u16) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        Ok((Box::new(connect(port)?), address(port)))
    }

    async fn listen(&self, _host: &str, port: u16) -> io::Result<Arc<dyn Listener>> {
        let (sender, connections) = mpsc::unbounded_channel();
        LISTENERS.lock().insert(port, sender);
        Ok(Arc::new(Backlog(connections.into())))
    }

    fn open_storage(&self, directory: &DataDir, config: &Config) -> Result<(Box<dyn LogDisk>, StateLocation)> {
        Os.open_storage(directory, config)
    }
}

/// The connections that a member has not accepted yet.
struct Backlog(tokio::sync::Mutex<mpsc::UnboundedReceiver<DuplexStream>>);

#[tonic::async_trait]
impl Listener for Backlog {
    async fn accept(&self) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        let stream = self.0.lock().await.recv().await.ok_or(io::ErrorKind::AddrInUse)?;
        Ok((Box::new(stream), address(0)))
    }
}
