//! A guard never takes an object that cannot be decrypted for an absent one.

use std::sync::Arc;

use kuorum_apiserver_options::{Config, ServingOptions};
use kuorum_auth::authn::objects::{Kind, Objects};
use kuorum_cache::{Cache, Resource};
use kuorum_cache_testing::InMemory;
use kuorum_encryption::Encryption;
use kuorum_schema::json;
use tokio::time::{Duration, sleep};

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::encryption::{A, B, key};
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map, without_service_accounts};
use crate::unloading::{CORE, forbidden_writes, populate};

struct Encrypted {
    server: Server,
    encryption: Arc<Encryption>,
}

/// Returns a file that has the wrong key for one resource, and the right one for all others.
fn configuration(lost: &str) -> String {
    let [right, wrong] = [A, B].map(|secret| key("k", secret));
    format!(
        "{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [\
         {{resources: [{lost}], providers: [{wrong}]}}, {{resources: ['*.*'], providers: [{right}]}}]}}"
    )
}

impl Encrypted {
    async fn start() -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), configuration("none")).unwrap();
        let config = Config {
            serving: ServingOptions {
                encryption_provider_config: Some(file.path().to_owned()),
                ..ServingOptions::default()
            },
            authorization_mode: vec!["RBAC".into()],
            ..without_service_accounts()
        };

        let cache = Cache::memory();
        let encryption = kuorum_apiserver_state::encryption::load(&config, &cache)
            .await
            .unwrap()
            .unwrap();
        let server = Server::on_store(config, cache);
        kuorum_apiserver_controllers::bootstrap::run(server.app.clone(), 6443).await;
        Encrypted { server, encryption }
    }

    /// Loads `resource` again, as a front-end would that starts without the key of `lost`.
    async fn reload(&self, resource: &Resource, lost: &str) {
        self.encryption.reload(configuration(lost).as_bytes()).await.unwrap();
        self.server.cache.memory_backend().unwrap().reload(resource);
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn whichever_key_is_lost_nothing_is_admitted_or_denied_because_of_it() {
    let encrypted = Encrypted::start().await;
    let server = &encrypted.server;
    populate(server).await;
    let status = json!({"status": {"hard": {"secrets": "0"}, "used": {"secrets": "0"}}});
    server
        .patch(&format!("{CORE}/resourcequotas/q/status"), MERGE, &status)
        .await
        .is(200);
    let code_as = async |token: &str, path: &str| {
        let authorization = format!("Bearer {token}");
        server
            .call_with("GET", path, &[("authorization", &authorization)], None::<String>)
            .await
            .code
    };

    let kinds: Vec<_> = server.app.kinds.load().registry.stored().cloned().collect();
    for kind in kinds {
        let name = kind.qualified_resource();
        let resource = server.app.resource(&kind).unwrap();
        encrypted.reload(&resource, &name).await;

        for (plural, object) in forbidden_writes() {
            let code = server.post(&format!("{CORE}/{plural}?dryRun=All"), &object).await.code;
            assert!(code >= 400, "without the key of {name}, {object} gets {code}");
        }
        let allowed = code_as("alice-token", "/api/v1/nodes/n").await;
        assert!([200, 500, 503].contains(&allowed), "without the key of {name}, alice gets {allowed}");
        assert_eq!(code_as("alice-token", "/livez").await, 200, "{name}");

        encrypted.reload(&resource, "none").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_webhook_whose_service_cannot_be_decrypted_is_not_ignored() {
    let encrypted = Encrypted::start().await;
    let server = &encrypted.server;
    let service = json!({"metadata": {"name": "hook"}, "spec": {"clusterIP": "None"}});
    server.post(&format!("{CORE}/services"), &service).await.is(201);
    let webhook = json!({
        "name": "a.example.com", "failurePolicy": "Ignore", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "rules": [rule("CREATE", "configmaps")], "clientConfig": {"service": {"namespace": "default", "name": "hook"}},
    });
    let configuration = json!({"metadata": {"name": "a"}, "webhooks": [webhook]});
    server
        .post(&format!("{ADMISSION}/validatingwebhookconfigurations"), &configuration)
        .await
        .is(201);

    let services = server.cache.resource("/registry/core/services/").unwrap();
    encrypted.reload(&services, "services").await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(503);
}

#[tokio::test(start_paused = true)]
async fn the_account_of_a_token_is_not_absent_if_it_cannot_be_decrypted() {
    let encrypted = Encrypted::start().await;
    let server = &encrypted.server;
    let account = json!({"metadata": {"name": "app"}});
    server.post(&format!("{CORE}/serviceaccounts"), &account).await.is(201);

    let accounts = server.cache.resource("/registry/core/serviceaccounts/").unwrap();
    encrypted.reload(&accounts, "serviceaccounts").await;
    let objects = Objects::new(server.cache.clone());
    assert!(objects.read(Kind::ServiceAccount, "default", "app").await.is_err());
    assert!(objects.read(Kind::ServiceAccount, "default", "other").await.unwrap().is_none());
}
