//! Tests of how often metadata is validated and how its errors interleave with others.

use super::*;
use crate::hooks::Context;
use crate::registry::Registry;
use kuorum_schema::json;

/// Returns the errors' field paths, separated by spaces.
fn fields(errors: &[FieldError]) -> String {
    errors
        .iter()
        .map(|error| error.field.trim_start_matches("metadata."))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn update_errors_are_in_upstream_order() {
    let registry = Registry::builtin().unwrap();
    // group, resource, old fields, new fields, expected error paths
    for (group, resource, before, after, expected_fields) in [
        (
            "storage.k8s.io",
            "storageclasses",
            json!({"provisioner": "p", "volumeBindingMode": "Immediate"}),
            json!({"provisioner": "a b", "volumeBindingMode": "Immediate"}),
            "labels labels labels provisioner labels provisioner",
        ),
        (
            "storage.k8s.io",
            "csistoragecapacities",
            json!({"storageClassName": "a"}),
            json!({"storageClassName": "A"}),
            "labels labels labels storageClassName labels storageClassName",
        ),
        (
            "storage.k8s.io",
            "volumeattributesclasses",
            json!({"driverName": "d", "parameters": {"a": "b"}}),
            json!({"driverName": "d d", "parameters": {"a": "b"}}),
            "labels labels labels driverName labels driverName",
        ),
        (
            "node.k8s.io",
            "runtimeclasses",
            json!({"handler": "a"}),
            json!({"handler": "A"}),
            "labels labels labels handler labels handler",
        ),
        (
            "networking.k8s.io",
            "ingressclasses",
            json!({"spec": {"controller": "a.io/b"}}),
            json!({"spec": {"controller": "b"}}),
            "labels labels labels spec.controller labels spec.controller",
        ),
        (
            "",
            "nodes",
            json!({"spec": {"providerID": "a"}}),
            json!({"spec": {"providerID": "b", "podCIDRs": ["x"]}}),
            "labels labels labels spec.podCIDRs[0] labels spec.providerID",
        ),
        (
            "",
            "persistentvolumes",
            json!({"spec": {"capacity": {"storage": "1"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/a"}}}),
            json!({"spec": {"capacity": {"storage": "1"}, "hostPath": {"path": "/a"}}}),
            "labels labels labels spec.accessModes labels spec.accessModes",
        ),
        (
            "",
            "configmaps",
            json!({"immutable": true}),
            json!({"immutable": true, "data": {"a b": ""}}),
            "labels labels labels data labels data[a b]",
        ),
        (
            "rbac.authorization.k8s.io",
            "roles",
            json!({}),
            json!({"rules": [{"apiGroups": [""], "resources": ["pods"]}]}),
            "labels labels labels rules[0].verbs labels",
        ),
        (
            "events.k8s.io",
            "events",
            json!({"eventTime": "2024-01-01T00:00:00.000000Z", "regarding": {"namespace": "n"}, "action": "a",
                   "reason": "r", "reportingController": "c", "reportingInstance": "i"}),
            json!({"eventTime": "2024-01-01T00:00:00.000000Z", "regarding": {"namespace": "n"},
                   "reason": "r", "reportingController": "c", "reportingInstance": "i"}),
            "labels labels action labels action",
        ),
    ] {
        let kind = registry.resource(group, "v1", resource).unwrap();
        let object = |mut fields: Value, labels: Value| {
            let namespaced = kind.descriptor.scope == crate::descriptor::Scope::Namespaced;
            fields["metadata"] = json!({"name": "a", "labels": labels});
            if namespaced {
                fields["metadata"]["namespace"] = "n".into();
            }
            fields
        };

        let errors = kind.validate_update(
            &object(after, json!({"no key": ""})),
            &object(before, json!({})),
            &Context::default(),
        );
        assert_eq!(fields(&errors), expected_fields, "{resource}: {errors:?}");
    }
}

#[test]
fn create_errors_are_in_upstream_order() {
    let registry = Registry::builtin().unwrap();
    for (group, resource, object, expected_fields) in [
        ("", "events", json!({"involvedObject": {"namespace": "m"}}), "involvedObject.namespace"),
        ("", "events", json!({"involvedObject": {"namespace": "n"}}), "labels"),
        ("policy", "poddisruptionbudgets", json!({"spec": {"minAvailable": -1}}), "spec.minAvailable"),
        ("policy", "poddisruptionbudgets", json!({"spec": {"minAvailable": 1}}), "labels"),
        (
            "events.k8s.io",
            "events",
            json!({"regarding": {"namespace": "m"}, "type": "Normal"}),
            "involvedObject.namespace labels eventTime",
        ),
        (
            "resource.k8s.io",
            "resourceclaims",
            json!({"spec": {"devices": {"requests": [{"name": "R", "exactly": {"deviceClassName": "c",
                "allocationMode": "All", "adminAccess": true}}]}}}),
            "spec.devices.requests[0].adminAccess labels spec.devices.requests[0].name",
        ),
    ] {
        let kind = registry.resource(group, "v1", resource).unwrap();
        let mut object = object;
        object["metadata"] = json!({"name": "a", "namespace": "n", "labels": {"no key": ""}});
        let errors = kind.validate_create(&object, &Context::default());
        assert_eq!(fields(&errors), expected_fields, "{resource}: {errors:?}");
    }
}

#[test]
fn duplicate_owner_references_are_removed() {
    let owner = |uid: &str, controller: bool| json!({"kind": "Pod", "name": "p", "uid": uid, "controller": controller});
    // owners, indexes that are kept, removed UIDs
    let table: [(Vec<Value>, &[usize], Option<&str>); 4] = [
        (vec![], &[], None),
        (vec![owner("a", true), owner("a", false)], &[0, 1], None),
        (vec![owner("a", true), owner("b", true), owner("a", true)], &[0, 1], Some("a")),
        (
            vec![owner("a", true), owner("a", true), owner("b", true), owner("b", true), owner("a", true)],
            &[0, 2],
            Some("a, b, a"),
        ),
    ];

    for (owners, kept, removed) in table {
        let mut object = json!({"metadata": {"ownerReferences": owners}});
        assert_eq!(dedup_owner_references(&mut object).as_deref(), removed, "{owners:?}");

        let expected: Vec<&Value> = kept.iter().map(|index| &owners[*index]).collect();
        assert_eq!(
            object["metadata"]["ownerReferences"]
                .as_array()
                .map_or(&[][..], Vec::as_slice)
                .iter()
                .collect::<Vec<_>>(),
            expected
        );
    }
}
