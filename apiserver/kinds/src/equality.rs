//! Equality of objects and their parts, by their Go types. Upstream: `apiequality.Semantic.DeepEqual`.
//!
//! Only the type tells what `{}` means. Behind a pointer it differs from an absent field: `namespaceSelector: {}`
//! selects every namespace. In any other field, the zero value equals an absent one. Quantities are compared by their
//! numeric values, and untyped JSON exactly.

use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::api::{Items, Struct};
use kuorum_schema::value::{AsKey, Key, Name};
use kuorum_schema::{Node, ScalarKind, Schema, Value, catalog};

use crate::quantities::quantity;

/// Compares two structs. An absent one counts as empty, so a field that is a pointer needs [`equal_field`].
pub fn equal<T: Struct>(a: &T, b: &T) -> bool {
    equal_values(T::catalog_type(), a, b)
}

/// Compares one field of two structs.
pub fn equal_field<T: Struct>(a: &T, b: &T, name: Name) -> bool {
    equal_member(T::catalog_type(), a, b, name)
}

/// Like [`equal_field`], but an empty list or map in the request differs from the nil one of the stored object.
/// Upstream: `reflect.DeepEqual`.
pub fn identical_field<T: Struct>(new: &T, stored: &T, name: Name) -> bool {
    let sent = new.as_sent(name);
    equal_field(new, stored, name) && sent.is_null() == stored[name].is_null() && !sent.has_sent_empty()
}

/// Compares two objects as the kind that they name. Of a custom resource, only the metadata has a Go type.
pub fn equal_objects(a: &Value, b: &Value) -> bool {
    let object = PartialObjectMetadata::of(a);
    let (group, version) = object.api_version().split_once('/').unwrap_or(("", object.api_version()));
    match catalog().kind(group, version, object.kind()) {
        Some(schema) => equal_values(&schema, a, b),
        None => equal(object, PartialObjectMetadata::of(b)),
    }
}

/// Like [`equal_field`], for structs of the type `parent`. A member that the type lacks is compared exactly.
pub(crate) fn equal_member(parent: &Schema, a: &Value, b: &Value, key: impl AsKey) -> bool {
    let a = &a[&key];
    let b = &b[&key];
    match parent.as_object().and_then(|object| object.field(&key)) {
        Some(field) if field.pointer() && a.is_null() != b.is_null() => false,
        Some(field) => equal_values(field.schema(), a, b),
        None => a == b,
    }
}

/// Compares two values of the type `schema`.
pub(crate) fn equal_values(schema: &Schema, a: &Value, b: &Value) -> bool {
    if a.is_shared_with(b) {
        return true;
    }

    match schema.node() {
        Node::Object(_) => {
            let only_in_b = keys(b).filter(|key| a.get(*key).is_none());
            keys(a).chain(only_in_b).all(|key| equal_member(schema, a, b, key))
        }
        Node::List(list) => {
            let a = Items::<&Value>::of(a);
            let b = Items::<&Value>::of(b);
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| equal_values(list.items(), a, b))
        }
        Node::Map(map) => {
            keys(a).count() == keys(b).count()
                && keys(a).all(|key| b.get(key).is_some_and(|b| equal_values(map.values(), &a[key], b)))
        }
        Node::Union(union) => match (a, b, union.list()) {
            (Value::Object(_), Value::Object(_), _) => equal_values(union.object(), a, b),
            (Value::Array(_), Value::Array(_), Some(list)) => equal_values(list, a, b),
            _ => a == b,
        },
        Node::Scalar(ScalarKind::Quantity) => a == b || quantity(a).is_some_and(|a| quantity(b) == Some(a)),
        Node::Scalar(_) => a == b || (is_zero(a) && is_zero(b)),
        Node::IntOrString | Node::Any(_) => a == b,
    }
}

fn keys(value: &Value) -> impl Iterator<Item = &Key> {
    value.as_object().into_iter().flatten().map(|(key, _)| key)
}

fn is_zero(scalar: &Value) -> bool {
    !scalar.is_set() || *scalar == 0 || *scalar == false
}

#[cfg(test)]
mod tests {
    use kuorum_schema::api::core_v1::PodSpec;
    use kuorum_schema::api::resource_v1::{Device, OpaqueDeviceConfiguration};
    use kuorum_schema::json;

    use super::*;
    use crate::hooks::Context;
    use crate::registry::Registry;

    fn assert_symmetric<T: Struct>(of: fn(&Value) -> &T, a: &Value, b: &Value, expected: bool) {
        assert_eq!([equal(of(a), of(b)), equal(of(b), of(a))], [expected; 2], "{a} and {b}");
    }

    #[test]
    fn a_zero_value_differs_from_none_only_behind_a_pointer() {
        let container = |fields: Value| json!({"containers": [fields]});
        for (with, without, expected) in [
            (json!({"nodeSelector": {}, "volumes": [], "affinity": null}), json!({}), true),
            (json!({"hostNetwork": false, "nodeName": ""}), json!({}), true),
            (container(json!({"resources": {"limits": {}}})), container(json!({})), true),
            (container(json!({"securityContext": {}})), container(json!({})), false),
            (container(json!({})), json!({}), false),
            (json!({"resources": {}}), json!({}), false),
            (json!({"affinity": {"nodeAffinity": {}}}), json!({"affinity": {}}), false),
            (json!({"hostUsers": false}), json!({}), false),
            (json!({"nodeSelector": {"a": ""}}), json!({}), false),
            (json!({"nodeSelector": {"a": ""}}), json!({"nodeSelector": {"b": ""}}), false),
        ] {
            assert_symmetric(PodSpec::of, &with, &without, expected);
        }
        assert_symmetric(Device::of, &json!({"capacity": {"a": {}}}), &json!({"capacity": {}}), false);
    }

    #[test]
    fn untyped_json_is_compared_exactly() {
        for member in [json!({}), json!([]), json!(null), json!(""), json!(0)] {
            let with = json!({"parameters": {"a": member}});
            let without = json!({"parameters": {}});
            assert_symmetric(OpaqueDeviceConfiguration::of, &with, &without, false);
        }
    }

    #[test]
    fn an_object_is_compared_as_its_kind() {
        for (api_version, expected) in [("v1", true), ("example.com/v1", false)] {
            let without = json!({"apiVersion": api_version, "kind": "Pod", "metadata": {"name": "a"}});
            let mut with = without.clone();
            with["metadata"]["labels"] = json!({});
            assert!(equal_objects(&with, &without));
            with["spec"] = json!({});
            assert_eq!(equal_objects(&with, &without), expected, "{api_version}");
        }
    }

    /// Covers an immutable spec (PersistentVolumeClaim) and the generation bump (StatefulSet).
    #[test]
    fn quantities_are_compared_by_value() {
        let registry = Registry::builtin().unwrap();
        let claims = registry.resource("", "v1", "persistentvolumeclaims").unwrap();
        let sets = registry.resource("apps", "v1", "statefulsets").unwrap();

        for (size, rejected, generation) in [("1Gi", false, 3), ("1073741824", false, 3), ("2Gi", true, 4)] {
            let claim = |size: &str| {
                json!({"metadata": {"name": "c", "namespace": "n"},
                       "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}})
            };
            let errors = claims.validate_update(&claim(size), &claim("1Gi"), &Context::default());
            assert_eq!(!errors.is_empty(), rejected, "{size}: {errors:?}");

            let set = |size: &str| json!({"metadata": {"name": "s", "generation": 3}, "spec": {"volumeClaimTemplates": [claim(size)]}});
            let mut old = set("1Gi");
            let mut new = set(size);
            sets.default(&mut old);
            sets.default(&mut new);
            sets.prepare_update(&mut new, &old, &Context::default());
            assert_eq!(new["metadata"]["generation"], generation, "{size}");
        }
    }
}
