//! Memory stage: classifies a request, and treats it as the [level](Level::treatment) of the memory demands.

use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use kuorum_apiserver_access::auth::MASTERS;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::clients::WATCH_BYTES;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::loopback::Loopback;
use kuorum_cache::{Class, Level, Treatment};
use kuorum_diagnostics::steps::Step;
use kuorum_schema::Verb;
use kuorum_schema::request::Limit;
use tokio::time::{Instant, sleep};

use super::{Stage, StageResult};

const DIAGNOSTICS: [&str; 6] = ["/metrics", "/debug/", "/ui", "/statusz", "/flagz", "/version"];
/// Long enough for the requests in progress to end.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The heap is not measured more often.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub struct Memory<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Memory<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let app = &request.app;
        let admitted = if app.cache.memory_level() == Level::Free {
            Ok(())
        } else {
            Box::pin(admit(request)).await
        };
        let mut outcome = match admitted {
            Ok(()) => self.0.run(request, payload).await,
            Err(error) => {
                request.mark_terminated();
                Err(error)
            }
        };

        match &mut outcome {
            Ok(response) if request.info().verb == Verb::Watch => {
                let charge = app.overload.clients.charge(request.owner(), request.priority(), WATCH_BYTES);
                response.body_mut().on_complete(move |_| drop(charge));
            }
            // The retry must reach the load balancer, which leads to another front-end.
            Err(error) if error.code() == StatusCode::TOO_MANY_REQUESTS && app.cache.is_closed() => {
                request.add_response_header(CONNECTION, HeaderValue::from_static("close"));
            }
            _ => {}
        }
        outcome
    }
}

async fn admit(request: &Request) -> Result<(), ApiError> {
    let class = classify(request);
    let treatment = || request.app.cache.memory_level().treatment(class);
    if treatment() == Treatment::Pause {
        let _step = Step::Queue(Limit::Memory).begin();
        let end = request.deadline.min(Instant::now() + PAUSE_MAX);
        while treatment() == Treatment::Pause && Instant::now() < end {
            sleep(POLL_INTERVAL).await;
        }
    }

    let reject = |message| Err(ApiError::too_many_requests(Limit::Memory, message, 1));
    match treatment() {
        Treatment::Serve | Treatment::Pause => Ok(()),
        Treatment::Reject if class == Class::Excess => {
            reject("this user's watches and connections have taken their share of this front-end's memory")
        }
        Treatment::Reject => reject("this front-end has no memory for more watches"),
        Treatment::SendAway => Err(request.app.not_loaded(request.priority()).into()),
    }
}

fn classify(request: &Request) -> Class {
    let (app, info) = (&request.app, request.info());
    let is_lease = info.resource == "leases" && !info.name().is_empty();
    // The front-end gives up its controllers' Lease and its endpoint through its own API.
    let repairs =
        request.parts().extensions.get::<Loopback>().is_some() || (request.user.is_in(MASTERS) && may_repair(info));
    match info.verb {
        _ if health::is_probe(info.path) || DIAGNOSTICS.iter().any(|path| info.path.starts_with(path)) => Class::Vital,
        _ if repairs && is_lease => Class::Vital,
        _ if repairs => Class::Repair,
        _ if is_lease => Class::Lease,
        Verb::Watch if request.priority() <= Priority::Workload => {
            let has_share = app.overload.clients.held_by(&request.owner()) >= app.cache.memory_shares().client();
            if has_share { Class::Excess } else { Class::Lasting }
        }
        _ => Class::Ordinary,
    }
}

/// Updates remove finalizers and stop workloads. One that adds much data gets 507, because memory is full.
fn may_repair(info: &RequestInfo<'_>) -> bool {
    match info.verb {
        Verb::Delete | Verb::DeleteCollection => true,
        // A controller can have an administrator's credentials, and must lose its Lease all the same.
        Verb::Update | Verb::Patch => {
            (info.group, info.resource) != ("coordination.k8s.io", "leases")
                && matches!(info.subresource(), "" | "scale" | "finalize")
        }
        _ => info.is_read_only(),
    }
}
