//! The one place that tells what happens to a request, first to last.

use std::sync::Arc;

use axum::Router;
use futures_util::future::BoxFuture;
use tower::ServiceBuilder;

use super::Stage;
use super::aggregation::Aggregation;
use super::audit::Audit;
use super::authentication::Authentication;
use super::authorization::Authorization;
use super::common_headers::CommonHeaders;
use super::compression::Compression;
use super::deadline::Deadline;
use super::edge::Edge;
use super::impersonation::Impersonation;
use super::measure::Measure;
use super::overload::Overload;
use super::panic_guard::PanicGuard;
use super::path::CheckPath;
use super::refusals::Refusals;
use crate::app::{App, Door};
use crate::auth::Peer;
use crate::body::Payload;
use crate::call::{Received, Response};
use crate::options::Config;

/// The stages around `router`. A request meets them from top to bottom, its answer from bottom to top.
pub fn around(router: Router, config: &Config) -> Box<dyn Door> {
    let stages = ServiceBuilder::new()
        .layer_fn(CommonHeaders)
        .layer_fn(|next| Edge::new(&config.serving, next))
        .layer_fn(Compression)
        .layer_fn(PanicGuard)
        .layer_fn(CheckPath)
        .layer_fn(Measure::new)
        // Below here a stage may fail with an `ApiError`.
        .layer_fn(Refusals)
        // Below here a request has a user and a deadline.
        .layer_fn(Authentication)
        .layer_fn(Audit)
        .layer_fn(Impersonation::new)
        .layer_fn(Overload)
        .layer_fn(Authorization)
        .layer_fn(Deadline)
        .layer_fn(Aggregation)
        .service(router);
    Box::new(Stack(stages))
}

struct Stack<S>(S);

impl<S: Stage<Arc<Received>, Response>> Door for Stack<S> {
    fn handle(&self, app: Arc<App>, peer: Arc<Peer>, request: http::Request<Payload>) -> BoxFuture<'_, Response> {
        let (parts, payload) = request.into_parts();
        let request = Arc::new(Received::new(app, peer, parts));
        Box::pin(async move { self.0.run(&request, payload).await })
    }
}
