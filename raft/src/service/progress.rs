//! Tells the leader that an append is still arriving. On a slow link one large entry takes longer than any timeout, and
//! its sender cannot tell that from a broken connection. The reports also keep HTTP/2 from sending pings, which would
//! wait behind the entry.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{Stream, StreamExt, stream};
use http_body_util::BodyExt;
use kuorum_proto::v1::{AppendResponse, append_response};
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{
    Status,
    body::Body,
    codegen::{Service, http::Request},
    server::NamedService,
};

use crate::network::header;

const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Adds [`Arrivals`] to the requests that ask for progress reports. tonic shows a handler only whole messages.
#[derive(Clone)]
pub struct WithProgress<S>(pub(super) S);

impl<S: NamedService> NamedService for WithProgress<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<Request<Body>>> Service<Request<Body>> for WithProgress<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> S::Future {
        let is_asked = request.headers().contains_key(header::PROGRESS);
        self.0.call(if is_asked { observe(request) } else { request })
    }
}

fn observe(mut request: Request<Body>) -> Request<Body> {
    let arrivals = Arrivals::default();
    request.extensions_mut().insert(arrivals.clone());
    request.map(|body| {
        Body::new(body.map_frame(move |frame| {
            arrivals.0.store(true, Ordering::Relaxed);
            frame
        }))
    })
}

/// Whether bytes of a request have arrived since the last response.
#[derive(Clone, Default)]
pub(super) struct Arrivals(Arc<AtomicBool>);

impl Arrivals {
    /// Adds a report to `responses` in each interval in which bytes have arrived that no response has followed.
    pub(super) fn report_in(
        self,
        responses: impl Stream<Item = Result<AppendResponse, Status>> + Send + 'static,
    ) -> impl Stream<Item = Result<AppendResponse, Status>> + Send {
        let mut responses = responses.boxed();
        let mut checks = tokio::time::interval_at(Instant::now() + REPORT_INTERVAL, REPORT_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        stream::poll_fn(move |cx| {
            if let Poll::Ready(response) = responses.poll_next_unpin(cx) {
                self.0.store(false, Ordering::Relaxed);
                return Poll::Ready(response);
            }

            while checks.poll_tick(cx).is_ready() {
                if self.0.swap(false, Ordering::Relaxed) {
                    let result = Some(append_response::Result::Receiving(append_response::Receiving {}));
                    return Poll::Ready(Some(Ok(AppendResponse { result, ..AppendResponse::default() })));
                }
            }
            Poll::Pending
        })
    }
}
