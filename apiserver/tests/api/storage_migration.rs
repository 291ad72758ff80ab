//! StorageVersionMigrations, and the controller that rewrites their objects.

use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_apiserver_options::Config;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_cache_testing::InMemory;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::custom_resources::{CRDS, create_crd, widget, widget_crd};
use crate::encryption::{A, B, SECRETS, key, keys, secret, start_encrypted};
use crate::harness::{CONFIG_MAPS, Server, config_map, emulating};
use crate::reports::warnings;

const CONTROLLER: &str = "storage-version-migrator-controller";
const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
const BETA_MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1beta1/storageversionmigrations";

/// Creates a migration, and returns its path.
async fn create(server: &Server, collection: &str, group: &str, resource: &str) -> String {
    let spec = json!({"resource": {"group": group, "resource": resource}});
    let created = server
        .post(collection, &json!({"metadata": {"generateName": "m-"}, "spec": spec}))
        .await;
    format!("{collection}/{}", created.is(201).json()["metadata"]["name"].as_str().unwrap())
}

/// Returns the message of a condition that is true.
fn message<'a>(object: &'a Value, state: &str) -> Option<&'a str> {
    let mut conditions = object["status"]["conditions"].as_array()?.iter();
    conditions.find(|condition| condition["type"] == state && condition["status"] == "True")?["message"].as_str()
}

/// Waits for the end of a migration, and returns the message of its success or failure.
async fn outcome(server: &Server, path: &str) -> Result<String, String> {
    let ended = server
        .wait_until(path, |found| message(found, "Succeeded").or(message(found, "Failed")).is_some())
        .await;
    assert_eq!(message(&ended, "Running"), None);
    message(&ended, "Succeeded")
        .map(str::to_owned)
        .ok_or_else(|| message(&ended, "Failed").unwrap().to_owned())
}

async fn migrate(server: &Server, group: &str, resource: &str) -> Result<String, String> {
    outcome(server, &create(server, MIGRATIONS, group, resource).await).await
}

fn count_stored(server: &Server, prefix: &str, text: &str) -> usize {
    let values = server.cache.memory_backend().unwrap().values(prefix).concat();
    values.windows(text.len()).filter(|window| *window == text.as_bytes()).count()
}

/// Sends the updates of `resource` to a webhook that fails until the test gives it a response.
async fn add_webhook(server: &Server, resource: &str) -> TestServer {
    let backend = TestServer::start(MockResponses::default()).await;
    let client =
        json!({"url": format!("{}/validate", backend.url), "caBundle": BASE64_STANDARD.encode(&backend.ca_pem)});
    let webhook = json!({
        "name": "validate.example.com", "clientConfig": client, "rules": [rule("UPDATE", resource)],
        "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
    });
    let configuration = json!({"metadata": {"name": "validate"}, "webhooks": [webhook]});
    server
        .post(&format!("{ADMISSION}/validatingwebhookconfigurations"), &configuration)
        .await
        .is(201);
    backend
}

fn respond(backend: &TestServer, allowed: bool) {
    backend.responses.set_handler("/validate", move |review| {
        let response = json!({"uid": review["request"]["uid"], "allowed": allowed, "status": {"message": "frozen"}});
        (200, json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}).to_string())
    });
}

#[tokio::test]
async fn each_object_is_rewritten_once_with_the_new_key() {
    let encrypted = start_encrypted(&key("one", A)).await;
    let server = &encrypted.server;
    let controllers = server.run_controllers(CONTROLLER);
    for index in 0..40 {
        server.post(SECRETS, &secret(&format!("s{index}"))).await.is(201);
    }

    let mut before = server.get(&format!("{SECRETS}/s7")).await.is(200).json();
    encrypted.reload(&keys(("two", B), ("one", A))).await;
    for _ in 0..2 {
        let expected = "Migration of 40 objects completed with the encryption provider aesgcm:v1:two";
        assert_eq!(migrate(server, "", "secrets").await.as_deref(), Ok(expected));
        assert_eq!(count_stored(server, "/registry/core/secrets/", "k8s:enc:aesgcm:v1:two:"), 40);
    }

    let after = server.get(&format!("{SECRETS}/s7")).await.is(200).json();
    before["metadata"]["resourceVersion"] = after["metadata"]["resourceVersion"].clone();
    assert_eq!(after, before);
    controllers.stop().await;
}

#[tokio::test]
async fn custom_resources_move_to_the_storage_version_and_the_crd_forgets_the_old_one() {
    let server = Server::start().await;
    let mut crd = widget_crd(json!({"type": "object"}));
    let mut second = crd["spec"]["versions"][0].clone();
    second["name"] = "v2".into();
    second["storage"] = false.into();
    crd["spec"]["versions"].as_array_mut().unwrap().push(second);
    create_crd(&server, &crd).await;
    server
        .post("/apis/example.com/v1/namespaces/default/widgets", &widget("a", json!({})))
        .await
        .is(201);

    let set = |index: u8, value: bool| json!({"op": "add", "path": format!("/spec/versions/{index}/storage"), "value": value});
    let path = format!("{CRDS}/widgets.example.com");
    let switched = server
        .patch(&path, "application/json-patch+json", &json!([set(0, false), set(1, true)]))
        .await;
    assert_eq!(switched.is(200).json()["status"]["storedVersions"], json!(["v1", "v2"]));

    // The migration exists before the controller starts, as after a change of the leader.
    let migration = create(&server, MIGRATIONS, "example.com", "widgets").await;
    let controllers = server.run_controllers(CONTROLLER);
    outcome(&server, &migration).await.unwrap();
    assert_eq!(count_stored(&server, "/registry/example.com/widgets/", r#"{"apiVersion":"example.com/v2","kind""#), 1);

    let crd = server.get(&path).await.is(200).json();
    assert_eq!((&crd["status"]["storedVersions"], message(&crd, "StorageMigrating")), (&json!(["v2"]), None));
    controllers.stop().await;
}

#[tokio::test]
async fn a_crd_that_changes_during_its_migration_keeps_its_stored_versions() {
    let server = Server::start().await;
    let controllers = server.run_controllers(CONTROLLER);
    let crd = create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    server
        .post("/apis/example.com/v1/namespaces/default/widgets", &widget("a", json!({})))
        .await
        .is(201);

    let backend = add_webhook(&server, "widgets").await;
    let migration = create(&server, MIGRATIONS, "example.com", "widgets").await;
    let path = format!("{CRDS}/widgets.example.com");
    server.wait_until(&path, |crd| message(crd, "StorageMigrating").is_some()).await;

    let mut second = crd["spec"]["versions"][0].clone();
    second["name"] = "v2".into();
    let patch = json!([
        {"op": "add", "path": "/spec/versions/0/storage", "value": false},
        {"op": "add", "path": "/spec/versions/-", "value": second},
    ]);
    server.patch(&path, "application/json-patch+json", &patch).await.is(200);
    respond(&backend, true);
    outcome(&server, &migration).await.unwrap();
    assert_eq!(server.get(&path).await.is(200).json()["status"]["storedVersions"], json!(["v1", "v2"]));
    controllers.stop().await;
}

#[tokio::test]
async fn a_migration_waits_for_a_failing_webhook_and_fails_if_it_rejects() {
    let server = Server::start().await;
    let controllers = server.run_controllers(CONTROLLER);
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);

    let backend = add_webhook(&server, "configmaps").await;
    let waiting = create(&server, MIGRATIONS, "", "configmaps").await;
    let is_retrying =
        |found: &Value| message(found, "Running").is_some_and(|text| text.contains("failed calling webhook"));
    server.wait_until(&waiting, is_retrying).await;
    migrate(&server, "", "namespaces").await.expect("other resources do not wait");
    respond(&backend, true);
    outcome(&server, &waiting).await.unwrap();

    respond(&backend, false);
    let failure = migrate(&server, "", "configmaps").await.unwrap_err();
    assert!(failure.contains("default/a") && failure.contains("frozen"), "{failure}");
    controllers.stop().await;
}

#[tokio::test]
async fn a_resource_that_is_not_in_the_store_fails() {
    let server = Server::start().await;
    let controllers = server.run_controllers(CONTROLLER);
    for (group, resource, expected) in
        [("apps", "unknowns", "does not exist"), ("authentication.k8s.io", "tokenreviews", "is not stored")]
    {
        let failure = migrate(&server, group, resource).await.unwrap_err();
        assert!(failure.contains(expected), "{failure}");
    }
    controllers.stop().await;
}

#[tokio::test]
async fn the_beta_version_is_deprecated_from_1_37() {
    let warning = "299 - \"storagemigration.k8s.io/v1beta1 StorageVersionMigration is deprecated in v1.37+, \
                   unavailable in v1.40+; use storagemigration.k8s.io/v1 StorageVersionMigration\"";
    for (minor, expected) in [(36, &[][..]), (37, &[warning][..])] {
        let server = Server::with_config(Config {
            feature_gates: vec!["StorageVersionMigrator=true".to_owned()],
            runtime_config: vec!["storagemigration.k8s.io/v1beta1=true".to_owned()],
            ..emulating(Release::new(minor))
        })
        .await;
        assert_eq!(warnings(&server.get(BETA_MIGRATIONS).await.is(200)), expected);
    }
}

#[tokio::test]
async fn the_beta_version_needs_its_gate() {
    for enabled in [false, true] {
        let server = Server::with_config(Config {
            feature_gates: vec![format!("StorageVersionMigrator={enabled}")],
            runtime_config: vec!["storagemigration.k8s.io/v1beta1=true".to_owned()],
            ..emulating(Release::new(36))
        })
        .await;
        server.get(MIGRATIONS).await.is(404);
        server.get(BETA_MIGRATIONS).await.is(if enabled { 200 } else { 404 });

        if enabled {
            let controllers = server.run_controllers(CONTROLLER);
            outcome(&server, &create(&server, BETA_MIGRATIONS, "", "namespaces").await)
                .await
                .unwrap();
            controllers.stop().await;
        }
    }
}
