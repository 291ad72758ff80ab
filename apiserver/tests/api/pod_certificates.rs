//! PodCertificateRequest: what a kubelet may request and read, and what a signer may issue.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_options::Config;
use kuorum_cache::Txn;
use kuorum_schema::features::{Gate, Release};
use kuorum_schema::{Value, json};
use rcgen::{CertificateParams, KeyPair, PublicKeyData, SigningKey};
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

use crate::harness::{MERGE, Server, TIMEOUT, TestResponse, emulating, last_unlocked, without_service_accounts};
use crate::node_restriction::as_kubelet;
use crate::trust_bundles::{as_user, ca, grant, rows};

const DEFAULT: &str = "/api/v1/namespaces/default";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
const BETA_REQUESTS: &str = "/apis/certificates.k8s.io/v1beta1/namespaces/default/podcertificaterequests";
const KEY_ANNOTATION: &str = "certificates.k8s.io/initial-pkix-public-key";
/// A valid PKCS #10 request for an RSA key of 2048 bits.
const SHORT_RSA_STUB: &str = "\
    MIICRTCCAS0CAQAwADCCASIwDQYJKoZIhvcNAQEBBQADggEPADCCAQoCggEBAL5E7JxlH9kw5eZTCZfAgKw5PtLPDDrO7mwpoOefHiztOMIW1uur\
    eyIBtox0gPDm1ohX0SbLsh6nO0Sy47qdpzHy3+fQfliCSL7Q5DZ/GvLVlHDyQZAqemBsCon8h/ICwQDOFTC5AZSGN+IXo/GAVcdiNgiN+MoWKbNA\
    6xGywjYVnnfyJ1762GuIAij83yK4Wz9eYXGHx8Fu1OfZUHcTe8pGekbldaxQP07BPgcriDpEMyIYLvpXq9TjvNvLt/BryrWuJbNKHl9Jp3GhW9rX\
    zphBZ8duS4HuW48b5qOZW30dZjGRtfVSOuMYpouwUyEwO/xOMu455RuVyL+MaqDGKWcCAwEAAaAAMA0GCSqGSIb3DQEBCwUAA4IBAQCpD7d9E30T\
    nYvdaU6u/39eWa7hhRfAyGxKn1xXDvQUc98u8zM0YzUE/a5hSOnogy9096mcgjbw1WqG0dqy7NsZm6JGv0EqBf/ozgTfv0LW0tllZsh+8W2SIELF\
    mEXClKfjmc9t0i8wSEMT3KUduE/SDrfdkCB4a5qEC99DOS/4D0GfXFo2rLFGYydYNLk0SJKwTST78jr4Gp6GH6gDG0QzVYUBFdRfgYMgI/3nyCcK\
    n4EHHPea+Xt/qQN6OqsDN4/TFMR2RxcH5xQ2je3Cx0gN/ww0IYoy541Ekp5+RYrC4FAlvF6RvLu6GoCopqDfUbZEa+TyDqzlC6EqtHDCYnMp";

fn stub(key: &KeyPair) -> Vec<u8> {
    CertificateParams::default().serialize_request(key).unwrap().der().to_vec()
}

/// Returns `base` with the members of `changes`.
fn with(base: &Value, changes: Value) -> Value {
    let mut changed = base.clone();
    changed.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    changed
}

fn spec(key: &KeyPair) -> Value {
    json!({
        "signerName": "example.com/web", "podName": "web", "podUID": "p", "serviceAccountName": "bot",
        "serviceAccountUID": "s", "nodeName": "n1", "nodeUID": "u", "stubPKCS10Request": STANDARD.encode(stub(key)),
    })
}

fn request(name: &str, spec: &Value) -> Value {
    json!({"metadata": {"name": name}, "spec": spec})
}

fn conditions(kinds: &[&str]) -> Value {
    let condition = |kind: &&str| json!({"type": kind, "status": "True", "reason": "Test", "message": "", "lastTransitionTime": "2020-01-01T00:00:00Z"});
    kinds.iter().map(condition).collect()
}

/// Returns the status of a certificate for `key` and `name`. The times are minutes from now.
fn issued(key: &KeyPair, name: &str, minutes: [i64; 3]) -> Value {
    let now = OffsetDateTime::now_utc().replace_nanosecond(0).unwrap();
    let times = minutes.map(|minutes| now + Duration::minutes(minutes));
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.not_before = times[0];
    params.not_after = times[2];

    let [start, refresh, end] = times.map(|time| time.format(&Rfc3339).unwrap());
    json!({
        "conditions": conditions(&["Issued"]), "certificateChain": params.self_signed(key).unwrap().pem(),
        "notBefore": start, "beginRefreshAt": refresh, "notAfter": end,
    })
}

#[tokio::test]
async fn a_request_proves_possession_of_a_strong_key() {
    let server = Server::start().await;
    let key = KeyPair::generate().unwrap();
    let valid = spec(&key);
    let mut forged = stub(&key);
    *forged.last_mut().unwrap() ^= 1;

    for (changes, expected) in [
        (json!({"stubPKCS10Request": null}), "exactly one of (stubPKCS10Request) or"),
        (json!({"stubPKCS10Request": "AAAA"}), "must be a valid PKCS#10 CSR"),
        (json!({"stubPKCS10Request": STANDARD.encode(forged)}), "invalid signature"),
        (json!({"stubPKCS10Request": SHORT_RSA_STUB}), r#""2048-bit modulus": RSA keys must have modulus size 3072"#),
        (json!({"stubPKCS10Request": "AAAA".repeat(4000)}), "may not be more than 10240 bytes"),
        (json!({"signerName": "web"}), "spec.signerName: Invalid value"),
        (json!({"nodeName": "N"}), "spec.nodeName: Invalid value"),
        (json!({"podUID": ""}), r#"spec.podUID: Invalid value: "": must not be empty"#),
        (json!({"maxExpirationSeconds": 3599}), "must be in the range [3600, 7862400]"),
        (json!({"maxExpirationSeconds": 86401, "signerName": "a.kubernetes.io/b"}), "in the range [3600, 86400]"),
        (json!({"unverifiedUserAnnotations": {"a": "b"}}), "must be a domain-prefixed key"),
    ] {
        let message = server
            .post(REQUESTS, &request("a", &with(&valid, changes)))
            .await
            .is(422)
            .message();
        assert!(message.contains(expected), "{message}");
    }

    let annotated = with(&valid, json!({"unverifiedUserAnnotations": {"example.com/a": "b"}}));
    let created = server.post(REQUESTS, &request("a", &annotated)).await.is(201).json();
    assert_eq!(created["spec"]["maxExpirationSeconds"], 86400);

    let row = json!(["a", "web", "bot", "n1", "example.com/web", "Pending", "example.com/a=b"]);
    assert_eq!(rows(&server, &format!("{REQUESTS}?fieldSelector=spec.podName%3Dweb")).await, [row]);

    let other_pod = json!({"spec": {"podName": "other"}});
    let message = server
        .patch(&format!("{REQUESTS}/a"), MERGE, &other_pod)
        .await
        .is(422)
        .message();
    assert!(message.ends_with("field is immutable"), "{message}");
}

#[tokio::test]
async fn the_key_of_a_beta_request_is_proven_and_survives_v1() {
    let config = Config {
        runtime_config: vec!["certificates.k8s.io/v1beta1=true".to_owned()],
        ..Config::default()
    };
    let server = Server::with_config(config).await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let public_key = STANDARD.encode(key.subject_public_key_info());
    let proving = |uid: &[u8]| {
        let proof = STANDARD.encode(key.sign(uid).unwrap());
        with(&spec(&key), json!({"stubPKCS10Request": null, "pkixPublicKey": public_key, "proofOfPossession": proof}))
    };

    let message = server
        .post(BETA_REQUESTS, &request("a", &proving(b"other")))
        .await
        .is(422)
        .message();
    assert!(message.ends_with("could not verify proof-of-possession signature"), "{message}");
    server.post(BETA_REQUESTS, &request("a", &proving(b"p"))).await.is(201);

    let in_v1 = server.get(&format!("{REQUESTS}/a")).await.is(200).json();
    assert_eq!(in_v1["metadata"]["annotations"][KEY_ANNOTATION], public_key.as_str());
    assert_eq!(in_v1["spec"].get("pkixPublicKey"), None);

    let status = json!({"status": issued(&key, "web", [0, 30, 60])});
    server.patch(&format!("{REQUESTS}/a/status"), MERGE, &status).await.is(200);
    let in_beta = server.get(&format!("{BETA_REQUESTS}/a")).await.is(200).json();
    assert_eq!(in_beta["spec"]["pkixPublicKey"], public_key.as_str());
    assert_eq!(in_beta["metadata"].get("annotations"), None);

    // The annotation is no way around the proof, in either version.
    let unproven = json!({"annotations": {KEY_ANNOTATION: STANDARD.encode("another key")}});
    server.post(REQUESTS, &request("b", &spec(&key))).await.is(201);
    for path in [REQUESTS, BETA_REQUESTS] {
        let smuggled = json!({"metadata": with(&unproven, json!({"name": "c"})), "spec": spec(&key)});
        server.post(path, &smuggled).await.is(422);
        server
            .patch(&format!("{path}/b"), MERGE, &json!({"metadata": unproven}))
            .await
            .is(422);
    }
}

#[tokio::test]
async fn the_status_is_written_once_with_a_certificate_for_the_key() {
    let server = Server::start().await;
    let key = KeyPair::generate().unwrap();
    server.post(REQUESTS, &request("a", &spec(&key))).await.is(201);

    let write = async |status: &Value| {
        let patch = json!({"metadata": {"labels": {"a": "b"}}, "status": status});
        server.patch(&format!("{REQUESTS}/a/status"), MERGE, &patch).await
    };

    let valid = issued(&key, "web", [0, 30, 60]);
    let changed = |changes: Value| with(&valid, changes);
    let followed_by = |text: &str| {
        changed(json!({"certificateChain": format!("{}{text}", valid["certificateChain"].as_str().unwrap())}))
    };

    for (status, expected) in [
        (issued(&KeyPair::generate().unwrap(), "web", [0, 30, 60]), "was not issued to the requested public key"),
        (issued(&key, "a..b", [0, 30, 60]), "DNSName should not contain '..'"),
        (issued(&key, "web", [-30, 30, 60]), "within 5 minutes of kube-apiserver's current time"),
        (issued(&key, "web", [0, 30, 59]), "lifetime must be >= 1 hour"),
        (issued(&key, "web", [0, 30, 1441]), "lifetime must be <= spec.maxExpirationSeconds (86400)"),
        (issued(&key, "web", [0, 9, 60]), "at least 10 minutes after status.notBefore"),
        (issued(&key, "web", [0, 51, 60]), "at least 10 minutes before status.notAfter"),
        (changed(json!({"notBefore": valid["beginRefreshAt"]})), "the NotBefore time encoded in the leaf"),
        (changed(json!({"notAfter": valid["beginRefreshAt"]})), "the NotAfter time encoded in the leaf"),
        (changed(json!({"notAfter": null})), "status.notAfter: Required value"),
        (changed(json!({"certificateChain": ""})), "must contain at least one certificate"),
        (followed_by(&key.serialize_pem()), "must consist entirely of CERTFICATE PEM blocks"),
        (changed(json!({"conditions": null})), "status is immutable unless transitioning"),
        (changed(json!({"conditions": conditions(&["Denied"])})), "non-condition status fields must be empty"),
        (changed(json!({"conditions": conditions(&["Issued", "Failed"])})), "at most one condition"),
        (changed(json!({"conditions": conditions(&["Approved"])})), r#"Unsupported value: "Approved""#),
    ] {
        let message = write(&status).await.is(422).message();
        assert!(message.contains(expected), "{expected}: {message}");
    }

    let status = followed_by(&ca());
    assert_eq!(write(&status).await.is(200).json()["metadata"].get("labels"), None);

    write(&status).await.is(200);
    let message = write(&valid).await.is(422).message();
    assert!(message.ends_with("immutable after PodCertificateRequest is issued, denied, or failed"), "{message}");
}

#[tokio::test]
async fn only_the_signer_writes_the_status() {
    let server = Server::start().await;
    server
        .post(REQUESTS, &request("a", &spec(&KeyPair::generate().unwrap())))
        .await
        .is(201);

    let sign = |signer: &str| json!({"verbs": ["sign"], "resources": ["signers"], "resourceNames": [signer]});
    let resources = json!(["podcertificaterequests", "podcertificaterequests/status"]);
    grant(&server, "write", "eve", json!({"verbs": ["patch"], "resources": resources})).await;
    grant(&server, "own", "eve", sign("example.com/own")).await;
    let denied = json!({"status": {"conditions": conditions(&["Denied"])}});
    let patch = async |path: &str, body: &Value| {
        as_user(&server, "eve", "PATCH", &format!("{REQUESTS}/{path}"), Some(body)).await
    };

    let as_own = with(&denied, json!({"spec": {"signerName": "example.com/own"}}));
    let message = patch("a/status", &as_own).await.is(422).message();
    assert!(message.ends_with(r#"User "eve" is not permitted to "sign" for signer "example.com/web""#), "{message}");
    assert_eq!(patch("a", &denied).await.is(200).json()["status"].get("conditions"), None);
    grant(&server, "web", "eve", sign("example.com/web")).await;
    patch("a/status", &denied).await.is(200);
    assert_eq!(rows(&server, REQUESTS).await[0][5], "Denied");
}

/// Starts a server with NodeRestriction, and returns the specs of valid requests for a pod on n1 and for one on n2.
async fn cluster() -> (Server, Value, Value) {
    let config = Config {
        enable_admission_plugins: vec!["NodeRestriction".to_owned()],
        ..Config::default()
    };
    let server = Server::with_config(config).await;
    let create = async |path: &str, name: &str, fields: Value| {
        let object = with(&json!({"metadata": {"name": name}}), fields);
        server.post(path, &object).await.is(201).json()["metadata"]["uid"].clone()
    };

    let account = create(&format!("{DEFAULT}/serviceaccounts"), "bot", json!({})).await;
    let on = async |node: &str, pod: &str| {
        let source = json!({"signerName": "example.com/web", "keyType": "ED25519", "credentialBundlePath": "tls.pem"});
        let pod_spec = json!({
            "nodeName": node, "serviceAccountName": "bot", "containers": [{"name": "c", "image": "i"}],
            "volumes": [{"name": "tls", "projected": {"sources": [{"podCertificate": source}]}}],
        });

        let node_uid = create("/api/v1/nodes", node, json!({})).await;
        let pod_uid = create(&format!("{DEFAULT}/pods"), pod, json!({"spec": pod_spec})).await;
        let identities = json!({
            "nodeName": node, "nodeUID": node_uid, "podName": pod, "podUID": pod_uid, "serviceAccountUID": account,
        });
        with(&spec(&KeyPair::generate().unwrap()), identities)
    };

    let own = on("n1", "web").await;
    let other = on("n2", "other").await;
    (server, own, other)
}

#[tokio::test]
async fn a_kubelet_requests_certificates_only_for_its_pods() {
    let (server, own, other) = cluster().await;
    let mirror = json!({
        "metadata": {"name": "mirror", "annotations": {"kubernetes.io/config.mirror": "x"}},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]},
    });
    let mirror = server.post(&format!("{DEFAULT}/pods"), &mirror).await.is(201).json();
    let create = async |name: &str, changes: Value| {
        as_kubelet(&server, "POST", REQUESTS, Some(&request(name, &with(&own, changes)))).await
    };

    for (changes, code, expected) in [
        (other.clone(), 403, r#"which is not the requesting node "n1""#),
        (json!({"podName": "other", "podUID": other["podUID"]}), 403, r#"is not running on node "n1""#),
        (json!({"podName": "mirror", "podUID": mirror["metadata"]["uid"]}), 403, "is a mirror pod"),
        (json!({"serviceAccountName": "admin"}), 403, r#"serviceAccountName ("admin") that differs"#),
        (json!({"signerName": "example.com/db"}), 403, "does not mount a podCertificate projected volume"),
        (json!({"podName": "gone"}), 500, r#"pod "gone" not found"#),
        (json!({"podUID": "x"}), 500, r#"contains pod UID ("x")"#),
        (json!({"nodeUID": "x"}), 500, r#"names node UID "x""#),
        (json!({"serviceAccountUID": "x"}), 500, r#"names service account UID "x""#),
    ] {
        let message = create("a", changes).await.is(code).message();
        assert!(message.contains(expected), "{message}");
    }
    create("a", json!({})).await.is(201);

    let rule = json!({
        "verbs": ["request-serviceaccounts-podcertificate-signer"], "resources": ["example.com:db"], "resourceNames": ["bot"],
    });
    grant(&server, "db", "system:node:n1", rule).await;
    create("b", json!({"signerName": "example.com/db"})).await.is(201);
}

#[tokio::test]
async fn a_kubelet_reads_only_its_requests_and_changes_none() {
    let (server, own, other) = cluster().await;
    server.post(REQUESTS, &request("own", &own)).await.is(201);
    server.post(REQUESTS, &request("other", &other)).await.is(201);

    let call = async |method: &str, rest: &str| {
        let body = (method == "PATCH").then(|| json!({"metadata": {"labels": {"a": "b"}}}));
        as_kubelet(&server, method, &format!("{REQUESTS}{rest}"), body.as_ref()).await
    };
    call("GET", "/own").await.is(200);
    let listed = call("GET", "?fieldSelector=spec.nodeName%3Dn1").await.is(200).json();
    assert_eq!(listed["items"].as_array().unwrap().len(), 1);

    for rest in ["/other", "", "?fieldSelector=spec.nodeName%3Dn2", "/own/status"] {
        call("GET", rest).await.is(403);
    }
    let changes = [("PATCH", "/own"), ("PATCH", "/own/status"), ("DELETE", "/own")];
    for (method, rest) in changes {
        call(method, rest).await.is(403);
    }

    // NodeRestriction also holds against a role that grants too much.
    grant(&server, "change", "system:node:n1", json!({"verbs": ["patch", "delete"], "resources": ["*"]})).await;
    for (method, rest) in changes {
        let message = call(method, rest).await.is(403).message();
        assert!(message.contains("unexpected operation"), "{message}");
    }

    server.delete(&format!("{REQUESTS}/own")).await.is(200);
    call("GET", "/own").await.is(403);
}

/// Returns the configuration of a 1.36 cluster that serves v1beta1.
fn beta_only() -> Config {
    Config {
        emulated_version: Some(Release::new(36)),
        feature_gates: vec!["PodCertificateRequest=true".to_owned()],
        runtime_config: vec!["certificates.k8s.io/v1beta1=true".to_owned()],
        ..without_service_accounts()
    }
}

#[tokio::test]
async fn the_cleaner_deletes_old_requests_in_either_version() {
    for (config, path) in [(without_service_accounts(), REQUESTS), (beta_only(), BETA_REQUESTS)] {
        let server = Server::with_config(config).await;
        let spec = spec(&KeyPair::generate().unwrap());
        server.post(path, &request("new", &spec)).await.is(201);

        // Clients cannot set the creation time, so the old request goes straight into the store.
        let head = r#"{"kind":"PodCertificateRequest","apiVersion":"certificates.k8s.io/v1","metadata":{"#;
        let meta = r#""name":"old","namespace":"default","uid":"1","creationTimestamp":"2020-01-01T00:00:00Z""#;
        let old = kuorum_cache::value::pack(format!(r#"{head}{meta}}},"spec":{spec}}}"#).as_bytes(), head.len() as u32);
        let put = Txn::new().put("/registry/certificates.k8s.io/podcertificaterequests/default/old", old);
        server.cache.commit(put, tokio::time::Instant::now() + TIMEOUT).await.unwrap();
        server.get(&format!("{path}/old")).await.is(200);

        let controllers = server.run_controllers("podcertificaterequest-cleaner-controller");
        server.wait_until_gone(&format!("{path}/old")).await;
        server.get(&format!("{path}/new")).await.is(200);
        controllers.stop().await;
    }
}

/// Creates, in a dry run, a pod with one projected volume.
pub async fn project(server: &Server, sources: Value) -> TestResponse {
    let volume = json!({"name": "v", "projected": {"sources": sources}});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": [volume]});
    server.post(&format!("{DEFAULT}/pods?dryRun=All"), &request("p", &spec)).await
}

#[tokio::test]
async fn a_projection_names_a_signer_a_key_type_and_files() {
    let server = Server::start().await;
    let valid = json!({"signerName": "example.com/web", "keyType": "ED25519", "keyPath": "key"});
    for (changes, expected) in [
        (json!({"signerName": "web"}), "podCertificate.signerName: Invalid value"),
        (json!({"keyType": "RSA2048"}), r#"podCertificate.keyType: Unsupported value: "RSA2048""#),
        (json!({"keyType": null}), r#"podCertificate.keyType: Unsupported value: """#),
        (json!({"maxExpirationSeconds": 3599}), "maxExpirationSeconds must be >= 3600"),
        (json!({"maxExpirationSeconds": 86401, "signerName": "kubernetes.io/a"}), "must be <= 86400"),
        (json!({"userAnnotations": {"a": "b"}}), "must be a domain-prefixed key"),
        (json!({"keyPath": null}), "specify at least one of credentialBundlePath"),
        (json!({"keyPath": "../key"}), "must not contain '..'"),
        (json!({"certificateChainPath": "key"}), "conflicting duplicate paths"),
    ] {
        let message = project(&server, json!([{"podCertificate": with(&valid, changes)}]))
            .await
            .is(422)
            .message();
        assert!(message.contains(expected), "{expected}: {message}");
    }

    let nested = with(&valid, json!({"certificateChainPath": "key/chain"}));
    let created = project(&server, json!([{"podCertificate": nested}])).await.is(201);
    let warning = created.headers["warning"].to_str().unwrap();
    assert!(warning.contains("overlapping paths") && warning.contains("PodCertificate chain"), "{warning}");
}

#[tokio::test]
async fn a_projection_is_dropped_while_the_gate_is_off() {
    let source = json!({"signerName": "example.com/web", "keyType": "ED25519", "keyPath": "key"});
    let turned_off = Config {
        feature_gates: vec!["PodCertificateRequest=false".to_owned()],
        ..emulating(last_unlocked(Gate::PodCertificateRequest))
    };

    for (config, is_kept, v1) in [
        (without_service_accounts(), true, 200),
        (turned_off, false, 404),
        (beta_only(), true, 404),
        (Config { feature_gates: Vec::new(), ..beta_only() }, false, 404),
    ] {
        let server = Server::with_config(config).await;
        let pod = project(&server, json!([{"podCertificate": source}])).await.is(201).json();
        let stored = &pod["spec"]["volumes"][0]["projected"]["sources"][0];
        assert_eq!(stored["podCertificate"].is_object(), is_kept, "{:?}", server.app.features());
        server.get(REQUESTS).await.is(v1);
    }
}
