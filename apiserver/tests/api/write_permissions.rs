//! Permissions that a write needs because of its content: claim status, owner references, policy parameters.

use std::assert_matches;

use kuorum_apiserver_options::Config;
use kuorum_schema::{Value, json};

use crate::authorization::{as_user, as_user_with_type, grant, grant_in, rule};
use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, without_service_accounts};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";

/// Returns the fields that a 422 response names, or none for a success.
fn invalid_fields(response: &TestResponse) -> Vec<String> {
    assert_matches!(response.code, 200 | 201 | 422, "{}", response.message());
    let causes = response.json()["details"]["causes"].as_array().cloned().unwrap_or_default();
    causes.iter().map(|cause| cause["field"].as_str().unwrap().to_owned()).collect()
}

fn device(driver: &str) -> Value {
    json!({"driver": format!("{driver}.example.org"), "pool": "p", "device": "d0"})
}

fn allocation(node: &str) -> Value {
    let results = ["gpu", "net"].map(device).map(|mut result| {
        result["request"] = json!("r");
        result
    });
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
    json!({"devices": {"results": results}, "nodeSelector": {"nodeSelectorTerms": [term]}})
}

/// Creates the claims `free`, `here` and `there`. The last two are allocated on the node with the same name.
async fn create_claims(server: &Server) {
    for name in ["free", "here", "there"] {
        let requests = json!([{"name": "r", "exactly": {"deviceClassName": "any", "count": 2}}]);
        server
            .post(CLAIMS, &json!({"metadata": {"name": name}, "spec": {"devices": {"requests": requests}}}))
            .await
            .is(201);
    }

    for (name, devices) in [("here", json!([])), ("there", json!([device("net")]))] {
        let status = json!({"status": {"allocation": allocation(name), "devices": devices}});
        server.patch(&format!("{CLAIMS}/{name}/status"), MERGE, &status).await.is(200);
    }
}

/// Sends a dry-run status patch as a user whose token is bound to the node `here`.
async fn patch_status(server: &Server, user: &str, claim: &str, status: &Value) -> TestResponse {
    let node = ("impersonate-extra-authentication.kubernetes.io%2fnode-name", "here");
    let headers = [("impersonate-user", user), node, ("content-type", MERGE)];
    let path = format!("{CLAIMS}/{claim}/status?dryRun=All");
    server
        .call_with("PATCH", &path, &headers, Some(json!({"status": status}).to_string()))
        .await
}

#[tokio::test]
async fn allocation_and_device_status_need_their_own_permissions() {
    let server = Server::start().await;
    create_claims(&server).await;
    let on = |resource: &str, verb: &str| rule(&[verb], "resource.k8s.io", &[&format!("resourceclaims/{resource}")]);
    let gpu = |verb: &str| {
        let mut rule = on("driver", verb);
        rule["resourceNames"] = json!(["gpu.example.org"]);
        rule
    };

    let reservation = json!([{"resource": "pods", "name": "p", "uid": "1"}]);
    let changes = [
        ("allocate", "free", json!({"allocation": allocation("here")}), "status.allocation"),
        ("deallocate", "there", json!({"allocation": null}), "status.allocation"),
        ("reserve", "here", json!({"reservedFor": reservation}), "status.allocation"),
        ("report here", "here", json!({"devices": [device("gpu")]}), "status.devices"),
        ("report there", "there", json!({"devices": [device("net"), device("gpu")]}), "status.devices"),
        ("report for another driver", "here", json!({"devices": [device("net")]}), "status.devices"),
        ("remove another driver's report", "there", json!({"devices": null}), "status.devices"),
        ("change nothing", "there", json!({}), ""),
    ];

    let users: [(&str, Value, &[&str]); 6] = [
        ("plain", on("status", "get"), &[]),
        ("scheduler", on("binding", "patch"), &["allocate", "deallocate", "reserve"]),
        ("other-verb", on("binding", "update"), &[]),
        ("system:serviceaccount:default:local", gpu("associated-node:patch"), &["report here"]),
        ("no-service-account", gpu("associated-node:patch"), &[]),
        ("central", gpu("arbitrary-node:patch"), &["report here", "report there"]),
    ];

    for (user, extra_rule, allowed) in users {
        grant(&server, user, &[on("status", "patch"), extra_rule]).await;
        for (change, claim, status, field) in &changes {
            let expected = if allowed.contains(change) { "" } else { field };
            let response = patch_status(&server, user, claim, status).await;
            assert_eq!(invalid_fields(&response).join(","), expected, "{user}: {change}");
        }
    }

    // The binding permission only counts if it is granted cluster-wide.
    grant_in(&server, "default", "tenant", &[on("status", "patch"), on("binding", "patch")]).await;
    let denied = patch_status(&server, "tenant", "there", &json!({"allocation": null}))
        .await
        .is(422)
        .message();
    let expected = r#"requires resource="resourceclaims/binding", verb="patch" permission: resourceclaims.resource.k8s.io is forbidden: User "tenant" cannot patch resource "resourceclaims/binding" in API group "resource.k8s.io" at the cluster scope"#;
    assert!(denied.ends_with(expected), "{denied}");
}

#[tokio::test]
async fn owner_references_require_delete_permission_only_on_update() {
    let enable_admission_plugins = vec!["OwnerReferencesPermissionEnforcement".to_owned()];
    let server = Server::with_config(Config { enable_admission_plugins, ..without_service_accounts() }).await;
    let writes = rule(&["create", "patch"], "", &["configmaps"]);
    grant(&server, "writer", std::slice::from_ref(&writes)).await;
    grant(&server, "finalizer", &[writes, rule(&["update"], "*", &["*/finalizers"])]).await;

    let owned = |name: &str, kind: &str, blocks: bool| {
        let owner = json!({"apiVersion": "v1", "kind": kind, "name": "o", "uid": kind, "blockOwnerDeletion": blocks});
        json!({"metadata": {"name": name, "ownerReferences": [owner]}})
    };
    for (user, object, code) in [
        ("writer", owned("a", "Pod", false), 201),
        ("writer", owned("b", "Pod", true), 403),
        ("finalizer", owned("b", "Pod", true), 201),
        ("writer", owned("c", "NotServed", true), 403),
        ("finalizer", owned("c", "NotServed", true), 201),
    ] {
        assert_eq!(as_user(&server, user, "POST", CONFIG_MAPS, Some(&object)).await.code, code, "{user} {object}");
    }

    let path = format!("{CONFIG_MAPS}/a");
    let denied = as_user_with_type(&server, "writer", "PATCH", &path, MERGE, Some(&owned("a", "Secret", false)))
        .await
        .is(403);
    assert!(
        denied
            .message()
            .contains("cannot set an ownerRef on a resource you can't delete")
    );
}

#[tokio::test]
async fn parameters_chosen_by_a_selector_need_permission_to_list() {
    let server = Server::start().await;
    let rules = json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]);
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "paramKind": {"apiVersion": "v1", "kind": "Secret"},
        "matchConstraints": {"resourceRules": rules}, "validations": [{"expression": "true"}],
    }});
    server
        .post(&format!("{ADMISSION}/validatingadmissionpolicies"), &policy)
        .await
        .is(201);

    for verb in ["get", "list"] {
        grant(&server, verb, &[rule(&["create"], "admissionregistration.k8s.io", &["*"])]).await;
        grant_in(&server, "default", verb, &[rule(&[verb], "", &["secrets"])]).await;
    }

    for (user, mut reference, code) in [
        ("get", json!({"namespace": "default", "name": "s"}), 201),
        ("get", json!({"namespace": "default", "selector": {}}), 422),
        ("get", json!({"name": "s"}), 422),
        ("list", json!({"namespace": "default", "selector": {}}), 201),
        ("list", json!({"namespace": "kube-system", "selector": {}}), 422),
    ] {
        reference["parameterNotFoundAction"] = json!("Deny");
        let spec = json!({"policyName": "p", "paramRef": reference, "validationActions": ["Deny"]});
        let binding = json!({"metadata": {"name": "b"}, "spec": spec});
        let path = format!("{ADMISSION}/validatingadmissionpolicybindings?dryRun=All");
        assert_eq!(as_user(&server, user, "POST", &path, Some(&binding)).await.code, code, "{user} {reference}");
    }
}
