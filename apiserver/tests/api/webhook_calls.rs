//! What admission and conversion webhooks receive, and what becomes of their responses.

use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_schema::{Value, json};
use kuorum_test_support::wait;

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::custom_resources::{APPLY, CRDS, create_crd, widget_crd};
use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map};

/// A front-end and an HTTPS server for its webhooks.
pub struct Fixture {
    pub server: Server,
    backend: TestServer,
}

impl Fixture {
    pub async fn start() -> Self {
        Fixture {
            server: Server::start().await,
            backend: TestServer::start(MockResponses::default()).await,
        }
    }

    pub fn client_config(&self, path: &str) -> Value {
        json!({"url": format!("{}{path}", self.backend.url), "caBundle": BASE64_STANDARD.encode(&self.backend.ca_pem)})
    }

    /// Responds to the reviews at `path` with the `response` that `respond` returns for their `request`.
    pub fn serve(&self, path: &str, respond: impl Fn(&Value) -> Value + Send + 'static) {
        self.backend.responses.set_handler(path, move |review| {
            let mut response = respond(&review["request"]);
            response["uid"] = review["request"]["uid"].clone();
            (200, json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}).to_string())
        });
    }

    /// Returns the `request` of each review that was sent to `path`.
    pub fn received(&self, path: &str) -> Vec<Value> {
        let requests = self
            .backend
            .responses
            .requests()
            .into_iter()
            .filter(|request| request.path == path);
        requests.map(|request| request.body["request"].clone()).collect()
    }

    pub async fn add_mutating_webhook(&self, rule: Value, patch: Value) {
        let patch = BASE64_STANDARD.encode(patch.to_string());
        self.serve("/mutate", move |_| json!({"allowed": true, "patchType": "JSONPatch", "patch": patch}));
        let webhook = json!({
            "name": "mutate.example.com", "clientConfig": self.client_config("/mutate"), "rules": [rule],
            "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        });
        let configuration = json!({"metadata": {"name": "mutate"}, "webhooks": [webhook]});
        self.server
            .post(&format!("{ADMISSION}/mutatingwebhookconfigurations"), &configuration)
            .await
            .is(201);
    }

    /// Defines widgets whose `spec.replicas` is `spec.size` in `v1beta1`. Only `v1`, which is stored, can be scaled,
    /// and only `v1beta1` has a default.
    pub async fn define_widgets(&self) {
        self.serve("/convert", convert);
        let number = json!({"type": "integer"});
        let text = json!({"type": "string"});
        let spec = |properties: Value| widget_crd(json!({"type": "object", "properties": properties}));
        let mut crd = spec(json!({"replicas": number, "color": text, "note": text}));
        let scale = json!({"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"});
        crd["spec"]["versions"][0]["subresources"]["scale"] = scale;

        let mut beta = spec(json!({"size": number, "color": {"type": "string", "default": "red"}, "note": text}));
        let mut beta = beta["spec"]["versions"][0].take();
        beta["name"] = "v1beta1".into();
        beta["storage"] = false.into();
        beta["selectableFields"] = json!([{"jsonPath": ".spec.size"}]);
        crd["spec"]["versions"].as_array_mut().unwrap().push(beta);

        let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": self.client_config("/convert")});
        crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
        create_crd(&self.server, &crd).await;
    }

    async fn stop_serving_beta(&self) {
        let patch = json!([{"op": "replace", "path": "/spec/versions/1/served", "value": false}]);
        self.server
            .patch(&format!("{CRDS}/widgets.example.com"), "application/json-patch+json", &patch)
            .await
            .is(200);
    }

    async fn apply(&self, version: &str, manager: &str, spec: Value) -> TestResponse {
        self.server
            .patch(&format!("{}/a?fieldManager={manager}", widgets(version)), APPLY, &widget(version, spec))
            .await
    }

    async fn patch(&self, version: &str, subresource: &str, spec: Value) -> TestResponse {
        let path = format!("{}/a{subresource}?fieldManager=edit", widgets(version));
        self.server.patch(&path, MERGE, &json!({"spec": spec})).await
    }
}

pub fn convert(request: &Value) -> Value {
    let mut objects = request["objects"].clone();
    let is_to_v1 = request["desiredAPIVersion"] == "example.com/v1";
    let (from, to) = if is_to_v1 { ("size", "replicas") } else { ("replicas", "size") };
    for object in objects.as_array_mut().unwrap() {
        object["apiVersion"] = request["desiredAPIVersion"].clone();
        if let Some(value) = object.get_mut("spec").and_then(|spec| spec.as_object_mut()?.remove(from)) {
            object["spec"][to] = value;
        }
    }
    json!({"result": {"status": "Success"}, "convertedObjects": objects})
}

pub fn widgets(version: &str) -> String {
    format!("/apis/example.com/{version}/namespaces/default/widgets")
}

fn widget(version: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("example.com/{version}"), "kind": "Widget", "metadata": {"name": "a"}, "spec": spec})
}

/// Returns `<manager> <field>` for each owned field of `spec`, sorted.
fn owners(object: &Value) -> Vec<String> {
    let mut owners = Vec::new();
    for entry in object["metadata"]["managedFields"].as_array().into_iter().flatten() {
        let fields = entry["fieldsV1"]["f:spec"].as_object().into_iter().flat_map(|spec| spec.keys());
        let manager = entry["manager"].as_str().unwrap();
        owners.extend(fields.filter_map(|field| Some(format!("{manager} {}", field.strip_prefix("f:")?))));
    }

    owners.sort();
    owners
}

#[tokio::test]
async fn watchers_of_each_version_get_all_deletions_before_their_crd_goes() {
    let fixture = Fixture::start().await;
    let server = &fixture.server;
    fixture.define_widgets().await;
    for n in 0..20 {
        let mut widget = widget("v1", json!({"note": "x".repeat(10_000)}));
        widget["metadata"]["name"] = format!("w{n}").into();
        server.post(&widgets("v1"), &widget).await.is(201);
    }

    let mut watches = Vec::new();
    for version in ["v1", "v1beta1"] {
        watches.push(server.watch(&format!("{}?watch=1", widgets(version))).await);
    }
    server.delete(&format!("{CRDS}/widgets.example.com")).await.is(200);
    wait::until_true("the end of the API", async || server.get(&widgets("v1")).await.code == 404).await;

    for watch in watches {
        let events = String::from_utf8(watch.await.is(200).body).unwrap();
        let count = |kind: &str| events.matches(&format!(r#"{{"type":"{kind}""#)).count();
        assert_eq!([count("ADDED"), count("DELETED"), count("ERROR")], [20, 20, 0]);
    }
}

#[tokio::test]
async fn a_page_with_a_field_selector_converts_only_as_far_as_it_reads() {
    let fixture = Fixture::start().await;
    fixture.define_widgets().await;
    for n in 0..520 {
        let mut widget = widget("v1", json!({"replicas": n % 260}));
        widget["metadata"]["name"] = format!("w{n:03}").into();
        fixture.server.post(&widgets("v1"), &widget).await.is(201);
    }

    let list = async |query: &str| {
        let list = fixture
            .server
            .get(&format!("{}?fieldSelector=spec.size%3D250{query}", widgets("v1beta1")))
            .await;
        let items = list.is(200).json()["items"].as_array().cloned().unwrap();
        assert!(items.iter().all(|item| item["spec"]["size"] == 250));
        items.iter().map(|item| item["metadata"]["name"].clone()).collect::<Vec<_>>()
    };

    let converted = || -> usize {
        fixture
            .received("/convert")
            .iter()
            .map(|review| review["objects"].as_array().unwrap().len())
            .sum()
    };
    assert_eq!(list("&limit=1").await, ["w250"]);
    assert_eq!(converted(), 500);
    assert_eq!(list("").await, ["w250", "w510"]);
    assert_eq!(converted(), 520, "earlier results are reused");
}

#[tokio::test]
async fn managers_keep_their_fields_in_a_version_that_is_no_longer_served() {
    let fixture = Fixture::start().await;
    fixture.define_widgets().await;
    fixture.apply("v1beta1", "old", json!({"size": 1})).await.is(201);
    fixture.stop_serving_beta().await;
    assert!(
        fixture
            .apply("v1", "new", json!({"replicas": 2}))
            .await
            .is(409)
            .message()
            .contains(".spec.size")
    );

    let patched = fixture.patch("v1", "", json!({"note": "n"})).await.is(200).json();
    assert_eq!(owners(&patched), ["edit note", "old size"]);
    let moved = fixture.apply("v1", "old", json!({"color": "blue"})).await.is(200).json();
    assert_eq!(moved["spec"], json!({"color": "blue", "note": "n"}));
}

#[tokio::test]
async fn only_an_apply_needs_the_conversion_webhook_for_other_managers() {
    let fixture = Fixture::start().await;
    fixture.define_widgets().await;
    fixture.apply("v1beta1", "old", json!({"size": 1, "note": "n"})).await.is(201);
    fixture.backend.responses.set("/convert", 503, Value::Null);

    let calls = fixture.received("/convert").len();
    let patched = fixture.patch("v1", "", json!({"note": "x"})).await.is(200).json();
    assert_eq!(owners(&patched), ["edit note", "old size"]);
    assert_eq!(fixture.received("/convert").len(), calls + 1, "a failed call is not repeated");
    fixture.apply("v1", "new", json!({"replicas": 2})).await.is(500);
}

#[tokio::test]
async fn scaling_keeps_the_managers_of_a_version_without_scale() {
    let fixture = Fixture::start().await;
    fixture.define_widgets().await;
    fixture.apply("v1beta1", "old", json!({"note": "n"})).await.is(201);
    fixture.apply("v1", "new", json!({"replicas": 1})).await.is(200);
    fixture.patch("v1", "/scale", json!({"replicas": 2})).await.is(200);
    let scaled = fixture.server.get(&format!("{}/a", widgets("v1"))).await.is(200).json();
    assert_eq!(owners(&scaled), ["edit replicas", "old note"]);
}

#[tokio::test]
async fn the_conversion_webhook_receives_the_defaults_of_the_requested_version() {
    let fixture = Fixture::start().await;
    fixture.define_widgets().await;
    let last_stored = || {
        let request = fixture
            .received("/convert")
            .into_iter()
            .rfind(|r| r["desiredAPIVersion"] == "example.com/v1");
        request.unwrap()["objects"][0]["spec"].take()
    };

    fixture
        .server
        .post(&widgets("v1beta1"), &widget("v1beta1", json!({"size": 1})))
        .await
        .is(201);
    assert_eq!(last_stored(), json!({"size": 1, "color": "red"}));

    fixture.patch("v1", "", json!({"color": null})).await.is(200);
    fixture.patch("v1beta1", "", json!({"size": 2})).await.is(200);
    assert_eq!(last_stored(), json!({"size": 2, "color": "red"}));
}

#[tokio::test]
async fn admission_webhooks_of_a_version_that_is_no_longer_served_are_called() {
    let fixture = Fixture::start().await;
    fixture.define_widgets().await;
    fixture.stop_serving_beta().await;
    let mut rule = rule("CREATE", "widgets");
    rule["apiVersions"] = json!(["v1beta1"]);
    fixture
        .add_mutating_webhook(rule, json!([{"op": "add", "path": "/spec/size", "value": 3}]))
        .await;

    let created = fixture
        .server
        .post(&widgets("v1"), &widget("v1", json!({})))
        .await
        .is(201)
        .json();
    assert_eq!(created["spec"]["replicas"], 3);
}

#[tokio::test]
async fn mutating_webhooks_receive_a_scale_with_its_managers_before_it_is_validated() {
    let fixture = Fixture::start().await;
    let containers = json!([{"name": "c", "image": "i"}]);
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": containers}});
    let object = json!({"metadata": {"name": "a"}, "spec": {"replicas": 1, "template": template}});
    let path = "/api/v1/namespaces/default/replicationcontrollers";
    fixture
        .server
        .post(&format!("{path}?fieldManager=first"), &object)
        .await
        .is(201);

    let patch = json!([{"op": "replace", "path": "/spec/replicas", "value": 3}]);
    fixture.add_mutating_webhook(rule("UPDATE", "*/scale"), patch).await;
    let path = format!("{path}/a/scale?fieldManager=second");
    let scaled = fixture
        .server
        .patch(&path, MERGE, &json!({"spec": {"replicas": -1}}))
        .await
        .is(200)
        .json();
    assert_eq!(scaled["spec"]["replicas"], 3);

    let request = fixture.received("/mutate").pop().unwrap();
    assert_eq!(owners(&request["oldObject"]), ["first replicas"]);
    assert_eq!(owners(&request["object"]), ["second replicas"]);
}

#[tokio::test]
async fn a_patch_may_clear_the_kind_of_a_built_in_object_but_not_change_it() {
    for (kind, code) in [(json!(""), 201), (Value::Null, 201), (json!("Secret"), 500)] {
        let fixture = Fixture::start().await;
        let patch = json!([{"op": "replace", "path": "/kind", "value": kind}, {"op": "remove", "path": "/apiVersion"}]);
        fixture.add_mutating_webhook(rule("CREATE", "configmaps"), patch).await;
        fixture.server.post(CONFIG_MAPS, &config_map("a")).await.is(code);
    }
}

#[tokio::test]
async fn the_status_of_a_denial_may_have_nulls_but_no_wrong_types() {
    let fixture = Fixture::start().await;
    fixture.add_mutating_webhook(rule("CREATE", "configmaps"), json!([])).await;
    let status = json!({"code": 403, "details": {"name": null, "causes": [{"field": "f", "reason": null}]}});
    fixture.serve("/mutate", move |_| json!({"allowed": false, "status": status}));
    let denial = fixture.server.post(CONFIG_MAPS, &config_map("a")).await.is(403).json();
    assert_eq!(denial["details"]["causes"][0]["field"], "f");

    fixture.serve("/mutate", |_| json!({"allowed": false, "status": {"code": "403"}}));
    let message = fixture.server.post(CONFIG_MAPS, &config_map("a")).await.is(500).message();
    assert!(message.ends_with("Status.response.status.code of type int32"), "{message}");
}

#[tokio::test]
async fn a_minimal_server_converts_and_mutates() {
    let backend = TestServer::start_minimal(MockResponses::default()).await;
    let fixture = Fixture { server: Server::start().await, backend };
    fixture.define_widgets().await;

    let patch = json!([{"op": "add", "path": "/spec/note", "value": "seen"}]);
    fixture.add_mutating_webhook(rule("CREATE", "widgets"), patch).await;
    fixture
        .server
        .post(&widgets("v1beta1"), &widget("v1beta1", json!({"size": 1})))
        .await
        .is(201);
    let stored = fixture.server.get(&format!("{}/a", widgets("v1"))).await.is(200).json();
    assert_eq!(stored["spec"], json!({"replicas": 1, "color": "red", "note": "seen"}));
}

#[tokio::test]
async fn a_crd_is_established_once_its_ca_bundle_has_a_certificate() {
    let fixture = Fixture::start().await;
    let mut crd = widget_crd(json!({"type": "object"}));
    let path = format!("{CRDS}/widgets.example.com");
    let placeholder = json!({"url": fixture.backend.url, "caBundle": BASE64_STANDARD.encode("\n")});
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": placeholder});
    crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
    fixture.server.post(CRDS, &crd).await.is(201);

    let is_established = |crd: &Value, status: &str, reason: &str| {
        let mut conditions = crd["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|found| found["type"] == "Established" && found["status"] == status && found["reason"] == reason)
    };
    fixture
        .server
        .wait_until(&path, |crd| is_established(crd, "False", "InvalidCABundle"))
        .await;

    let injected = json!({"spec": {"conversion": {"webhook": {"clientConfig": fixture.client_config("/convert")}}}});
    fixture.server.patch(&path, MERGE, &injected).await.is(200);
    fixture
        .server
        .wait_until(&path, |crd| is_established(crd, "True", "InitialNamesAccepted"))
        .await;
    fixture.server.get(&widgets("v1")).await.is(200);
}
