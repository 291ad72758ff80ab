//! gRPC to a plugin on the same host, over a unix socket.

use hyper_util::rt::TokioIo;
use kuorum_proto::channel::{self, Dialer};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

/// Returns a channel that connects lazily and reconnects after failures. `@name` denotes a Linux abstract socket.
pub fn channel(socket: &str) -> Channel {
    let socket = socket.to_owned();
    let dialer = Dialer::new(move |_| {
        let address = kuorum_platform::unix_address(&socket);
        async move { UnixStream::connect_addr(&address?.into()).await.map(TokioIo::new) }
    });
    channel::lazy(&Endpoint::from_static("http://localhost"), dialer)
}
