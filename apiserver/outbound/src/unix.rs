//! gRPC to a plugin on the same host, over a unix socket.

use std::path::PathBuf;

use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

/// A connection that is made when it is needed, and again when it breaks. `@name` is one of Linux' abstract sockets.
pub fn channel(socket: &str) -> Channel {
    // These are spelled with a leading NUL.
    let path = match socket.strip_prefix('@') {
        Some(name) => PathBuf::from(format!("\0{name}")),
        None => PathBuf::from(socket),
    };
    let connect = tower::service_fn(move |_: Uri| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(connect)
}
