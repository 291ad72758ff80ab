//! Authentication: the lifecycle of service account tokens, TokenReview, impersonation and spoofed headers.

use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_options::Config;
use kuorum_schema::{Value, json};

use crate::harness::{Server, TestResponse};

const REVIEWS: &str = "/apis/authentication.k8s.io/v1";

/// Returns a configuration with a service account signing key.
pub fn with_tokens() -> Config {
    let key = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/auth/src/jwt/testdata/rsa.pem"));
    Config {
        service_account_signing_key_file: Some(key),
        ..Config::default()
    }
}

async fn create_service_account(server: &Server, name: &str) -> Value {
    let object = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}});
    server
        .call("POST", "/api/v1/namespaces/default/serviceaccounts", Some(&object))
        .await
        .is(201)
        .json()
}

async fn request_token(server: &Server, name: &str, spec: Value) -> TestResponse {
    let object = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
    server
        .call("POST", &format!("/api/v1/namespaces/default/serviceaccounts/{name}/token"), Some(&object))
        .await
}

async fn token(server: &Server, name: &str, spec: Value) -> String {
    request_token(server, name, spec).await.is(201).json()["status"]["token"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Sends a SelfSubjectReview with these headers.
async fn whoami(server: &Server, headers: &[(&str, &str)]) -> TestResponse {
    let body = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let mut all = vec![("content-type", "application/json")];
    all.extend_from_slice(headers);
    server
        .call_with("POST", &format!("{REVIEWS}/selfsubjectreviews"), &all, Some(body))
        .await
}

async fn bearer(server: &Server, token: &str) -> TestResponse {
    whoami(server, &[("authorization", &format!("Bearer {token}"))]).await
}

/// Returns a Secret of type `kubernetes.io/service-account-token`.
fn token_secret(name: &str, annotations: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": {"name": name, "annotations": annotations},
    })
}

#[tokio::test]
async fn token_secret_is_populated_and_deleted_with_its_service_account() {
    let server = Server::with_config(with_tokens()).await;
    let controllers = server.run_controllers("serviceaccount-token-controller");
    let secrets = "/api/v1/namespaces/default/secrets";
    let bot_annotations = json!({"kubernetes.io/service-account.name": "bot"});
    create_service_account(&server, "bot").await;
    server
        .post(secrets, &token_secret("bot-token", bot_annotations.clone()))
        .await
        .is(201);

    let path = format!("{secrets}/bot-token");
    let filled = server.wait_until(&path, |secret| secret["data"]["token"].is_string()).await;
    let token = STANDARD.decode(filled["data"]["token"].as_str().unwrap()).unwrap();
    let token = String::from_utf8(token).unwrap();
    let user = bearer(&server, &token).await.is(201).json()["status"]["userInfo"].clone();
    assert_eq!(user["username"], "system:serviceaccount:default:bot");

    // A Secret that its ServiceAccount lists counts as generated. The second request is served from the token cache.
    assert!(!bearer(&server, &token).await.headers.contains_key("warning"));

    let listed = json!({"secrets": [{"name": "bot-token"}]});
    server
        .patch("/api/v1/namespaces/default/serviceaccounts/bot", crate::harness::MERGE, &listed)
        .await
        .is(200);
    for _ in 0..2 {
        let warning = "299 - \"Use tokens from the TokenRequest API or manually created secret-based tokens instead of \
                       auto-generated secret-based tokens.\"";
        assert_eq!(bearer(&server, &token).await.is(201).headers["warning"], warning);
    }

    server.delete(&path).await.is(200);
    bearer(&server, &token).await.is(401);

    let impossible = json!({"kubernetes.io/service-account.name": "kube-system/admin"});
    server.post(secrets, &token_secret("kept", impossible)).await.is(201);

    // A Secret for another ServiceAccount UID is deleted immediately, and the others are deleted with the
    // ServiceAccount.
    let other = json!({"kubernetes.io/service-account.name": "bot", "kubernetes.io/service-account.uid": "another"});
    server.post(secrets, &token_secret("other", other)).await.is(201);
    server.wait_until_gone(&format!("{secrets}/other")).await;
    server.post(secrets, &token_secret("second", bot_annotations)).await.is(201);
    server
        .wait_until(&format!("{secrets}/second"), |secret| secret["data"]["token"].is_string())
        .await;
    server.delete("/api/v1/namespaces/default/serviceaccounts/bot").await.is(200);
    server.wait_until_gone(&format!("{secrets}/second")).await;
    server.get(&format!("{secrets}/kept")).await.is(200);
    controllers.stop().await;
}

#[tokio::test]
async fn a_token_works_on_every_front_end_until_its_account_is_deleted() {
    let one = Server::with_config(with_tokens()).await;
    let two = Server::on_store(with_tokens(), one.cache.clone());
    create_service_account(&one, "bot").await;

    let token = token(&one, "bot", json!({})).await;
    for server in [&one, &two, &one] {
        let user = bearer(server, &token).await.is(201).json()["status"]["userInfo"].clone();
        assert_eq!(user["username"], "system:serviceaccount:default:bot");
        assert!(
            user["extra"]["authentication.kubernetes.io/credential-id"][0]
                .as_str()
                .unwrap()
                .starts_with("JTI=")
        );
    }

    one.call("DELETE", "/api/v1/namespaces/default/serviceaccounts/bot", None)
        .await
        .is(200);
    // Both front-ends have just cached the token, which must not keep it valid.
    for server in [&one, &two] {
        bearer(server, &token).await.is(401);
    }

    // A recreated ServiceAccount has a new UID.
    create_service_account(&one, "bot").await;
    bearer(&two, &token).await.is(401);
}

#[tokio::test]
async fn nobody_owns_the_system_metadata_of_a_review() {
    let server = Server::with_config(with_tokens()).await;
    let review = json!({"metadata": {"deletionGracePeriodSeconds": 0}, "spec": {"token": "t"}});
    let review = server.post(&format!("{REVIEWS}/tokenreviews"), &review).await.is(201).json();
    assert!(!review.to_string().contains("deletionGracePeriodSeconds"), "{review}");
}

#[tokio::test]
async fn a_token_review_keeps_what_was_sent_except_the_verdict() {
    let server = Server::with_config(with_tokens()).await;
    for (token, error) in [("unknown", "invalid bearer token"), (" unknown", "sent")] {
        let status = json!({"authenticated": true, "user": {"username": "sent"}, "error": "sent"});
        let review = json!({"metadata": {"name": "a"}, "spec": {"token": token}, "status": status});
        let review = server.post(&format!("{REVIEWS}/tokenreviews"), &review).await.is(201).json();
        assert_eq!(review["status"], json!({"user": {"username": "sent"}, "error": error}));
        assert_eq!(review["metadata"]["name"], "a");
    }
}

#[tokio::test]
async fn token_for_another_audience_is_rejected() {
    let server = Server::with_config(with_tokens()).await;
    create_service_account(&server, "bot").await;
    let token = token(&server, "bot", json!({"audiences": ["vault"]})).await;
    bearer(&server, &token).await.is(401);

    let review = async |audiences: Value| {
        let spec = json!({"token": token, "audiences": audiences});
        let object = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec});
        server
            .call("POST", &format!("{REVIEWS}/tokenreviews"), Some(&object))
            .await
            .is(201)
            .json()["status"]
            .clone()
    };
    let status = review(json!(["x", "vault"])).await;
    assert_eq!((&status["authenticated"], &status["audiences"]), (&json!(true), &json!(["vault"])));

    let status = review(json!([])).await;
    assert!(status["authenticated"].is_null());
    assert!(
        status["error"]
            .as_str()
            .unwrap()
            .contains(r#"token audiences ["vault"] is invalid"#),
        "{status}"
    );
}

#[tokio::test]
async fn pod_token_of_3607_seconds_is_extended() {
    let server = Server::with_config(with_tokens()).await;
    create_service_account(&server, "bot").await;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
        "spec": {"serviceAccountName": "bot", "containers": [{"name": "c", "image": "i"}]},
    });
    server.call("POST", "/api/v1/namespaces/default/pods", Some(&pod)).await.is(201);

    let lifetime = async |spec: Value| {
        use base64::Engine;
        let token = token(&server, "bot", spec).await;
        let payload = token.split('.').nth(1).unwrap();
        let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(payload).unwrap();
        let claims: Value = serde_json::from_slice(&claims).unwrap();
        let warns = !claims["kubernetes.io"]["warnafter"].is_null();
        (claims["exp"].as_i64().unwrap() - claims["iat"].as_i64().unwrap(), warns)
    };

    let bound = json!({"kind": "Pod", "apiVersion": "v1", "name": "p"});
    assert_eq!(lifetime(json!({"expirationSeconds": 3607, "boundObjectRef": bound})).await, (365 * 86400, true));
    assert_eq!(lifetime(json!({"expirationSeconds": 3600, "boundObjectRef": bound})).await, (3600, false));
    assert_eq!(lifetime(json!({"expirationSeconds": 3607})).await, (3607, false));
}

#[tokio::test]
async fn long_tokens_are_shortened_with_a_warning() {
    let mut config = with_tokens();
    config.authentication.service_account_max_token_expiration = std::time::Duration::from_secs(3600);
    let server = Server::with_config(config).await;
    create_service_account(&server, "bot").await;
    let response = request_token(&server, "bot", json!({"expirationSeconds": 7200})).await.is(201);
    assert_eq!(response.json()["spec"]["expirationSeconds"], 3600);

    let warning = response.headers["warning"].to_str().unwrap();
    assert_eq!(warning, "299 - \"requested expiration of 7200 seconds shortened to 3600 seconds\"");
}

#[tokio::test]
async fn empty_values_are_not_taken_as_unset() {
    let server = Server::with_config(with_tokens()).await;
    create_service_account(&server, "bot").await;
    let rejected = request_token(&server, "bot", json!({"expirationSeconds": 0})).await.is(422);
    assert!(
        rejected
            .message()
            .ends_with("Invalid value: 0: may not specify a duration less than 10 minutes")
    );

    let nameless = json!({"boundObjectRef": {"kind": "Pod", "apiVersion": "v1"}});
    let rejected = request_token(&server, "bot", nameless).await.is(400);
    assert_eq!(rejected.message(), "Name parameter required.");
}

#[tokio::test]
async fn token_request_with_another_uid_conflicts() {
    let server = Server::with_config(with_tokens()).await;
    let uid = create_service_account(&server, "bot").await["metadata"]["uid"]
        .as_str()
        .unwrap()
        .to_owned();
    let path = "/api/v1/namespaces/default/serviceaccounts/bot/token";
    let object =
        |uid: &str| json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "metadata": {"uid": uid}});
    server.call("POST", path, Some(&object(&uid))).await.is(201);

    let rejected = server.call("POST", path, Some(&object("x"))).await.is(409);
    assert_eq!(
        rejected.message(),
        format!(
            "Operation cannot be fulfilled on TokenRequest.authentication.k8s.io \"bot\": the UID in the token request (x) does not match the UID of the service account ({uid})"
        )
    );
}

#[tokio::test]
async fn without_a_key_there_are_no_tokens() {
    let server = Server::start().await;
    create_service_account(&server, "bot").await;
    request_token(&server, "bot", json!({})).await.is(404);
    server.call("GET", "/openid/v1/jwks", None).await.is(404);
}

#[tokio::test]
async fn spoofed_request_headers_are_ignored() {
    let server = Server::with_config(with_tokens()).await;
    let spoofed = [
        ("authorization", "Bearer alice-token"),
        ("x-remote-user", "root"),
        ("x-remote-group", "system:masters"),
        ("x-remote-extra-scopes", "all"),
    ];
    let user = whoami(&server, &spoofed).await.is(201).json()["status"]["userInfo"].clone();
    assert_eq!(user, json!({"username": "alice", "uid": "alice-uid", "groups": ["dev", "system:authenticated"]}));
}

#[tokio::test]
async fn impersonation_requires_permission() {
    let server = Server::with_config(with_tokens()).await;
    let alice = ("authorization", "Bearer alice-token");
    for headers in [
        &[alice, ("impersonate-user", "admin")][..],
        &[alice, ("impersonate-user", "alice"), ("impersonate-group", "system:masters")],
        &[alice, ("impersonate-user", "system:serviceaccount:kube-system:x")],
        &[alice, ("impersonate-user", "system:node:n")],
        &[alice, ("impersonate-user", "bob"), ("impersonate-uid", "1")],
        &[alice, ("impersonate-user", "bob"), ("impersonate-extra-scopes", "all")],
    ] {
        whoami(&server, headers).await.is(403);
    }

    whoami(&server, &[alice, ("impersonate-group", "system:masters")]).await.is(400);
    // An impersonated request has only the impersonated user's permissions.
    let admin = ("authorization", "Bearer admin-token");
    let node = whoami(&server, &[admin, ("impersonate-user", "system:node:n1")])
        .await
        .is(201)
        .json();
    assert_eq!(node["status"]["userInfo"]["groups"], json!(["system:nodes", "system:authenticated"]));

    let nobody = [admin, ("impersonate-user", "nobody")];
    server
        .call_with("GET", "/api/v1/secrets", &nobody, None::<String>)
        .await
        .is(403);
}
