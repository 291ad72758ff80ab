//! Tests of the authorization webhook.

use std::assert_matches;
use std::sync::Arc;

use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::*;

/// A mock webhook on the loopback interface that responds with `status` and records its requests.
struct MockWebhook {
    url: String,
    requests: Arc<Mutex<Vec<Value>>>,
    status: Arc<Mutex<Value>>,
}

impl MockWebhook {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests: Arc<Mutex<Vec<Value>>> = Arc::default();
        let status: Arc<Mutex<Value>> = Arc::default();
        let recorded = requests.clone();
        let shared_status = status.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let recorded = recorded.clone();
                let shared_status = shared_status.clone();
                let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
                    let recorded = recorded.clone();
                    let shared_status = shared_status.clone();
                    async move {
                        let body = request.into_body().collect().await?.to_bytes();
                        recorded.lock().push(serde_json::from_slice(&body).unwrap_or_default());
                        let status = shared_status.lock().clone();
                        let code = if status.is_null() { 400 } else { 200 };
                        let body = json!({"status": status}).to_string();
                        let response = http::Response::builder().status(code).body(Full::new(bytes::Bytes::from(body)));
                        Ok::<_, hyper::Error>(response.unwrap_or_default())
                    }
                });

                let connection =
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service);
                tokio::spawn(connection);
            }
        });
        MockWebhook { url, requests, status }
    }

    fn webhook(&self, settings: Settings, conditions: &[&str]) -> Webhook {
        let client = Client::new(&self.url, None).unwrap();
        let conditions = conditions.iter().map(|c| Webhook::compile_condition(c).unwrap()).collect();
        Webhook::new("mock".to_owned(), client, settings, conditions)
    }

    fn respond_with(&self, status: Value) {
        *self.status.lock() = status;
    }

    fn request_count(&self) -> usize {
        self.requests.lock().len()
    }
}

fn user() -> User {
    let extra = [("k".to_owned(), vec!["v".to_owned()])].into();
    User {
        name: "alice".into(),
        uid: "1".into(),
        groups: vec!["dev".into()],
        extra,
    }
}

async fn authorize(webhook: &Webhook, attributes: &Attributes<'_>) -> Decision {
    webhook.authorize(attributes).decision().await.unwrap()
}

#[tokio::test]
async fn the_review_has_all_attributes_and_decisions_are_cached() {
    let hook = MockWebhook::start().await;
    let webhook = hook.webhook(Settings { version: "v1", ..Settings::default() }, &[]);
    hook.respond_with(json!({"allowed": true, "reason": "fine"}));

    let user = user();
    let pods = Attributes {
        namespace: "a",
        version: "v1",
        fields: Selector::Raw("spec.nodeName=n1"),
        labels: Selector::Raw("app in (x,y)"),
        ..Attributes::for_resource(&user, "list", "", "pods")
    };

    for _ in 0..3 {
        let Decision::Allow(reason) = authorize(&webhook, &pods).await else {
            panic!("expected Allow")
        };
        assert_eq!(reason.to_string(), "fine");
    }
    assert_eq!(hook.request_count(), 1);

    let review = hook.requests.lock()[0].clone();
    assert_eq!(
        (&review["apiVersion"], &review["kind"]),
        (&json!("authorization.k8s.io/v1"), &json!("SubjectAccessReview"))
    );
    assert_eq!(
        review["spec"],
        json!({
            "user": "alice", "uid": "1", "groups": ["dev"], "extra": {"k": ["v"]},
            "resourceAttributes": {
                "namespace": "a", "verb": "list", "version": "v1", "resource": "pods",
                "fieldSelector": {"requirements": [{"key": "spec.nodeName", "operator": "In", "values": ["n1"]}]},
                "labelSelector": {"requirements": [{"key": "app", "operator": "In", "values": ["x", "y"]}]},
            },
        })
    );

    // A different request is not served from the cache.
    hook.respond_with(json!({"allowed": false, "denied": true, "reason": "no"}));
    let path = Attributes::for_path(&user, "get", "/metrics");
    assert_matches!(authorize(&webhook, &path).await, Decision::Deny(r) if r.reason == "no" && r.error.is_none());
    assert_eq!(hook.requests.lock()[1]["spec"]["nonResourceAttributes"], json!({"path": "/metrics", "verb": "get"}));

    let long = "x".repeat(CONTROLLED_BYTES_MAX);
    for _ in 0..2 {
        authorize(&webhook, &Attributes::for_path(&user, "get", &long)).await;
    }
    assert_eq!(hook.request_count(), 4, "a large request is not cached");
}

#[tokio::test]
async fn v1beta1_renames_groups_and_a_zero_ttl_disables_caching() {
    let hook = MockWebhook::start().await;
    let settings = Settings { authorized_ttl: Duration::ZERO, ..Settings::default() };
    let webhook = hook.webhook(settings, &[]);
    hook.respond_with(json!({"allowed": true}));

    let user = user();
    for _ in 0..2 {
        assert!(
            authorize(&webhook, &Attributes::for_resource(&user, "get", "", "pods"))
                .await
                .is_allowed()
        );
    }
    assert_eq!(hook.request_count(), 2);
    assert_eq!(hook.requests.lock()[0]["apiVersion"], "authorization.k8s.io/v1beta1");
    assert_eq!(hook.requests.lock()[0]["spec"]["group"], json!(["dev"]));
}

#[tokio::test]
async fn failures_follow_the_policy() {
    let hook = MockWebhook::start().await;
    let user = user();
    let attributes = Attributes::for_resource(&user, "get", "", "pods");
    let lenient = hook.webhook(Settings::default(), &[]);
    assert_matches!(authorize(&lenient, &attributes).await, Decision::NoOpinion(r) if r.error.is_some());
    let strict = hook.webhook(Settings { failure_policy: FailurePolicy::Deny, ..Settings::default() }, &[]);
    assert_matches!(authorize(&strict, &attributes).await, Decision::Deny(r) if r.error.is_some());

    hook.respond_with(json!({"denied": "true"}));
    assert_matches!(authorize(&strict, &attributes).await, Decision::Deny(r) if r.error.is_some());
    // A failure is not cached, and a response that both allows and denies is an error.
    hook.respond_with(json!({"allowed": true}));
    assert!(authorize(&strict, &attributes).await.is_allowed());

    hook.respond_with(json!({"allowed": true, "denied": true}));
    let other = Attributes { name: "x", ..attributes };
    assert_matches!(authorize(&lenient, &other).await, Decision::Deny(r) if r.error.is_some());
}

#[tokio::test]
async fn match_conditions_select_requests() {
    let hook = MockWebhook::start().await;
    hook.respond_with(json!({"allowed": true}));
    let user = user();
    let in_namespace = |namespace| Attributes {
        namespace,
        ..Attributes::for_resource(&user, "get", "", "pods")
    };

    let conditions = [
        "has(request.resourceAttributes)",
        "request.resourceAttributes.namespace == 'a'",
        // A field that is omitted from the review is still present, as an empty string.
        "request.resourceAttributes.subresource == ''",
    ];
    let webhook = hook.webhook(Settings::default(), &conditions);
    assert!(authorize(&webhook, &in_namespace("a")).await.is_allowed());
    assert_matches!(authorize(&webhook, &in_namespace("b")).await, Decision::NoOpinion(r) if r == Denial::default());

    let path = Attributes::for_path(&user, "get", "/x");
    assert_matches!(authorize(&webhook, &path).await, Decision::NoOpinion(r) if r == Denial::default());
    assert_eq!(hook.request_count(), 1);

    // A condition that cannot be evaluated is a failure, unless another one is false.
    let failing = hook.webhook(
        Settings { failure_policy: FailurePolicy::Deny, ..Settings::default() },
        &["request.nonResourceAttributes.path == 'a'"],
    );
    assert_matches!(authorize(&failing, &in_namespace("a")).await, Decision::Deny(r) if r.error.is_some());

    let both = hook.webhook(
        Settings { failure_policy: FailurePolicy::Deny, ..Settings::default() },
        &["request.nonResourceAttributes.path == 'a'", "request.user == 'bob'"],
    );
    assert_matches!(authorize(&both, &in_namespace("a")).await, Decision::NoOpinion(r) if r == Denial::default());
}

#[tokio::test]
async fn a_minimal_server_is_understood() {
    let server = TestServer::start_minimal(MockResponses::default()).await;
    server
        .responses
        .set_text("/review", 201, "status: {allowed: true, denied: null, reason: fine}".to_owned());

    let roots = kuorum_certificates::Roots::from_pem(server.ca_pem.as_bytes()).unwrap();
    let client = Client::new(&format!("{}/review/", server.url), Some(roots.into())).unwrap();
    let webhook =
        Webhook::new("mock".to_owned(), client, Settings { version: "v1", ..Settings::default() }, Vec::new());
    let decision = authorize(&webhook, &Attributes::for_path(&user(), "get", "/metrics")).await;
    assert_matches!(decision, Decision::Allow(reason) if reason.to_string() == "fine");
    assert_eq!(server.responses.requests()[0].body["spec"]["user"], "alice");
}

#[tokio::test]
async fn calls_and_match_conditions_are_counted() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let mock = MockWebhook::start().await;
    let webhook = mock.webhook(Settings::default(), &["int(request.user) > 0"]);
    let allowed = json!({"allowed": true});
    // The last decision comes from the cache.
    for (name, status) in [("0", &allowed), ("x", &allowed), ("1", &Value::Null), ("1", &allowed), ("1", &allowed)] {
        *mock.status.lock() = status.clone();
        let _ = webhook.decide(&Attributes::for_path(&User::new(name, &[]), "get", "/")).await;
    }

    drop(Evaluation::start("mock"));
    let text = recorder.handle().render();
    for series in [
        r#"match_condition_exclusions_total{type="Webhook",name="mock"}"#,
        r#"match_condition_evaluation_errors_total{type="Webhook",name="mock"}"#,
        r#"webhook_evaluations_fail_open_total{name="mock",result="error"}"#,
        r#"webhook_evaluations_total{name="mock",result="success"}"#,
        r#"webhook_duration_seconds_count{name="mock",result="canceled"}"#,
    ] {
        assert!(text.contains(&format!("apiserver_authorization_{series} 1\n")), "{series} in {text}");
    }
}
