//! Opens gRPC channels over any kind of connection.
//!
//! tonic's HTTP/2 client is compiled again in each crate that connects, and for each type of connector. These functions
//! are not generic, so it is compiled once.

use std::pin::Pin;

use hyper::rt::{Read, Write};
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::BoxError;
use tower::util::BoxService;

/// A connection of any kind that hyper can use.
pub trait Io: Read + Write + Send + Unpin {}
impl<T: Read + Write + Send + Unpin> Io for T {}

/// Opens a channel's connections.
pub struct Dialer(BoxService<Uri, Box<dyn Io>, BoxError>);

impl Dialer {
    /// Creates a dialer that calls `dial` with the endpoint's URL for each connection.
    pub fn new<F, C, E>(dial: impl Fn(Uri) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<C, E>> + Send + 'static,
        C: Io + 'static,
        E: Into<BoxError>,
    {
        Self(BoxService::new(tower::service_fn(move |url| {
            let dialing = dial(url);
            async move { Ok(Box::new(dialing.await.map_err(Into::into)?) as Box<dyn Io>) }
        })))
    }
}

/// A channel whose first connection is being opened.
pub type Connecting = Pin<Box<dyn Future<Output = Result<Channel, Error>> + Send>>;

/// Returns a channel that connects at its first call, and again after failures.
pub fn lazy(endpoint: &Endpoint, dialer: Dialer) -> Channel {
    endpoint.connect_with_connector_lazy(dialer.0)
}

/// Like [`lazy`], but fails unless the first connection succeeds.
pub fn connect(endpoint: Endpoint, dialer: Dialer) -> Connecting {
    Box::pin(async move { endpoint.connect_with_connector(dialer.0).await })
}

/// Returns the endpoint for a channel whose [`Dialer`] runs the TLS handshake, if there is one. Its scheme is `http`,
/// or tonic would run another.
pub fn endpoint(url: &str) -> Result<Endpoint, Error> {
    let origin = Endpoint::from_shared(url.to_owned())?.uri().clone();
    let authority = match origin.authority() {
        Some(authority) if origin.scheme_str() == Some("https") => authority,
        _ => return Ok(Endpoint::from(origin)),
    };
    let port = authority.port_u16().unwrap_or(443);
    Ok(Endpoint::from_shared(format!("http://{}:{port}", authority.host()))?.origin(origin))
}
