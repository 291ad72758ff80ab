//! Describes how one version of an object follows from the one before: the operation, the field manager and a diff.

mod manager;

use std::time::Duration;

use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::api::Entries;
use kuorum_schema::api::core_v1::Secret;
use kuorum_schema::{Map, Value, yaml};
use similar::TextDiff;

pub use self::manager::field_manager;
use crate::metadata::is_terminating;
use crate::reader::Version;

/// After this time, the search for the shortest diff of two large objects settles for a longer one.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// What the output shows of an object.
#[derive(Clone, Copy, Debug, Default)]
pub struct View {
    pub secrets: bool,
    pub managed_fields: bool,
}

/// Returns `create`, `update`, `terminate` (a deletion that waits for finalizers or a grace period) or `delete`.
pub fn operation(previous: Option<&Version>, version: &Version) -> &'static str {
    let was_intact = previous
        .and_then(|previous| previous.object.as_ref())
        .is_some_and(|object| !is_terminating(object));
    match &version.object {
        None => "delete",
        Some(_) if version.is_create => "create",
        Some(object) if was_intact && is_terminating(object) => "terminate",
        Some(_) => "update",
    }
}

impl View {
    /// Returns an object as it is shown.
    pub fn show(self, object: &Value) -> Value {
        self.show_beside(object, None, "")
    }

    /// Returns the hunks of a unified diff between the YAML of two versions, of which either may be absent.
    pub fn diff(self, old: Option<&Value>, new: Option<&Value>) -> String {
        let text = |object: Option<&Value>, other, label| {
            object.map_or_else(String::new, |object| {
                let mut shown = self.show_beside(object, other, label);
                object_meta_mut(&mut shown).resource_version_mut().remove();
                yaml::write(&shown)
            })
        };
        let old_text = text(old, new, " (before)");
        let new_text = text(new, old, " (after)");
        TextDiff::configure()
            .timeout(DIFF_TIMEOUT)
            .diff_lines(&old_text, &new_text)
            .unified_diff()
            .to_string()
    }

    /// As in `kubectl diff`, a masked value that `other` has differently gets a label, so that the change is visible.
    fn show_beside(self, object: &Value, other: Option<&Value>, label: &str) -> Value {
        let mut shown = object.clone();
        if !self.managed_fields {
            object_meta_mut(&mut shown).managed_fields_mut().remove();
        }

        if !self.secrets && Secret::of(object).kind() == "Secret" {
            let secret = Secret::of_mut(&mut shown);
            let other = Secret::of(other.unwrap_or(object));
            mask(secret.data_mut().existing(), other.data(), label);
            // Tools copy whole manifests into annotations.
            mask(object_meta_mut(secret).annotations_mut().existing(), other.metadata().annotations(), label);
        }
        shown
    }
}

fn mask(values: Option<&mut Map>, others: Entries<'_, &str>, label: &str) {
    for (key, value) in values.into_iter().flatten() {
        let is_changed = others.get(key).is_some_and(|other| value.as_str() != Some(other));
        *value = format!("***{}", if is_changed { label } else { "" }).into();
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn secret(password: &str) -> Value {
        let annotations = json!({"last-applied": format!("password: {password}")});
        let metadata =
            json!({"annotations": annotations, "managedFields": [{"manager": "helm"}], "resourceVersion": password});
        json!({"kind": "Secret", "metadata": metadata, "data": {"password": password, "user": "YWRh"}})
    }

    #[test]
    fn diff_of_a_secret_shows_which_values_changed_but_none_of_them() {
        let old = secret("b2xk");
        let new = secret("bmV3");
        let masked = View::default().diff(Some(&old), Some(&new));
        assert!(
            masked.contains("-  password: '*** (before)'\n+  password: '*** (after)'\n   user: '***'\n"),
            "{masked}"
        );

        for text in [masked, View::default().diff(None, Some(&old)), View::default().diff(Some(&new), None)] {
            assert!(!["b2xk", "bmV3", "YWRh", "helm"].iter().any(|hidden| text.contains(hidden)), "{text}");
        }
        let all = View { secrets: true, managed_fields: true };
        assert!(all.diff(Some(&old), Some(&new)).contains("+  password: bmV3\n"));
        assert_eq!(all.show(&old), old);
        assert_eq!(View::default().show(&old)["data"], json!({"password": "***", "user": "***"}));
    }
}
