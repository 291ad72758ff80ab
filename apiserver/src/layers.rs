//! The handler chain, with one stage per file. [`stack`] lists the stages in order.

mod accounting;
mod aggregation;
mod audit;
mod authentication;
mod authorization;
mod common_headers;
mod compression;
mod cpu_isolation;
mod deadline;
mod edge;
mod errors;
mod impersonation;
pub mod log_context;
mod memory;
mod observation;
mod overload;
mod panic_guard;
mod path;
mod read_only;
pub mod request_log;
mod request_metrics;
mod router;
pub mod stack;
mod traces;

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;

/// A response, or an error that has not been encoded in the client's format yet.
type StageResult = Result<Response, ApiError>;

/// A stage together with all stages after it.
///
/// This resembles tower's `Service`, but the future borrows the stage and the request, so nothing is cloned or boxed
/// per stage.
trait Stage<In, Out = StageResult>: Send + Sync {
    fn run(&self, request: &In, payload: Payload) -> impl Future<Output = Out> + Send;
}
