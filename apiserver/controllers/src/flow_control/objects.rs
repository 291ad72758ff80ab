//! Creates missing bootstrap objects and reconciles those that the server manages.
//!
//! The server manages an object if its `apf.kubernetes.io/autoupdate-spec` annotation is `true`, or if the annotation
//! is absent and the spec has never been changed. Mandatory objects are always managed. An object annotated `true` that
//! is not in the bootstrap set is left over from an earlier version and is deleted.

use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_fairness::bootstrap::{AUTO_UPDATE, BootstrapObject};
use kuorum_fairness::spec::EXEMPT;
use kuorum_kinds::equality::equal_objects;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::flowcontrol_v1::{PriorityLevelConfiguration, PriorityLevelConfigurationSpec};
use kuorum_schema::value::ToValue;
use kuorum_schema::value::name::SPEC;

use super::{collection_path, object_path};
use crate::requests;

/// The field manager that kube-apiserver uses, so that `managedFields` match.
const MANAGER: &str = "api-priority-and-fairness-config-producer-v1";

/// Reconciles the stored object of one name with the bootstrap object of that name.
pub async fn ensure(
    client: &Client,
    plural: &str,
    desired: Option<&BootstrapObject>,
    current: Option<Value>,
) -> Result<(), LoopbackError> {
    let path = |object: &Value| object_path(plural, object_meta(object).name());
    let managed = |path: String| format!("{path}?fieldManager={MANAGER}");

    match next_write(desired, current) {
        Some(Write::Create(object)) => client.post(&managed(collection_path(plural)), &object).await.map(drop),
        Some(Write::Update(object)) => client.put(&managed(path(&object)), &object).await.map(drop),
        Some(Write::Delete(object)) => requests::delete(client, &path(&object), &object).await,
        None => Ok(()),
    }
}

#[derive(Debug, PartialEq)]
enum Write {
    Create(Value),
    Update(Value),
    Delete(Value),
}

fn next_write(desired: Option<&BootstrapObject>, current: Option<Value>) -> Option<Write> {
    match (desired, current) {
        (Some(desired), None) => Some(Write::Create(desired.object.clone())),
        (Some(desired), Some(current)) => reconciled(desired, &current).map(Write::Update),
        (None, current) => current
            .filter(|object| auto_update_annotation(object) == Some(true))
            .map(Write::Delete),
    }
}

/// Parses the auto-update annotation. Returns `None` if it is absent or not a boolean.
fn auto_update_annotation(object: &Value) -> Option<bool> {
    match object_meta(object).annotations().get(AUTO_UPDATE)? {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Some(true),
        "false" | "False" | "FALSE" | "f" | "F" | "0" => Some(false),
        _ => None,
    }
}

/// Returns the updated object, or `None` if it is up to date.
fn reconciled(bootstrap_object: &BootstrapObject, object: &Value) -> Option<Value> {
    let annotated = auto_update_annotation(object);
    let untouched = object_meta(object).generation() == 1;
    let managed = bootstrap_object.mandatory || annotated.unwrap_or(untouched);
    let spec_differs = managed && !same_spec(bootstrap_object, object);
    if annotated == Some(managed) && !spec_differs {
        return None;
    }

    let mut object = object.clone();
    object_meta_mut(&mut object)
        .annotations_mut()
        .insert(AUTO_UPDATE, managed.to_string());
    if spec_differs {
        object[SPEC] = bootstrap_object.object[SPEC].clone();
    }
    Some(object)
}

/// Compares specs, ignoring the exempt level's `spec.exempt`, which administrators may change.
fn same_spec(bootstrap_object: &BootstrapObject, object: &Value) -> bool {
    let mut desired = object.clone();
    desired[SPEC] = bootstrap_object.object[SPEC].clone();
    let spec = &mut desired[SPEC];
    let exempt = PriorityLevelConfiguration::of(object).spec().exempt();
    if bootstrap_object.name == EXEMPT && spec[PriorityLevelConfigurationSpec::TYPE] == "Exempt" && exempt.is_object() {
        spec[PriorityLevelConfigurationSpec::EXEMPT] = exempt.to_value();
    }
    equal_objects(&desired, object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_fairness::bootstrap;

    /// Returns a bootstrap object as it would be stored.
    fn stored(name: &str, annotation: Option<&str>, generation: u64) -> Value {
        let all = bootstrap::priority_levels();
        let mut object = all
            .iter()
            .find(|bootstrap_object| bootstrap_object.name == name)
            .unwrap()
            .object
            .clone();
        object["metadata"]["generation"] = generation.into();

        match annotation {
            Some(text) => object["metadata"]["annotations"][AUTO_UPDATE] = text.into(),
            None => object["metadata"]["annotations"] = Value::Null,
        }
        object
    }

    #[test]
    fn auto_update_depends_on_annotation_and_generation() {
        let desired = bootstrap::priority_levels();
        for level in desired {
            assert_eq!(next_write(Some(level), Some(stored(level.name, Some("true"), 1))), None);
            assert_eq!(next_write(Some(level), None), Some(Write::Create(level.object.clone())));
        }

        // Columns: name, annotation, generation, whether the shares were edited, whether the spec is restored,
        // resulting annotation.
        for (name, annotated, generation, changed, corrected_spec, expected_annotation) in [
            ("system", Some("true"), 2, true, true, "true"),
            ("system", Some("false"), 2, true, false, "false"),
            ("system", None, 1, true, true, "true"),
            ("system", None, 2, true, false, "false"),
            ("system", Some("odd"), 2, false, false, "false"),
            ("catch-all", Some("false"), 7, true, true, "true"),
            ("catch-all", Some("false"), 7, false, false, "true"),
        ] {
            let bootstrap_object = desired.iter().find(|bootstrap_object| bootstrap_object.name == name).unwrap();
            let mut object = stored(name, annotated, generation);
            if changed {
                object["spec"]["limited"]["nominalConcurrencyShares"] = 77.into();
            }

            let result = reconciled(bootstrap_object, &object).unwrap_or_else(|| object.clone());
            let context = format!("{name} {annotated:?} {generation}");
            assert_eq!(result["metadata"]["annotations"][AUTO_UPDATE], expected_annotation, "{context}");
            assert_eq!(result["spec"] == bootstrap_object.object[SPEC], corrected_spec || !changed, "{context}");
            assert_eq!(reconciled(bootstrap_object, &result), None, "{context}: reconciling is idempotent");
        }
    }

    #[test]
    fn obsolete_bootstrap_objects_are_deleted() {
        let mut old = stored("system", Some("true"), 1);
        old["metadata"]["name"] = "workload-leader-election".into();
        let mut kept = old.clone();
        kept["metadata"]["annotations"][AUTO_UPDATE] = "false".into();
        assert_eq!(next_write(None, Some(old.clone())), Some(Write::Delete(old)));
        assert_eq!(next_write(None, Some(kept)), None);
    }

    #[test]
    fn exempt_level_shares_are_preserved() {
        let desired = bootstrap::priority_levels();
        let mut exempt = stored(EXEMPT, Some("true"), 4);
        exempt["spec"]["exempt"]["nominalConcurrencyShares"] = 10.into();
        assert_eq!(reconciled(&desired[0], &exempt), None);
        exempt["spec"].as_object_mut().unwrap().remove("exempt");
        assert!(reconciled(&desired[0], &exempt).is_some());
    }
}
