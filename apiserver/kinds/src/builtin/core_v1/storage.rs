//! Helpers shared by PersistentVolume and PersistentVolumeClaim.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::PersistentVolumeClaim;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::quantity::Quantity;

use crate::field::{Errors, FieldError};
use crate::path::Path;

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

/// Upstream: `validateBasicResource`.
pub fn validate_size(size: Quantity, features: Features, path: Path, errors: &mut Errors) {
    if size.sign() < 0 {
        let is_text = features.has(Change::NEGATIVE_SIZE_AS_WRITTEN);
        let value = if is_text { size.to_string().into() } else { size.value().into() };
        errors.push(FieldError::invalid(path, &value, "must be a valid resource quantity"));
    }
}
