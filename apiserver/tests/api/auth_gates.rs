//! Both positions of the feature gates of authentication and authorization.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_schema::features::Gate;
use kuorum_schema::json;
use rcgen::{CertificateParams, DnType, KeyPair};

use crate::authentication::with_tokens;
use crate::authorization::{as_user, grant, rule};
use crate::harness::{CONFIG_MAPS, Server, last_unlocked};
use crate::node_restriction::{as_kubelet, create_pod, restricted};
use crate::paths::aggregated::{BASE, register};

const ACCOUNT: &str = "/api/v1/namespaces/default/serviceaccounts/bot";

async fn server(gate: Gate, enabled: bool) -> Server {
    restricted(Config {
        feature_gates: vec![format!("{gate}={enabled}")],
        emulated_version: Some(last_unlocked(gate)),
        ..with_tokens()
    })
    .await
}

#[tokio::test]
async fn without_constrained_impersonation_only_the_verb_impersonate_counts() {
    for (enabled, code) in [(true, 200), (false, 403)] {
        let server = server(Gate::ConstrainedImpersonation, enabled).await;
        let identity = rule(&["impersonate:user-info"], "authentication.k8s.io", &["users"]);
        grant(&server, "alice", &[identity, rule(&["impersonate-on:user-info:list"], "", &["configmaps"])]).await;
        grant(&server, "bob", &[rule(&["list"], "", &["configmaps"])]).await;
        let headers = [("authorization", "Bearer alice-token"), ("impersonate-user", "bob")];
        server.call_with("GET", CONFIG_MAPS, &headers, None::<&str>).await.is(code);
        as_user(&server, "bob", "GET", CONFIG_MAPS, None).await.is(200);
    }
}

#[tokio::test]
async fn without_the_create_check_get_opens_a_stream() {
    // The 404 is for the pod, which is looked up after authorization.
    for (enabled, code) in [(true, 403), (false, 404)] {
        let server = server(Gate::AuthorizePodWebsocketUpgradeCreatePermission, enabled).await;
        grant(&server, "reader", &[rule(&["get"], "", &["pods/exec"])]).await;
        as_user(&server, "reader", "GET", "/api/v1/namespaces/default/pods/none/exec", None)
            .await
            .is(code);
    }
}

#[tokio::test]
async fn without_uid_validation_a_token_request_may_name_another_uid() {
    for (enabled, code) in [(true, 409), (false, 201)] {
        let server = server(Gate::TokenRequestServiceAccountUIDValidation, enabled).await;
        server
            .post(&format!("{ACCOUNT}/token"), &json!({"metadata": {"uid": "other"}}))
            .await
            .is(code);
    }
}

#[tokio::test]
async fn without_the_audience_restriction_a_node_requests_any_audience() {
    let denial = r#"forbidden: system:node:n1 is not authorized to request tokens for audience "vault""#;
    for (enabled, code) in [(true, 403), (false, 201)] {
        let server = server(Gate::ServiceAccountNodeAudienceRestriction, enabled).await;
        let uid = create_pod(&server, "p", "n1", json!([])).await;
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid});
        let request = json!({"spec": {"audiences": ["vault"], "boundObjectRef": bound}});
        let message = as_kubelet(&server, "POST", &format!("{ACCOUNT}/token"), Some(&request))
            .await
            .is(code)
            .message();
        assert_eq!(message.ends_with(denial), enabled, "{message}");
    }
}

#[tokio::test]
async fn a_node_reads_service_accounts_only_for_a_feature_that_needs_them() {
    for (credential_providers, pod_certificates, code) in [(true, false, 200), (false, true, 200), (false, false, 403)]
    {
        let feature_gates = vec![
            format!("KubeletServiceAccountTokenForCredentialProviders={credential_providers}"),
            format!("PodCertificateRequest={pod_certificates}"),
        ];
        let emulated_version = Some(last_unlocked(Gate::PodCertificateRequest));
        let server = restricted(Config { feature_gates, emulated_version, ..with_tokens() }).await;
        create_pod(&server, "p", "n1", json!([])).await;

        // A consistent read waits until the node graph has the pod.
        server.get("/api/v1/pods").await.is(200);
        as_kubelet(&server, "GET", ACCOUNT, None).await.is(code);
    }
}

#[tokio::test]
async fn with_insecure_requests_a_node_asks_for_the_certificate_of_another() {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "system:node:n2");
    let pem = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
    let spec = json!({
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet", "usages": ["client auth"],
        "request": STANDARD.encode(pem),
    });
    let request = json!({"metadata": {"name": "n2"}, "spec": spec});
    for (enabled, code) in [(false, 403), (true, 201)] {
        let server = server(Gate::AllowInsecureKubeletCertificateSigningRequests, enabled).await;
        let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
        as_kubelet(&server, "POST", path, Some(&request)).await.is(code);
    }
}

#[tokio::test]
async fn without_the_uid_header_an_extension_server_gets_no_uid() {
    for (enabled, expected) in [(true, Some("admin")), (false, None)] {
        let server = server(Gate::RemoteRequestHeaderUID, enabled).await;
        let extension = TestServer::start(MockResponses::default()).await;
        let path = format!("{BASE}/things");
        extension.responses.set(&path, 200, json!({"items": []}));
        register(&server, &extension).await;
        server.wait_until(&path, |response| response["items"].is_array()).await;

        let headers = extension
            .responses
            .requests()
            .into_iter()
            .find(|request| request.path == path)
            .unwrap()
            .headers;
        assert_eq!(headers.get("x-remote-uid").map(|uid| uid.to_str().unwrap()), expected);
    }
}
