//! Helpers shared by PersistentVolume and PersistentVolumeClaim.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::PersistentVolumeClaim;

/// Formats the distinct access modes in a fixed order, such as `RWO,ROX`. Upstream: `GetAccessModesAsString`.
pub fn format_access_modes(modes: Items<&str>) -> String {
    let short: Vec<&str> =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")]
            .iter()
            .filter(|(mode, _)| modes.contains(mode))
            .map(|(_, short)| *short)
            .collect();
    short.join(",")
}

/// The annotation that preceded `storageClassName`.
pub const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// Returns the storage class of a volume or a claim. The beta annotation takes precedence over the field.
pub fn class(object: &Value) -> &str {
    let claim = PersistentVolumeClaim::of(object);
    claim
        .metadata()
        .annotations()
        .get(CLASS_ANNOTATION)
        .or(claim.spec().storage_class_name())
        .unwrap_or_default()
}

/// Warns about the beta annotation that preceded `storageClassName`.
pub fn class_annotation_warning(object: &Value) -> Option<String> {
    crate::metadata::object_meta(object).annotations().contains_key(CLASS_ANNOTATION).then(|| {
format!("metadata.annotations[{CLASS_ANNOTATION}]: deprecated since v1.8; use \"storageClassName\" attribute instead")
})
}
