//! A single-member store embedded in another process. It opens no ports; connections are in-memory pipes.

use std::io;
use std::path::Path;

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use kuorum_proto::channel::{self, Dialer};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};

use super::Member;
use crate::config::Config;
use crate::error::Result;
use crate::tasks::disk::Preallocation;
use crate::transport::listen::Connection;

/// Bytes in a pipe before its writer waits.
const PIPE_BYTES: usize = 256 << 10;
/// Connections that the server has not picked up yet.
const CONNECTIONS_WAITING: usize = 16;

/// A running store. It stops with [`Embedded::shutdown`]; dropping it leaves the data as a crash would.
pub struct Embedded {
    pub(crate) member: Member,
    connections: mpsc::Sender<DuplexStream>,
    server: tokio::task::JoinHandle<()>,
}

/// Opens connections to an embedded store. Cheap to clone.
#[derive(Clone)]
pub struct Connector {
    connections: mpsc::Sender<DuplexStream>,
}

impl Connector {
    /// Creates a connector that sends its connections to `connections`.
    #[cfg(test)]
    pub(crate) fn from_queue(connections: mpsc::Sender<DuplexStream>) -> Self {
        Self { connections }
    }

    /// Opens a connection for an HTTP/2 client.
    ///
    /// # Errors
    /// If the store has stopped.
    pub async fn connect(&self) -> io::Result<DuplexStream> {
        let (client, server) = tokio::io::duplex(PIPE_BYTES);
        self.connections
            .send(server)
            .await
            .map_err(|_| io::Error::other("the embedded store has stopped"))?;
        Ok(client)
    }

    /// A lazy channel, which connects again when a connection breaks.
    pub fn channel(&self) -> Channel {
        let connector = self.clone();
        let dialer = Dialer::new(move |_| {
            let connector = connector.clone();
            async move { connector.connect().await.map(TokioIo::new) }
        });
        channel::lazy(&Endpoint::from_static("http://embedded"), dialer)
    }
}

impl Embedded {
    /// Opens `data_dir` with default settings, creating it if needed.
    ///
    /// # Errors
    /// See [`Embedded::with_config`].
    pub async fn start(data_dir: &Path) -> Result<Self> {
        Self::with_config(Config { data_dir: data_dir.to_path_buf(), ..Config::defaults() }).await
    }

    /// Opens a store with these settings; its listen URLs and certificates are not used.
    ///
    /// # Errors
    /// A directory that is in use, damaged or of a newer format.
    pub fn with_config(config: Config) -> BoxFuture<'static, Result<Self>> {
        // Boxed so that Raft and the servers are compiled in this crate, and not again by the caller.
        Box::pin(Self::open(config))
    }

    async fn open(mut config: Config) -> Result<Self> {
        config.initial_cluster = String::new();
        config.validate()?;
        let member = Member::open(&config, None).await?;
        member.start_disk_monitor(&config, Preallocation::Disabled);

        let (connections, waiting) = mpsc::channel(CONNECTIONS_WAITING);
        let incoming = ReceiverStream::new(waiting).map(|io| Ok::<_, io::Error>(Connection::pipe(io)));
        let router = member.client_router();
        let server = tokio::spawn(async move {
            if let Err(error) = router.serve_with_incoming(incoming).await {
                tracing::error!(%error, "the embedded store's server failed");
            }
        });
        Ok(Self { member, connections, server })
    }

    pub fn connector(&self) -> Connector {
        Connector { connections: self.connections.clone() }
    }

    /// A channel for the gRPC clients of `kuorum-proto`.
    pub fn channel(&self) -> Channel {
        self.connector().channel()
    }

    #[cfg(test)]
    pub(crate) fn disk(&self) -> &kuorum_raft::ports::DiskStatus {
        self.member.node.disk()
    }

    /// Resolves with the reason after a fatal error. The process should then exit.
    pub async fn fatal(&self) -> String {
        self.member.fatal().await.to_string()
    }

    /// Stops, and makes the state durable.
    pub async fn shutdown(self) {
        self.member.shutdown().await;
        self.server.abort();
        // The task keeps the services, and so the database, open until it has exited.
        let _ = self.server.await;
    }
}
