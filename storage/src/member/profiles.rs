//! `/debug/pprof/` on a member's client listener, for operators only.

use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Extensions, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use kuorum_platform::profile::{self, Profile, ProfileError, Profiler};
use tonic::metadata::MetadataMap;

use crate::tls::Role;
use crate::transport::access::require_role;

pub fn routes(profiler: Profiler) -> axum::Router {
    axum::Router::new()
        .route("/debug/pprof/", get(async || profile::INDEX))
        .route("/debug/pprof/{name}", get(serve))
        .with_state(profiler)
}

async fn serve(State(profiler): State<Profiler>, Path(name): Path<String>, uri: Uri, caller: Extensions) -> Response {
    let caller = tonic::Request::from_parts(MetadataMap::new(), caller, ());
    if let Err(denial) = require_role(&caller, &[Role::Operator]) {
        return (StatusCode::FORBIDDEN, format!("{}\n", denial.message())).into_response();
    }

    match take(profiler, &name, uri.query().unwrap_or_default()).await {
        Ok(bytes) => ([(CONTENT_TYPE, profile::CONTENT_TYPE)], bytes).into_response(),
        Err(error) => (error.http_status(), format!("{error}\n")).into_response(),
    }
}

async fn take(profiler: Profiler, name: &str, query: &str) -> Result<Vec<u8>, ProfileError> {
    let seconds = query.split('&').find_map(|pair| pair.strip_prefix("seconds="));
    profiler(Profile::parse(name, seconds)?).await
}
