//! Opens gRPC connections to members and to etcd: over TCP or a Unix socket, with or without TLS.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use kuorum_proto::channel::Dialer;
use kuorum_tls::GrpcClient;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio_util::either::Either;
use tonic::transport::Uri;
use tower::{BoxError, ServiceExt};

/// The way to one server. A channel also needs the timeouts when it reconnects by itself.
#[derive(Clone)]
pub(crate) struct Route {
    /// Takes the place of the URL's address.
    pub socket: Option<PathBuf>,
    pub tls: Option<GrpcClient>,
    pub connect_timeout: Duration,
    pub handshake_timeout: Duration,
}

impl Route {
    pub fn dialer(self) -> Dialer {
        Dialer::new(move |url| self.clone().dial(url))
    }

    async fn dial(self, url: Uri) -> Result<TokioIo<impl AsyncRead + AsyncWrite + Send + Unpin>, BoxError> {
        let stream = match &self.socket {
            Some(path) => Either::Left(UnixStream::connect_addr(&kuorum_platform::unix_address(path)?.into()).await?),
            None => Either::Right(self.tcp().oneshot(url.clone()).await?.into_inner()),
        };
        let Some(tls) = &self.tls else {
            return Ok(TokioIo::new(Either::Left(stream)));
        };

        let handshake = tokio::time::timeout(self.handshake_timeout, tls.handshake(&url, stream));
        match handshake.await {
            Ok(Ok(stream)) => Ok(TokioIo::new(Either::Right(stream))),
            // Compose's proxy accepts every connection, and closes it if it cannot reach the member.
            Ok(Err(error)) if self.socket.is_some() && is_closed(error.kind()) => {
                Err("its container is not running, or cannot be reached".into())
            }
            Ok(Err(error)) => Err(error.into()),
            Err(_) => {
                Err(format!("no response within {:?}: it is frozen, overloaded or cut off", self.handshake_timeout)
                    .into())
            }
        }
    }

    fn tcp(&self) -> HttpConnector {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(self.connect_timeout));
        tcp
    }
}

fn is_closed(error: ErrorKind) -> bool {
    matches!(error, ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
}
