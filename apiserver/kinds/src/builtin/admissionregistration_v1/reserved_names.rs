//! The names that are reserved for admission configuration from manifest files.

use kuorum_schema::Value;
use kuorum_schema::features::Gate;

use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::metadata::object_meta;

/// Every name in a manifest has this suffix.
pub const SUFFIX: &str = ".static.k8s.io";

fn problem(object: &Value) -> Option<String> {
    object_meta(object).name().ends_with(SUFFIX).then(|| {
        format!("names ending with {SUFFIX:?} are reserved for static manifest-based configurations and cannot be managed via the API")
    })
}

/// Adds the error for a new object with a reserved name to its other `errors`. Upstream: `ValidateStaticSuffix`.
pub fn reject(object: &Value, context: &Context, mut errors: Errors) -> Errors {
    if context.features.enabled(Gate::ManifestBasedAdmissionControlConfig)
        && let Some(detail) = problem(object)
    {
        errors.push(FieldError::invalid("metadata.name", &object_meta(object).name().into(), &detail));
    }
    errors
}

/// Warns about an object with a reserved name that exists already, or that is created while the gate is off.
pub fn warnings(object: &Value) -> Vec<String> {
    problem(object)
        .map(|detail| format!("metadata.name: {detail}"))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::features::{Features, Release};
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn reserved_suffix_is_rejected_only_with_the_gate() {
        for (name, reserved) in [("a.example.com", false), ("a.static.k8s.io", true)] {
            let object = json!({"metadata": {"name": name}});
            assert_eq!(warnings(&object).len(), usize::from(reserved), "{name}");

            for enabled in [false, true] {
                let features =
                    Features::defaults(Release::LATEST).with(Gate::ManifestBasedAdmissionControlConfig, enabled);
                let errors = reject(&object, &Context { features, ..Context::default() }, Errors::new());
                assert_eq!(errors.len(), usize::from(reserved && enabled), "{name} {enabled}");
            }
        }
    }
}
