//! The `/debug` endpoints.

use axum::extract::Path;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use http::{Method, StatusCode};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::{HandlerResponse, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::census;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::objects::store_error;
use kuorum_apiserver_state::response::api_response::unknown_path;
use kuorum_diagnostics::{Dimension, Window};
use kuorum_encryption::census::Page;
use kuorum_platform::profile::{self, Profile};

use crate::diagnosis;

pub const CLIENTS_PATH: &str = "/debug/clients";

/// Responds with what `kuorum ctl top -w json` prints, for those who have a kubeconfig and no certificate of the store.
pub async fn clients(request: Request) -> Result<HandlerResponse, ApiError> {
    if !matches!(request.parts().method, Method::GET | Method::HEAD) {
        return Ok(HandlerResponse(respond::text(StatusCode::METHOD_NOT_ALLOWED, "only GET is allowed\n")));
    }

    let app = request.app.clone();
    let members = app.cache.members_with_reports().await;
    let render = move || diagnosis::overview(&app, &members).to_json(Window::Minute, Dimension::Cpu, usize::MAX);
    let overview = tokio::task::spawn_blocking(render).await.map_err(ApiError::internal)?;
    Ok(HandlerResponse(respond::with_bytes(StatusCode::OK, overview.to_string(), "application/json")))
}

/// `GET /debug/encryption`: counts the stored values by their keys, for commands that have no certificate of the store.
pub async fn count_by_key(request: Request) -> Result<HandlerResponse, ApiError> {
    if request.parts().method != Method::GET {
        return Ok(HandlerResponse(respond::text(StatusCode::METHOD_NOT_ALLOWED, "only GET is allowed\n")));
    }

    let from = BASE64_URL_SAFE_NO_PAD.decode(request.query().get("continue").unwrap_or_default());
    let from = from.map_err(|_| ApiError::bad_request("continue is not the token of a page"))?;
    let (census, next) = census::page(&request.app, from.into()).await.map_err(store_error)?;

    let page = Page {
        census,
        next: next.map(|key| BASE64_URL_SAFE_NO_PAD.encode(key)),
    };
    let body = serde_json::to_string(&page).map_err(ApiError::internal)?;
    Ok(HandlerResponse(respond::with_bytes(StatusCode::OK, body, "application/json")))
}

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
    if !options.profiling {
        return unknown_path(request.app.features()).map(HandlerResponse);
    }
    let Some(set) = options.process.set_verbosity else {
        return unknown_path(request.app.features()).map(HandlerResponse);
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
    request.app.cache.evict_all().await;
    HandlerResponse(respond::text(StatusCode::OK, "evicted\n"))
}

/// `/debug/pprof/`: lists or takes profiles.
pub async fn profile(request: Request) -> HandlerResponse {
    let options = &request.app.config.observability;
    if !options.profiling {
        return HandlerResponse(respond::page_not_found());
    }
    let Some(profiler) = options.process.profiler else {
        return HandlerResponse(respond::page_not_found());
    };

    let name = request.info().path.trim_start_matches("/debug/pprof/");
    if name.is_empty() {
        return HandlerResponse(respond::text(StatusCode::OK, profile::INDEX));
    }

    let taken = match Profile::parse(name, request.query().get("seconds")) {
        Ok(wanted) => request.app.shutdown.run_until_cancelled(profiler(wanted)).await,
        Err(error) => Some(Err(error)),
    };
    HandlerResponse(match taken {
        Some(Ok(bytes)) => respond::with_bytes(StatusCode::OK, bytes, profile::CONTENT_TYPE),
        Some(Err(error)) => respond::text(error.http_status(), format!("{error}\n")),
        None => respond::text(StatusCode::SERVICE_UNAVAILABLE, "the front-end is shutting down\n"),
    })
}
