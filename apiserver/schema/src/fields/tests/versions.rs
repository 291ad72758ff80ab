//! Managers that wrote in other API versions.

use std::assert_matches;

use super::*;

/// A kind whose v2 has `spec.size` where v1 has `spec.replicas`.
struct TwoVersions(Arc<Schema>, Arc<Schema>);

fn two_versions() -> TwoVersions {
    let type_of = |version: &str, field: &str| {
        let field = json!({field: {"type": "integer"}, "name": {"type": "string"}});
        crate::custom::compile(
            "x.io",
            version,
            "Thing",
            &json!({"type": "object", "properties": {"spec": {"type": "object", "properties": field}}}),
        )
    };
    TwoVersions(type_of("v1", "replicas"), type_of("v2", "size"))
}

impl VersionConverter for TwoVersions {
    fn convert(&self, object: &Value, api_version: &str) -> Option<(Value, Arc<Schema>)> {
        let (schema, from, to) = match api_version {
            "x.io/v1" => (&self.0, "size", "replicas"),
            "x.io/v2" => (&self.1, "replicas", "size"),
            _ => return None,
        };

        let mut object = object.clone();
        object["apiVersion"] = api_version.into();
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut)
            && let Some(value) = spec.remove(from)
        {
            spec.insert(to.to_owned(), value);
        }
        Some((object, schema.clone()))
    }
}

#[test]
fn managers_in_other_versions_are_tracked() {
    let versions = two_versions();
    let v1 = FieldTracker {
        versions: &versions,
        ..tracker(&versions.0, "x.io/v1", "Thing", NOW)
    };
    let v2 = FieldTracker {
        versions: &versions,
        ..tracker(&versions.1, "x.io/v2", "Thing", NOW)
    };

    let thing = |version: &str, spec: Value| json!({"apiVersion": version, "kind": "Thing", "metadata": {"name": "t"}, "spec": spec});
    let live = v1
        .apply(None, &thing("x.io/v1", json!({"replicas": 1, "name": "n"})), "one", false)
        .unwrap();
    let (as_v2, _) = versions.convert(&live, "x.io/v2").unwrap();
    assert_eq!(
        conflict(v2.apply(Some(&as_v2), &thing("x.io/v2", json!({"size": 2})), "two", false)),
        r#"Apply failed with 1 conflict: conflict with "one": .spec.replicas"#
    );

    // The applier switches to another version and drops a field at the same time.
    let moved = v2
        .apply(Some(&as_v2), &thing("x.io/v2", json!({"size": 1})), "one", false)
        .unwrap();
    assert_eq!(moved["spec"], json!({"size": 1}));
    assert_eq!(owners(&moved), [r#"one Apply {"f:spec":{"f:size":{}}}"#]);

    // Managers of a removed version are dropped.
    let mut changed = live.clone();
    changed["metadata"]["managedFields"][0]["apiVersion"] = "x.io/v0".into();
    let stale = changed.clone();
    changed["spec"]["name"] = "m".into();
    v1.update(Some(&stale), &mut changed, "hand");
    assert_eq!(owners(&changed), [r#"hand Update {"f:spec":{"f:name":{}}}"#]);
}

#[test]
fn a_custom_resource_resets_fields_of_other_versions_only_on_status() {
    let versions = two_versions();
    let thing = |version: &str, name: &str| json!({"apiVersion": version, "kind": "Thing", "spec": {"name": name}});
    let live = tracker(&versions.0, "x.io/v1", "Thing", NOW)
        .apply(None, &thing("x.io/v1", "a"), "one", false)
        .unwrap();

    for (version, subresource, conflicts) in
        [("x.io/v1", "", false), ("x.io/v2", "", true), ("x.io/v2", "status", false)]
    {
        let (live, schema) = versions.convert(&live, version).unwrap();
        let reset = ResetFields::Fields(&[&["spec"]]);
        let other = FieldTracker {
            versions: &versions,
            reset,
            subresource,
            ..tracker(&schema, version, "Thing", NOW)
        };
        let error = other.apply(Some(&live), &thing(version, "b"), "two", false).err();
        assert_eq!(error.is_some(), conflicts, "{version}");
        assert_matches!(error, None | Some(crate::fields::ApplyError::Conflicts(_)), "{version}: {error:?}");
    }
}
