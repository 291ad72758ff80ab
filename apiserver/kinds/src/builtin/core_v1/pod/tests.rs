//! Tests of writes to pod subresources.

use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::codec::stored;
use kuorum_schema::{Value, json};

use super::{HOOKS, status_warnings};
use crate::field::FieldError;
use crate::hooks::{Context, Hooks, untyped};

const POD: Hooks = untyped!(HOOKS);

/// Builds a running pod with the given container-level and pod-level resources.
fn running(container_resources: Value, pod_resources: Value) -> Value {
    let mut spec = json!({
    "containers": [{"name": "c", "image": "i", "resources": container_resources}],
    });
    if !pod_resources.is_null() {
        spec["resources"] = pod_resources;
    }
    let mut pod = json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec, "status": {"phase": "Running"}});
    POD.apply_defaults(&mut pod);
    pod
}

/// Returns the errors for updating `old` to `new` through `subresource`.
fn update_errors(new: &Value, old: &Value, subresource: &str) -> Vec<String> {
    let context = Context { subresource, ..Context::default() };
    let mut new = new.clone();
    POD.prepare_update.unwrap()(&mut new, old, &context);
    POD.validate_update.unwrap()(&new, old, &context).iter().map(FieldError::full_message).collect()
}

#[test]
fn pod_level_resources_cannot_be_removed() {
    let container_resources = json!({"requests": {"cpu": "1"}});
    let old = running(container_resources.clone(), json!({"requests": {"cpu": "2"}}));
    let actual = update_errors(&running(container_resources.clone(), Value::Null), &old, "resize");
    assert_eq!(actual, ["spec.resources: Forbidden: pod-level resources cannot be removed"]);
    assert!(update_errors(&running(container_resources, json!({"requests": {"cpu": "3"}})), &old, "resize").is_empty());
}

#[test]
fn container_user_and_resource_health_are_validated() {
    let old = running(json!({"requests": {"cpu": "1"}}), Value::Null);
    let status_errors = |container: Value| {
        let mut new = old.clone();
        new["status"]["containerStatuses"] = json!([container]);
        update_errors(&new, &old, "status")
    };
    let user = status_errors(json!({"name": "c", "user": {"linux": {"uid": -1, "gid": 0}}}));
    assert_eq!(
        user,
        ["status.containerStatuses[0].user.linux.uid: Invalid value: -1: must be between 0 and 2147483647, inclusive"]
    );
    let health = |message: &str| {
        let resources = json!([{"resourceID": "r", "health": "Healthy", "message": message}]);
        status_errors(json!({"name": "c", "allocatedResourcesStatus": [{"name": "cpu", "resources": resources}]}))
    };
    let field_path = "status.containerStatuses[0].allocatedResourcesStatus[0].resources[0].message";
    assert_eq!(health("fine"), Vec::<String>::new());
    assert_eq!(health(""), [format!("{field_path}: Required value: must be non-empty if specified")]);
    assert_eq!(health(&"x".repeat(1025)), [format!("{field_path}: Too long: may not be more than 1024 bytes")]);
}

#[test]
fn non_canonical_status_ips_produce_warnings() {
    let pod = json!({"status": {"podIPs": [{"ip": "10.0.0.1"}, {"ip": "FD00::1"}]}});
    assert_eq!(
        status_warnings(Pod::of(&pod)),
        [r#"status.podIPs[1].ip: IPv6 address "FD00::1" should be in RFC 5952 canonical format ("fd00::1")"#]
    );
}

#[test]
fn status_update_leaves_a_stored_spec_shared() {
    let text = stored::Document::new(running(json!({"limits": {"cpu": "1"}}), Value::Null).to_string());
    let old = stored::parse(&text).unwrap();
    let mut new = old.clone();
    new["status"]["podIP"] = "10.0.0.1".into();
    let context = Context { subresource: "status", ..Context::default() };
    POD.prepare_update.unwrap()(&mut new, &old, &context);
    POD.apply_defaults(&mut new);
    assert!(POD.validate_update.unwrap()(&new, &old, &context).is_empty());
    assert_eq!(new["status"]["podIPs"], json!([{"ip": "10.0.0.1"}]));
    assert!(new["spec"].is_stored() && new["spec"].is_shared_with(&old["spec"]));
}
