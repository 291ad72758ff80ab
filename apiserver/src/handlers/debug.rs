//! The `/debug` endpoints.

use axum::extract::Path;
use http::{Method, StatusCode};
use kuorum_apiserver_core::body::Payload;
use kuorum_apiserver_core::context::Request;
use kuorum_apiserver_core::response::{HandlerResponse, respond};
use kuorum_apiserver_core::status::ApiError;

/// Dumps a priority and fairness table. Responds with 404 if the feature is disabled.
pub async fn dump_fairness(Path(table): Path<String>, request: Request) -> HandlerResponse {
    let text = request
        .app
        .overload
        .fairness()
        .and_then(|fairness| fairness.dump(&table, request.query()));
    HandlerResponse(text.map_or_else(respond::page_not_found, |text| {
        respond::with_bytes(StatusCode::OK, text, "text/plain; charset=utf-8")
    }))
}

/// `PUT /debug/flags/v`: sets the log level from the klog verbosity in the body.
pub async fn set_verbosity(request: Request, payload: Payload) -> Result<HandlerResponse, ApiError> {
    let options = &request.app.config.observability;
    let Some(set) = options.process.set_verbosity.filter(|_| options.profiling) else {
        return Ok(HandlerResponse(respond::page_not_found()));
    };

    let reply = |code, text: String| Ok(HandlerResponse(respond::text(code, text + "\n")));
    if request.parts().method != Method::PUT {
        return reply(StatusCode::NOT_ACCEPTABLE, "unsupported http method".to_owned());
    }

    let body = request.read_body(payload).await?;
    let text = String::from_utf8_lossy(body.trim_ascii());
    let Ok(verbosity) = text.parse::<u32>() else {
        let text = kuorum_schema::messages::abbreviate(&text);
        return reply(StatusCode::BAD_REQUEST, format!("strconv.ParseUint: parsing {text:?}: invalid syntax"));
    };

    set(verbosity);
    tracing::warn!(verbosity, user = ?request.user.name, "log verbosity changed");
    reply(StatusCode::OK, format!("successfully set klog.logging.verbosity to {verbosity}"))
}

/// `POST /debug/cache/evict`: rehearses a shortage of memory. The resources return by themselves.
pub async fn evict_caches(request: Request) -> HandlerResponse {
    if !request.app.config.observability.profiling {
        return HandlerResponse(respond::page_not_found());
    }
    if request.parts().method != Method::POST {
        return HandlerResponse(respond::text(StatusCode::METHOD_NOT_ALLOWED, "only POST is allowed\n"));
    }

    tracing::warn!(user = ?request.user.name, "evicting the caches on request");
    request.app.store.evict_all().await;
    HandlerResponse(respond::text(StatusCode::OK, "evicted\n"))
}

/// Responds with 404, because Go's pprof profiles do not exist here.
pub async fn profile() -> HandlerResponse {
    HandlerResponse(respond::text(StatusCode::NOT_FOUND, "Unknown profile\n"))
}
