//! A TCP relay that adds latency and limits bandwidth. The kernel's netem needs a module that many machines lack.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// The maximum number of chunks in flight in one direction of a connection.
const IN_FLIGHT_MAX: usize = 4096;
const CHUNK_BYTES: usize = 16 << 10;

/// How a relay slows down each direction of each connection.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// The added latency.
    pub delay: Duration,
    /// The inverse of the bandwidth.
    pub time_per_byte: Duration,
}

impl Shape {
    /// Only adds latency.
    pub fn delayed(delay: Duration) -> Self {
        Self { delay, time_per_byte: Duration::ZERO }
    }
}

/// A relay to one address. Dropping it closes its connections.
pub struct Relay {
    /// The port that the relay listens on.
    pub port: u16,
    task: JoinHandle<()>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Relay {
    /// Listens on `address` and forwards to `target`.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn start(address: &str, target: SocketAddr, shape: Shape) -> io::Result<Self> {
        let listener = TcpListener::bind((address, 0)).await?;
        let port = listener.local_addr()?.port();
        let task = tokio::spawn(async move {
            // Aborting this task drops the set, which aborts the connections.
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                connections.spawn(async move {
                    let Ok(far) = TcpStream::connect(target).await else { return };
                    // Nagle's algorithm would add further delay.
                    let _ = (near.set_nodelay(true), far.set_nodelay(true));
                    let (near_in, near_out) = near.into_split();
                    let (far_in, far_out) = far.into_split();
                    tokio::join!(forward(near_in, far_out, shape), forward(far_in, near_out, shape));
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { port, task })
    }
}

/// Forwards one direction until either end closes.
async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, shape: Shape) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(IN_FLIGHT_MAX);
    let read = async move {
        let mut busy_until = Instant::now();
        loop {
            let mut chunk = vec![0; CHUNK_BYTES];
            match from.read(&mut chunk).await {
                Ok(length @ 1..) => chunk.truncate(length),
                _ => return,
            }

            busy_until = busy_until.max(Instant::now()) + shape.time_per_byte * chunk.len() as u32;
            if sender.send((busy_until + shape.delay, chunk)).await.is_err() {
                return;
            }
        }
    };

    let write = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            sleep_until(due).await;
            if to.write_all(&chunk).await.is_err() {
                return;
            }
        }

        // The peer may have closed already.
        let _ = to.shutdown().await;
    };
    tokio::join!(read, write);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn forwards_all_data_with_a_delay_and_a_limited_bandwidth() {
        const DELAY: Duration = Duration::from_millis(50);
        let target = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let shape = Shape { delay: DELAY, time_per_byte: DELAY / 5 };
        let relay = Relay::start("127.0.0.1", target.local_addr().unwrap(), shape).await.unwrap();
        let mut near = TcpStream::connect(("127.0.0.1", relay.port)).await.unwrap();
        let (mut far, _) = target.accept().await.unwrap();
        let started = Instant::now();
        near.write_all(b"there").await.unwrap();

        let mut text = [0; 5];
        far.read_exact(&mut text).await.unwrap();
        far.write_all(b"again").await.unwrap();
        assert_eq!(&text, b"there");

        near.read_exact(&mut text).await.unwrap();
        assert_eq!(&text, b"again");
        assert!(started.elapsed() >= 4 * DELAY);
    }
}
