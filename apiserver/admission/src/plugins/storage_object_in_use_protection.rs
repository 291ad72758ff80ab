//! The StorageObjectInUseProtection plugin adds a finalizer to new PVCs, PVs and VolumeAttributesClasses, so that they
//! are not removed while in use.

use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::ObjectMeta;

use crate::{AdmissionFuture, Plugin, Review};

pub struct StorageObjectInUseProtection;

/// The group, kind and finalizer of each protected kind.
const PROTECTED: [(&str, &str, &str); 3] = [
    ("", "PersistentVolumeClaim", "kubernetes.io/pvc-protection"),
    ("", "PersistentVolume", "kubernetes.io/pv-protection"),
    ("storage.k8s.io", "VolumeAttributesClass", "kubernetes.io/vac-protection"),
];

impl Plugin for StorageObjectInUseProtection {
    fn name(&self) -> &'static str {
        "StorageObjectInUseProtection"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let (.., finalizer) = PROTECTED.iter().find(|(group, kind, _)| review.creates(group, kind))?;
        add_finalizer(object_meta_mut(object?), finalizer);
        None
    }
}

pub fn add_finalizer(metadata: &mut ObjectMeta, finalizer: &str) {
    if !metadata.finalizers().contains(finalizer) {
        metadata.finalizers_mut().push(finalizer);
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn adds_the_finalizer_once() {
        let cases = [
            (json!({}), json!(["f"])),
            (json!({"finalizers": null}), json!(["f"])),
            (json!({"finalizers": ["f"]}), json!(["f"])),
            (json!({"finalizers": ["other"]}), json!(["other", "f"])),
        ];
        for (mut metadata, expected) in cases {
            add_finalizer(ObjectMeta::of_mut(&mut metadata), "f");
            assert_eq!(metadata["finalizers"], expected);
        }
    }
}
