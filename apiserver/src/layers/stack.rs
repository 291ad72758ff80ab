//! Defines the order of the handler chain. Upstream: `DefaultBuildHandlerChain`.

use std::sync::Arc;

use axum::Router;
use futures_util::TryStreamExt;
use futures_util::future::{BoxFuture, ready};
use http::StatusCode;
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::part::BodyPart;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_state::app::{App, HandlerChain};
use kuorum_apiserver_state::context::ReceivedRequest;
use tower::ServiceBuilder;

use super::Stage;
use super::aggregation::Aggregation;
use super::audit::Audit;
use super::authentication::Authentication;
use super::authorization::Authorization;
use super::common_headers::CommonHeaders;
use super::compression::Compression;
use super::cpu_isolation::CpuIsolation;
use super::deadline::Deadline;
use super::edge::Edge;
use super::errors::EncodeErrors;
use super::impersonation::Impersonation;
use super::log_context::LogContext;
use super::memory::Memory;
use super::observation::Observation;
use super::overload::Overload;
use super::panic_guard::PanicGuard;
use super::path::CheckPath;
use super::read_only::ReadOnly;
use super::request_metrics::RequestMetrics;

/// Wraps `router` in the stages. A request passes them from top to bottom, and its response from bottom to top.
pub fn build_handler_chain(router: Router, config: &Config) -> Box<dyn HandlerChain> {
    let stages = ServiceBuilder::new()
        .layer_fn(LogContext)
        .layer_fn(CommonHeaders)
        .layer_fn(|next| Edge::new(&config.serving, next))
        .layer_fn(Compression)
        .layer_fn(PanicGuard)
        .layer_fn(CheckPath)
        .layer_fn(RequestMetrics::new)
        // Below here a stage may fail with an `ApiError`.
        .layer_fn(EncodeErrors)
        // Below here a request has a user and a deadline.
        .layer_fn(Authentication)
        .layer_fn(Audit)
        .layer_fn(Impersonation::new)
        .layer_fn(Memory)
        .layer_fn(Overload)
        .layer_fn(CpuIsolation)
        .layer_fn(Authorization)
        .layer_fn(ReadOnly)
        .layer_fn(Deadline)
        .layer_fn(Aggregation)
        .service(router);
    Box::new(Stack(Arc::new(stages)))
}

/// Runs the stages, and then the production of the response body, under the executor.
struct Stack<S>(Arc<S>);

impl<S: Stage<Arc<ReceivedRequest>, Response> + 'static> HandlerChain for Stack<S> {
    fn handle(
        &self,
        app: Arc<App>,
        connection: Arc<ClientConnection>,
        request: http::Request<Payload>,
    ) -> BoxFuture<'_, Response> {
        let (parts, payload) = request.into_parts();
        let stages = self.0.clone();
        let executor = app.executor.clone();
        let request = Arc::new(ReceivedRequest::new(app, connection, parts));
        Box::pin(async move {
            let observation = Observation::begin(request.clone());
            let handled = request.clone();
            let stages = async move { stages.run(&handled, payload).await };
            let (mut response, executor_account) = executor.run(stages, &request).await;
            let client_account = observation.respond(&mut response);
            let Some(executor_account) = executor_account else {
                return response;
            };
            if !needs_scheduling(&response) {
                return response;
            }

            response.map(|body| {
                let parts = body.into_data_stream().map_ok(BodyPart::into_bytes);
                let parts = executor.stream(executor_account, parts, client_account);
                // A producer returns an empty part when its time slice is used up.
                Body::relayed(parts.try_filter(|part| ready(!part.is_empty())))
            })
        })
    }
}

/// Whether producing the body takes CPU time. An upgraded connection only waits for its sockets.
fn needs_scheduling(response: &Response) -> bool {
    let body = response.body();
    (body.is_rendered_lazily() || body.is_open_ended()) && response.status() != StatusCode::SWITCHING_PROTOCOLS
}
