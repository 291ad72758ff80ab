//! Connections to other members, with mutual TLS and verification of the peer's member name.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use kuorum_proto::channel::{self, Dialer};
use kuorum_raft::network::{tune, tune_without_pings};
use kuorum_raft::ports::{Connector, Member, NodeId};
use tonic::transport::{Channel, Endpoint, Uri};

use super::platform::{Platform, Stream};
use crate::tls::Tls;

/// The head start of each of a member's URLs over the next.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// Opens channels to peer URLs.
pub struct PeerConnector {
    platform: Arc<dyn Platform>,
    tls: Option<Arc<Tls>>,
}

impl PeerConnector {
    /// Without TLS only loopback addresses are connected to.
    pub fn new(platform: Arc<dyn Platform>, tls: Option<Arc<Tls>>) -> Self {
        Self { platform, tls }
    }

    /// Returns a lazy channel that tries `urls` in order. If `name` is set, the peer's certificate must be that
    /// member's.
    ///
    /// # Errors
    /// If `urls` is empty or contains an invalid URL.
    pub fn open(&self, urls: &[String], name: Option<&str>) -> io::Result<Channel> {
        self.open_tuned(urls, name, tune)
    }

    fn open_tuned(&self, urls: &[String], name: Option<&str>, tune: fn(Endpoint) -> Endpoint) -> io::Result<Channel> {
        let targets: Vec<Uri> = urls
            .iter()
            .map(|url| url.parse().map_err(|e| io::Error::other(format!("peer URL {url:?}: {e}"))))
            .collect::<io::Result<_>>()?;
        let first = targets.first().ok_or_else(|| io::Error::other("member without a peer URL"))?;
        if first.authority().is_none() {
            return Err(io::Error::other(format!("peer URL {first} has no host")));
        }
        let endpoint = tune(channel::endpoint(&first.to_string()).map_err(io::Error::other)?);

        let platform = self.platform.clone();
        let tls = self.tls.clone();
        let name = name.map(str::to_string);
        let dialer = Dialer::new(move |_| {
            let platform = platform.clone();
            let tls = tls.clone();
            let name = name.clone();
            let targets = targets.clone();
            async move {
                connect_any(platform.as_ref(), &targets, tls.as_deref(), name.as_deref())
                    .await
                    .map(TokioIo::new)
            }
        });
        Ok(channel::lazy(&endpoint, dialer))
    }
}

impl Connector for PeerConnector {
    fn channel(&self, _id: NodeId, member: &Member) -> io::Result<Channel> {
        self.open(&member.peer_urls, Some(&member.name))
    }

    fn snapshot_channel(&self, _id: NodeId, member: &Member) -> io::Result<Channel> {
        self.open_tuned(&member.peer_urls, Some(&member.name), tune_without_pings)
    }
}

/// Returns the first connection that succeeds. Attempts overlap, so that an address that drops packets does not use up
/// the timeout.
async fn connect_any(
    platform: &dyn Platform,
    targets: &[Uri],
    tls: Option<&Tls>,
    name: Option<&str>,
) -> io::Result<Box<dyn Stream>> {
    let attempts = targets.iter().zip(0..).map(|(target, position)| {
        Box::pin(async move {
            if position > 0 {
                tokio::time::sleep(ATTEMPT_DELAY * position).await;
            }
            connect(platform, target, tls, name).await
        })
    });
    // `open` has rejected an empty list.
    let attempts: Vec<_> = attempts.collect();
    futures_util::future::select_ok(attempts).await.map(|(stream, _)| stream)
}

async fn connect(
    platform: &dyn Platform,
    target: &Uri,
    tls: Option<&Tls>,
    name: Option<&str>,
) -> io::Result<Box<dyn Stream>> {
    let host = target.host().ok_or_else(|| io::Error::other(format!("{target} has no host")))?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port = target
        .port_u16()
        .ok_or_else(|| io::Error::other(format!("{target} has no port")))?;
    let (stream, address) = platform.connect(host, port).await?;
    let Some(tls) = tls else {
        if !address.ip().is_loopback() {
            return Err(io::Error::other(format!("{target}: only loopback peers are allowed without TLS")));
        }
        return Ok(stream);
    };

    let stream = tls.client().handshake(target, stream).await?;
    let (_, session) = stream.get_ref().get_ref();

    let server = tls.identify_server(session);
    let server = server.map_err(|error| io::Error::other(format!("{target}: {error}")))?;
    if let Some(name) = name
        && !server.identity.may_be_member(name)
    {
        let actual = &server.identity.name;
        return Err(io::Error::other(format!("{target} has the certificate of {actual:?}, not of member {name:?}")));
    }
    Ok(Box::new(stream))
}
