//! The one list that is atomic in an older release and keyed in the latest, whose declarations the tracker follows.

use kuorum_schema::api::core_v1::PodStatus;
use kuorum_schema::features::Release;
use kuorum_schema::fields::{set_managed_fields, take_managed_fields};
use kuorum_schema::value::Name;
use kuorum_schema::value::name::STATUS;
use kuorum_schema::{ListType, Schema, Value, json};

const LIST: Name = PodStatus::NODE_ALLOCATABLE_RESOURCE_CLAIM_STATUSES;

/// Makes the owners of the list's items own it as a whole, if it is atomic in `release`.
pub fn collapse_owners(object: &mut Value, schema: &Schema, release: Release) {
    if schema.go_type() != "v1.Pod"
        || object[STATUS].get(LIST).is_none()
        || list_type(schema, release) != Some(ListType::Atomic)
    {
        return;
    }

    let mut entries = take_managed_fields(object);
    let pointer = format!("/fieldsV1/f:status/f:{}", LIST.as_str());
    for entry in entries.as_mut().and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(node) = entry.pointer_mut(&pointer) {
            *node = json!({});
        }
    }
    set_managed_fields(object, entries);
}

fn list_type(pod: &Schema, release: Release) -> Option<ListType> {
    let field = pod.field(STATUS.as_str())?.schema().field(LIST.as_str())?;
    Some(field.in_release(release)?.schema().as_list()?.list_type())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_have_owners_only_where_the_list_is_keyed() {
        let schema = kuorum_schema::catalog().kind("", "v1", "Pod").unwrap();
        for (release, is_keyed) in [(Release::BASELINE, false), (Release::LATEST, true)] {
            let fields = json!({"f:status": {"f:nodeAllocatableResourceClaimStatuses": {"k:item": {}}}});
            let mut pod = json!({"metadata": {"managedFields": [{"fieldsV1": fields}]}});
            pod[STATUS][LIST] = json!([{}]);
            collapse_owners(&mut pod, &schema, release);
            assert_eq!(pod.to_string().contains("k:item"), is_keyed);
        }
    }
}
