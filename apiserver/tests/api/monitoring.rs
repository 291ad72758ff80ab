//! `/metrics` exposes the series that kube-apiserver's alerts and dashboards query. The recorder is process-wide, so
//! the tests count requests for kinds that no other test uses.

use http_body_util::BodyExt;
use kuorum_apiserver::layers::log_context::WithAuditId;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_telemetry::monitoring;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_schema::json;
use kuorum_test_support::wait::until_true;

use crate::admission_edge_cases::{rule, unreachable_webhook};
use crate::harness::{CONFIG_MAPS, Server, config_map};

const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";

/// Returns the sum of the samples of `name` that have all of `labels` (`a="b",c="d"`), or `None` if there are none.
pub fn sum(text: &str, name: &str, labels: &str) -> Option<f64> {
    let values: Vec<f64> = text
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '))
        .filter(|(sample_labels, _)| sample_labels.is_empty() || sample_labels.starts_with('{'))
        .filter(|(sample_labels, _)| labels.split(',').all(|label| sample_labels.contains(label)))
        .map(|(_, value)| value.parse().unwrap())
        .collect();
    (!values.is_empty()).then(|| values.iter().sum())
}

/// Returns the body of a watch after its first chunk.
async fn open_watch(server: &Server, path: &str) -> impl BodyExt<Error: std::fmt::Debug> + Unpin + use<> {
    let connection = kuorum_apiserver_access::auth::ClientConnection::internal();
    let request = http::Request::get(path).body(kuorum_apiserver_http::body::Payload::from(bytes::Bytes::new()));
    let mut watch = server.app.handle(connection.into(), request.unwrap()).await.into_body();
    watch.frame().await.unwrap().unwrap();
    watch
}

#[tokio::test]
async fn flags_disable_metrics_and_limit_the_values_of_labels() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let mut config = Config::default();
    config.metrics.allow_metric_labels = vec!["apiserver_request_total,code=200,201".to_owned()];
    config.metrics.disabled_metrics = vec!["kubernetes_healthcheck".to_owned()];
    let server = Server::with_config(config).await;
    server.get(TEMPLATES).await.is(200);
    server.get(&format!("{TEMPLATES}/a")).await.is(404);
    server.get(&format!("{TEMPLATES}?fieldSelector=unknown%3Da")).await.is(400);

    let text = String::from_utf8(server.get("/metrics").await.is(200).body).unwrap();
    let requests = |code| sum(&text, "apiserver_request_total", &format!("resource=\"podtemplates\",code=\"{code}\""));
    assert_eq!(["200", "404", "unexpected"].map(requests), [Some(1.0), None, Some(2.0)]);

    let slis = String::from_utf8(server.get("/metrics/slis").await.is(200).body).unwrap();
    assert_eq!(sum(&text, "kubernetes_healthcheck", ""), None);
    assert_eq!(sum(&slis, "kubernetes_healthcheck", ""), None);
    assert!(sum(&slis, "process_start_time_seconds", "").is_some());
}

#[tokio::test]
async fn only_events_after_the_start_of_a_watch_count_as_dispatched() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::start().await;
    let first = server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json();
    server.post(CONFIG_MAPS, &config_map("b")).await.is(201);
    let path =
        format!("{CONFIG_MAPS}?watch=1&resourceVersion={}", first["metadata"]["resourceVersion"].as_str().unwrap());

    // The second watch gets the new event from the first one's encoding.
    let mut watches = [open_watch(&server, &path).await, open_watch(&server, &path).await];
    server.post(CONFIG_MAPS, &config_map("c")).await.is(201);
    for watch in &mut watches {
        watch.frame().await.unwrap().unwrap();
    }

    let text = String::from_utf8(server.get("/metrics").await.is(200).body).unwrap();
    let names = ["apiserver_init_events_total", "apiserver_watch_events_dispatch_duration_seconds_count"];
    assert_eq!(names.map(|name| sum(&text, name, r#"resource="configmaps""#)), [Some(2.0); 2]);
}

#[tokio::test]
async fn metrics_include_the_series_used_by_alerts() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::start().await;
    let pod = json!({"spec": {"containers": [{"name": "a", "image": "b"}]}});
    let template = |name: &str| json!({"metadata": {"name": name}, "template": pod});
    server.post(TEMPLATES, &template("a")).await.is(201);
    server.post(TEMPLATES, &template("a")).await.is(409);
    server.post(&format!("{TEMPLATES}?dryRun=All"), &template("b")).await.is(201);
    server.get(TEMPLATES).await.is(200);
    server.get(&format!("{TEMPLATES}/a")).await.is(200);
    server.get(&format!("{TEMPLATES}/b")).await.is(404);

    let apply = json!({"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "a", "labels": {"a": "b"}}});
    server
        .patch(&format!("{TEMPLATES}/a?fieldManager=m"), "application/apply-patch+yaml", &apply)
        .await
        .is(200);
    server.get("/readyz").await.is(200);
    server.get("/api/v1/componentstatuses").await.is(200);
    let wrong = [("authorization", "Bearer nobody")];
    server.call_with("GET", TEMPLATES, &wrong, None::<String>).await.is(401);

    // Keep a watch open during the scrape.
    let watch = open_watch(&server, &format!("{TEMPLATES}?watch=1&allowWatchBookmarks=1")).await;

    let response = server.get("/metrics").await.is(200);
    let text = String::from_utf8(response.body).unwrap();
    let with_common_labels =
        |labels: &str| format!("group=\"\",version=\"v1\",resource=\"podtemplates\",component=\"apiserver\",{labels}");
    let kind = "group=\"\",resource=\"podtemplates\"";

    // name, labels, value
    let exact = [
        ("apiserver_request_total", with_common_labels(r#"verb="POST",scope="resource",code="201",dry_run="""#), 1.0),
        (
            "apiserver_request_total",
            with_common_labels(r#"verb="POST",scope="resource",code="201",dry_run="All""#),
            1.0,
        ),
        (
            "apiserver_request_total",
            with_common_labels(r#"verb="POST",scope="resource",code="409",system_client="""#),
            1.0,
        ),
        ("apiserver_request_total", with_common_labels(r#"verb="GET",scope="resource",code="404""#), 1.0),
        ("apiserver_request_total", with_common_labels(r#"verb="LIST",scope="namespace",code="200""#), 1.0),
        ("apiserver_request_total", with_common_labels(r#"verb="APPLY",scope="resource",code="200""#), 1.0),
        (
            "apiserver_request_duration_seconds_bucket",
            with_common_labels(r#"verb="GET",scope="resource",le="60""#),
            2.0,
        ),
        ("apiserver_request_sli_duration_seconds_count", with_common_labels(r#"verb="POST",scope="resource""#), 2.0),
        ("apiserver_response_sizes_bucket", with_common_labels(r#"verb="LIST",scope="namespace",le="10000""#), 2.0),
        ("apiserver_longrunning_requests", with_common_labels(r#"verb="WATCH",scope="namespace""#), 1.0),
        ("apiserver_requested_deprecated_apis", r#"resource="componentstatuses",version="v1""#.to_owned(), 1.0),
        // The template, and the bookmark that ends the initial events.
        ("apiserver_watch_events_total", r#"version="v1",resource="podtemplates""#.to_owned(), 2.0),
        ("apiserver_watch_events_sizes_bucket", r#"resource="podtemplates",le="2048""#.to_owned(), 2.0),
        ("apiserver_watch_list_duration_seconds_count", r#"resource="podtemplates",scope="namespace""#.to_owned(), 1.0),
        ("apiserver_resource_objects", kind.to_owned(), 1.0),
        ("apiserver_storage_objects", r#"{resource="podtemplates"}"#.to_owned(), 1.0),
        ("apiserver_storage_objects", r#"{resource="clusterroles.rbac.authorization.k8s.io"}"#.to_owned(), {
            let roles = server
                .get("/apis/rbac.authorization.k8s.io/v1/clusterroles")
                .await
                .is(200)
                .json();
            roles["items"].as_array().unwrap().len() as f64
        }),
        ("apiserver_storage_events_received_total", kind.to_owned(), 2.0),
        ("apiserver_watch_cache_events_dispatched_total", kind.to_owned(), 2.0),
        ("apiserver_watch_cache_initializations_total", kind.to_owned(), 1.0),
        ("apiserver_watch_cache_initialization_duration_seconds_count", kind.to_owned(), 1.0),
        ("apiserver_watch_cache_read_wait_seconds_count", kind.to_owned(), 1.0),
        ("apiserver_init_events_total", kind.to_owned(), 1.0),
        ("etcd_request_duration_seconds_count", format!("{kind},operation=\"create\""), 2.0),
        ("etcd_requests_total", format!("{kind},operation=\"update\""), 1.0),
        ("etcd_request_errors_total", format!("{kind},operation=\"create\""), 0.0),
        ("kubernetes_healthcheck", r#"name="etcd",type="readyz""#.to_owned(), 1.0),
    ];

    for (name, labels, value) in exact {
        assert_eq!(sum(&text, name, &labels), Some(value), "{name}{{{labels}}}");
    }

    let release = format!(r#"major="1",minor="{}""#, server.app.features().release().minor());
    let present = [
        ("apiserver_current_inflight_requests", r#"request_kind="readOnly""#),
        ("apiserver_current_inflight_requests", r#"request_kind="mutating""#),
        ("apiserver_flowcontrol_dispatched_requests_total", r#"flow_schema="exempt",priority_level="exempt""#),
        ("apiserver_flowcontrol_nominal_limit_seats", r#"priority_level="catch-all""#),
        ("authentication_attempts", r#"result="success""#),
        ("authentication_attempts", r#"result="error""#),
        ("authorization_attempts_total", r#"result="allowed""#),
        ("kubernetes_healthchecks_total", r#"name="ping",type="readyz",status="success""#),
        ("kubernetes_build_info", release.as_str()),
        ("pod_security_exemptions_total", r#"request_operation="create",resource="pod""#),
        ("process_resident_memory_bytes", ""),
        ("process_cpu_seconds_total", ""),
        ("process_open_fds", ""),
        ("process_start_time_seconds", ""),
    ];

    for (name, labels) in present {
        assert!(sum(&text, name, labels).is_some_and(|value| value >= 0.0), "{name}{{{labels}}} in\n{text}");
    }

    for (name, kind) in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        assert_eq!(text.matches(&format!("# HELP {name} ")).count(), 1, "descriptions of {name}");
        let entry = format!("{name}\t{kind}\t");
        assert!(monitoring::METRICS_TABLE.lines().any(|line| line.starts_with(&entry)), "metrics.tsv lacks {entry}");
    }

    drop(watch);
    let text = String::from_utf8(server.get("/metrics").await.is(200).body).unwrap();
    let watches = with_common_labels(r#"verb="WATCH",scope="namespace""#);
    assert_eq!(sum(&text, "apiserver_longrunning_requests", &watches), Some(0.0));
    assert_eq!(sum(&text, "apiserver_request_total", &watches), Some(1.0));
}

#[tokio::test]
async fn a_deprecated_api_is_reported_with_the_release_that_removes_it() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let config = Config {
        runtime_config: vec!["resource.k8s.io/v1beta2=true".to_owned()],
        ..Config::default()
    };
    let server = Server::with_config(config).await;

    server.get("/apis/resource.k8s.io/v1beta2/deviceclasses").await.is(200);
    let labels = r#"resource="deviceclasses",removed_release="1.39""#;
    assert_eq!(sum(&monitoring::render(), "apiserver_requested_deprecated_apis", labels), Some(1.0));
}

#[tokio::test]
async fn custom_resource_series_are_removed_with_the_crd() {
    const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    const GADGETS: &str = "/apis/example.com/v1/gadgets";

    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::start().await;
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "gadgets.example.com"},
        "spec": {"group": "example.com", "scope": "Cluster", "names": {"plural": "gadgets", "kind": "Gadget"}, "versions": [version]},
    });

    let scrape = async || String::from_utf8(server.get("/metrics").await.is(200).body).unwrap();
    // A recreated CRD's counters start from zero.
    for _ in 0..2 {
        server.post(CRDS, &crd).await.is(201);
        until_true("the CRD to be served", async || server.get(GADGETS).await.code != 404).await;

        let gadget = json!({"apiVersion": "example.com/v1", "kind": "Gadget", "metadata": {"name": "a"}});
        server.post(GADGETS, &gadget).await.is(201);
        let text = scrape().await;
        assert_eq!(sum(&text, "apiserver_request_total", r#"resource="gadgets",verb="POST""#), Some(1.0));
        assert_eq!(sum(&text, "etcd_requests_total", r#"resource="gadgets",operation="create""#), Some(1.0));
        assert_eq!(text.matches("# TYPE apiserver_request_total ").count(), 1);

        server.delete(&format!("{CRDS}/gadgets.example.com")).await.is(200);
        server.wait_until_gone(&format!("{CRDS}/gadgets.example.com")).await;
        let is_dropped = async || server.cache.resource("/registry/example.com/gadgets/").is_none();
        until_true("the cache to be dropped", is_dropped).await;
        assert!(!scrape().await.contains("gadgets"));
    }
}

#[tokio::test]
async fn webhook_series_are_removed_with_the_configuration() {
    if rerun_in_subprocess() {
        return;
    }
    monitoring::start();
    let server = Server::start().await;
    let scrape = async || String::from_utf8(server.get("/metrics").await.is(200).body).unwrap();

    unreachable_webhook(&server, "validating", rule("CREATE", "configmaps"), "true").await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(500);
    assert!(scrape().await.contains("down.example.com"));

    server
        .delete("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/down")
        .await
        .is(200);
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    assert!(!scrape().await.contains("down.example.com"));
}

#[tokio::test]
async fn a_request_to_an_unavailable_api_service_counts_as_terminated() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::start().await;
    let terminations = async || {
        let text = String::from_utf8(server.get("/metrics").await.is(200).body).unwrap();
        sum(&text, "apiserver_request_terminations_total", r#"code="503""#)
    };

    let spec = json!({
        "group": "gone.example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 10,
        "service": {"namespace": "default", "name": "gone"}, "insecureSkipTLSVerify": true,
    });
    let api_service = json!({"metadata": {"name": "v1.gone.example.com"}, "spec": spec});
    server
        .post("/apis/apiregistration.k8s.io/v1/apiservices", &api_service)
        .await
        .is(201);
    assert_eq!(terminations().await, None);

    let is_unavailable = async || server.get("/apis/gone.example.com/v1/things").await.code == 503;
    until_true("a 503 for the APIService", is_unavailable).await;
    assert_eq!(terminations().await, Some(1.0));
}

#[tokio::test]
async fn fetches_of_an_oidc_issuers_keys_are_dated() {
    const PREFIX: &str = "apiserver_authentication_jwt_authenticator_jwks_fetch_last";
    let issuer = TestServer::start(MockResponses::default()).await;
    let discovery = json!({"issuer": issuer.url, "jwks_uri": format!("{}/keys", issuer.url)});
    issuer.responses.set("/.well-known/openid-configuration", 200, discovery);
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, &issuer.ca_pem).unwrap();

    let mut config = Config::default();
    let options = &mut config.authentication;
    options.oidc_issuer_url = issuer.url.clone();
    options.oidc_client_id = "kuorum".to_owned();
    options.oidc_ca_file = Some(ca.path().to_owned());

    let server = Server::with_config(config.clone()).await;
    let oidc = server.app.authenticator.tokens.oidc.load()[0].clone();
    let scrape = async || String::from_utf8(server.get("/metrics").await.is(200).body).unwrap();
    let time = |text: &str, result: &str| sum(text, &format!("{PREFIX}_timestamp_seconds"), result);

    // The keys are missing, so the initialization keeps retrying.
    let retries = tokio::spawn({
        let oidc = oidc.clone();
        async move { oidc.initialize().await }
    });
    until_true("a failed fetch", async || time(&scrape().await, "failure").is_some()).await;

    retries.abort();
    let mut key_sets = Vec::new();
    for generation in [1, 2] {
        issuer
            .responses
            .set("/keys", 200, json!({"keys": [], "generation": generation}));
        oidc.initialize().await;
        let text = scrape().await;
        assert!(time(&text, "success") > time(&text, "failure"), "{text}");

        key_sets.extend(
            text.lines()
                .filter(|line| line.starts_with(&format!("{PREFIX}_key_set_info")))
                .map(str::to_owned),
        );
    }
    assert!(key_sets.len() == 2 && key_sets[0] != key_sets[1], "{key_sets:?}");

    config.feature_gates = vec!["StructuredAuthenticationConfigurationJWKSMetrics=false".to_owned()];
    let gated = Server::with_config(config).await;
    let oidc = gated.app.authenticator.tokens.oidc.load()[0].clone();
    oidc.initialize().await;
    assert!(
        !String::from_utf8(gated.get("/metrics").await.is(200).body)
            .unwrap()
            .contains(PREFIX)
    );
}

#[tokio::test]
async fn log_lines_of_a_request_carry_its_audit_id() {
    if rerun_in_subprocess() {
        return;
    }

    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).map_event_format(WithAuditId);
    subscriber.with_env_filter("warn").with_writer(log.reopen().unwrap()).init();

    let server = Server::start().await;
    unreachable_webhook(&server, "validating", rule("CREATE", "configmaps"), "object.metadata.name == 'a'").await;
    for id in ["first", "second"] {
        let headers = [("audit-id", id), ("content-type", "application/json")];
        server
            .call_with("POST", CONFIG_MAPS, &headers, Some(config_map("a").to_string()))
            .await
            .is(500);
    }

    let text = std::fs::read_to_string(log.path()).unwrap();
    let lines: Vec<_> = text.lines().filter(|line| line.contains("admission webhook failed")).collect();
    assert_eq!(lines.len(), 2, "{text}");
    assert!(lines[0].contains(r#"request{audit_id="first"}"#), "{text}");
    assert!(lines[1].contains(r#"request{audit_id="second"}"#), "{text}");
}

/// Re-executes the calling test in its own process, because metrics are process-wide and other tests touch every kind.
/// Returns true in the parent.
pub fn rerun_in_subprocess() -> bool {
    if std::env::args().any(|argument| argument == "--exact") {
        return false;
    }

    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    let output = command
        .args(["--exact", std::thread::current().name().unwrap()])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains(" 1 passed"), "{text}");
    true
}
