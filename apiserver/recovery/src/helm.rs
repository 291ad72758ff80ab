//! What Helm records about its releases, so that `helm uninstall` counts as one deletion.

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Secret;

use crate::metadata::is_terminating;

/// Returns the namespace of the release that has installed an object, or an empty text.
pub(crate) fn release_namespace(object: &Value) -> &str {
    let annotations = object_meta(object).annotations();
    annotations.get("meta.helm.sh/release-namespace").unwrap_or_default()
}

/// Returns whether the deletion of an object has begun. Helm marks the Secret of a release before it deletes anything,
/// and would not upgrade a release that had returned with that mark.
pub(crate) fn is_departing(object: &Value) -> bool {
    let status = object_meta(object).labels().get("status");
    let is_release = Secret::of(object).r#type() == "helm.sh/release.v1";
    is_terminating(object) || (is_release && matches!(status, Some("uninstalling" | "uninstalled")))
}
