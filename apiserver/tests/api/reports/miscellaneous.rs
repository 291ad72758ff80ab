//! Miscellaneous edge cases that clients run into.

use kuorum_schema::{Value, json};

use super::{format_status, start, warnings};
use crate::harness::{CONFIG_MAPS, MERGE, config_map};

#[tokio::test]
async fn update_with_a_wrong_uid_or_malformed_version() {
    let server = start().await;
    let mut with_uid = config_map("a");
    with_uid["metadata"]["uid"] = json!("u");
    let path = format!("{CONFIG_MAPS}/a");
    assert_eq!(format_status(&server.put(&path, &with_uid).await), r#"404 NotFound: configmaps "a" not found"#);

    // For kinds that allow create on update, the UID precondition fails with a conflict.
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l", "uid": "u"}});
    server
        .put("/apis/coordination.k8s.io/v1/namespaces/default/leases/l", &lease)
        .await
        .is(409);
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);

    let mut bad_version = config_map("a");
    bad_version["metadata"]["resourceVersion"] = json!("abc");
    assert_eq!(
        format_status(&server.put(&path, &bad_version).await),
        r#"500 : strconv.ParseUint: parsing "abc": invalid syntax"#
    );
}

#[tokio::test]
async fn dry_run_returns_placeholder_node_ports() {
    let server = start().await;
    let ports = json!([{"name": "a", "port": 80}, {"name": "b", "port": 81}]);
    let service = json!({"metadata": {"name": "a"}, "spec": {"type": "NodePort", "ports": ports}});
    let created = server
        .post("/api/v1/namespaces/default/services?dryRun=All", &service)
        .await
        .is(201)
        .json();
    let node_ports = [0, 1].map(|index| created["spec"]["ports"][index]["nodePort"].as_i64().unwrap());
    assert_eq!(node_ports, [32769, 32770]);
}

#[tokio::test]
async fn deprecated_version_warns_on_every_response() {
    let server = start().await;
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let version = json!({"name": "v1", "served": true, "storage": true, "deprecated": true, "schema": schema});
    server.create_crd("olds", "Old", json!([version])).await;

    let olds = "/apis/example.org/v1/namespaces/default/olds";
    for (path, code) in [(olds.to_owned(), 200), (format!("{olds}/x"), 404), (format!("{olds}/x/status"), 404)] {
        let response = server.get(&path).await.is(code);
        assert_eq!(warnings(&response), [r#"299 - "example.org/v1 Old is deprecated""#], "{path}");
    }
}

#[tokio::test]
async fn forbidden_responses_set_nosniff() {
    let server = start().await;
    let alice = [("authorization", "Bearer alice-token")];
    let impersonating = [alice[0], ("impersonate-user", "bob")];
    for headers in [&alice[..], &impersonating] {
        let rejected = server.call_with("GET", CONFIG_MAPS, headers, None::<&str>).await.is(403);
        assert_eq!(rejected.headers["x-content-type-options"], "nosniff");
    }

    let missing = server.get(&format!("{CONFIG_MAPS}/x")).await.is(404);
    assert!(!missing.headers.contains_key("x-content-type-options"));
}

/// An approver needs the requester's full user info.
#[tokio::test]
async fn csr_records_the_requesting_user() {
    let server = start().await;
    let key = rcgen::KeyPair::generate().unwrap();
    let pem = rcgen::CertificateParams::default()
        .serialize_request(&key)
        .unwrap()
        .pem()
        .unwrap();

    let request = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, pem);
    let body = json!({"metadata": {"name": "r"}, "spec": {
        "request": request, "signerName": "example.org/s", "usages": ["client auth"], "extra": {"forged": ["1"]}}});

    let headers =
        [("impersonate-user", "bob"), ("impersonate-group", "system:masters"), ("impersonate-extra-scopes", "read")];
    let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let created = server
        .call_with("POST", path, &headers, Some(body.to_string()))
        .await
        .is(201)
        .json();
    assert_eq!(
        (&created["spec"]["username"], &created["spec"]["extra"]),
        (&json!("bob"), &json!({"scopes": ["read"]}))
    );

    let kept = server
        .patch(&format!("{path}/r"), MERGE, &json!({"spec": {"extra": null}}))
        .await
        .is(200)
        .json();
    assert_eq!(kept["spec"]["extra"], created["spec"]["extra"]);
}

#[tokio::test]
async fn openapi_describes_enums_and_delete_responses() {
    let server = start().await;
    let v2 = server.get("/openapi/v2").await.is(200).json();
    let slice = &v2["definitions"]["io.k8s.api.discovery.v1.EndpointSlice"]["properties"]["addressType"];
    assert_eq!(slice["enum"], json!(["FQDN", "IPv4", "IPv6"]));

    let delete_response = |document: &Value, path: &str| document["paths"][path]["delete"]["responses"]["200"].clone();
    let pods = "/api/v1/namespaces/{namespace}/pods/{name}";
    let maps = "/api/v1/namespaces/{namespace}/configmaps/{name}";
    assert_eq!(delete_response(&v2, pods)["schema"]["$ref"], "#/definitions/io.k8s.api.core.v1.Pod");
    assert_eq!(
        delete_response(&v2, maps)["schema"]["$ref"],
        "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.Status"
    );

    let v3 = server.get("/openapi/v3/api/v1").await.is(200).json();
    let content = &delete_response(&v3, pods)["content"]["application/json"];
    assert_eq!(content["schema"]["$ref"], "#/components/schemas/io.k8s.api.core.v1.Pod");
}

#[tokio::test]
async fn only_some_groups_require_qualified_finalizers() {
    let server = start().await;
    let object = json!({"metadata": {"name": "a", "finalizers": ["cleanup.example.com"]}});
    for (collection, is_rejected) in [
        ("rbac.authorization.k8s.io/v1/clusterroles", true),
        ("coordination.k8s.io/v1/namespaces/default/leases", false),
        ("node.k8s.io/v1/runtimeclasses", false),
        ("admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", false),
        ("admissionregistration.k8s.io/v1/validatingadmissionpolicies", false),
        ("admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings", false),
    ] {
        let response = server.post(&format!("/apis/{collection}"), &object).await;
        assert!([201, 422].contains(&response.code), "{collection}: {}", response.code);
        assert_eq!(response.message().contains("metadata.finalizers"), is_rejected, "{collection}");
    }
}
