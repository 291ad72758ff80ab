//! Front-end startup with webhooks that reject or stall every write, and before the token signer is available.

use kuorum_apiserver_controllers::bootstrap;
use kuorum_schema::json;

use crate::harness::{Server, without_service_accounts};
use crate::tls::{Pki, config, get, start_with};

const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
const VIEW_ROLE: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles/view";

/// Registers a webhook for every write, and returns a front-end that has not started yet.
async fn restart_with_webhook(first: &Server, client_config: kuorum_schema::Value) -> Server {
    let webhook = json!({"metadata": {"name": "all"}, "webhooks": [{
        "name": "all.example.com", "clientConfig": client_config, "failurePolicy": "Fail", "timeoutSeconds": 30,
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]}],
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    }]});
    first.post(WEBHOOKS, &webhook).await.is(201);
    Server::on_store(without_service_accounts(), first.cache.clone())
}

#[tokio::test]
async fn a_webhook_that_fails_every_write_can_be_deleted_after_a_restart() {
    let first = Server::start().await;
    first.delete(VIEW_ROLE).await.is(200);
    let second = restart_with_webhook(&first, json!({"service": {"namespace": "default", "name": "missing"}})).await;
    second.get("/readyz").await.is(500);
    assert!(!bootstrap::run(second.app.clone(), 6443).await);

    second.get("/readyz").await.is(200);
    second.delete(&format!("{WEBHOOKS}/all")).await.is(200);
    bootstrap::retry_until_complete(second.app.clone(), 6443).await;
    second.get(VIEW_ROLE).await.is(200);
}

#[tokio::test]
async fn a_webhook_that_never_responds_does_not_keep_a_restart_from_being_ready() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", silent.local_addr().unwrap());
    let second = restart_with_webhook(&Server::start().await, json!({"url": url})).await;
    assert!(!bootstrap::run(second.app.clone(), 6443).await);
    second.get("/readyz").await.is(200);
}

#[tokio::test]
async fn a_restart_writes_nothing_but_its_leases() {
    let first = Server::start().await;
    let second = Server::on_store(without_service_accounts(), first.cache.clone());
    let before = first.cache.revision();
    assert!(bootstrap::run(second.app.clone(), 6443).await);
    assert!(first.cache.revision() - before <= 2, "the identity Lease, and the lease of the endpoint");
}

#[tokio::test]
async fn a_front_end_is_live_and_not_ready_while_it_waits_for_its_token_signer() {
    let pki = Pki::new();
    let mut config = config(&pki);
    config.service_account_issuer = vec!["https://issuer.example.com".to_owned()];
    config.authentication.service_account_signing_endpoint = Some(pki.path("signer.sock").display().to_string());
    let running = start_with(config).await;
    assert_eq!(get(&pki, running.address, true, None, "/livez").await.0, 200);

    let (code, checks) = get(&pki, running.address, true, None, "/readyz").await;
    assert!(code == 500 && checks.contains("[-]token-signer failed"), "{code} {checks}");
    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
}
