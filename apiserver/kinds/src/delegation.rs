//! The annotations by which a Deployment, ReplicaSet or Job leaves the scheduling of its pods to an existing Workload.

use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::field::{Errors, FieldError};
use crate::path::Path;

/// They name the Workload, and a template in it.
pub const PAIR: [&str; 2] = ["scheduling.k8s.io/workload-name", "scheduling.k8s.io/group-template-name"];
pub const PARENT: &str = "scheduling.k8s.io/parent-compositepodgroup";

/// Requires both annotations or neither, unless `old` has the same. `path` leads to the annotations. Upstream:
/// `validateDelegationAnnotations`.
pub fn validate(meta: &ObjectMeta, old: Option<&ObjectMeta>, features: Features, path: &Path, errors: &mut Errors) {
    let values = PAIR.map(|key| meta.annotations().get(key));
    let is_unchanged = old.is_some_and(|old| PAIR.map(|key| old.annotations().get(key)) == values);
    if !features.has(Change::DELEGATION_ANNOTATIONS) || values == [None; 2] || is_unchanged {
        return;
    }

    let detail = format!("must be set to a non-empty value when {} is set", PAIR.join(" or "));
    let missing = PAIR
        .into_iter()
        .zip(values)
        .filter(|(_, value)| value.is_none_or(str::is_empty));
    errors.extend(missing.map(|(key, _)| FieldError::required(path.key(key), &detail)));
}

/// Upstream: `validateDelegationAnnotationsUpdate`.
pub fn validate_unchanged(keys: &[&str], new: &ObjectMeta, old: &ObjectMeta, features: Features, errors: &mut Errors) {
    for key in keys.iter().filter(|_| features.has(Change::DELEGATION_ANNOTATIONS)) {
        let value = new.annotations().get(key);
        if value != old.annotations().get(key) {
            let value = value.unwrap_or_default().into();
            errors.push(FieldError::invalid(Path::new("metadata.annotations").key(key), &value, "field is immutable"));
        }
    }
}

/// Reports the `scheduling` at `path` if the object has gained one of the annotations. Upstream:
/// `validateSchedulingAndDelegationAnnotations`.
pub fn forbid_scheduling(
    meta: &ObjectMeta,
    old: Option<&ObjectMeta>,
    features: Features,
    path: Path,
) -> Option<FieldError> {
    let is_added =
        |key: &&str| meta.annotations().contains_key(key) && old.is_none_or(|old| !old.annotations().contains_key(key));
    let key = PAIR
        .into_iter()
        .find(is_added)
        .filter(|_| features.has(Change::DELEGATION_ANNOTATIONS))?;
    Some(FieldError::invalid_without_value(path, &format!("must not be set together with the {key} annotation")))
}
