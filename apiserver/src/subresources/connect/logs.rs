//! `pods/log`: streams a container's log from the kubelet.

use futures_util::StreamExt;
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::request::negotiate::{Accept, Offer, Views};
use kuorum_apiserver_http::request::query::{Query, encode_query};
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::proxy;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::fence;
use kuorum_kinds::field::{Errors, FieldError};
use kuorum_outbound::redirect_target;
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::features::Gate;
use kuorum_schema::request::Cause;
use kuorum_schema::time::Timestamp;

use super::get_cached;
use super::kubelet::{Kubelet, kubelet_of, resolve_container};
use crate::websocket;

const ALL_STREAMS: &str = "All";
const STREAMS: [&str; 3] = [ALL_STREAMS, "Stderr", "Stdout"];

pub async fn stream_logs(request: &ResourceRequest<'_>) -> Result<Response, ApiError> {
    let base = request.base;
    let query = request.query;

    // Logs are text and errors are objects, so the client must accept both.
    let offer = Offer {
        views: Views::All,
        cbor: request.app.features().enabled(Gate::CBORServingAndStorage),
    };
    Accept::check_routable(request.headers, offer.media_types().chain(["text/plain"]))?;
    Accept::negotiate(request.headers, None, offer)?;

    let splits_streams = request.app.features().enabled(Gate::PodLogsQuerySplitStreams);
    let mut errors = validate_log_options(query)?;
    errors.append(&mut validate_stream(query.get("stream"), query.get("tailLines").is_some(), splits_streams));
    if !errors.is_empty() {
        return Err(ApiError::invalid("", "PodLogOptions", request.info.name(), &errors));
    }

    fence(request.app, request.deadline).await?;
    let pod = get_cached(request, request.info.name())?;
    let container = resolve_container(&pod, query.text("container"))?;
    if Pod::of(&pod).spec().node_name().is_empty() {
        return Ok(respond::empty(StatusCode::NO_CONTENT));
    }

    let relay = async {
        let url = Kubelet::for_pod(base, &pod)?.url("containerLogs", request.info);
        relay_log(request, &format!("{url}/{container}{}", kubelet_query(query, splits_streams)?)).await
    };
    proxy::blaming(kubelet_of(&pod), base, relay).await
}

async fn relay_log(request: &ResourceRequest<'_>, url: &str) -> Result<Response, ApiError> {
    let (base, query) = (request.base, request.query);
    let clients = &request.app.node_clients;
    let client = if query.flag("insecureSkipTLSVerifyBackend") {
        &clients.unverified_kubelet
    } else {
        &clients.kubelet
    };
    let kubelet_response = proxy::send(base, client, proxy::new_request(Method::GET, url)?)
        .await
        .map_err(|error| ApiError::plain_500(error.format_with_request("Get", url)))?;
    if let Some(target) = redirect_target(&kubelet_response) {
        return Err(ApiError::plain_500(format!("Get {target:?}: redirects forbidden")));
    }

    if !kubelet_response.status().is_success() {
        let code = kubelet_response.status();
        let text = proxy::read_error_body(base, kubelet_response.into_body()).await;
        return Err(kubelet_error(request, code, text));
    }

    // As in kube-apiserver, an interrupted log ends without an error.
    let lines = kubelet_response
        .into_body()
        .into_data_stream()
        .scan((), |(), part| std::future::ready(part.ok()));
    let body = Body::stream(lines.take_until(request.app.drain.clone().cancelled_owned()));
    let response = respond::with_body(StatusCode::OK, body, "text/plain");
    Ok(websocket::upgrade_log_if_requested(base, response))
}

fn kubelet_query(query: &Query<'_>, splits_streams: bool) -> Result<String, ApiError> {
    let flags = ["follow", "previous", "timestamps"].into_iter().filter(|flag| query.flag(flag));
    let mut pairs: Vec<_> = flags.map(|flag| (flag, "true".to_owned())).collect();
    for key in ["sinceSeconds", "tailLines", "limitBytes"] {
        pairs.extend(query.integer(key)?.map(|number| (key, number.to_string())));
    }

    pairs.extend(
        Timestamp::parse(query.text("sinceTime"))
            .map(|time| ("sinceTime", Timestamp { nanos: 0, ..time }.to_rfc3339())),
    );
    if splits_streams {
        pairs.push(("stream", query.get("stream").unwrap_or(ALL_STREAMS).to_owned()));
    }
    Ok(encode_query(pairs.iter().map(|(key, value)| (*key, value.as_str()))))
}

fn kubelet_error(request: &ResourceRequest<'_>, code: StatusCode, text: String) -> ApiError {
    let reason = match code.as_u16() {
        400 => return ApiError::bad_request(text),
        500 => return ApiError::internal(text),
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "NotFound",
        405 => "MethodNotAllowed",
        409 => "Conflict",
        429 => "TooManyRequests",
        503 => "ServiceUnavailable",
        504 => "Timeout",
        501.. => "InternalError",
        _ => "",
    };

    let name = request.info.name();
    let message = format!("{} ( pods/log {name})", kuorum_outbound::status_text(code, &text));
    let code = if code.is_informational() { StatusCode::BAD_GATEWAY } else { code };
    // A kubelet has no log of a container that is gone.
    let cause = if code == StatusCode::NOT_FOUND {
        Cause::Ordinary("clients ask for logs that are gone")
    } else {
        Cause::Unforeseen
    };
    ApiError::failure(cause, code, reason, message).with_object("", "pods/log", name)
}

fn validate_log_options(query: &Query<'_>) -> Result<Errors, ApiError> {
    let mut errors = Errors::new();
    let since = query.text("sinceTime");
    if !matches!(since, "" | "null") {
        Timestamp::parse(since).map_err(|error| ApiError::bad_request(error.to_string()))?;
    }

    let positive = |key: &str, errors: &mut Errors| -> Result<(), ApiError> {
        if let Some(value) = query.integer(key)?.filter(|v| *v < 1) {
            errors.push(FieldError::invalid(key, &value.into(), "must be greater than 0"));
        }
        Ok(())
    };
    if let Some(value) = query.integer("tailLines")?.filter(|v| *v < 0) {
        errors.push(FieldError::invalid("tailLines", &value.into(), "must be greater than or equal to 0"));
    }

    positive("limitBytes", &mut errors)?;
    if query.get("sinceSeconds").is_some() && query.get("sinceTime").is_some() {
        errors.push(FieldError::forbidden("[]", "at most one of `sinceTime` or `sinceSeconds` may be specified"));
    } else {
        positive("sinceSeconds", &mut errors)?;
    }
    Ok(errors)
}

fn validate_stream(stream: Option<&str>, has_tail_lines: bool, splits_streams: bool) -> Errors {
    let mut errors = Errors::new();
    let Some(stream) = stream else { return errors };
    if !splits_streams {
        return FieldError::forbidden("stream", "may not be specified").into();
    }

    if !STREAMS.contains(&stream) {
        errors.push(FieldError::not_supported_plain("stream", &stream.into(), &STREAMS));
    }
    if stream != ALL_STREAMS && has_tail_lines {
        errors.push(FieldError::forbidden("[]", "`tailLines` and specific `stream` are mutually exclusive for now"));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selecting_a_stream_needs_its_gate() {
        for (stream, has_tail_lines, enabled, count) in [
            (None, true, false, 0),
            (Some("All"), false, false, 1),
            (Some("All"), true, true, 0),
            (Some("Stderr"), false, true, 0),
            (Some("Stderr"), true, true, 1),
            (Some(""), true, true, 2),
        ] {
            assert_eq!(validate_stream(stream, has_tail_lines, enabled).len(), count, "{stream:?} {enabled}");
        }
    }
}
