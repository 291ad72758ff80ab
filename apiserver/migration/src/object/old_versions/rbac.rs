//! Role bindings in v1alpha1.

use crate::untyped::{items_mut, remove, set, text};
use kuorum_schema::Value;

/// In v1alpha1, a subject has an `apiVersion` in place of a group, and the user `*` stands for all users.
pub fn role_binding(binding: &mut Value) {
    for subject in items_mut(binding, "subjects") {
        let api_version = remove(subject, "apiVersion").unwrap_or_default();
        match text(subject, "kind") {
            "User" if text(subject, "name") == "*" => {
                set(subject, "kind", "Group");
                set(subject, "name", "system:authenticated");
            }
            // v1 defaults the group of these kinds.
            "User" | "Group" | "ServiceAccount" => {}
            _ => {
                if let Some((group, _)) = api_version.as_str().and_then(|text| text.split_once('/')) {
                    set(subject, "apiGroup", group);
                }
            }
        }
    }
}
