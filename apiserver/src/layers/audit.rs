//! Audit stage: begins a request's audit record, and completes it with the response.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::FutureExt;
use http::HeaderMap;
use http::header::{CONTENT_TYPE, USER_AGENT};
use kuorum_apiserver_access::auth::{ClientConnection, User};
use kuorum_apiserver_http::audit;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::redact::status_without_values;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::response::respond::CompactJson;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::{ReceivedRequest, Request};
use kuorum_apiserver_state::tasks::panic_message;
use kuorum_audit::{Record, RequestDetails, ResponseStatus};
use kuorum_diagnostics::foreign_text::Reader;
use kuorum_schema::protobuf;
use tokio::time::Instant;

use super::{Stage, StageResult};

/// How a `Status` begins, in JSON and in protobuf.
const STATUS_PREFIXES: [&[u8]; 2] = [br#"{"kind":"Status","#, b"k8s\0\x0a\x0c\x0a\x02v1\x12\x06Status"];

pub struct Audit<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Audit<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let Some(record) = begin_record(request, &request.user, request.deadline) else {
            return self.0.run(request, payload).await;
        };

        // Move the annotations of authentication to the record now, so that the first event has them.
        move_annotations(request, &record);
        let work = async {
            let _annotate = AnnotateOnDrop { request, record: &record };
            self.0.run(request, payload).await
        };
        Box::pin(run_audited(record.clone(), request, work)).await
    }
}

/// Moves a request's annotations to its record when dropped, which also happens when the client disconnects.
struct AnnotateOnDrop<'a> {
    request: &'a Request,
    record: &'a Record,
}

impl Drop for AnnotateOnDrop<'_> {
    fn drop(&mut self) {
        move_annotations(self.request, self.record);
    }
}

fn move_annotations(request: &Request, record: &Record) {
    for (key, value) in request.annotations.take() {
        record.annotate(&key, &value);
    }
}

/// Begins the audit record of a request. Returns `None` if the request is not audited.
fn begin_record(request: &ReceivedRequest, user: &User, deadline: Instant) -> Option<Arc<Record>> {
    let auditor = request.app.auditor.get()?;
    let connection = &request.connection;
    let parts = request.parts();
    let info = request.info();
    let id = &request.id;
    let details = || RequestDetails {
        audit_id: String::from_utf8_lossy(id.as_bytes()).into_owned(),
        request_uri: parts
            .uri
            .path_and_query()
            .map_or_else(String::new, |uri| uri.as_str().to_owned()),
        user: audit::user_info(user),
        source_ips: source_ips(&parts.headers, connection),
        user_agent: header_text(&parts.headers, USER_AGENT.as_str()).to_owned(),
        api_version: info.version.to_owned(),
        received: SystemTime::now(),
        deadline,
    };
    auditor.begin(&info.attributes(user), details).map(Arc::new)
}

/// Audits a request that was rejected for its credentials or its `timeout` parameter.
pub async fn record_early_rejection(request: &ReceivedRequest, error: &ApiError) {
    if let Some(record) = begin_record(request, User::unknown(), Instant::now() + request.app.config.request_timeout) {
        record.set_response_object(&error.status().to_json());
        record
            .emit_early_rejection(response_status(error, &record, request.info()))
            .await;
    }
}

/// Runs `work` and audits its result.
async fn run_audited(
    record: Arc<Record>,
    request: &Request,
    work: impl Future<Output = Result<Response, ApiError>>,
) -> Result<Response, ApiError> {
    if let Err(cause) = record.emit_received().await {
        metrics::counter!("apiserver_audit_requests_rejected_total").increment(1);
        let is_late = request.deadline <= Instant::now();
        return Err(if is_late {
            ApiError::deadline_exceeded()
        } else {
            ApiError::internal("failed to store audit event").caused_by(cause)
        });
    }

    let info = request.info();
    let work = std::panic::AssertUnwindSafe(audit::scope(record.clone(), work)).catch_unwind();
    match work.await {
        Ok(Ok(response)) => Ok(record_response(record, info, response).await),
        Ok(Err(error)) => {
            if info.is_long_running() {
                record.emit_response_started(error.code().as_u16()).await;
            }
            record.set_response_object(&error.status().to_json());
            record.emit_completed(response_status(&error, &record, info)).await;
            Err(error)
        }
        Err(panic) => {
            record.emit_panic(panic_message(&*panic)).await;
            std::panic::resume_unwind(panic)
        }
    }
}

async fn record_response(record: Arc<Record>, info: &RequestInfo<'_>, mut response: Response) -> Response {
    let code = response.status().as_u16();
    if info.is_long_running() {
        record.emit_response_started(code).await;
        if response.body().is_open_ended() {
            response.body_mut().on_complete(move |_| record.emit_stream_ended());
            return response;
        }
    }

    let wants_object = record.wants_response_object() && !info.is_long_running();
    let attached = response.extensions_mut().remove().map(|CompactJson(json)| json);
    let is_status = attached
        .as_ref()
        .or(response.body().as_full())
        .is_some_and(|body| is_status(body));
    let json = match attached {
        None if wants_object || is_status => body_as_json(&mut response).map(Bytes::from),
        attached => attached,
    };
    if wants_object && let Some(json) = &json {
        record.set_response_object(json);
    }

    let status_json = if is_status { json.as_deref() } else { None };
    record.emit_completed(ResponseStatus::from_response(code, status_json)).await;
    response
}

fn is_status(body: &[u8]) -> bool {
    STATUS_PREFIXES.iter().any(|prefix| body.starts_with(prefix))
}

/// Returns a body of JSON or protobuf as JSON. The response is left intact.
fn body_as_json(response: &mut Response) -> Option<Vec<u8>> {
    let mut parts: Vec<Bytes> = Vec::new();
    let mut body = std::mem::replace(response.body_mut(), Body::empty());
    if body.is_open_ended() {
        *response.body_mut() = body;
        return None;
    }

    while let Some(part) = body.next_ready() {
        parts.push(part);
    }

    let bytes = parts.concat();
    *response.body_mut() = match <[Bytes; 1]>::try_from(parts) {
        Ok([one]) => Body::full(one),
        Err(parts) => Body::chunks(parts),
    };

    let content_type = header_text(response.headers(), CONTENT_TYPE.as_str());
    match content_type.split(';').next().unwrap_or_default().trim() {
        "application/json" => Some(bytes),
        "application/vnd.kubernetes.protobuf" => protobuf_as_json(&bytes),
        _ => None,
    }
}

fn protobuf_as_json(message: &[u8]) -> Option<Vec<u8>> {
    let envelope = protobuf::decode_envelope(message).ok()?;
    let api_version = &envelope.type_meta.api_version;
    let kind = &envelope.type_meta.kind;
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let schema = kuorum_schema::catalog().kind(group, version, kind)?;
    let mut value = protobuf::decode(envelope.raw, &schema).ok()?;
    value["kind"] = kind.as_str().into();
    value["apiVersion"] = api_version.as_str().into();
    serde_json::to_vec(&value).ok()
}

fn response_status(error: &ApiError, record: &Record, info: &RequestInfo<'_>) -> ResponseStatus {
    let json = if record.wants_response_object() {
        error.status().to_json()
    } else {
        status_without_values(error, info, Reader::Log).to_json()
    };
    ResponseStatus::from_response(error.code().as_u16(), Some(&json))
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the source IPs: those reported by proxies, then that of the connection, which cannot be spoofed.
fn source_ips(headers: &HeaderMap, connection: &ClientConnection) -> Vec<String> {
    let mut ips: Vec<std::net::IpAddr> = header_text(headers, "x-forwarded-for")
        .split(',')
        .filter_map(|part| part.trim().parse().ok())
        .collect();
    if let Ok(real) = header_text(headers, "x-real-ip").parse()
        && !ips.contains(&real)
    {
        ips.push(real);
    }

    let remote = connection.address.ip().to_canonical();
    if ips.last() != Some(&remote) {
        ips.push(remote);
    }
    ips.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn a_status_is_recognized_in_each_format() {
        let json = ApiError::deadline_exceeded().status().to_json();
        let mut message = Vec::new();
        assert!(kuorum_apiserver_http::response::protobuf::encode_body(&json, &mut message));
        assert!(is_status(&json) && is_status(&message));
        assert!(!is_status(br#"{"kind":"StatusPage","apiVersion":"v1"}"#));
    }

    #[test]
    fn source_ips_are_forwarded_addresses_then_that_of_the_connection() {
        let connection = ClientConnection::new(([10, 0, 0, 9], 1234).into(), Vec::new());
        // X-Forwarded-For, X-Real-Ip, expected source IPs
        let table = [
            ("", "", "10.0.0.9"),
            ("1.1.1.1, 2.2.2.2", "", "1.1.1.1 2.2.2.2 10.0.0.9"),
            ("1.1.1.1", "1.1.1.1", "1.1.1.1 10.0.0.9"),
            ("1.1.1.1", "3.3.3.3", "1.1.1.1 3.3.3.3 10.0.0.9"),
            ("nonsense, 2.2.2.2", "also", "2.2.2.2 10.0.0.9"),
            ("10.0.0.9", "", "10.0.0.9"),
            ("::1", "", "::1 10.0.0.9"),
        ];

        for (forwarded, real, want) in table {
            let mut headers = HeaderMap::new();
            headers.insert("x-forwarded-for", HeaderValue::from_static(forwarded));
            headers.insert("x-real-ip", HeaderValue::from_static(real));
            assert_eq!(source_ips(&headers, &connection).join(" "), want);
        }
    }
}
