//! ClusterTrustBundle: its validation, its versions, and who may read and write it.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

use crate::harness::{MERGE, Server, TestResponse, without_service_accounts};
use crate::node_restriction::as_kubelet;
use crate::pod_certificates::project;

const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const BETA_BUNDLES: &str = "/apis/certificates.k8s.io/v1beta1/clustertrustbundles";

fn certificate(is_ca: IsCa) -> String {
    let mut params = CertificateParams::default();
    params.is_ca = is_ca;
    params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
}

pub fn ca() -> String {
    certificate(IsCa::Ca(BasicConstraints::Unconstrained))
}

fn bundle(name: &str, signer: &str, text: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": text}})
}

/// Grants a user one rule of the group certificates.k8s.io, through a ClusterRole called `name`.
pub async fn grant(server: &Server, name: &str, user: &str, mut rule: Value) {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    rule["apiGroups"] = json!(["certificates.k8s.io"]);
    server
        .post(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": name}, "rules": [rule]}))
        .await
        .is(201);

    let binding = json!({
        "metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "User", "name": user}],
    });
    server.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.is(201);
}

pub async fn as_user(server: &Server, user: &str, method: &str, path: &str, body: Option<&Value>) -> TestResponse {
    let content_type = if method == "PATCH" { MERGE } else { "application/json" };
    let headers = [("impersonate-user", user), ("content-type", content_type)];
    server.call_with(method, path, &headers, body.map(Value::to_string)).await
}

/// Returns the cells of each row of a list's Table.
pub async fn rows(server: &Server, path: &str) -> Vec<Value> {
    let accept = [("accept", "application/json;as=Table;g=meta.k8s.io;v=v1")];
    let table = server.call_with("GET", path, &accept, None::<String>).await.is(200).json();
    table["rows"]
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row["cells"].clone())
        .collect()
}

#[tokio::test]
async fn a_bundle_has_distinct_ca_certificates() {
    let server = Server::start().await;
    let one = ca();
    let other = ca();

    for (text, expected) in [
        ("no certificate".to_owned(), "at least one trust anchor must be provided"),
        (format!("{one}{}", certificate(IsCa::ExplicitNoCa)), "entry 1 does not have the CA bit set"),
        (KeyPair::generate().unwrap().serialize_pem(), "entry 0 has bad block type: PRIVATE KEY"),
        (one.replacen('\n', "\nKey: value\n\n", 1), "entry 0 has PEM block headers"),
        (one.replacen('\n', "\nAAAA\n", 1), "entry 0 does not parse as X.509"),
        (format!("{one}{other}{one}"), "duplicate trust anchor (indices [0 2])"),
        (format!("{one}{}", "#".repeat(1 << 20)), "Too long: may not be more than 1048576 bytes"),
    ] {
        let message = server.post(BUNDLES, &bundle("roots", "", &text)).await.is(422).message();
        assert!(message.ends_with(expected), "{message}");
    }

    let damaged = one.replacen('\n', "\n!\n", 1);
    server
        .post(BUNDLES, &bundle("roots", "", &format!("# old\n{one}{damaged}\n# new\n{other}")))
        .await
        .is(201);
    let change = |text: &str| json!({"spec": {"trustBundle": text}});
    server.patch(&format!("{BUNDLES}/roots"), MERGE, &change("")).await.is(422);
    server.patch(&format!("{BUNDLES}/roots"), MERGE, &change(&other)).await.is(200);
}

#[tokio::test]
async fn a_bundle_is_named_after_its_signer() {
    let server = Server::start().await;
    let ca = ca();
    for (name, signer, expected) in [
        ("example.com:a:roots", "", r#"without signer name must not have ":" in its name"#),
        ("example.com:b:roots", "example.com/a", "must be named with prefix example.com:a:"),
        ("example.com:a:b:roots", "example.com/a", "a lowercase RFC 1123 subdomain"),
        ("example:a:roots", "example/a", "should be a domain with at least two segments"),
    ] {
        let message = server.post(BUNDLES, &bundle(name, signer, &ca)).await.is(422).message();
        assert!(message.contains(expected), "{message}");
    }

    server
        .post(BUNDLES, &bundle("example.com:a:roots", "example.com/a", &ca))
        .await
        .is(201);
    server.post(BUNDLES, &bundle("roots", "", &ca)).await.is(201);

    let unsigned = json!({"spec": {"signerName": null}});
    let message = server
        .patch(&format!("{BUNDLES}/example.com:a:roots"), MERGE, &unsigned)
        .await
        .is(422)
        .message();
    assert!(message.contains(r#"spec.signerName: Invalid value: null: field is immutable"#), "{message}");

    let signed = json!(["example.com:a:roots", "example.com/a"]);
    assert_eq!(rows(&server, BUNDLES).await, [signed.clone(), json!(["roots", "<none>"])]);
    assert_eq!(rows(&server, &format!("{BUNDLES}?fieldSelector=spec.signerName%3Dexample.com/a")).await, [signed]);
}

#[tokio::test]
async fn writing_the_bundle_of_a_signer_needs_attest() {
    let server = Server::start().await;
    grant(&server, "write", "eve", json!({"verbs": ["create", "patch"], "resources": ["clustertrustbundles"]})).await;
    let eve = async |method: &str, path: &str, body: &Value| as_user(&server, "eve", method, path, Some(body)).await;
    let signed = |name: &str| bundle(&format!("example.com:a:{name}"), "example.com/a", &ca());
    let path = format!("{BUNDLES}/example.com:a:old");
    let replacement = json!({"spec": {"trustBundle": ca()}});
    server.post(BUNDLES, &signed("old")).await.is(201);

    eve("POST", BUNDLES, &bundle("roots", "", &ca())).await.is(201);
    let message = eve("POST", BUNDLES, &signed("new")).await.is(403).message();
    assert!(message.ends_with(r#"user not permitted to attest for signerName "example.com/a""#), "{message}");

    eve("PATCH", &path, &replacement).await.is(403);
    // The garbage collector and the storage version migrator write bundles without changing them.
    eve("PATCH", &path, &json!({"metadata": {"finalizers": ["example.com/keep"]}}))
        .await
        .is(200);

    let attest = json!({"verbs": ["attest"], "resources": ["signers"], "resourceNames": ["example.com/*"]});
    grant(&server, "attest", "eve", attest).await;
    eve("POST", BUNDLES, &signed("new")).await.is(201);
    eve("PATCH", &path, &replacement).await.is(200);

    as_user(&server, "system:serviceaccount:default:any", "GET", BUNDLES, None)
        .await
        .is(200);
    as_kubelet(&server, "GET", BUNDLES, None).await.is(200);
    as_user(&server, "eve", "GET", BUNDLES, None).await.is(403);
}

#[tokio::test]
async fn the_beta_version_needs_its_gate() {
    let config = |gates: &[&str]| Config {
        emulated_version: Some(Release::new(36)),
        feature_gates: gates.iter().map(|gate| (*gate).to_owned()).collect(),
        runtime_config: vec!["certificates.k8s.io/v1beta1=true".to_owned()],
        ..Config::default()
    };
    let role = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:cluster-trust-bundle-discovery";
    let server = Server::with_config(config(&[])).await;
    server.get(BETA_BUNDLES).await.is(404);
    server.get(role).await.is(404);

    let server = Server::with_config(config(&["ClusterTrustBundle=true"])).await;
    server.get(role).await.is(200);
    server.get(BUNDLES).await.is(404);
    server.post(BETA_BUNDLES, &bundle("roots", "", "")).await.is(422);
    server.post(BETA_BUNDLES, &bundle("roots", "", &ca())).await.is(201);
    let stored = server.get(&format!("{BETA_BUNDLES}/roots")).await.is(200).json();
    assert_eq!(stored["apiVersion"], "certificates.k8s.io/v1beta1");
}

#[tokio::test]
async fn a_projection_selects_by_name_or_by_signer() {
    let server = Server::start().await;
    for (source, expected) in [
        (json!({"path": "ca"}), "either name or signerName must be specified"),
        (json!({"path": "ca", "name": "a", "signerName": "example.com/a"}), "only one of name and signerName"),
        (json!({"path": "ca", "name": "a", "labelSelector": {}}), "labelSelector must be unset if name is specified"),
        (json!({"path": "ca", "name": "example.com:a:B"}), "not a valid clustertrustbundlename"),
        (json!({"path": "ca", "signerName": "a"}), "clusterTrustBundle.signerName: Invalid value"),
        (json!({"path": "/ca", "name": "a"}), "must be a relative path"),
        (json!({"name": "a"}), "clusterTrustBundle.path: Required value"),
    ] {
        let message = project(&server, json!([{"clusterTrustBundle": source}]))
            .await
            .is(422)
            .message();
        assert!(message.contains(expected), "{expected}: {message}");
    }
}

#[tokio::test]
async fn a_projection_is_dropped_while_a_gate_is_off() {
    let source = json!({"path": "ca", "signerName": "example.com/a", "labelSelector": {}});
    for (gates, is_kept, bundles) in
        [("", true, 200), ("ClusterTrustBundleProjection=false", false, 200), ("ClusterTrustBundle=false", false, 404)]
    {
        let server = Server::with_config(Config {
            feature_gates: vec![gates.to_owned()],
            ..without_service_accounts()
        })
        .await;
        let pod = project(&server, json!([{"clusterTrustBundle": source}])).await.is(201).json();
        let stored = &pod["spec"]["volumes"][0]["projected"]["sources"][0];
        assert_eq!(stored["clusterTrustBundle"].is_object(), is_kept, "{gates}");
        server.get(BUNDLES).await.is(bundles);
    }
}
