//! Webhooks and policies from the files in a plugin's `staticManifestsDir`.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::future::join_all;
use kuorum_apiserver::server::assemble;
use kuorum_apiserver_access::auth::setup::authenticators;
use kuorum_apiserver_access::tls::ClientCa;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_telemetry::monitoring;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_cache::Cache;
use kuorum_cache_testing::InMemory;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::until_true;

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map, emulating};
use crate::monitoring::{rerun_in_subprocess, sum};

const POLICIES: &str = "ValidatingAdmissionPolicy";
const WEBHOOKS: &str = "ValidatingAdmissionWebhook";
const NAME: &str = "guard.static.k8s.io";
const METRICS: &str = "apiserver_manifest_admission_config_controller";

/// An AdmissionConfiguration that gives one plugin a manifest directory.
struct Directory(tempfile::TempDir);

impl Directory {
    fn new(plugin: &str, documents: &[Value]) -> Self {
        let directory = Directory(tempfile::tempdir().unwrap());
        std::fs::create_dir(directory.path("manifests")).unwrap();
        directory.configure(plugin, directory.path("manifests").to_str().unwrap());
        directory.write(documents);
        directory
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn configure(&self, plugin: &str, manifests: &str) {
        let kind = format!("{}Configuration", if plugin.ends_with("Webhook") { "WebhookAdmission" } else { plugin });
        let settings =
            json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": kind, "staticManifestsDir": manifests});
        let configuration = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration",
            "plugins": [{"name": plugin, "configuration": settings}],
        });
        std::fs::write(self.path("admission.json"), configuration.to_string()).unwrap();
    }

    /// Replaces the directory's one file atomically.
    fn write(&self, documents: &[Value]) {
        let text = documents.iter().map(Value::to_string).collect::<Vec<_>>().join("\n---\n");
        std::fs::write(self.path("next"), text).unwrap();
        std::fs::rename(self.path("next"), self.path("manifests/all.yaml")).unwrap();
    }

    fn config(&self, release: Release) -> Config {
        Config {
            admission_control_config_file: Some(self.path("admission.json")),
            ..emulating(release)
        }
    }

    async fn serve(&self) -> Server {
        Server::with_config(self.config(Release::LATEST)).await
    }
}

fn start_error(config: Config) -> String {
    let cache = Cache::memory();
    let authenticator = authenticators(&config, &cache, Arc::new(ClientCa::load(None).unwrap()))
        .unwrap()
        .authenticator;
    assemble(config, cache, authenticator, "127.0.0.1:6443".to_owned())
        .err()
        .expect("it started")
        .to_string()
}

fn object(kind: &str, name: &str, field: &str, value: Value) -> Value {
    let mut object = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}});
    object[field] = value;
    object
}

/// Returns a policy that rejects the requests that `rule` matches with `message`, and its binding.
fn denying_policy(name: &str, rule: Value, message: &str) -> [Value; 2] {
    let validations = json!([{"expression": "false", "message": message}]);
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": validations});
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    [object(POLICIES, name, "spec", policy), object("ValidatingAdmissionPolicyBinding", name, "spec", binding)]
}

fn no_secrets(message: &str) -> [Value; 2] {
    denying_policy(NAME, rule("CREATE", "secrets"), message)
}

/// Returns why a Secret cannot be created, or an empty string if it can.
async fn secret_denial(server: &Server) -> String {
    let secret = json!({"metadata": {"name": "s"}});
    server
        .post("/api/v1/namespaces/default/secrets?dryRun=All", &secret)
        .await
        .message()
}

fn webhook_configuration(kind: &str, name: &str, client_config: Value) -> Value {
    let webhook = json!({
        "name": "hook.example.com", "clientConfig": client_config, "rules": [rule("CREATE", "configmaps")],
        "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
    });
    object(kind, name, "webhooks", json!([webhook]))
}

/// Makes `backend` give `response` to the reviews at `path`, and returns the `clientConfig` for that.
fn respond(backend: &TestServer, path: &str, response: Value) -> Value {
    backend.responses.set_handler(path, move |review| {
        let mut response = response.clone();
        response["uid"] = review["request"]["uid"].clone();
        (200, json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}).to_string())
    });
    json!({"url": format!("{}{path}", backend.url), "caBundle": BASE64_STANDARD.encode(&backend.ca_pem)})
}

#[tokio::test]
async fn a_policy_is_in_force_without_being_an_object_in_the_api() {
    let directory =
        Directory::new(POLICIES, &[json!({"apiVersion": "v1", "kind": "List", "items": no_secrets("no").to_vec()})]);
    let server = directory.serve().await;
    let denial = secret_denial(&server).await;
    assert!(denial.ends_with(&format!("'{NAME}' with binding '{NAME}' denied request: no")), "{denial}");

    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    server
        .get(&format!("{ADMISSION}/validatingadmissionpolicies/{NAME}"))
        .await
        .is(404);
}

#[tokio::test]
async fn only_a_policy_from_a_file_guards_the_admission_configuration() {
    let directory =
        Directory::new(POLICIES, &denying_policy(NAME, rule("DELETE", "validatingadmissionpolicies"), "keep"));
    let server = directory.serve().await;
    let policies = format!("{ADMISSION}/validatingadmissionpolicies");
    let bindings = format!("{ADMISSION}/validatingadmissionpolicybindings");
    let [policy, binding] = denying_policy("api", rule("UPDATE", "validatingadmissionpolicies"), "frozen");
    server.post(&policies, &policy).await.is(201);
    server.post(&bindings, &binding).await.is(201);
    server
        .patch(&format!("{policies}/api"), MERGE, &json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .is(200);

    for path in [format!("{policies}/api"), policies] {
        assert!(server.delete(&path).await.is(422).message().ends_with("denied request: keep"), "{path}");
    }
}

/// Returns a policy that adds `value` to the data of new ConfigMaps, and its binding.
fn mutating_policy(value: &str) -> [Value; 2] {
    let expression = format!(r#"[JSONPatch{{op: "add", path: "/data/added", value: "{value}"}}]"#);
    let policy = json!({
        "matchConstraints": {"resourceRules": [rule("CREATE", "configmaps")]}, "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}],
    });
    [
        object("MutatingAdmissionPolicy", NAME, "spec", policy),
        object("MutatingAdmissionPolicyBinding", NAME, "spec", json!({"policyName": NAME})),
    ]
}

#[tokio::test]
async fn a_mutating_policy_changes_objects_whichever_release_the_cluster_serves() {
    join_all(Release::all().map(|release| async move {
        let directory = Directory::new("MutatingAdmissionPolicy", &mutating_policy("yes"));
        let cache = Server::with_config(emulating(release)).await.cache;
        let server = Server::on_store(Config { emulated_version: None, ..directory.config(release) }, cache);
        let path = format!("{CONFIG_MAPS}?dryRun=All");
        let data = async || server.post(&path, &config_map("a")).await.is(201).json()["data"].clone();
        assert_eq!(data().await, json!({"added": "yes", "k": "v"}), "{release}");
        assert_eq!(server.app.features().release(), release);

        directory.write(&mutating_policy("again"));
        until_true("the reload", async || data().await["added"] == "again").await;
    }))
    .await;
}

#[tokio::test]
async fn a_validating_webhook_rejects_requests() {
    let backend = TestServer::start(MockResponses::default()).await;
    let client = respond(&backend, "/deny", json!({"allowed": false, "status": {"code": 403, "message": "closed"}}));
    let directory = Directory::new(WEBHOOKS, &[webhook_configuration("ValidatingWebhookConfiguration", NAME, client)]);
    let server = directory.serve().await;
    // The webhook has rejected the front-end's own ConfigMaps too, which must not prevent its start.
    assert!(server.app.bootstrapped.load(Ordering::Acquire));

    let rejected = server.post(CONFIG_MAPS, &config_map("a")).await.is(403);
    assert_eq!(rejected.message(), r#"admission webhook "hook.example.com" denied the request: closed"#);
}

#[tokio::test]
async fn mutating_webhooks_from_files_run_before_those_in_the_api() {
    let backend = TestServer::start(MockResponses::default()).await;
    let moving = |name: &str, from: &str, to: &str| {
        let patch = json!([{"op": "move", "from": format!("/data/{from}"), "path": format!("/data/{to}")}]);
        let response =
            json!({"allowed": true, "patchType": "JSONPatch", "patch": BASE64_STANDARD.encode(patch.to_string())});
        webhook_configuration("MutatingWebhookConfiguration", name, respond(&backend, &format!("/{name}"), response))
    };
    let directory = Directory::new("MutatingAdmissionWebhook", &[moving(NAME, "k", "first")]);
    let server = directory.serve().await;

    // By name, this one would come first.
    server
        .post(&format!("{ADMISSION}/mutatingwebhookconfigurations"), &moving("a", "first", "second"))
        .await
        .is(201);
    assert_eq!(server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json()["data"], json!({"second": "v"}));
}

#[tokio::test]
async fn static_order_places_the_webhooks_from_files() {
    let backend = TestServer::start(MockResponses::default()).await;
    let appending = |name: &str| {
        let patch = json!([{"op": "add", "path": "/metadata/finalizers/-", "value": format!("example.com/{name}")}]);
        let response =
            json!({"allowed": true, "patchType": "JSONPatch", "patch": BASE64_STANDARD.encode(patch.to_string())});
        webhook_configuration("MutatingWebhookConfiguration", name, respond(&backend, &format!("/{name}"), response))
    };

    for (order, names) in
        [("StaticFirst", [NAME, "a", "z"]), ("StaticLast", ["a", "z", NAME]), ("ByName", ["a", NAME, "z"])]
    {
        let directory = Directory::new("MutatingAdmissionWebhook", &[appending(NAME)]);
        let file = directory.path("admission.json");
        let mut settings: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        settings["plugins"][0]["configuration"]["staticOrder"] = order.into();
        std::fs::write(file, settings.to_string()).unwrap();

        let server = directory.serve().await;
        for name in ["z", "a"] {
            server
                .post(&format!("{ADMISSION}/mutatingwebhookconfigurations"), &appending(name))
                .await
                .is(201);
        }
        let mut object = config_map("a");
        object["metadata"]["finalizers"] = json!(["example.com/own"]);
        let expected = ["own"].iter().chain(&names).map(|name| format!("example.com/{name}"));
        let created = server.post(CONFIG_MAPS, &object).await.is(201).json();
        assert_eq!(created["metadata"]["finalizers"], json!(Vec::from_iter(expected)), "{order}");
    }
}

#[tokio::test]
async fn a_valid_change_is_loaded_and_an_invalid_one_keeps_the_previous_manifests() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let directory = Directory::new(POLICIES, &no_secrets("first"));
    let server = directory.serve().await;
    let metric = async |name: &str, labels: &str| {
        let text = String::from_utf8(server.get("/metrics").await.is(200).body).unwrap();
        sum(&text, &format!("{METRICS}_{name}"), &format!(r#"plugin="{POLICIES}",{labels}"#))
    };

    directory.write(&no_secrets("second"));
    until_true("the changed manifest", async || secret_denial(&server).await.ends_with("second")).await;

    let [_, binding_without_policy] = no_secrets("third");
    directory.write(&[binding_without_policy]);
    until_true("a failed reload", async || metric("automatic_reloads_total", r#"status="failure""#).await == Some(1.0))
        .await;
    assert!(secret_denial(&server).await.ends_with("second"));
    assert_eq!(metric("automatic_reloads_total", r#"status="success""#).await, Some(2.0));
    assert_eq!(metric("last_config_info", r#"hash="sha256:"#).await, Some(1.0), "one hash is current");
    assert!(metric("automatic_reload_last_timestamp_seconds", r#"status="failure""#).await > Some(1e9));

    std::fs::remove_file(directory.path("manifests/all.yaml")).unwrap();
    until_true("the removal of the manifest", async || secret_denial(&server).await.is_empty()).await;
}

#[tokio::test]
async fn invalid_manifests_prevent_the_start() {
    let [policy, binding] = no_secrets("no");
    let with = |object: &Value, field: &str, value: Value| {
        let mut changed = object.clone();
        changed["spec"][field] = value;
        vec![changed]
    };

    let service = json!({"service": {"namespace": "default", "name": "hook"}});
    let webhook = webhook_configuration("ValidatingWebhookConfiguration", NAME, service);
    for (plugin, documents, expected) in [
        (POLICIES, denying_policy("plain", rule("CREATE", "pods"), "no").to_vec(), "must have a name ending with"),
        (POLICIES, vec![policy.clone(), policy.clone()], "duplicate name"),
        (POLICIES, vec![binding.clone()], "does not exist in the manifest directory"),
        (POLICIES, with(&policy, "validation", json!([])), r#"unknown field "spec.validation""#),
        (POLICIES, with(&policy, "validations", json!([{"expression": "1 +"}])), "spec.validations[0].expression"),
        (POLICIES, with(&policy, "paramKind", json!({"apiVersion": "v1", "kind": "Secret"})), "spec.paramKind is not"),
        (POLICIES, with(&binding, "paramRef", json!({"name": "p"})), "spec.paramRef is not"),
        (POLICIES, vec![json!({"apiVersion": "v1", "kind": "List", "item": []})], r#"unknown field "item""#),
        (POLICIES, vec![json!("text")], "unsupported resource type"),
        (POLICIES, vec![webhook.clone()], "unsupported resource type"),
        (WEBHOOKS, vec![webhook], "clientConfig.service is not"),
    ] {
        let directory = Directory::new(plugin, &documents);
        let error = start_error(directory.config(Release::LATEST));
        assert!(error.contains(plugin) && error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn the_directory_must_be_absolute_and_readable() {
    let directory = Directory::new(POLICIES, &[]);
    let missing = directory.path("missing");
    for (path, expected) in [("manifests", "must be an absolute file path"), (missing.to_str().unwrap(), "cannot read")]
    {
        directory.configure(POLICIES, path);
        let error = start_error(directory.config(Release::LATEST));
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn the_gate_allows_manifests_and_reserves_their_names() {
    let directory = Directory::new(POLICIES, &no_secrets("no"));
    let path = format!("{ADMISSION}/validatingadmissionpolicies");
    let [policy, _] = no_secrets("no");

    for release in Release::all().filter(|release| *release >= Release::new(36)) {
        let gate = |enabled: bool| vec![format!("ManifestBasedAdmissionControlConfig={enabled}")];
        let error = start_error(Config { feature_gates: gate(false), ..directory.config(release) });
        assert!(error.contains("requires the ManifestBasedAdmissionControlConfig feature gate"), "{error}");

        let off = Server::with_config(Config { feature_gates: gate(false), ..emulating(release) }).await;
        assert!(
            off.post(&path, &policy).await.is(201).headers["warning"]
                .to_str()
                .unwrap()
                .contains("are reserved")
        );

        let on = Server::on_store(Config { feature_gates: gate(true), ..directory.config(release) }, off.cache.clone());
        assert!(secret_denial(&on).await.ends_with("denied request: no"));

        // An object from before the gate can still be changed and deleted.
        on.patch(&format!("{path}/{NAME}"), MERGE, &json!({"metadata": {"labels": {"a": "b"}}}))
            .await
            .is(200);
        on.delete(&format!("{path}/{NAME}")).await.is(200);
        assert!(on.post(&path, &policy).await.is(422).message().contains("are reserved"));
    }
}
