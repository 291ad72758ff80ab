//! `--tracing-config-file`: the spans that a collector receives, and the trace context that backends receive.

mod collector;

use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_schema::json;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::custom_resources::{create_crd, widget_crd};
use crate::harness::{CONFIG_MAPS, Server, TIMEOUT, TestResponse, config_map, without_service_accounts};
use crate::paths::aggregated;
use collector::Collector;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CLIENT_SPAN: &str = "b7ad6b7169203331";
const ADMIN: &str = "admin-token";
const ALICE: &str = "alice-token";
const ALWAYS: u32 = 1_000_000;

async fn start_server(collector: SocketAddr, rate: u32) -> Server {
    let file = tempfile::NamedTempFile::new().unwrap();
    let settings = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "TracingConfiguration",
        "endpoint": collector.to_string(), "samplingRatePerMillion": rate,
    });
    std::fs::write(&file, settings.to_string()).unwrap();
    let mut config = without_service_accounts();
    config.observability.tracing_config_file = Some(file.path().to_owned());

    // Bootstrapping would be sampled too, and could fill the queue.
    if rate == 0 {
        Server::with_config(config).await
    } else {
        Server::unbootstrapped(config)
    }
}

/// Sends a request as part of a sampled trace. It is a POST if it has a body.
async fn send(server: &Server, token: &str, path: &str, body: Option<kuorum_schema::Value>) -> TestResponse {
    let bearer = format!("Bearer {token}");
    let parent = format!("00-{TRACE}-{CLIENT_SPAN}-01");
    let headers = [("authorization", &*bearer), ("traceparent", &*parent), ("content-type", "application/json")];
    let method = if body.is_some() { "POST" } else { "GET" };
    server
        .call_with(method, path, &headers, body.map(|body| body.to_string()))
        .await
}

/// Shuts tracing down, and returns all spans in the order in which they ended.
async fn flush(server: &Server, collector: &Collector) -> Vec<Span> {
    server.app.tracer.as_ref().unwrap().shutdown().await;
    let received = collector.received.lock().clone();
    for resource in received.iter().map(|spans| spans.resource.as_ref().unwrap()) {
        assert_eq!(attribute(&resource.attributes, "service.name"), "apiserver");
    }

    received
        .into_iter()
        .flat_map(|resource| resource.scope_spans)
        .flat_map(|scope| scope.spans)
        .collect()
}

fn attribute(attributes: &[KeyValue], key: &str) -> String {
    match attributes
        .iter()
        .find(|pair| pair.key == key)
        .and_then(|pair| pair.value.clone()?.value)
    {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        _ => String::new(),
    }
}

fn hex(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn named<'a>(spans: &'a [Span], name: &str) -> &'a Span {
    spans
        .iter()
        .find(|span| span.name == name)
        .unwrap_or_else(|| panic!("no span {name} in {spans:?}"))
}

fn has_failed(span: &Span) -> bool {
    span.status.as_ref().is_some_and(|status| status.code() == StatusCode::Error)
}

fn last_traceparent(backend: &TestServer) -> String {
    backend.responses.requests().pop().unwrap().headers["traceparent"]
        .to_str()
        .unwrap()
        .to_owned()
}

fn client_config(backend: &TestServer, path: &str) -> kuorum_schema::Value {
    json!({"url": format!("{}{path}", backend.url), "caBundle": BASE64_STANDARD.encode(&backend.ca_pem)})
}

/// Starts a webhook that allows the creation of every ConfigMap, in both phases.
async fn start_webhook(server: &Server) -> TestServer {
    let backend = TestServer::start(MockResponses::default()).await;
    backend.responses.set_handler("/check", |review| {
        let response = json!({"uid": review["request"]["uid"], "allowed": true});
        (200, json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}).to_string())
    });

    let webhook = json!({
        "name": "check.example.com", "rules": [rule("CREATE", "configmaps")], "sideEffects": "None",
        "clientConfig": client_config(&backend, "/check"), "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
    });
    let configuration = json!({"metadata": {"name": "check"}, "webhooks": [webhook]});
    for phase in ["mutating", "validating"] {
        server
            .post(&format!("{ADMISSION}/{phase}webhookconfigurations"), &configuration)
            .await
            .is(201);
    }
    backend
}

#[tokio::test]
async fn one_trace_runs_from_the_client_through_a_webhook_to_the_commit() {
    let collector = Collector::start().await;
    let server = start_server(collector.address, 0).await;
    let webhook = start_webhook(&server).await;
    let created = send(&server, ADMIN, CONFIG_MAPS, Some(config_map("a"))).await.is(201);

    let spans = flush(&server, &collector).await;
    assert!(spans.iter().all(|span| hex(&span.trace_id) == TRACE && !has_failed(span)), "{spans:?}");
    let request = named(&spans, "POST /api/v1/namespaces/{:namespace}/configmaps");
    assert_eq!(hex(&request.parent_span_id), CLIENT_SPAN);
    assert_eq!(attribute(&request.attributes, "http.response.status_code"), "201");
    assert_eq!(attribute(&request.attributes, "audit-id"), created.headers["audit-id"].to_str().unwrap());

    for step in ["Authentication", "Authorization", "Mutating admission", "Validating admission", "Raft commit"] {
        let span = named(&spans, step);
        assert_eq!(span.parent_span_id, request.span_id, "{step}");
    }

    // An attempt that lost a race with the new webhook configuration may come before the last one.
    let last = |name: &str| spans.iter().rfind(|span| span.name == name).unwrap();
    for phase in ["Mutating", "Validating"] {
        let step = last(&format!("{phase} admission"));
        let call = last(&format!("Call {} webhook", phase.to_lowercase()));
        assert_eq!(attribute(&call.attributes, "webhook"), "check.example.com");
        assert!(step.start_time_unix_nano <= call.start_time_unix_nano, "{step:?} {call:?}");
        assert!(call.end_time_unix_nano <= step.end_time_unix_nano, "{step:?} {call:?}");
    }

    let call = last("Call validating webhook");
    assert_eq!(last_traceparent(&webhook), format!("00-{TRACE}-{}-01", hex(&call.span_id)));

    let revision = attribute(&last("Raft commit").attributes, "revision");
    assert_eq!(created.json()["metadata"]["resourceVersion"], revision.as_str());
}

#[tokio::test]
async fn a_failed_conversion_fails_its_span_and_that_of_the_request() {
    let collector = Collector::start().await;
    let server = start_server(collector.address, 0).await;
    let backend = TestServer::start(MockResponses::default()).await;
    let mut crd = widget_crd(json!({"type": "object"}));
    let mut beta = crd["spec"]["versions"][0].clone();
    beta["name"] = "v1beta1".into();
    beta["storage"] = false.into();
    crd["spec"]["versions"].as_array_mut().unwrap().push(beta);

    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": client_config(&backend, "/missing")});
    crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
    create_crd(&server, &crd).await;
    let widget = json!({"apiVersion": "example.com/v1beta1", "kind": "Widget", "metadata": {"name": "a"}});
    send(&server, ADMIN, "/apis/example.com/v1beta1/namespaces/default/widgets", Some(widget))
        .await
        .is(500);

    let spans = flush(&server, &collector).await;
    let call = spans.iter().rfind(|span| span.name == "Call conversion webhook").unwrap();
    assert_eq!(["resource", "objects"].map(|key| attribute(&call.attributes, key)), ["widgets", "1"]);
    assert_eq!(last_traceparent(&backend), format!("00-{TRACE}-{}-01", hex(&call.span_id)));
    let request = named(&spans, "POST /apis/example.com/v1beta1/namespaces/{:namespace}/widgets");
    assert!(has_failed(call) && has_failed(request), "{spans:?}");
}

#[tokio::test]
async fn a_webhook_receives_no_trace_context_while_tracing_is_off() {
    let server = Server::start().await;
    let webhook = start_webhook(&server).await;
    send(&server, ADMIN, CONFIG_MAPS, Some(config_map("a"))).await.is(201);
    assert!(!webhook.responses.requests().pop().unwrap().headers.contains_key("traceparent"));
}

#[tokio::test]
async fn an_extension_server_continues_only_a_trusted_trace() {
    let collector = Collector::start().await;
    let server = start_server(collector.address, 0).await;
    let extension = TestServer::start(MockResponses::default()).await;
    aggregated::register(&server, &extension).await;

    // Everybody may read discovery documents.
    send(&server, ALICE, aggregated::BASE, None).await;
    let untrusted = last_traceparent(&extension);
    assert!(!untrusted.contains(TRACE) && untrusted.ends_with("-00"), "{untrusted}");
    send(&server, ADMIN, aggregated::BASE, None).await;

    let spans = flush(&server, &collector).await;
    assert_eq!(spans.iter().filter(|span| span.name == "GET").count(), 1, "{spans:?}");
    let call = named(&spans, "Call extension API server");
    assert_eq!(last_traceparent(&extension), format!("00-{TRACE}-{}-01", hex(&call.span_id)));
}

#[tokio::test]
async fn the_trace_of_an_untrusted_client_is_only_linked() {
    let collector = Collector::start().await;
    let server = start_server(collector.address, ALWAYS).await;
    server.app.wait_loaded().await;
    send(&server, ALICE, "/api/v1/nodes/a", None).await.is(403);
    send(&server, "wrong", "/api/v1/pods", None).await.is(401);

    let spans = flush(&server, &collector).await;
    for (name, step) in [("GET /api/v1/nodes/{:name}", "Authorization"), ("GET /api/v1/pods", "Authentication")] {
        let request = named(&spans, name);
        assert!(hex(&request.trace_id) != TRACE && request.parent_span_id.is_empty(), "{request:?}");
        assert_eq!(hex(&request.links[0].trace_id), TRACE);
        let failed = spans
            .iter()
            .filter(|span| span.trace_id == request.trace_id && has_failed(span));
        assert_eq!(failed.map(|span| span.name.as_str()).collect::<Vec<_>>(), [step]);
    }
}

#[tokio::test]
async fn spans_hold_neither_secrets_nor_long_texts() {
    let collector = Collector::start().await;
    let server = start_server(collector.address, 0).await;
    let invalid = json!({"metadata": {"name": "a"}, "stringData": {"hunter2 ": "hunter2"}});
    send(&server, ADMIN, "/api/v1/namespaces/default/secrets?password=hunter2", Some(invalid))
        .await
        .is(422);
    send(&server, ADMIN, "/api/v1/namespaces/default/pods/a/proxy/login/hunter2/", None)
        .await
        .is(404);
    send(&server, ADMIN, &format!("/api/v1/{}", "x".repeat(10_000)), None)
        .await
        .is(404);

    let spans = flush(&server, &collector).await;
    let proxy = named(&spans, "GET /api/v1/namespaces/{:namespace}/pods/{:name}/proxy");
    assert_eq!(attribute(&proxy.attributes, "url.path"), "/api/v1/namespaces/default/pods/a/proxy/");
    let text = format!("{spans:?}");
    assert!(!text.contains("hunter2") && !text.contains(ADMIN) && !text.contains(&"x".repeat(600)), "{text}");
}

#[tokio::test]
async fn a_collector_that_never_responds_holds_up_neither_requests_nor_the_shutdown() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let server = start_server(silent.local_addr().unwrap(), 0).await;
    let work = async {
        // Each request has three spans, which together are more than the queue and one batch hold.
        for _ in 0..1000 {
            send(&server, ADMIN, "/livez", None).await.is(200);
        }
        server.app.tracer.as_ref().unwrap().shutdown().await;
    };
    tokio::time::timeout(TIMEOUT, work).await.unwrap();
}
