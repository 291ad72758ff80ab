//! Bounds the calls of a tenant and the memory of their messages. This works on the HTTP bodies, so it covers every
//! method, and rejects a message by its length prefix, before it is received.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use http_body::{Frame, SizeHint};
use kuorum_proto::REPORT_BYTES_MAX;
use kuorum_proto::forwarding::PREFIX_KEY;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::{Tenant, Tenants};
use crate::tls::{Identity, Role};

const SESSION: &str = "/kuorum.v1.Store/Session";
const WRITE: &str = "/kuorum.v1.Store/Write";
const FORWARD: &str = "/kuorum.v1.Forwarding/Forward";
const REPORT: &str = "/kuorum.v1.Cluster/Report";
/// Maximum size of a write request. It is above the largest valid transaction, so that a front-end gets a result for
/// an object that is too large, and keeps its stream.
const WRITE_REQUEST_BYTES_MAX: usize = 16 << 20;
/// Maximum size of any other request but a report, which has at most two keys and a position.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Responses that a call holds while the client does not read: one each in its handler, its channel, hyper and h2.
const RESPONSES_HELD: usize = 4;
/// A gRPC message starts with a flag and its length.
const PREFIX_BYTES: usize = 5;

/// One call of a tenant. It counts against the limits until its last response has left the process.
pub struct Call {
    pub tenant: Arc<Tenant>,
    _slot: OwnedSemaphorePermit,
    /// tonic's buffers never shrink, so each is counted with its largest message.
    request_buffer: Mutex<OwnedSemaphorePermit>,
    response_buffers: Mutex<OwnedSemaphorePermit>,
}

impl Call {
    fn start(tenant: Arc<Tenant>, path: &str) -> Result<Self, Status> {
        let slot = match path {
            SESSION | WRITE | FORWARD => take(&tenant, &tenant.streams, 1, "sessions and write streams")?,
            _ => take(&tenant, &tenant.calls, 1, "concurrent calls")?,
        };

        let empty = || take_bytes(&tenant, 0).map(Mutex::new);
        Ok(Self {
            _slot: slot,
            request_buffer: empty()?,
            response_buffers: empty()?,
            tenant,
        })
    }

    /// Makes room for responses of `bytes` each.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED, with which the call must end.
    pub fn reserve_response(&self, bytes: usize) -> Result<(), Status> {
        self.grow(&self.response_buffers, bytes * RESPONSES_HELD)
    }

    /// Makes room for a request that has grown to `bytes` by decompression.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED, with which the call must end.
    pub fn reserve_request(&self, bytes: usize) -> Result<(), Status> {
        self.grow(&self.request_buffer, bytes)
    }

    fn grow(&self, buffer: &Mutex<OwnedSemaphorePermit>, bytes: usize) -> Result<(), Status> {
        let mut held = buffer.lock();
        let missing = bytes.saturating_sub(held.num_permits());
        if missing > 0 {
            held.merge(take_bytes(&self.tenant, missing)?);
        }
        Ok(())
    }
}

fn take_bytes(tenant: &Tenant, bytes: usize) -> Result<OwnedSemaphorePermit, Status> {
    take(tenant, &tenant.buffer_bytes, bytes, "buffered messages")
}

fn take(tenant: &Tenant, limit: &Arc<Semaphore>, count: usize, name: &str) -> Result<OwnedSemaphorePermit, Status> {
    limit
        .clone()
        .try_acquire_many_owned(count.try_into().unwrap_or(u32::MAX))
        .map_err(|_| {
            tenant.log_refusal(name);
            Status::resource_exhausted(format!("the prefix {} has reached its limit of {name}", tenant.prefix))
        })
}

pub fn is_write_stream(path: &str) -> bool {
    matches!(path, WRITE | FORWARD)
}

/// The middleware of all of a member's ports. It adds a [`Call`] to the requests of confined certificates.
pub async fn limit_calls(State(tenants): State<Tenants>, mut request: Request, next: Next) -> Response {
    if request.uri().path() == FORWARD && adopt_prefix(&mut request).is_none() {
        return Status::permission_denied("only a member may forward writes, and only with a valid prefix").into_http();
    }

    let prefix = request
        .extensions()
        .get::<Identity>()
        .and_then(|identity| identity.prefix.as_ref());
    let Some(tenant) = prefix.map(|prefix| tenants.get(prefix)) else {
        return next.run(request).await;
    };

    let call = match Call::start(tenant, request.uri().path()) {
        Ok(call) => Arc::new(call),
        Err(status) => return status.into_http(),
    };

    let bytes_max = match request.uri().path() {
        WRITE | FORWARD => WRITE_REQUEST_BYTES_MAX,
        REPORT => REPORT_BYTES_MAX,
        _ => REQUEST_BYTES_MAX,
    };
    request.extensions_mut().insert(call.clone());
    let request = request.map(|body| limit_requests(body, call.clone(), bytes_max));
    next.run(request).await.map(|body| Body::new(Responses { body, call }))
}

/// Confines a forwarded stream to the prefix of its front-end. Returns `None` if the call must be denied.
fn adopt_prefix(request: &mut Request) -> Option<()> {
    let metadata = MetadataMap::from_headers(request.headers().clone());
    let identity = request.extensions_mut().get_mut::<Identity>()?;
    if let Some(prefix) = metadata.get_bin(PREFIX_KEY) {
        identity.prefix = Some(std::str::from_utf8(&prefix.to_bytes().ok()?).ok()?.parse().ok()?);
    }
    matches!(identity.role, Some(Role::Peer | Role::AnyPeer | Role::Local)).then_some(())
}

fn limit_requests(body: Body, call: Arc<Call>, bytes_max: usize) -> Body {
    let mut lengths = MessageLengths::default();
    Body::from_stream(body.into_data_stream().map(move |data| {
        let data = data.map_err(|error| Status::from_error(error.into_inner()))?;
        let bytes = lengths.longest_in(&data);
        if bytes > bytes_max {
            return Err(Status::out_of_range(format!("a message has {bytes} bytes, and the limit is {bytes_max}")));
        }
        call.grow(&call.request_buffer, bytes).map(|()| data)
    }))
}

/// Follows the length prefixes in a stream of gRPC messages.
#[derive(Default)]
struct MessageLengths {
    prefix: Vec<u8>,
    /// What is still to come of the current message.
    remaining: usize,
}

impl MessageLengths {
    /// Returns the greatest length that the next part of the stream announces.
    fn longest_in(&mut self, mut data: &[u8]) -> usize {
        let mut longest = 0;
        while !data.is_empty() {
            let skipped = self.remaining.min(data.len());
            let end = (skipped + PREFIX_BYTES - self.prefix.len()).min(data.len());
            self.remaining -= skipped;
            self.prefix.extend_from_slice(&data[skipped..end]);
            data = &data[end..];
            if let [_, a, b, c, d] = self.prefix[..] {
                self.remaining = u32::from_be_bytes([a, b, c, d]) as usize;
                self.prefix.clear();
                longest = longest.max(self.remaining);
            }
        }
        longest
    }
}

/// A response body that ends with an error status when the tenant has no room for it.
struct Responses {
    body: Body,
    call: Arc<Call>,
}

/// h2 keeps data until the client takes it, even after the body has ended.
struct Unsent {
    data: Bytes,
    _call: Arc<Call>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl http_body::Body for Responses {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else {
            return Poll::Ready(None);
        };
        if let Some(Err(status)) = frame.data_ref().map(|data| self.call.reserve_response(data.len())) {
            self.body = Body::empty();
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map_err(axum::Error::new)?;
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        Poll::Ready(Some(Ok(frame.map_data(|data| Bytes::from_owner(Unsent { data, _call: self.call.clone() })))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tenant::BUFFER_BYTES_MAX;

    #[test]
    fn lengths_are_found_wherever_the_stream_is_cut() {
        let stream = [&[0, 0, 0, 0, 0][..], &[0, 0, 0, 0, 7], &[0xff; 7], &[0, 0, 1, 0, 0], &[0xff; 9]].concat();
        for size in 1..=stream.len() {
            let mut lengths = MessageLengths::default();
            assert_eq!(stream.chunks(size).map(|data| lengths.longest_in(data)).max(), Some(1 << 16), "{size}");
        }
    }

    #[tokio::test]
    async fn unsent_data_counts_until_it_is_dropped() {
        let tenant = Tenants::default().get(&"/a".parse().unwrap());
        let data = Bytes::from(vec![0; BUFFER_BYTES_MAX / RESPONSES_HELD]);
        let respond = async || {
            let call = Arc::new(Call::start(tenant.clone(), "/").unwrap());
            let mut body = Responses { body: data.clone().into(), call };
            std::future::poll_fn(|cx| http_body::Body::poll_frame(Pin::new(&mut body), cx))
                .await
                .unwrap()
                .unwrap()
        };
        let unsent = respond().await;
        assert!(unsent.is_data());

        let refusal = Status::from_header_map(&respond().await.into_trailers().unwrap()).unwrap();
        assert_eq!(refusal.message(), "the prefix /a has reached its limit of buffered messages");
        drop(unsent);
        assert!(respond().await.is_data());
    }
}
