//! Semantic equality of quantities such as `1Gi` and `1073741824`. Clients may send either form, and kube-apiserver
//! compares their numeric values (`apiequality.Semantic`).

use kuorum_schema::{Map, Value};
use kuorum_schema::{Node, ScalarKind, Schema};

use crate::pod_template::resources::quantity;

/// Returns `old` with each quantity spelled as in `new` wherever the two are numerically equal, or `None` if no
/// spelling differs.
pub fn align_spelling(schema: &Schema, old: &Value, new: &Value) -> Option<Value> {
    match (schema.node(), old, new) {
        (Node::Scalar(ScalarKind::Quantity), _, _) => {
            let same =
                old != new && quantity(old).is_some_and(|parsed_quantity| quantity(new) == Some(parsed_quantity));
            same.then(|| new.clone())
        }
        (Node::Object(object), Value::Object(old), Value::Object(new)) => {
            align_members(old, new, |name| object.field(name).map(|field| &**field.schema()))
        }
        (Node::Map(map), Value::Object(old), Value::Object(new)) => align_members(old, new, |_| Some(&**map.values())),
        (Node::List(list), Value::Array(old), Value::Array(new)) => {
            let aligned = old.iter().zip(new).enumerate();
            let aligned =
                aligned.filter_map(|(index, (old, new))| Some((index, align_spelling(list.items(), old, new)?)));
            let mut copy: Option<Vec<Value>> = None;
            for (index, item) in aligned {
                copy.get_or_insert_with(|| old.to_vec())[index] = item;
            }
            copy.map(Value::from)
        }
        _ => None,
    }
}

fn align_members<'s>(old: &Map, new: &Map, schema: impl Fn(&str) -> Option<&'s Schema>) -> Option<Value> {
    let mut copy: Option<Map> = None;
    for (name, member) in old {
        if let (Some(schema), Some(new)) = (schema(name), new.get(name))
            && let Some(member) = align_spelling(schema, member, new)
        {
            copy.get_or_insert_with(|| old.clone()).insert(name.clone(), member);
        }
    }
    copy.map(Value::Object)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::align_spelling;
    use crate::hooks::Context;
    use crate::registry::Registry;

    #[test]
    fn only_the_spelling_of_equal_quantities_is_aligned() {
        let registry = Registry::builtin().unwrap();
        let pods = registry.resource("", "v1", "pods").unwrap();
        let pod = |cpu: &str, memory: &str, note: &str| {
            let resources = json!({"requests": {"cpu": cpu, "memory": memory}});
            json!({"metadata": {"annotations": {"a": note}}, "spec": {"containers": [{"name": "a"}, {"resources": resources}]}})
        };
        for (old, new, changed) in [
            (pod("1", "1Gi", "1k"), pod("1", "1Gi", "1000"), None),
            (pod("1", "1Gi", "1k"), pod("1", "1073741824", "1000"), Some(pod("1", "1073741824", "1k"))),
            (pod("1", "1Gi", "1k"), pod("2", "1073741825", "1k"), None),
            (pod("1", "1Gi", "1k"), json!({}), None),
        ] {
            assert_eq!(align_spelling(&pods.schema, &old, &new), changed, "{old} {new}");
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
            let (mut old, mut new) = (set("1Gi"), set(size));
            sets.default(&mut old);
            sets.default(&mut new);
            sets.prepare_update(&mut new, &old, &Context::default());
            assert_eq!(new["metadata"]["generation"], generation, "{size}");
        }
    }
}
