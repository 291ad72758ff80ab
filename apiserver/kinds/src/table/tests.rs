//! Tests of the cells that unusual objects get, and of the printers that changed between releases.

use kuorum_schema::features::{Features, Release};
use kuorum_schema::{Value, json};

use crate::builtin::GROUP_VERSIONS;
use crate::scale;

/// Returns `None` if the kind has no such column in `release`.
fn cell(release: Release, kind: &str, column: &str, object: &Value) -> Option<Value> {
    let descriptor = GROUP_VERSIONS
        .iter()
        .flat_map(|gv| gv.kinds)
        .find(|descriptor| descriptor.kind == kind)
        .unwrap();
    let printer = descriptor
        .under(Features::defaults(release))
        .hooks
        .table
        .unwrap_or(super::DEFAULT);
    let position = printer.columns.iter().position(|candidate| candidate.name == column)?;
    Some((printer.cells)(object, 0).swap_remove(position))
}

#[track_caller]
fn check(kind: &str, column: &str, object: Value, expected: &str) {
    assert_eq!(cell(Release::LATEST, kind, column, &object), Some(expected.into()));
}

#[test]
fn empty_values_differ_from_unset_ones() {
    check("Endpoints", "Endpoints", json!({}), "<none>");
    check("Endpoints", "Endpoints", json!({"subsets": [{"notReadyAddresses": [{"ip": "192.0.2.1"}]}]}), "");
    check("Event", "Source", json!({"reportingInstance": "a"}), ", a");
    check("Node", "Internal-IP", json!({"status": {"addresses": [{"type": "InternalIP"}]}}), "");
    check("PersistentVolumeClaim", "VolumeAttributesClass", json!({"spec": {"volumeAttributesClassName": ""}}), "");
    let unavailable = json!({"status": {"conditions": [{"type": "Available", "status": "False"}]}});
    check("APIService", "Available", unavailable, "False");
}

#[test]
fn times_have_the_limits_of_go() {
    check("Event", "First Seen", json!({"firstTimestamp": "1500-01-01T00:00:00Z"}), "292y");
    check("Role", "Created At", json!({}), "0001-01-01T00:00:00Z");
}

#[test]
fn invalid_and_missing_selectors_have_placeholders() {
    let invalid = json!({"spec": {"selector": {"matchLabels": {"a": "b c"}}}});
    check("Deployment", "Selector", invalid.clone(), "<invalid>");
    check("Deployment", "Selector", json!({}), "");
    check("ReplicaSet", "Selector", invalid, "<error>");
    check("ReplicaSet", "Selector", json!({}), "<none>");
}

#[test]
fn the_type_of_a_reference_is_in_lower_case() {
    let parent = json!({"group": "g", "resource": "Things", "name": "A"});
    check("IPAddress", "ParentRef", json!({"spec": {"parentRef": parent}}), "things.g/A");
    let owner = json!({"apiVersion": "G/v1", "kind": "Thing", "name": "A", "controller": true});
    check("ControllerRevision", "Controller", json!({"metadata": {"ownerReferences": [owner]}}), "thing.g/A");
}

#[test]
fn the_first_of_repeated_conditions_counts() {
    let status =
        json!({"conditions": [{"type": "Suspended", "status": "False"}, {"type": "Suspended", "status": "True"}]});
    let object = json!({"spec": {"readinessGates": [{"conditionType": "Suspended"}]}, "status": status});
    check("Job", "Status", object.clone(), "Running");
    check("Pod", "Readiness Gates", object, "0/1");
}

#[test]
fn sidecars_after_an_unfinished_init_container_add_no_restarts() {
    let spec = json!({"initContainers": [{"name": "a"}, {"name": "b", "restartPolicy": "Always"}]});
    let status = json!({"conditions": [{"type": "Initialized", "status": "True"}],
        "initContainerStatuses": [{"name": "a"}, {"name": "b", "restartCount": 3}]});
    check("Pod", "Restarts", json!({"spec": spec, "status": status}), "0");
}

#[test]
fn a_metric_may_be_reported_without_a_value() {
    for (target, status, expected) in [
        (json!({"value": "1"}), json!({}), "<unknown>/1"),
        (json!({"value": "1"}), json!({"external": {}}), "<nil>/1"),
        (json!({"averageValue": "1"}), json!({"external": {}}), "<unknown>/1 (avg)"),
    ] {
        let metric = json!({"type": "External", "external": {"target": target}});
        let autoscaler = json!({"spec": {"metrics": [metric]}, "status": {"currentMetrics": [status]}});
        check("HorizontalPodAutoscaler", "Targets", autoscaler, expected);
    }
}

#[test]
fn a_custom_resource_that_is_scaled_to_zero_has_no_desired_count() {
    assert_eq!((scale::CUSTOM_TABLE.cells)(&json!({}), 0)[1..3], [json!(null), json!(0)]);
}

#[test]
fn printers_follow_the_release() {
    let exited = |code: i32, reason: &str| json!({"state": {"terminated": {"exitCode": code, "reason": reason}}});
    let annotations = json!({"ingressclass.kubernetes.io/is-default-class": "true"});
    let object = json!({"metadata": {"name": "a", "annotations": annotations}, "secrets": [{"name": "s"}],
        "status": {"nodeInfo": {"architecture": "arm64"}, "containerStatuses": [exited(0, "Completed"), exited(1, "Error")]}});
    for (minor, kind, column, before, after) in [
        (35, "Pod", "Status", json!("Completed"), Some(json!("Error"))),
        (35, "ServiceAccount", "Secrets", json!(1), None),
        (36, "IngressClass", "Name", json!("a"), Some(json!("a (default)"))),
        (36, "Node", "Kernel-Version", json!("<unknown>"), Some(json!("<unknown> (arm64)"))),
    ] {
        assert_eq!(cell(Release::new(minor - 1), kind, column, &object), Some(before));
        assert_eq!(cell(Release::new(minor), kind, column, &object), after);
    }
}
