//! A TCP proxy on loopback that stands for a server that freezes: its connections stay open, and nothing more arrives.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};

/// When the proxy freezes.
#[derive(Clone, Copy, Debug)]
pub enum Freeze {
    /// Connection attempts get no response.
    AtConnect,
    /// Once the server has sent this many bytes over all connections. With 0, no TLS handshake completes.
    AfterBytes(usize),
}

/// A running proxy, which stops when it is dropped.
pub struct FreezingProxy {
    /// `https://127.0.0.1:<port>`
    pub url: String,
    received: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl FreezingProxy {
    /// Starts a proxy for the `https://` URL of a server.
    pub fn start(server_url: &str, freeze: Freeze) -> Result<Self> {
        let server: SocketAddr = server_url.trim_start_matches("https://").parse()?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let context = runtime.enter();
        let received = Arc::<AtomicUsize>::default();
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into())?;

        let address = socket.local_addr()?;
        match freeze {
            Freeze::AfterBytes(limit) => {
                drop(runtime.spawn(relay_all(socket.listen(64)?, server, limit, received.clone())))
            }
            // Linux ignores connection attempts while the backlog is full.
            Freeze::AtConnect => {
                let backlog =
                    (socket.listen(0)?, std::net::TcpStream::connect_timeout(&address, Duration::from_secs(10))?);
                runtime.spawn(async move {
                    let _backlog = backlog;
                    std::future::pending::<()>().await;
                });
            }
        }

        drop(context);
        Ok(Self {
            url: format!("https://{address}"),
            received,
            _runtime: runtime,
        })
    }

    /// Returns how many bytes the server has sent, including those that were held back.
    pub fn received(&self) -> usize {
        self.received.load(Ordering::Relaxed)
    }
}

async fn relay_all(listener: TcpListener, server: SocketAddr, limit: usize, received: Arc<AtomicUsize>) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(relay(client, server, limit, received.clone()));
    }
}

async fn relay(mut client: TcpStream, server: SocketAddr, limit: usize, received: Arc<AtomicUsize>) -> Result<()> {
    let mut server = TcpStream::connect(server).await?;
    let (mut requests, mut to_client) = client.split();
    let (mut responses, mut to_server) = server.split();
    let respond = async {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let length = responses.read(&mut buffer).await?;
            let before = received.fetch_add(length, Ordering::Relaxed);
            if length == 0 && before < limit {
                return anyhow::Ok(());
            }

            to_client.write_all(&buffer[..length.min(limit.saturating_sub(before))]).await?;
            if before + length >= limit {
                std::future::pending::<()>().await;
            }
        }
    };

    tokio::select! {
        sent = tokio::io::copy(&mut requests, &mut to_server) => Ok(sent.map(drop)?),
        responded = respond => responded,
    }
}
