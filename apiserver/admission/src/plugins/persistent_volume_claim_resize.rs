//! The PersistentVolumeClaimResize plugin allows a PVC to be expanded only if it is bound and its StorageClass allows
//! volume expansion.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::PersistentVolumeClaim;
use kuorum_schema::quantity::Quantity;
use serde::Deserialize;

use super::default_class::{STORAGE_CLASS_ANNOTATION, STORAGE_CLASSES};
use crate::lister::{check_with_fresh_retry, null_as_default};
use crate::{AdmissionFuture, Operation, Plugin, Review};

pub struct PersistentVolumeClaimResize;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StorageClass {
    #[serde(deserialize_with = "null_as_default")]
    allow_volume_expansion: bool,
}

impl Plugin for PersistentVolumeClaimResize {
    fn name(&self) -> &'static str {
        "PersistentVolumeClaimResize"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let claim = PersistentVolumeClaim::of(object?);
        let old = PersistentVolumeClaim::of(old?);
        if !review.is_operation_on(&[Operation::Update], "", "PersistentVolumeClaim")
            || requested_size(claim) <= requested_size(old)
        {
            return None;
        }

        check_with_fresh_retry(review.request, move || {
            let class = match storage_class_name(claim) {
                "" => None,
                name => STORAGE_CLASSES.get::<StorageClass>(review.request, name)?,
            };
            let expandable = class.is_some_and(|c| c.allow_volume_expansion);
            validate_expansion(claim, old, expandable).map_err(|reason| review.forbidden_for(claim, reason))
        })
    }
}

fn validate_expansion(
    claim: &PersistentVolumeClaim,
    old: &PersistentVolumeClaim,
    class_is_expandable: bool,
) -> Result<(), &'static str> {
    if old.status().phase() != "Bound" {
        return Err("Only bound persistent volume claims can be expanded");
    }

    if storage_class_name(claim).is_empty()
        || storage_class_name(claim) != storage_class_name(old)
        || !class_is_expandable
    {
        return Err(
            "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
        );
    }
    Ok(())
}

/// Returns the requested storage size. Invalid quantities have already been rejected.
fn requested_size(claim: &PersistentVolumeClaim) -> Quantity {
    claim
        .spec()
        .resources()
        .requests()
        .get("storage")
        .unwrap_or_default()
        .parse()
        .unwrap_or(Quantity::ZERO)
}

/// Returns the PVC's StorageClass name. The legacy annotation takes precedence over the field.
fn storage_class_name(claim: &PersistentVolumeClaim) -> &str {
    let annotation = claim.metadata().annotations().get(STORAGE_CLASS_ANNOTATION);
    annotation.or(claim.spec().storage_class_name()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn claim(size: &str, class: &str, phase: &str) -> Value {
        json!({
            "spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}},
            "status": {"phase": phase},
        })
    }

    #[test]
    fn only_bound_claims_of_an_expandable_class_can_grow() {
        let cases = [
            (claim("2Gi", "a", "Bound"), claim("1Gi", "a", "Bound"), true, None),
            (claim("2Gi", "a", "Bound"), claim("1Gi", "a", "Pending"), true, Some("Only bound")),
            (claim("2Gi", "a", "Bound"), claim("1Gi", "a", "Bound"), false, Some("only dynamically")),
            (claim("2Gi", "b", "Bound"), claim("1Gi", "a", "Bound"), true, Some("only dynamically")),
            (claim("2Gi", "", "Bound"), claim("1Gi", "", "Bound"), true, Some("only dynamically")),
        ];
        for (new, old, expandable, expected) in cases {
            let reason =
                validate_expansion(PersistentVolumeClaim::of(&new), PersistentVolumeClaim::of(&old), expandable).err();
            assert_eq!(reason.is_some(), expected.is_some(), "{reason:?}");
            assert!(reason.unwrap_or_default().starts_with(expected.unwrap_or_default()));
        }
    }

    #[test]
    fn sizes_compare_as_quantities() {
        assert_eq!(
            requested_size(PersistentVolumeClaim::of(&claim("1Gi", "", ""))),
            requested_size(PersistentVolumeClaim::of(&claim("1024Mi", "", "")))
        );
        assert!(
            requested_size(PersistentVolumeClaim::of(&claim("1100Mi", "", "")))
                > requested_size(PersistentVolumeClaim::of(&claim("1Gi", "", "")))
        );
    }
}
