//! What a member needs from its machine: sockets and storage. [`Os`] is the real machine, and `tests/simulation` has a
//! simulated one.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use kuorum_raft::ports::LogDisk;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};

use crate::config::Config;
use crate::engine::data_dir::DataDir;
use crate::engine::{LogTuning, RaftLog, StateLocation};
use crate::error::Result;

/// A byte stream with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A listening socket.
#[tonic::async_trait]
pub trait Listener: Send + Sync {
    /// Waits for a connection, and returns it with the client's address. None is lost if the call is cancelled.
    async fn accept(&self) -> io::Result<(Box<dyn Stream>, SocketAddr)>;
}

/// The machine that a member runs on.
#[tonic::async_trait]
pub trait Platform: Send + Sync {
    /// Opens a TCP connection, and returns it with the address that `host` resolved to.
    async fn connect(&self, host: &str, port: u16) -> io::Result<(Box<dyn Stream>, SocketAddr)>;

    async fn listen(&self, host: &str, port: u16) -> io::Result<Arc<dyn Listener>>;

    /// Opens the raft log, and returns it with the location of the state.
    fn open_storage(&self, directory: &DataDir, config: &Config) -> Result<(Box<dyn LogDisk>, StateLocation)>;
}

/// The operating system's network and file system.
pub struct Os;

#[tonic::async_trait]
impl Platform for Os {
    async fn connect(&self, host: &str, port: u16) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        let stream = TcpStream::connect(&*kuorum_platform::dns::resolve_member(host, port).await?).await?;
        stream.set_nodelay(true)?;
        let address = stream.peer_addr()?;
        Ok((Box::new(stream), address))
    }

    async fn listen(&self, host: &str, port: u16) -> io::Result<Arc<dyn Listener>> {
        let mut error = io::Error::other("the host has no address");
        for address in lookup_host((host, port)).await? {
            match kuorum_platform::listener::Listener::bind(address) {
                Ok(listener) => return Ok(Arc::new(listener)),
                Err(failure) => error = failure,
            }
        }
        Err(error)
    }

    fn open_storage(&self, directory: &DataDir, config: &Config) -> Result<(Box<dyn LogDisk>, StateLocation)> {
        if config.unsafe_no_fsync {
            tracing::warn!("raft log is not synced (--unsafe-no-fsync): a power cut loses acknowledged writes");
        }
        let tuning = LogTuning { fsync: !config.unsafe_no_fsync, ..LogTuning::default() };
        let log = RaftLog::open(&directory.raft_log(), tuning)?.with_format(directory.format_file());
        Ok((Box::new(log), StateLocation::Disk(directory.state())))
    }
}

#[tonic::async_trait]
impl Listener for kuorum_platform::listener::Listener {
    async fn accept(&self) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        let (stream, from) = kuorum_platform::listener::Listener::accept(self).await?;
        let _ = stream.set_nodelay(true);
        Ok((Box::new(stream), from))
    }
}
