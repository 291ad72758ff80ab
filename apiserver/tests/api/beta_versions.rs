//! The beta versions of resource.k8s.io and admissionregistration.k8s.io: views of the objects of v1, under its rules.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::authorization::{as_user, grant, rule};
use crate::harness::{MERGE, Server, TestResponse};
use crate::reports::warnings;
use crate::versions::join;

const APPLY: &str = "application/apply-patch+yaml";
pub const VERSIONS: [&str; 3] = ["v1beta1", "v1beta2", "v1"];
const ADMISSION: &str = "/apis/admissionregistration.k8s.io";

/// The last release that has all of [`VERSIONS`].
pub const WITH_ALL_VERSIONS: Release = Release::new(37);

pub fn with_betas() -> Config {
    let versions = ["resource.k8s.io/v1beta1", "resource.k8s.io/v1beta2", "admissionregistration.k8s.io/v1beta1"];
    Config {
        runtime_config: versions.map(|version| format!("{version}=true")).into(),
        emulated_version: Some(WITH_ALL_VERSIONS),
        ..Config::default()
    }
}

pub fn claims(version: &str) -> String {
    format!("/apis/resource.k8s.io/{version}/namespaces/default/resourceclaims")
}

pub fn slices(version: &str) -> String {
    format!("/apis/resource.k8s.io/{version}/resourceslices")
}

pub fn object(version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("resource.k8s.io/{version}"), "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Returns a claim with one request for the class `gpu`, which also has the fields of `request`.
pub fn claim(version: &str, name: &str, mut request: Value) -> Value {
    request["deviceClassName"] = "gpu".into();
    if version != "v1beta1" {
        request = json!({"exactly": request});
    }
    request["name"] = "r".into();
    object(version, "ResourceClaim", name, json!({"devices": {"requests": [request]}}))
}

/// Returns a slice of the node and pool `name`, with one device that has the fields of `device`.
pub fn slice(version: &str, name: &str, mut device: Value) -> Value {
    if version == "v1beta1" {
        device = json!({"basic": device});
    }

    device["name"] = "d".into();
    let pool = json!({"name": name, "generation": 1, "resourceSliceCount": 1});
    object(
        version,
        "ResourceSlice",
        name,
        json!({"driver": "gpu.example", "nodeName": name, "pool": pool, "devices": [device]}),
    )
}

fn with_model(model: &str) -> Value {
    json!({"attributes": {"model": {"string": model}}})
}

#[track_caller]
pub fn assert_invalid(response: TestResponse, field: &str) {
    assert_eq!(response.is(422).json()["details"]["causes"][0]["field"], field);
}

#[tokio::test]
async fn an_object_written_in_one_version_is_read_in_all() {
    let server = Server::with_config(with_betas()).await;
    let defaults = json!({"allocationMode": "ExactCount", "count": 1});
    for written in VERSIONS {
        server.post(&claims(written), &claim(written, written, json!({}))).await.is(201);
        server
            .post(&slices(written), &slice(written, written, with_model("a")))
            .await
            .is(201);

        for read in VERSIONS {
            for (collection, expected) in [
                (claims(read), claim(read, written, defaults.clone())),
                (slices(read), slice(read, written, with_model("a"))),
            ] {
                let path = format!("{collection}/{written}");
                let served = server.get(&path).await.is(200).json();
                assert_eq!(
                    (&served["apiVersion"], &served["spec"]),
                    (&expected["apiVersion"], &expected["spec"]),
                    "{path}"
                );

                // Writing back what was read changes nothing, not even the resourceVersion.
                assert_eq!(server.put(&path, &served).await.is(200).json(), served, "{path}");
            }
        }
    }
}

#[tokio::test]
async fn selectors_tables_and_warnings_follow_the_version() {
    let server = Server::with_config(with_betas()).await;
    for name in ["a", "b"] {
        server.post(&slices("v1"), &slice("v1", name, with_model(name))).await.is(201);
    }

    let collection = slices("v1beta1");
    for field in ["spec.nodeName", "spec.pool.name"] {
        let listed = server
            .get(&format!("{collection}?fieldSelector={field}=b"))
            .await
            .is(200)
            .json();
        assert_eq!(listed["items"].as_array().unwrap().len(), 1);
        assert_eq!(listed["items"][0]["spec"], slice("v1beta1", "b", with_model("b"))["spec"]);
    }

    let unknown = server.get(&format!("{collection}?fieldSelector=spec.other=b")).await.is(400);
    assert_eq!(
        unknown.message(),
        "field label not supported for resource.k8s.io/v1beta1, Kind=ResourceSlice: spec.other"
    );

    let as_table = [("accept", "application/json;as=Table;g=meta.k8s.io;v=v1")];
    let table = server.call_with("GET", &collection, &as_table, None::<String>).await.is(200);
    assert_eq!(table.json()["rows"][1]["cells"].as_array().unwrap()[..4], ["b", "b", "gpu.example", "b"]);
    let deprecation = "resource.k8s.io/v1beta1 ResourceSlice is deprecated in v1.35+, unavailable in v1.38+";
    assert_eq!(warnings(&table), [format!("299 - \"{deprecation}\"")]);
}

#[tokio::test]
async fn managers_share_and_conflict_across_versions() {
    let server = Server::with_config(with_betas()).await;
    let apply = async |version: &str, model: &str, force: bool| {
        let path = format!("{}/s?fieldManager={version}&force={force}", slices(version));
        server.patch(&path, APPLY, &slice(version, "s", with_model(model))).await
    };
    apply("v1beta1", "a", false).await.is(201);

    let shared = apply("v1", "a", false).await.is(200).json();
    assert_eq!(shared["metadata"]["generation"], 1);
    assert_eq!(shared["metadata"]["managedFields"].as_array().unwrap().len(), 2);

    let conflict = apply("v1", "b", false).await.is(409).message();
    assert!(conflict.ends_with(r#"conflict with "v1beta1": .spec.devices"#), "{conflict}");
    apply("v1", "b", true).await.is(200);
    apply("v1beta1", "a", false).await.is(409);
    assert_eq!(apply("v1beta1", "b", false).await.is(200).json()["metadata"]["generation"], 2);
}

#[tokio::test]
async fn every_version_is_validated() {
    let server = Server::with_config(with_betas()).await;
    for version in VERSIONS {
        let create = async |request: Value| server.post(&claims(version), &claim(version, version, request)).await;
        assert_invalid(create(json!({"count": -1})).await, "spec.devices.requests[0].exactly.count");
        assert_invalid(create(json!({"adminAccess": true})).await, "spec.devices.requests[0].adminAccess");
        create(json!({})).await.is(201);
        let changed = claim(version, version, json!({"count": 2}));
        assert_invalid(server.put(&format!("{}/{version}", claims(version)), &changed).await, "spec");

        let spec = json!({"spec": claim(version, "t", json!({"adminAccess": true}))["spec"]});
        let templates = format!("/apis/resource.k8s.io/{version}/namespaces/default/resourceclaimtemplates");
        let response = server
            .post(&templates, &object(version, "ResourceClaimTemplate", "t", spec))
            .await;
        assert_invalid(response, "spec.devices.requests[0].adminAccess");

        let tainted = slice(version, "s", json!({"taints": [{"key": "k"}]}));
        let device = if version == "v1beta1" {
            "spec.devices[0].basic"
        } else {
            "spec.devices[0]"
        };
        assert_invalid(server.post(&slices(version), &tainted).await, &format!("{device}.taints[0].effect"));
    }
}

#[tokio::test]
async fn every_version_is_charged_to_the_quota() {
    const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
    let server = Server::with_config(with_betas()).await;
    let _controllers = server.run_controllers("resourcequota-controller");
    let hard = json!({"gpu.deviceclass.resource.k8s.io/devices": "3"});
    server
        .post(QUOTAS, &json!({"metadata": {"name": "q"}, "spec": {"hard": hard}}))
        .await
        .is(201);
    server
        .wait_until(&format!("{QUOTAS}/q"), |quota| quota["status"]["used"].is_object())
        .await;

    for version in VERSIONS {
        server
            .post(&claims(version), &claim(version, version, json!({"count": 4})))
            .await
            .is(403);
        server.post(&claims(version), &claim(version, version, json!({}))).await.is(201);
    }

    server
        .post(&claims("v1beta1"), &claim("v1beta1", "more", json!({})))
        .await
        .is(403);
}

#[tokio::test]
async fn a_node_creates_only_its_own_slices() {
    let enable_admission_plugins = vec!["NodeRestriction".to_owned()];
    let server = Server::with_config(Config { enable_admission_plugins, ..with_betas() }).await;
    let kubelet = [("impersonate-user", "system:node:n1"), ("impersonate-group", "system:nodes")];
    for version in VERSIONS {
        for (node, code) in [("n1", 201), ("n2", 403)] {
            let path = format!("{}?dryRun=All", slices(version));
            let body = slice(version, node, json!({})).to_string();
            server.call_with("POST", &path, &kubelet, Some(body)).await.is(code);
        }
    }
}

#[tokio::test]
async fn a_beta_policy_for_v1_mutates_requests_in_every_version() {
    let server = Server::with_config(with_betas()).await;
    let claims_in_v1 = json!({"apiGroups": ["resource.k8s.io"], "apiVersions": ["v1"], "resources": ["resourceclaims"], "operations": ["CREATE"]});
    let expression = "[JSONPatch{op: 'replace', path: '/spec/devices/requests/0/exactly/count', value: 7}]";
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "failurePolicy": "Fail", "reinvocationPolicy": "Never", "matchConstraints": {"resourceRules": [claims_in_v1]},
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}],
    }});
    server
        .post(&format!("{ADMISSION}/v1beta1/mutatingadmissionpolicies"), &policy)
        .await
        .is(201);

    let binding = json!({"metadata": {"name": "b"}, "spec": {"policyName": "p"}});
    server
        .post(&format!("{ADMISSION}/v1beta1/mutatingadmissionpolicybindings"), &binding)
        .await
        .is(201);

    for version in VERSIONS {
        let created = server
            .post(&claims(version), &claim(version, version, json!({})))
            .await
            .is(201)
            .json();
        assert_eq!(
            created["spec"],
            claim(version, version, json!({"allocationMode": "ExactCount", "count": 7}))["spec"]
        );
    }
}

#[tokio::test]
async fn a_beta_binding_needs_access_to_its_parameters() {
    let server = Server::with_config(with_betas()).await;
    grant(&server, "writer", &[rule(&["create"], "admissionregistration.k8s.io", &["*"])]).await;
    let reference = json!({"namespace": "default", "name": "s", "parameterNotFoundAction": "Deny"});
    let binding = json!({"metadata": {"name": "b"}, "spec": {"policyName": "p", "paramRef": reference}});
    let path = format!("{ADMISSION}/v1beta1/mutatingadmissionpolicybindings");
    assert_invalid(as_user(&server, "writer", "POST", &path, Some(&binding)).await, "spec.paramRef");
    server.post(&path, &binding).await.is(201);
}

#[tokio::test]
async fn release_1_36_has_taint_rules_only_in_v1beta2_and_no_pool_selector() {
    let server = Server::with_config(Config { emulated_version: Some(Release::new(36)), ..with_betas() }).await;
    server.get("/apis/resource.k8s.io/v1/devicetaintrules").await.is(404);
    server
        .get(&format!("{}?fieldSelector=spec.pool.name=a", slices("v1")))
        .await
        .is(400);

    let rules = "/apis/resource.k8s.io/v1beta2/devicetaintrules";
    let rule = object("v1beta2", "DeviceTaintRule", "r", json!({"taint": {"key": "k", "effect": "None"}}));
    let created = server.post(rules, &rule).await.is(201).json();
    assert!(created["spec"]["taint"]["timeAdded"].is_string());
    assert!(created["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"]["f:taint"]["f:timeAdded"].is_object());

    let condition = json!({"type": "EvictionInProgress", "status": "False", "reason": "Done", "message": "m",
                           "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let patch = json!({"spec": {"taint": {"effect": "NoExecute"}}, "status": {"conditions": [condition]}});
    let reported = server.patch(&format!("{rules}/r/status"), MERGE, &patch).await.is(200).json();
    assert_eq!((&reported["spec"], &reported["status"]), (&created["spec"], &patch["status"]));
    let changed = server.patch(&format!("{rules}/r"), MERGE, &patch).await.is(200).json();
    assert_eq!((&changed["apiVersion"], &changed["metadata"]["generation"]), (&rule["apiVersion"], &json!(2)));
}

#[tokio::test]
async fn only_v1_of_a_taint_rule_needs_a_resource_version_and_is_deleted_with_a_status() {
    let server = Server::with_config(with_betas()).await;
    for (version, code, deleted) in [("v1beta2", 200, "DeviceTaintRule"), ("v1", 422, "Status")] {
        let rules = format!("/apis/resource.k8s.io/{version}/devicetaintrules");
        let rule = object(version, "DeviceTaintRule", version, json!({"taint": {"key": "k", "effect": "None"}}));
        server.post(&rules, &rule).await.is(201);
        server.put(&format!("{rules}/{version}"), &rule).await.is(code);
        assert_eq!(server.delete(&format!("{rules}/{version}")).await.is(200).json()["kind"], deleted);
    }
}

#[tokio::test]
async fn a_manager_keeps_its_fields_when_its_version_is_turned_off() {
    let before = Server::with_config(with_betas()).await;
    let path = |version: &str| format!("{}/s?fieldManager={version}", slices(version));
    before
        .patch(&path("v1beta1"), APPLY, &slice("v1beta1", "s", with_model("a")))
        .await
        .is(201);

    let after = join(&before, Config::default()).await;
    after.get(&slices("v1beta1")).await.is(404);
    let conflict = after
        .patch(&path("v1"), APPLY, &slice("v1", "s", with_model("b")))
        .await
        .is(409)
        .message();
    assert!(conflict.ends_with(r#"conflict with "v1beta1": .spec.devices"#), "{conflict}");
}

#[tokio::test]
async fn forward_compatibility_serves_a_version_of_a_later_release() {
    for (key, successors, named, code) in [
        ("admissionregistration.k8s.io/v1beta1", true, false, 200),
        ("admissionregistration.k8s.io/v1alpha1", true, false, 404),
        ("admissionregistration.k8s.io/v1", false, true, 200),
        ("admissionregistration.k8s.io/v1", false, false, 404),
        ("api/all", false, true, 404),
    ] {
        let config = Config {
            emulated_version: Some(Release::new(35)),
            feature_gates: vec!["MutatingAdmissionPolicy=true".to_owned()],
            runtime_config: vec![format!("{key}=true")],
            emulation_forward_compatible: successors,
            runtime_config_emulation_forward_compatible: named,
            ..Config::default()
        };
        let server = Server::with_config(config).await;

        server.get(&format!("{ADMISSION}/v1/mutatingadmissionpolicies")).await.is(code);
        server.get(&format!("/openapi/v3{ADMISSION}/v1")).await.is(200);
    }
}
