//! Sends empty responses while a write stream is slow but working. On a slow link a large transaction takes longer than
//! any timeout, first to arrive and then to be replicated, and a front-end could not tell that from a dead member.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use futures_util::stream;
use http_body_util::BodyExt;
use kuorum_proto::BULK_FRAME_BYTES;
use kuorum_proto::v1::WriteResponse;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::Status;

use crate::service::range::Responses;
use crate::tenant::is_write_stream;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this many checks without a result, group commit would have given up on an entry that makes no progress.
const STALL_CHECKS: u32 = 3;

/// Whether parts of a large request have arrived since the last response.
#[derive(Clone, Default)]
pub struct Arrivals(Arc<AtomicBool>);

/// The middleware that adds [`Arrivals`] to write streams. tonic shows a handler only whole messages.
pub async fn observe_arrivals(mut request: Request) -> Request {
    if !is_write_stream(request.uri().path()) {
        return request;
    }

    let arrivals = Arrivals::default();
    request.extensions_mut().insert(arrivals.clone());
    request.map(|body| {
        Body::new(body.map_frame(move |frame| {
            if frame.data_ref().is_some_and(|data| data.len() >= BULK_FRAME_BYTES) {
                arrivals.0.store(true, Ordering::Relaxed);
            }
            frame
        }))
    })
}

impl Arrivals {
    pub fn of<T>(request: &tonic::Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// Returns `responses`, with empty ones in between while a request arrives, or `is_deciding` holds for long.
    pub(super) fn report_in(
        self,
        mut responses: mpsc::Receiver<Result<WriteResponse, Status>>,
        is_deciding: impl Fn() -> bool + Send + 'static,
    ) -> Responses<WriteResponse> {
        let mut checks = tokio::time::interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut undecided_checks = 0;
        Box::pin(stream::poll_fn(move |cx| {
            if let Poll::Ready(response) = responses.poll_recv(cx) {
                self.0.store(false, Ordering::Relaxed);
                undecided_checks = 0;
                return Poll::Ready(response);
            }

            while checks.poll_tick(cx).is_ready() {
                undecided_checks = if is_deciding() { undecided_checks + 1 } else { 0 };
                if self.0.swap(false, Ordering::Relaxed) || undecided_checks >= STALL_CHECKS {
                    return Poll::Ready(Some(Ok(WriteResponse::default())));
                }
            }
            Poll::Pending
        }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_stream_that_is_slow_gets_reports() {
        let arrivals = Arrivals::default();
        let deciding = Arc::new(AtomicBool::new(false));
        let (_sender, receiver) = mpsc::channel(1);
        let is_deciding = deciding.clone();
        let mut responses = arrivals
            .clone()
            .report_in(receiver, move || is_deciding.load(Ordering::Relaxed));
        let mut seconds_until_report = async || {
            let start = Instant::now();
            let report = tokio::time::timeout(Duration::from_secs(60), responses.next()).await;
            report.ok().map(|_| start.elapsed().as_secs())
        };
        assert_eq!(seconds_until_report().await, None);

        arrivals.0.store(true, Ordering::Relaxed);
        assert_eq!(seconds_until_report().await, Some(1));
        deciding.store(true, Ordering::Relaxed);
        assert_eq!([seconds_until_report().await, seconds_until_report().await], [Some(3), Some(1)]);
    }
}
