//! Tests of writes to pod subresources.

use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::codec::stored;
use kuorum_schema::features::{Features, Gate, Release};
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
    errors_under(Features::default(), new, old, subresource)
}

fn errors_under(features: Features, new: &Value, old: &Value, subresource: &str) -> Vec<String> {
    let context = Context { subresource, features, ..Context::default() };
    let mut new = new.clone();
    POD.prepare_update.unwrap()(&mut new, old, &context);
    POD.validate_update.unwrap()(&new, old, &context)
        .iter()
        .map(FieldError::full_message)
        .collect()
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

/// Requires one error that contains `expected`, or none if that is empty.
fn assert_reports(errors: &[String], expected: &str) {
    assert!(errors.concat().contains(expected), "{expected}: {errors:?}");
    assert_eq!(errors.len(), usize::from(!expected.is_empty()), "{errors:?}");
}

#[test]
fn gated_status_fields_are_validated() {
    let mut old = running(json!({}), Value::Null);
    old["spec"]["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    old["spec"]["resourceClaims"] = json!([{"name": "c", "resourceClaimName": "claim"}]);

    let claim =
        |name: &str, key: &str, value: Value| json!([{"resourceClaimName": name, "containers": ["c"], key: value}]);
    let health =
        |name: &str, status: &str| json!([{"name": name, "healthConditions": [{"status": status, "reason": "R"}]}]);
    let image = json!([{"name": "c", "volumeMounts": [{"name": "v", "volumeStatus": {"image": {}}}]}]);
    let claims = "nodeAllocatableResourceClaimStatuses";
    let cpu = json!([{"name": "cpu", "quantity": "1"}]);

    for (minor, field, value, expected) in [
        (36, claims, claim("claim", "resources", json!({"cpu": "1"})), ""),
        (36, claims, claim("claim", "resources", json!({"cpu": "-1"})), "resources[cpu]: Invalid value"),
        (37, claims, claim("claim", "mapping", cpu.clone()), ""),
        (37, claims, claim("other", "mapping", cpu), "no mapping found in pod reference"),
        (37, claims, claim("claim", "overhead", json!([{"name": "cpu"}])), "at least one of perPod"),
        (37, "volumeHealth", health("v", "Degraded"), ""),
        (37, "volumeHealth", health("w", "Degraded"), "name: Not found"),
        (36, "containerStatuses", image, "imageRef must not be empty"),
    ] {
        let mut new = old.clone();
        new["status"][field] = value;
        let features = Features::defaults(Release::new(minor)).with(Gate::ImageVolumeWithDigest, true);
        assert_reports(&errors_under(features, &new, &old, "status"), expected);
    }
}

#[test]
fn a_resize_must_cover_node_allocatable_claims() {
    let pod = |cpu: &str| {
        let mut pod = running(json!({"requests": {"cpu": "1"}}), json!({"requests": {"cpu": cpu}}));
        let overhead = json!([{"name": "cpu", "perPod": "500m", "perContainer": "500m"}]);
        pod["status"]["nodeAllocatableResourceClaimStatuses"] =
            json!([{"resourceClaimName": "claim", "containers": ["a", "b", "c"], "overhead": overhead}]);
        pod
    };

    for (minor, enabled, cpu, expected) in [
        (36, true, "3", "cannot be resized"),
        (37, true, "3", ""),
        (37, true, "2900m", "pod level request for cpu is insufficient"),
        (37, false, "2900m", ""),
    ] {
        let features = Features::defaults(Release::new(minor)).with(Gate::DRANodeAllocatableResources, enabled);
        assert_reports(&errors_under(features, &pod(cpu), &pod("4"), "resize"), expected);
    }
}

#[test]
fn only_memory_backed_volumes_are_resized() {
    let pod = |medium: &str, size: &str| {
        let mut pod = running(json!({}), Value::Null);
        pod["spec"]["volumes"] = json!([{"name": "v", "emptyDir": {"medium": medium, "sizeLimit": size}}]);
        pod
    };

    for (minor, enabled, new, old_medium, expected) in [
        (37, true, pod("Memory", "2Gi"), "Memory", ""),
        (37, true, pod("Memory", "0"), "Memory", "adding or removing sizeLimit"),
        (38, true, pod("Memory", "0"), "Memory", ""),
        (37, true, pod("HugePages", "2Gi"), "HugePages", "only mutable for memory-backed"),
        (38, true, pod("HugePages", "2Gi"), "HugePages", "only mutable for memory-backed"),
        (38, true, pod("Memory", "1Gi"), "HugePages", "only sizeLimit of memory-backed"),
        (38, false, pod("HugePages", "2Gi"), "HugePages", ""),
    ] {
        let features =
            Features::defaults(Release::new(minor)).with(Gate::InPlacePodVerticalScalingMemoryBackedVolumes, enabled);
        assert_reports(&errors_under(features, &new, &pod(old_medium, "1Gi"), "resize"), expected);
    }
}
