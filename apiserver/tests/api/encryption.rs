//! Encryption at rest through the API: stored values are encrypted and responses are not, across key rotation and key
//! loss.

use std::assert_matches;

use kuorum_apiserver_options::{Config, ServingOptions};
use kuorum_apiserver_state::backends::webhook::secrecy_of;
use kuorum_apiserver_state::encryption;
use kuorum_cache::Cache;
use kuorum_cache_testing::InMemory;
use kuorum_diagnostics::foreign_text::Secrecy;
use kuorum_platform::reloading::ReloadError;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};

pub const SECRETS: &str = "/api/v1/namespaces/default/secrets";
pub const A: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";
pub const B: &str = "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXphYmNkZWY=";

pub struct EncryptedServer {
    pub server: Server,
    transformer: std::sync::Arc<kuorum_encryption::Encryption>,
}

fn configuration(providers: &str) -> String {
    format!(
        "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{{resources: [secrets, podtemplates], providers: [{providers}]}}]"
    )
}

pub fn key(name: &str, secret: &str) -> String {
    format!("aesgcm: {{keys: [{{name: {name}, secret: {secret}}}]}}")
}

pub fn keys(first: (&str, &str), second: (&str, &str)) -> String {
    let key = |(name, secret)| format!("{{name: {name}, secret: {secret}}}");
    format!("aesgcm: {{keys: [{}, {}]}}", key(first), key(second))
}

pub async fn start_encrypted(providers: &str) -> EncryptedServer {
    start_release(Release::LATEST, providers).await
}

async fn start_release(release: Release, providers: &str) -> EncryptedServer {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), configuration(providers)).unwrap();
    let serving = ServingOptions {
        encryption_provider_config: Some(file.path().to_owned()),
        encryption_provider_config_automatic_reload: true,
        ..ServingOptions::default()
    };

    let cache = Cache::memory();
    let feature_gates = vec!["AllowUnsafeMalformedObjectDeletion=true".to_owned()];
    let config = Config {
        emulated_version: Some(release),
        leader_elect: false,
        ..Config::default()
    };
    let config = Config { serving, feature_gates, ..config };
    let transformer = encryption::load(&config, &cache).await.unwrap().unwrap();
    let server = Server::on_store(config, cache);
    assert!(server.app.encryption.set(transformer.clone()).is_ok());

    kuorum_apiserver_controllers::bootstrap::run(server.app.clone(), 6443).await;
    EncryptedServer { server, transformer }
}

impl EncryptedServer {
    pub async fn reload(&self, providers: &str) {
        self.transformer.reload(configuration(providers).as_bytes()).await.unwrap();
        self.server.cache.retry_unreadable();
    }

    /// Returns all current and past stored values of a resource in the core group.
    fn stored(&self, plural: &str) -> Vec<u8> {
        let memory = self.server.cache.memory_backend().unwrap();
        memory.values(&format!("/registry/core/{plural}/")).concat()
    }
}

pub fn secret(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"k": "planted"}})
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// base64 of "planted"
const PLANTED: &str = "cGxhbnRlZA==";

#[tokio::test]
async fn stored_values_are_encrypted_and_responses_are_not() {
    let s = start_encrypted(&key("one", A)).await;
    s.server.post(SECRETS, &secret("s")).await.is(201);
    s.server.post(CONFIG_MAPS, &config_map("c")).await.is(201);
    let stored = s.stored("secrets");
    assert!(contains(&stored, "k8s:enc:aesgcm:v1:one:") && !contains(&stored, PLANTED));
    assert!(contains(&s.stored("configmaps"), "\"k\":\"v\""), "other resources are not encrypted");

    for path in [format!("{SECRETS}/s"), SECRETS.to_owned(), format!("{SECRETS}?watch=1&timeoutSeconds=1")] {
        let response = s.server.get(&path).await.is(200);
        assert!(contains(&response.body, PLANTED), "{path}");
    }

    let patched = s
        .server
        .patch(&format!("{SECRETS}/s"), MERGE, &json!({"metadata": {"labels": {"a": "b"}}}))
        .await;
    assert_eq!(patched.is(200).json()["data"]["k"], PLANTED);

    s.server.delete(&format!("{SECRETS}/s")).await.is(200);
    s.server.get(&format!("{SECRETS}/s")).await.is(404);
    assert!(!contains(&s.stored("secrets"), PLANTED), "the history has no plaintext either");
}

#[tokio::test]
async fn no_op_update_is_written_when_the_key_is_stale() {
    let s = start_encrypted("identity: {}").await;
    let created = s.server.post(SECRETS, &secret("s")).await.is(201).json();
    assert!(contains(&s.stored("secrets"), PLANTED), "not encrypted yet");
    let path = format!("{SECRETS}/s");
    let version = |object: &Value| object["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    let same = s.server.put(&path, &created).await.is(200).json();
    assert_eq!(version(&same), version(&created), "nothing to write");

    // Rotate as an operator does: make the new key the first, then replace every object with itself.
    s.reload(&format!("{{{}}}, {{identity: {{}}}}", key("one", A))).await;
    let first = s.server.put(&path, &same).await.is(200).json();
    assert_ne!(version(&first), version(&same));
    assert!(contains(&s.stored("secrets"), "k8s:enc:aesgcm:v1:one:"));

    s.reload(&keys(("two", B), ("one", A))).await;
    let second = s.server.put(&path, &first).await.is(200).json();
    assert_ne!(version(&second), version(&first));
    let third = s.server.put(&path, &second).await.is(200).json();
    assert_eq!(version(&third), version(&second), "written with the new key already");
    s.reload(&key("two", B)).await;
    s.server.get(&path).await.is(200);
}

#[tokio::test]
async fn lost_key_is_an_internal_error_not_a_404() {
    let s = start_release(Release::new(36), &key("one", A)).await;
    s.server.post(SECRETS, &secret("s")).await.is(201);
    s.server
        .post("/api/v1/namespaces/kube-system/secrets", &secret("t"))
        .await
        .is(201);
    s.reload(&key("two", B)).await;

    // Reload the cache, as if another front-end had started with the wrong key.
    let spec = s.server.cache.resource("/registry/core/secrets/").unwrap().spec().clone();
    s.server.cache.unregister("/registry/core/secrets/");
    s.server.cache.register(spec);

    let expected = "Internal error occurred: unable to transform key \"/registry/core/secrets/default/s\": no matching key was found for the provided AES transformer";
    let path = format!("{SECRETS}/s");
    for (method, path) in [("GET", path.as_str()), ("GET", SECRETS), ("DELETE", path.as_str()), ("DELETE", SECRETS)] {
        let rejected = s.server.call(method, path, None).await.is(500);
        assert_eq!(rejected.message(), expected, "{method} {path}");
        assert_eq!(rejected.json()["reason"], "InternalError");
    }

    let patch = s.server.patch(&path, MERGE, &json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!(patch.is(500).message(), expected);

    s.server.get(&format!("{SECRETS}?watch=1&timeoutSeconds=1")).await.is(500);
    s.server.post(SECRETS, &secret("s")).await.is(409);
    // Requests that touch no object encrypted with the lost key still work.
    s.server.get("/api/v1/namespaces/kube-public/secrets").await.is(200);
    s.server.get(&format!("{SECRETS}/other")).await.is(404);
    s.server.post(SECRETS, &secret("new")).await.is(201);

    // Unsafe deletion works only for objects that cannot be decrypted.
    let unsafe_delete = "ignoreStoreReadErrorWithClusterBreakingPotential=true";
    let lost = "/api/v1/namespaces/kube-system/secrets/t";
    s.server
        .delete(&format!("{lost}?{unsafe_delete}&gracePeriodSeconds=0"))
        .await
        .is(422);
    s.server.delete(&format!("{lost}?{unsafe_delete}")).await.is(200);
    s.server.get(lost).await.is(404);

    for readable in [format!("{SECRETS}/new?{unsafe_delete}"), format!("{SECRETS}?{unsafe_delete}")] {
        s.server.delete(&readable).await.is(422);
    }

    s.reload(&keys(("two", B), ("one", A))).await;
    assert_eq!(s.server.get(&path).await.is(200).json()["data"]["k"], PLANTED);
    s.server.get(SECRETS).await.is(200);
}

#[tokio::test]
async fn invalid_config_file_keeps_the_current_keys() {
    let s = start_encrypted(&key("one", A)).await;
    assert_matches!(s.transformer.reload(b"nonsense").await, Err(ReloadError::Invalid(_)));
    s.server.post(SECRETS, &secret("s")).await.is(201);
    assert!(contains(&s.stored("secrets"), "k8s:enc:aesgcm:v1:one:"));

    // With automatic reload, the health check exists even without a KMS.
    s.server.get("/healthz/kms-providers").await.is(200);
    let plain = Server::start().await;
    plain.get("/healthz/kms-providers").await.is(404);
}

#[tokio::test]
async fn what_a_webhook_says_about_an_encrypted_object_is_confidential() {
    for (providers, of_templates) in [(key("a", A), Secrecy::Encrypted), ("identity: {}".to_owned(), Secrecy::Ordinary)]
    {
        let app = start_encrypted(&providers).await.server.app;
        let secrecy = |plural| secrecy_of(&app, &app.resource_named("", "v1", plural).unwrap().0);
        assert_eq!(
            ["secrets", "podtemplates", "pods"].map(secrecy),
            [Secrecy::Secret, of_templates, Secrecy::Ordinary]
        );
    }
}
