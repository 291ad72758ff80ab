//! Defaulting, validation, warnings and resource arithmetic for pod specs, in Pods and in workload templates.

pub mod defaults;
pub mod disabled;
pub mod image;
pub mod resources;
pub mod validate;
pub mod volumes;
pub mod warnings;

use kuorum_schema::{Value, json};

/// Prefix of the per-container AppArmor annotation. The container's name follows.
pub const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// The legacy seccomp annotation of a pod.
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";

/// Prefix of the legacy per-container seccomp annotation. The container's name follows.
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// Maximum length of an AppArmor profile name: `PATH_MAX` without the terminating NUL.
pub const APP_ARMOR_PROFILE_BYTES_MAX: usize = 4095;

/// Converts an AppArmor annotation value to the equivalent field, or `None` if it is invalid. Upstream:
/// `ApparmorFieldForAnnotation`.
pub fn app_armor_profile(annotation: &str) -> Option<Value> {
    Some(match annotation {
        "runtime/default" => json!({"type": "RuntimeDefault"}),
        "unconfined" => json!({"type": "Unconfined"}),
        other => {
            let profile = other.strip_prefix("localhost/")?;
            let valid =
                !profile.is_empty() && profile.trim() == profile && profile.len() <= APP_ARMOR_PROFILE_BYTES_MAX;
            valid.then_some(())?;
            json!({"type": "Localhost", "localhostProfile": profile})
        }
    })
}
