//! The network between the front-end and one member.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};

#[derive(Clone, Copy, Default)]
pub struct Link {
    /// One way.
    pub delay: Duration,
    pub bytes_per_second: Option<u32>,
}

impl Link {
    /// Copies in both directions until one end closes.
    pub async fn carry(self, near: DuplexStream, far: DuplexStream) {
        let (from_near, to_near) = tokio::io::split(near);
        let (from_far, to_far) = tokio::io::split(far);
        let _ = tokio::try_join!(self.copy(from_near, to_far), self.copy(from_far, to_near));
    }

    async fn copy(self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> std::io::Result<()> {
        let mut buffer = vec![0; 16 << 10];
        while let bytes @ 1.. = from.read(&mut buffer).await? {
            let sending = self
                .bytes_per_second
                .map_or(Duration::ZERO, |rate| Duration::from_secs(bytes as u64) / rate);
            if !(self.delay + sending).is_zero() {
                tokio::time::sleep(self.delay + sending).await;
            }
            to.write_all(&buffer[..bytes]).await?;
        }
        to.shutdown().await
    }
}
