//! Audit logging: every request gets one ResponseComplete event, and bodies are only logged at the levels that include
//! them.

use std::path::{Path, PathBuf};

use http::Request;
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_options::{AuditOptions, Config};
use kuorum_apiserver_state::audit_setup;
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::until_true;

use crate::admission_edge_cases::{rule, unreachable_webhook};
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};
use crate::mock_webhook::Webhook;

pub struct AuditedServer {
    pub server: Server,
    log: PathBuf,
    _dir: tempfile::TempDir,
}

/// Starts a server that audits to a file. Bootstrap requests are not logged.
pub async fn audited(policy: &str) -> AuditedServer {
    let dir = tempfile::tempdir().unwrap();
    let policy_file = dir.path().join("policy.yaml");
    let log = dir.path().join("audit.log");
    std::fs::write(&policy_file, format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{policy}")).unwrap();

    let options = AuditOptions {
        audit_policy_file: Some(policy_file),
        audit_log_path: Some(log.clone()),
        ..AuditOptions::default()
    };
    let server = Server::with_config(Config::default()).await;
    let auditor = audit_setup::open(&options).unwrap().unwrap();
    assert!(server.app.auditor.set(auditor).is_ok());
    AuditedServer { server, log, _dir: dir }
}

fn events(log: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(log).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

impl AuditedServer {
    /// Returns the events written since the last call.
    fn take(&self) -> Vec<Value> {
        let events = events(&self.log);
        std::fs::write(&self.log, "").unwrap();
        events
    }

    /// Asserts that exactly one event was written, and returns it.
    #[track_caller]
    pub fn take_one(&self) -> Value {
        let mut events = self.take();
        assert_eq!(events.len(), 1, "{events:?}");
        events.remove(0)
    }
}

const COMPLETE: &str = "omitStages: [RequestReceived]\n";

#[tokio::test]
async fn every_request_has_one_complete_record() {
    let a = audited(&format!("{COMPLETE}rules: [{{level: Metadata}}]")).await;
    let s = &a.server;
    let response = s.post(CONFIG_MAPS, &config_map("c")).await.is(201);
    let event = a.take_one();
    assert_eq!(event["auditID"], response.headers["audit-id"].to_str().unwrap());
    assert_eq!((&event["stage"], &event["verb"]), (&json!("ResponseComplete"), &json!("create")));
    assert_eq!(event["requestURI"], CONFIG_MAPS);
    assert_eq!(event["user"]["username"], "admin");
    assert_eq!(event["sourceIPs"], json!(["127.0.0.1"]));

    let object = json!({"resource": "configmaps", "namespace": "default", "name": "c", "apiVersion": "v1"});
    assert_eq!(event["objectRef"], object);
    assert_eq!(event["responseStatus"], json!({"metadata": {}, "code": 201}));
    assert_eq!(event["annotations"]["authorization.k8s.io/decision"], "allow");
    assert!(event["requestObject"].is_null() && event["responseObject"].is_null());

    // Failed requests: unauthenticated, forbidden, not found, invalid, unknown path and bad parameter.
    let with = |token: &'static str| [("authorization", token)];
    s.call_with("GET", "/api/v1/pods", &with("Bearer wrong"), None::<&str>)
        .await
        .is(401);
    let event = a.take_one();
    assert_eq!(event["responseStatus"]["code"], 401);
    assert_eq!((&event["stage"], &event["user"]), (&json!("ResponseStarted"), &json!({})));

    s.call_with("GET", "/api/v1/namespaces/default/secrets/x", &with("Bearer alice-token"), None::<&str>)
        .await
        .is(403);

    let event = a.take_one();
    assert_eq!(
        (&event["responseStatus"]["code"], &event["responseStatus"]["reason"]),
        (&json!(403), &json!("Forbidden"))
    );
    assert_eq!(event["annotations"]["authorization.k8s.io/decision"], "forbid");
    assert_eq!(event["user"]["groups"], json!(["dev", "system:authenticated"]));

    s.get(&format!("{CONFIG_MAPS}/absent")).await.is(404);
    let status = a.take_one()["responseStatus"].clone();
    assert_eq!(status["message"], "configmaps \"absent\" not found");
    assert_eq!((&status["status"], &status["details"]["name"]), (&json!("Failure"), &json!("absent")));

    s.post(CONFIG_MAPS, &config_map("Not Valid")).await.is(422);
    assert_eq!(a.take_one()["responseStatus"]["reason"], "Invalid");
    s.get("/no/such/path").await.is(404);
    let event = a.take_one();
    assert_eq!((&event["verb"], &event["responseStatus"]["code"]), (&json!("get"), &json!(404)));
    assert!(event["objectRef"].is_null());

    s.get("/api/v1/pods?timeout=soon").await.is(400);
    assert_eq!(a.take_one()["responseStatus"]["code"], 400);
    s.get("/healthz").await;
    assert_eq!(a.take_one()["requestURI"], "/healthz");

    s.delete(&format!("{CONFIG_MAPS}/c")).await.is(200);
    let status = a.take_one()["responseStatus"].clone();
    assert_eq!(
        (&status["status"], &status["code"], &status["details"]["name"]),
        (&json!("Success"), &json!(200), &json!("c"))
    );
}

#[tokio::test]
async fn bodies_are_logged_according_to_the_level() {
    let a = audited(
        "omitStages: [RequestReceived]
omitManagedFields: true
rules:
- {level: Metadata, resources: [{group: '', resources: [secrets]}]}
- {level: Request, verbs: [patch]}
- {level: RequestResponse, resources: [{group: '', resources: [configmaps]}]}",
    )
    .await;

    let s = &a.server;
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"k": "planted"}});
    let secrets = "/api/v1/namespaces/default/secrets";
    s.post(secrets, &secret).await.is(201);
    s.get(secrets).await.is(200);
    s.patch(&format!("{secrets}/s"), MERGE, &json!({"stringData": {"k": "planted"}}))
        .await
        .is(200);

    let events = a.take();
    assert_eq!(events.len(), 3);
    assert!(!json!(events).to_string().contains("planted") && !json!(events).to_string().contains("cGxhbnRlZA"));
    assert_eq!(events[0]["objectRef"]["name"], "s");

    s.post(CONFIG_MAPS, &config_map("c")).await.is(201);
    let event = a.take_one();
    assert_eq!(event["requestObject"]["data"], json!({"k": "v"}));
    assert_eq!(event["responseObject"]["data"], json!({"k": "v"}));
    assert!(event["responseObject"]["metadata"]["uid"].is_string());
    assert!(event["responseObject"]["metadata"]["managedFields"].is_null());

    s.get(CONFIG_MAPS).await.is(200);
    let event = a.take_one();
    assert_eq!(event["responseObject"]["kind"], "ConfigMapList");
    assert!(event["requestObject"].is_null());

    // Auditing does not truncate the response.
    let yaml = s
        .call_with("GET", &format!("{CONFIG_MAPS}/c"), &[("accept", "application/yaml")], None::<&str>)
        .await
        .is(200);
    assert!(String::from_utf8_lossy(&yaml.body).contains("k: v"));
    assert_eq!(a.take_one()["responseObject"]["data"], json!({"k": "v"}));

    s.patch(&format!("{CONFIG_MAPS}/c"), MERGE, &json!({"data": {"k": "w"}}))
        .await
        .is(200);
    let event = a.take_one();
    assert_eq!((&event["requestObject"], &event["responseObject"]), (&json!({"data": {"k": "w"}}), &Value::Null));

    let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "gracePeriodSeconds": 0});
    s.call("DELETE", &format!("{CONFIG_MAPS}/c"), Some(&options)).await.is(200);
    assert_eq!(a.take_one()["requestObject"]["gracePeriodSeconds"], 0);
    // An error response is logged as a Status object.
    s.get(&format!("{CONFIG_MAPS}/c")).await.is(404);
    assert_eq!(a.take_one()["responseObject"]["kind"], "Status");
}

#[tokio::test]
async fn errors_do_not_put_the_values_of_objects_into_events_without_objects() {
    const SECRET: &str = "/api/v1/namespaces/default/secrets/o";
    const STRATEGIC: &str = "application/strategic-merge-patch+json";
    const JSON: &str = "application/json";

    let a = audited(&format!("{COMPLETE}rules: [{{level: Metadata, users: [admin]}}]")).await;
    let secrets = SECRET.trim_end_matches("/o");
    let config_map = &format!("{CONFIG_MAPS}/o");

    // The value is valid base64, so a Secret stores it as it is.
    for collection in [secrets, CONFIG_MAPS] {
        a.server
            .post(collection, &json!({"metadata": {"name": "o"}, "data": {"k": "31415926"}}))
            .await
            .is(201);
    }

    crate::custom_resources::create_crd(&a.server, &crate::custom_resources::widget_crd(json!({"type": "string"})))
        .await;
    a.take();

    let mut requests =
        vec![("POST", "/apis/example.com/v1/namespaces/default/widgets", JSON, r#"{"spec":"31415926"}"#)];
    let strict = format!("{SECRET}?fieldValidation=Strict");
    let applied = format!("{SECRET}?fieldManager=m");

    for path in [SECRET, config_map] {
        requests.extend([
            ("PATCH", path, MERGE, r#"{"immutable":"yes"}"#),
            ("PATCH", path, "application/json-patch+json", r#"[{"op":"add","path":"/immutable","value":1}]"#),
            ("PATCH", path, STRATEGIC, r#"{"data":{"k":"31415926"},"immutable":1}"#),
            ("PATCH", path, STRATEGIC, r#"{"data":{"$patch":"x","k":"31415926"}}"#),
            ("PATCH", path, MERGE, r#"{"metadata":{"labels":{"a":"31415926!"}}}"#),
            ("PUT", path, JSON, r#"{"data":{"k":"31415926"}"#),
            ("PUT", path, JSON, r#"{"metadata":{"generation":31415926.5}}"#),
        ]);
    }

    requests.extend([
        ("PATCH", strict.as_str(), MERGE, r#"{"unknown":1}"#),
        (
            "PATCH",
            &applied,
            crate::custom_resources::APPLY,
            r#"{"apiVersion":"v1","kind":"Secret","stringData":{"k":31415926}}"#,
        ),
    ]);

    for (method, path, content_type, body) in requests {
        let response = a
            .server
            .call_with(method, path, &[("content-type", content_type)], Some(body))
            .await;
        assert!(
            response.message().contains("31415926"),
            "{body}: the client gets the whole message: {}",
            response.message()
        );

        let status = a.take_one()["responseStatus"].clone();
        assert!(!status.to_string().contains("31415926"), "{body}: {status}");
        assert!(status["code"] == response.code && status["message"].is_string(), "{body}: {status}");
    }

    a.server.patch(SECRET, MERGE, &json!({"type": "other"})).await.is(422);
    let status = a.take_one()["responseStatus"].clone();
    assert_eq!(status["message"], r#"Secret "o" is invalid: type: Invalid value"#);
    assert_eq!(status["details"]["causes"], json!([{"reason": "FieldValueInvalid", "field": "type"}]));
}

#[tokio::test]
async fn a_policy_cannot_put_a_secret_into_an_event_without_objects() {
    const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1";
    let a = audited(&format!("{COMPLETE}rules: [{{level: Metadata, resources: [{{resources: [secrets]}}]}}]")).await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]});
    let spec = json!({
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "false", "messageExpression": "'weak: ' + string(object.data.k)"}],
    });

    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    for (plural, spec) in [("validatingadmissionpolicies", spec), ("validatingadmissionpolicybindings", binding)] {
        a.server
            .post(&format!("{POLICIES}/{plural}"), &json!({"metadata": {"name": "p"}, "spec": spec}))
            .await
            .is(201);
    }

    let secret = json!({"metadata": {"name": "s"}, "stringData": {"k": "planted"}});
    assert!(
        a.server
            .post("/api/v1/namespaces/default/secrets", &secret)
            .await
            .is(422)
            .message()
            .contains("weak: ")
    );

    let status = a.take_one()["responseStatus"].clone();
    assert!(!status.to_string().contains("weak"), "{status}");
    assert!(
        status["message"]
            .as_str()
            .unwrap()
            .ends_with("'p' with binding 'p' denied request"),
        "{status}"
    );
}

#[tokio::test]
async fn a_failed_match_condition_cannot_put_a_secret_into_an_event_without_objects() {
    let policy = format!("{COMPLETE}rules: [{{level: Metadata, resources: [{{resources: [secrets]}}]}}]");
    let secret = json!({"metadata": {"name": "s"}, "data": {"k": "planted0"}});
    for phase in ["mutating", "validating"] {
        let a = audited(&policy).await;
        unreachable_webhook(&a.server, phase, rule("CREATE", "secrets"), "object.data[object.data.k] == ''").await;

        let response = a.server.post("/api/v1/namespaces/default/secrets", &secret).await.is(403);
        assert!(response.message().contains("no such key: planted0"), "{}", response.message());

        let status = a.take_one()["responseStatus"].clone();
        assert!(!status.to_string().contains("planted0"), "{phase}: {status}");
        assert_eq!(status["reason"], "Forbidden");
    }
}

#[tokio::test]
async fn watches_are_recorded_when_they_begin_and_when_they_end() {
    let a = audited(&format!("{COMPLETE}rules: [{{level: RequestResponse}}]")).await;
    let s = &a.server;
    s.get(&format!("{CONFIG_MAPS}?watch=true&timeoutSeconds=1")).await.is(200);

    // No request waits for the event that ends a watch.
    let flush = || s.app.auditor.get().unwrap().close();
    flush().await;

    let stages: Vec<_> = a
        .take()
        .iter()
        .map(|e| (e["stage"].clone(), e["responseStatus"]["code"].clone()))
        .collect();
    assert_eq!(stages, [(json!("ResponseStarted"), json!(200)), (json!("ResponseComplete"), json!(200))]);

    // The client disconnects.
    let request = Request::builder()
        .uri(format!("{CONFIG_MAPS}?watch=true"))
        .header("authorization", "Bearer admin-token")
        .body(Payload::from(bytes::Bytes::new()))
        .unwrap();
    let connection = ClientConnection::new(([127, 0, 0, 1], 1234).into(), Vec::new());
    let mut response = s.app.handle(connection.into(), request).await;
    assert_eq!(a.take().len(), 1, "the watch is still running");

    s.post(CONFIG_MAPS, &config_map("seen")).await.is(201);
    assert!(response.body_mut().frame().await.is_some());
    drop(response);
    flush().await;
    let ends = a.take();
    assert_eq!(ends.last().unwrap()["stage"], "ResponseComplete");
    assert_eq!(ends.last().unwrap()["verb"], "watch");
}

#[tokio::test]
async fn blocking_strict_mode_fails_requests_that_cannot_be_logged() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy.yaml");
    std::fs::write(&policy, "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata}]").unwrap();

    let options = AuditOptions {
        audit_policy_file: Some(policy),
        // Writes to this device always fail with ENOSPC.
        audit_log_path: Some("/dev/full".into()),
        audit_log_mode: "blocking-strict".to_owned(),
        ..AuditOptions::default()
    };
    let server = Server::with_config(Config::default()).await;
    assert!(server.app.auditor.set(audit_setup::open(&options).unwrap().unwrap()).is_ok());

    let rejected = server.post(CONFIG_MAPS, &config_map("c")).await.is(500);
    assert!(rejected.message().contains("failed to store audit event"));
    let resource = server.app.resource_named("", "v1", "configmaps").unwrap().1;
    assert!(resource.view().unwrap().get("default", "c").is_none(), "a request that cannot be audited has no effect");
}

#[tokio::test]
async fn a_webhook_gets_batches() {
    let dir = tempfile::tempdir().unwrap();
    let (webhook, kubeconfig) = Webhook::start(dir.path()).await;
    let policy = dir.path().join("policy.yaml");
    std::fs::write(
        &policy,
        format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{COMPLETE}rules: [{{level: Metadata}}]"),
    )
    .unwrap();

    let options = AuditOptions {
        audit_policy_file: Some(policy),
        audit_webhook_config_file: Some(kubeconfig),
        audit_webhook_batch_max_wait: std::time::Duration::from_millis(50),
        ..AuditOptions::default()
    };
    let server = Server::with_config(Config::default()).await;
    let auditor = audit_setup::open(&options).unwrap().unwrap();
    assert!(server.app.auditor.set(auditor.clone()).is_ok());

    for index in 0..5 {
        server.post(CONFIG_MAPS, &config_map(&format!("c{index}"))).await.is(201);
    }

    auditor.close().await;
    let mut names = Vec::new();
    for list in webhook.take_requests() {
        assert_eq!((&list["kind"], &list["apiVersion"]), (&json!("EventList"), &json!("audit.k8s.io/v1")));
        let items = list["items"].as_array().unwrap();
        names.extend(
            items
                .iter()
                .map(|event| event["objectRef"]["name"].as_str().unwrap().to_owned()),
        );
    }

    names.sort();
    assert_eq!(names, ["c0", "c1", "c2", "c3", "c4"]);
}

#[tokio::test]
async fn single_name_lists_and_deprecated_apis_are_marked() {
    let a = audited(&format!("{COMPLETE}rules: [{{level: Metadata}}]")).await;
    a.server
        .get(&format!("{CONFIG_MAPS}?fieldSelector=metadata.name%3Ds1"))
        .await
        .is(200);
    let event = a.take_one();
    assert_eq!((&event["verb"], &event["objectRef"]["name"]), (&json!("list"), &json!("s1")));
    assert!(event["annotations"]["k8s.io/deprecated"].is_null());

    a.server.get("/api/v1/endpoints").await.is(200);
    assert_eq!(a.take_one()["annotations"]["k8s.io/deprecated"], "true");
}

#[tokio::test]
async fn abandoned_request_is_logged_as_timeout_with_annotations() {
    let a = audited(&format!("{COMPLETE}rules: [{{level: Metadata, verbs: [create]}}]")).await;
    let rules =
        json!([{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}]);
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", silent.local_addr().unwrap());
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "matchConstraints": {"resourceRules": rules}, "auditAnnotations": [{"key": "seen", "valueExpression": "'yes'"}],
    }});

    let binding = json!({"metadata": {"name": "p"}, "spec": {"policyName": "p", "validationActions": ["Audit"]}});
    let webhook = json!({"metadata": {"name": "w"}, "webhooks": [{
        "name": "w.example.com", "rules": rules, "clientConfig": {"url": url},
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    }]});

    for (resource, object) in [
        ("validatingadmissionpolicies", policy),
        ("validatingadmissionpolicybindings", binding),
        ("validatingwebhookconfigurations", webhook),
    ] {
        a.server
            .post(&format!("/apis/admissionregistration.k8s.io/v1/{resource}"), &object)
            .await
            .is(201);
    }

    a.take();
    let object = config_map("c");
    // The request is dropped while the webhook's connection is still open.
    let _connection = tokio::select! {
        response = a.server.post(CONFIG_MAPS, &object) => panic!("{response:?}"),
        connection = silent.accept() => connection,
    };

    // A request that was offloaded to another thread is dropped there, after the poll in progress.
    let is_logged = async || std::fs::read_to_string(&a.log).unwrap().ends_with('\n');
    until_true("the event of the abandoned request", is_logged).await;

    let event = a.take_one();
    assert_eq!(
        (&event["responseStatus"]["code"], &event["responseStatus"]["reason"]),
        (&json!(504), &json!("Timeout"))
    );
    assert_eq!(event["annotations"]["p/seen"], "yes");
    a.server.get(&format!("{CONFIG_MAPS}/c")).await.is(404);
}
