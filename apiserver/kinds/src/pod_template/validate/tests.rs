//! Edge cases of pod spec validation.

use kuorum_schema::api::core_v1::{Pod, PodSpec};
use kuorum_schema::{Value, json};

use super::{Options, validate_pod};
use crate::field::{Errors, FieldError};
use crate::pod_template::defaults;

/// Returns the errors for a one-container pod whose spec is extended with `more`.
fn error_messages(more: Value) -> Vec<String> {
    let mut spec = json!({"containers": [{"name": "c", "image": "i"}]});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    defaults::default_pod_spec(PodSpec::of_mut(&mut spec));
    let mut errors = Errors::new();
    let options = Options::for_create(Default::default());
    validate_pod(Pod::of(&json!({"metadata": {"name": "p"}, "spec": spec})), &options, &mut errors);
    errors.iter().map(FieldError::full_message).collect()
}

#[test]
fn file_paths_may_not_start_with_two_dots() {
    let errors_for = |path: &str| {
        let items = json!([{"key": "k", "path": path}]);
        error_messages(json!({"volumes": [{"name": "v", "configMap": {"name": "m", "items": items}}]}))
    };

    let expected_error = |path: &str, detail: &str| {
        format!("spec.volumes[0].configMap.items[0].path: Invalid value: {path:?}: must not {detail} '..'")
    };
    for (path, details) in
        [("a", &[][..]), ("..a", &["start with"]), ("../a", &["contain"]), ("..", &["contain", "start with"])]
    {
        let expected: Vec<String> = details.iter().map(|detail| expected_error(path, detail)).collect();
        assert_eq!(errors_for(path), expected, "{path}");
    }
}

#[test]
fn ephemeral_containers_forbid_resources_and_lifecycle() {
    let errors_for = |key: &str, value: Value| {
        let mut container = json!({"name": "e", "image": "i"});
        container[key] = value;
        error_messages(json!({"ephemeralContainers": [container]}))
    };

    let forbidden = |key: &str| {
        vec![format!("spec.ephemeralContainers[0].{key}: Forbidden: cannot be set for an Ephemeral Container")]
    };
    assert_eq!(errors_for("resources", json!({})), Vec::<String>::new());
    assert_eq!(errors_for("resources", json!({"limits": {"cpu": "1"}})), forbidden("resources"));
    assert_eq!(errors_for("lifecycle", json!({})), forbidden("lifecycle"));
}

#[test]
fn only_the_first_handler_is_validated() {
    let errors_for = |handler: Value| {
        let container = json!({"name": "c", "image": "i", "lifecycle": {"preStop": handler}});
        error_messages(json!({"containers": [container]}))
    };

    let field_path = "spec.containers[0].lifecycle.preStop.sleep";
    let too_long = "must be non-negative and less than terminationGracePeriodSeconds (30)";
    assert_eq!(errors_for(json!({"sleep": {"seconds": 31}})), [format!("{field_path}: Invalid value: 31: {too_long}")]);
    assert_eq!(
        errors_for(json!({"sleep": {"seconds": 31}, "exec": {"command": ["c"]}})),
        [format!("{field_path}: Forbidden: may not specify more than 1 handler type")]
    );
}

#[test]
fn huge_pages_must_be_multiples_of_the_page_size() {
    let errors_for = |name: &str, size: &str| {
        let list = json!({"memory": "1Gi", name: size});
        let resources = json!({"limits": list, "requests": list});
        error_messages(json!({"containers": [{"name": "c", "image": "i", "resources": resources}]})).len()
    };
    assert_eq!(
        [errors_for("hugepages-2Mi", "4Mi"), errors_for("hugepages-2Mi", "3Mi"), errors_for("hugepages-big", "4Mi")],
        [0, 2, 2]
    );
}

#[test]
fn claim_template_metadata_allows_only_labels_and_annotations() {
    let errors_for = |meta: Value| {
        let resources = json!({"requests": {"storage": "1Gi"}});
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": resources});
        let source = json!({"volumeClaimTemplate": {"metadata": meta, "spec": spec}});
        error_messages(json!({"volumes": [{"name": "v", "ephemeral": source}]}))
    };
    assert_eq!(errors_for(json!({"labels": {"a": "b"}, "generation": 0})), Vec::<String>::new());
    assert_eq!(
        errors_for(json!({"managedFields": [{"manager": "m"}]})),
        ["spec.volumes[0].ephemeral.volumeClaimTemplate.metadata.managedFields: Forbidden: cannot be set"]
    );
}

#[test]
fn gated_fields_are_validated() {
    let container = |key: &str, value: Value| json!({"containers": [{"name": "c", "image": "i", key: value}]});
    let http = |action: Value| container("livenessProbe", json!({"httpGet": action}));
    let volume = |key: &str, source: Value| json!({"volumes": [{"name": "v", key: source}]});
    let mount = |options: Value| {
        let mut spec =
            container("volumeMounts", json!([{"name": "v", "mountPath": "/v", "bindMountOptions": options}]));
        spec["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
        spec
    };

    for (spec, expected) in [
        (json!({"schedulingGroup": {"podGroupName": "a.b"}}), ""),
        (json!({"schedulingGroup": {}}), "podGroupName: Invalid value: null: must specify one of"),
        (json!({"workloadRef": {"name": "a.b", "podGroup": "g"}}), ""),
        (json!({"workloadRef": {"name": "w", "podGroup": "a.b"}}), "workloadRef.podGroup: Invalid value"),
        (volume("emptyDir", json!({"mode": 0o1777})), ""),
        (volume("emptyDir", json!({"mode": 0o2000})), "emptyDir.mode: Invalid value: 1024"),
        (volume("configMap", json!({"name": "m", "defaultUser": -1})), "configMap.defaultUser: Invalid value: -1"),
        (mount(json!(["noexec", "nodev"])), ""),
        (mount(json!(["noexec", "noexec"])), "bindMountOptions[1]: Duplicate value"),
        (mount(json!(["ro"])), "bindMountOptions[0]: Unsupported value"),
        (http(json!({"port": 80, "protocol": "HTTP2"})), ""),
        (http(json!({"port": 80, "protocol": "HTTP2", "scheme": "HTTPS"})), "is only supported with HTTP (H2C)"),
        (http(json!({"port": 80, "protocol": "HTTP2", "host": "h"})), "httpGet.host: Invalid value"),
        (container("livenessProbe", json!({"grpc": {"port": 80, "mode": "mTLS"}})), "grpc.mode: Unsupported value"),
    ] {
        let messages = error_messages(spec);
        assert!(messages.concat().contains(expected), "{expected}: {messages:?}");
        assert_eq!(messages.len(), usize::from(!expected.is_empty()), "{messages:?}");
    }
}
