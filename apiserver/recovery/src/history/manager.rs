//! Infers from the managed fields of two versions who made the change between them.

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::ManagedFieldsEntry;

use crate::api::FIELD_MANAGER;
use crate::manifest::identity;

/// Returns the field manager that turned `old` into `new`, with its subresource if it has one. Managed fields do not
/// record who removes a field or deletes an object. Without `old`, this is the manager that wrote last.
pub fn field_manager(old: Option<&Value>, new: &Value) -> Option<String> {
    // A recovery's last write gives the fields back to their former managers, which have not written anything.
    let is_recovering = |object: &Value| {
        object_meta(object)
            .managed_fields()
            .iter()
            .any(|entry| entry.manager() == FIELD_MANAGER)
    };
    if old.is_some_and(is_recovering) && !is_recovering(new) {
        return Some(FIELD_MANAGER.to_owned());
    }

    let is_renewed = |entry: &ManagedFieldsEntry| {
        let mut before = old.into_iter().flat_map(|old| object_meta(old).managed_fields());
        !before.any(|earlier| identity(earlier) == identity(entry) && earlier.time() == entry.time())
    };

    // Times are in seconds, so a second write within one is recognized by the fields that it has changed.
    let owns_change = |entry: &ManagedFieldsEntry| old.is_some_and(|old| covers_change(entry.fields_v1(), old, new));
    let ranked = object_meta(new)
        .managed_fields()
        .iter()
        .map(|entry| ((is_renewed(entry), owns_change(entry)), entry));
    let (_, entry) = ranked
        .filter(|&((is_renewed, owns_change), _)| is_renewed || owns_change)
        .max_by_key(|&(rank, entry)| (rank, entry.time()))?;
    Some(match entry.subresource() {
        "" => entry.manager().to_owned(),
        subresource => format!("{} ({subresource})", entry.manager()),
    })
}

/// Returns whether a set in the FieldsV1 format has a leaf whose value differs.
fn covers_change(fields: &Value, old: &Value, new: &Value) -> bool {
    let Some(members) = fields.as_object().filter(|members| !members.is_empty()) else {
        return old != new;
    };
    members.iter().any(|(step, fields)| {
        let [old, new] = [old, new].map(|parent| child(parent, step.as_str()));
        new.is_some_and(|new| old.is_none_or(|old| covers_change(fields, old, new)))
    })
}

/// Follows a step of FieldsV1: `f:NAME`, `k:{KEYS}` or `v:VALUE`.
fn child<'a>(parent: &'a Value, step: &str) -> Option<&'a Value> {
    let (kind, argument) = step.split_once(':')?;
    if kind == "f" {
        return parent.get(argument);
    }

    let wanted: Value = serde_json::from_str(argument).ok()?;
    parent.as_array()?.iter().find(|item| match wanted.as_object() {
        Some(keys) if kind == "k" => keys.iter().all(|(key, value)| item.get(key.as_str()) == Some(value)),
        _ => **item == wanted,
    })
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn deployment(image: &str, replicas: u32, helm_time: &str) -> Value {
        let containers = json!({"f:containers": {"k:{\"name\":\"web\"}": {".": {}, "f:image": {}}}});
        let managers = json!([
            {"manager": "helm", "time": helm_time, "fieldsV1": {"f:spec": containers}},
            {"manager": "hpa", "time": "2", "subresource": "scale", "fieldsV1": {"f:spec": {"f:replicas": {}}}},
        ]);
        let spec = json!({"replicas": replicas, "containers": [{"name": "web", "image": image}]});
        json!({"metadata": {"managedFields": managers}, "spec": spec})
    }

    #[test]
    fn manager_is_found_by_its_time_or_by_its_fields() {
        let old = deployment("v1", 1, "1");
        let manager = |new: Value| field_manager(Some(&old), &new);
        assert_eq!(manager(deployment("v2", 1, "3")).unwrap(), "helm");
        assert_eq!(manager(deployment("v2", 1, "1")).unwrap(), "helm");
        assert_eq!(manager(deployment("v1", 2, "1")).unwrap(), "hpa (scale)");

        let mut terminating = old.clone();
        terminating["metadata"]["deletionTimestamp"] = "4".into();
        assert_eq!(manager(terminating), None);
        let recovered = json!({"metadata": {"managedFields": [{"manager": FIELD_MANAGER}]}});
        assert_eq!(field_manager(Some(&recovered), &old).unwrap(), FIELD_MANAGER);
        assert_eq!(field_manager(None, &old).unwrap(), "hpa (scale)");
    }
}
