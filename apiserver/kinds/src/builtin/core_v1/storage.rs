//! Helpers shared by PersistentVolume and PersistentVolumeClaim.

use kuorum_schema::Value;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::value::{get, items, text};

/// Formats the distinct access modes at `path` in a fixed order, such as `RWO,ROX`. Upstream: `GetAccessModesAsString`.
pub fn format_access_modes(object: &Value, path: &str) -> String {
    let modes = items(object, path);
    let short: Vec<&str> =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")]
            .iter()
            .filter(|(mode, _)| modes.iter().any(|m| m == mode))
            .map(|(_, short)| *short)
            .collect();
    short.join(",")
}

/// Returns the storage class. The beta annotation takes precedence over the field.
pub fn class(object: &Value) -> &str {
    match get(object, "metadata.annotations").get("volume.beta.kubernetes.io/storage-class") {
        Some(class) => class.as_str().unwrap_or(""),
        None => text(object, "spec.storageClassName"),
    }
}

/// Warns about the beta annotation that preceded `storageClassName`.
pub fn class_annotation_warning(object: &Value) -> Option<String> {
    get(object, "metadata.annotations").get("volume.beta.kubernetes.io/storage-class").map(|_| {
        "metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use \"storageClassName\" attribute instead".to_owned()
    })
}

const ACCESS_MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Requires supported access modes, and `ReadWriteOncePod` to be the only one if present.
pub fn validate_access_modes(modes: &[Value], path: &Path, errors: &mut Errors) {
    let is_supported = |mode: &&Value| ACCESS_MODES.contains(&mode.as_str().unwrap_or(""));
    for mode in modes.iter().filter(|mode| !is_supported(mode)) {
        errors.push(FieldError::not_supported(path.child("accessModes"), mode, &ACCESS_MODES));
    }
    let single = |mode: &&Value| *mode == "ReadWriteOncePod";
    if modes.iter().any(|mode| single(&mode)) && modes.iter().filter(is_supported).any(|mode| !single(&mode)) {
        let detail = "may not use ReadWriteOncePod with other access modes";
        errors.push(FieldError::forbidden(path.child("accessModes"), detail));
    }
}
