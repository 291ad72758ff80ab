//! Memory stage: holds new requests back while the pool for requests is used up. Small ones reserve nothing, but many at
//! once take megabytes, as when a collector deletes a Job's Pods. Without them the heap shrinks, unless it is the data
//! that does not fit.

use std::time::Duration;

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::Request;
use kuorum_diagnostics::steps::Step;
use kuorum_schema::Verb;
use kuorum_schema::request::Limit;
use tokio::time::{Instant, sleep};

use super::{Stage, StageResult};

/// Shorter than the time after which a front-end closes, and long enough for the requests in progress to end.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The heap is not measured more often.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub struct MemoryPause<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for MemoryPause<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let cache = &request.app.cache;
        // A watch keeps its memory, so to delay it would not help.
        if request.info().verb == Verb::Watch && cache.is_overfull() && request.priority() <= Priority::Workload {
            request.mark_terminated();
            return Err(ApiError::too_many_requests(Limit::Memory, "this front-end has no memory for more watches", 1));
        }
        if cache.is_about_to_close() && !is_urgent(request) {
            Box::pin(pause(request)).await;
        }
        self.0.run(request, payload).await
    }
}

fn is_urgent(request: &Request) -> bool {
    let info = request.info();
    health::is_probe(info.path) || (info.resource == "leases" && !info.name().is_empty())
}

async fn pause(request: &Request) {
    let _step = Step::Queue(Limit::Memory).begin();
    let end = request.deadline.min(Instant::now() + PAUSE_MAX);
    while request.app.cache.is_about_to_close() && Instant::now() < end {
        sleep(POLL_INTERVAL).await;
    }
}
