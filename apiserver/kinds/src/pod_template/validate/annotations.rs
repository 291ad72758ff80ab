//! Validation of well-known pod annotations, including legacy ones that must agree with the fields that replaced them.

use std::cell::LazyCell;

use kuorum_schema::Value;

use super::scheduling;
use super::volumes::validate_local_descending_path;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::defaults::CONTAINER_LISTS;
use crate::pod_template::{APP_ARMOR_ANNOTATION, SECCOMP_CONTAINER, SECCOMP_POD};
use crate::value::{entries, get, is_set, items, text, text_set};

const MIRROR: &str = "kubernetes.io/config.mirror";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Returns whether the metadata is that of a mirror pod, which represents a kubelet's static pod.
pub fn is_mirror(meta: &Value) -> bool {
    get(meta, "annotations").get(MIRROR).is_some()
}

/// Validates the annotations of a pod or template. Upstream: `ValidatePodSpecificAnnotations`.
pub fn validate(meta: &Value, spec: &Value, path: &Path, errors: &mut Errors) {
    let annotations = get(meta, "annotations");
    let annotation = |key: &str| annotations.get(key);
    if let Some(value) = annotation(MIRROR)
        && !is_set(spec, "nodeName")
    {
        let detail = "must set spec.nodeName if mirror pod annotation is set";
        errors.push(FieldError::invalid(path.key(MIRROR), value, detail));
    }
    if let Some(list) = annotation(TOLERATIONS).and_then(Value::as_str).filter(|list| !list.is_empty()) {
        match serde_json::from_str::<Vec<Value>>(list) {
            Ok(list) => scheduling::validate_tolerations(&list, &path.child(TOLERATIONS), errors),
            Err(error) => errors.push(FieldError::invalid(path, &TOLERATIONS.into(), &error.to_string())),
        }
    }
    if let Some(value) = annotation(DELETION_COST)
        && !is_deletion_cost(value.as_str().unwrap_or(""))
    {
        errors.push(FieldError::invalid(path.key(DELETION_COST), value, "must be a 32bit integer"));
    }
    if let Some(profile) = annotation(SECCOMP_POD) {
        validate_seccomp_annotation(profile, path.child(SECCOMP_POD), errors);
    }
    for (key, profile) in entries(meta, "annotations").filter(|(key, _)| key.starts_with(SECCOMP_CONTAINER)) {
        validate_seccomp_annotation(profile, path.child(key), errors);
    }
    let names = LazyCell::new(|| text_set(containers(spec).map(|(.., container)| container), "name"));
    for (key, profile) in entries(meta, "annotations") {
        let Some(name) = key.strip_prefix(APP_ARMOR_ANNOTATION) else { continue };
        if !names.contains(name) {
            errors.push(FieldError::invalid(path.key(key), &name.into(), "container not found"));
        }
        let profile_name = profile.as_str().unwrap_or("");
        if !matches!(profile_name, "" | "runtime/default" | "unconfined") && !profile_name.starts_with("localhost/") {
            let detail = format!("invalid AppArmor profile name: {profile_name:?}");
            errors.push(FieldError::invalid(path.key(key), profile, &detail));
        }
    }
}

/// Matches a 32-bit integer without a plus sign or leading zeros.
fn is_deletion_cost(text: &str) -> bool {
    (text == "0" || text.starts_with(['-', '1', '2', '3', '4', '5', '6', '7', '8', '9'])) && text.parse::<i32>().is_ok()
}

/// Upstream: `ValidateSeccompProfile`.
fn validate_seccomp_annotation(profile: &Value, path: Path, errors: &mut Errors) {
    let name = profile.as_str().unwrap_or("");
    match name.strip_prefix("localhost/") {
        _ if matches!(name, "runtime/default" | "docker/default" | "unconfined") => {}
        Some(file) => validate_local_descending_path(file, path, errors),
        None => errors.push(FieldError::invalid(path, profile, "must be a valid seccomp profile")),
    }
}

/// Requires seccomp and AppArmor annotations to match their fields. Upstream: `validateSeccompAnnotationsAndFields`,
/// `validateAppArmorAnnotationsAndFieldsMatchOnCreate`.
pub fn validate_against_fields(meta: &Value, spec: &Value, path: &Path, errors: &mut Errors) {
    let annotation = |key: String| get(meta, "annotations").get(&key).and_then(Value::as_str);
    let pod_profile = get(spec, "securityContext.seccompProfile");
    if let Some(given) = annotation(SECCOMP_POD.to_owned()).filter(|_| pod_profile.is_object()) {
        let default_names = &["runtime/default", "docker/default"];
        validate_profile_match(
            given,
            pod_profile,
            default_names,
            "seccomp",
            &path.child("securityContext.seccompProfile"),
            errors,
        );
    }
    for (list, i, container) in containers(spec) {
        let profile = get(container, "securityContext.seccompProfile");
        let Some(given) = annotation(format!("{SECCOMP_CONTAINER}{}", text(container, "name"))) else { continue };
        if profile.is_object() {
            let list = path.child(list);
            let field_path = list.index(i);
            let default_names = &["runtime/default", "docker/default"];
            validate_profile_match(
                given,
                profile,
                default_names,
                "seccomp",
                &field_path.child("securityContext.seccompProfile"),
                errors,
            );
        }
    }
    if text(spec, "os.name") == "windows" {
        return;
    }
    let pod_profile = get(spec, "securityContext.appArmorProfile");
    for (list, i, container) in containers(spec) {
        let container_profile = get(container, "securityContext.appArmorProfile");
        let profile = if container_profile.is_object() { container_profile } else { pod_profile };
        let Some(given) = annotation(format!("{APP_ARMOR_ANNOTATION}{}", text(container, "name"))) else { continue };
        if profile.is_object() {
            let list = path.child(list);
            let field_path = list.index(i);
            validate_profile_match(
                given,
                profile,
                &["runtime/default"],
                "apparmor",
                &field_path.child("securityContext.appArmorProfile"),
                errors,
            );
        }
    }
}

/// `given` is the annotation's value, and `defaults` are its spellings of `RuntimeDefault`.
fn validate_profile_match(
    given: &str,
    profile: &Value,
    defaults: &[&str],
    feature: &str,
    path: &Path,
    errors: &mut Errors,
) {
    let file = given.strip_prefix("localhost/");
    let same_kind = match text(profile, "type") {
        "Unconfined" => given == "unconfined",
        "RuntimeDefault" => defaults.contains(&given),
        "Localhost" => file.is_some(),
        _ => true,
    };
    if !same_kind {
        let detail = format!("{feature} type in annotation and field must match");
        errors.push(FieldError::forbidden(path.child("type"), &detail));
    } else if text(profile, "type") == "Localhost" && file != get(profile, "localhostProfile").as_str() {
        let detail = format!("{feature} profile in annotation and field must match");
        errors.push(FieldError::forbidden(path.child("localhostProfile"), &detail));
    }
}

/// Forbids changes to annotations that can be set only on create. Upstream: `ValidatePodSpecificAnnotationUpdates`.
pub fn validate_update(new: &Value, old: &Value, errors: &mut Errors) {
    let path = Path::new("metadata.annotations");
    for (key, before) in entries(old, "metadata.annotations") {
        if get(new, "metadata.annotations").get(key) != Some(before) {
            forbid_change(key, "may not remove or update", &path, errors);
        }
    }
    for (key, _) in entries(new, "metadata.annotations") {
        if get(old, "metadata.annotations").get(key).is_none() {
            forbid_change(key, "may not add", &path, errors);
        }
    }
}

fn forbid_change(key: &str, verb: &str, path: &Path, errors: &mut Errors) {
    if key.starts_with(APP_ARMOR_ANNOTATION) {
        errors.push(FieldError::forbidden(path.key(key), &format!("{verb} AppArmor annotations")));
    }
    if key == MIRROR {
        errors.push(FieldError::forbidden(path.key(key), &format!("{verb} mirror pod annotation")));
    }
}

/// Yields every container with its list name and index.
fn containers(spec: &Value) -> impl Iterator<Item = (&'static str, usize, &Value)> {
    CONTAINER_LISTS
        .into_iter()
        .flat_map(move |list| items(spec, list).iter().enumerate().map(move |(i, container)| (list, i, container)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn error_messages(meta: &Value, spec: &Value) -> Vec<String> {
        let mut errors = Errors::new();
        validate(meta, spec, &Path::new("metadata.annotations"), &mut errors);
        validate_against_fields(meta, spec, &Path::new("spec"), &mut errors);
        errors.iter().map(crate::field::FieldError::full_message).collect()
    }

    #[test]
    fn deletion_costs_are_plain_integers() {
        for (text, valid) in [("0", true), ("-7", true), ("10", true), ("+10", false), ("008", false), ("", false)] {
            assert_eq!(is_deletion_cost(text), valid, "{text}");
        }
        assert!(!is_deletion_cost("2147483648"));
    }

    #[test]
    fn annotations_agree_with_fields() {
        let spec = json!({"containers": [{"name": "c", "securityContext": {"seccompProfile": {"type": "RuntimeDefault"},
            "appArmorProfile": {"type": "Localhost", "localhostProfile": "a"}}}]});
        let meta = |seccomp: &str, apparmor: &str| {
            json!({"annotations": {
                "container.seccomp.security.alpha.kubernetes.io/c": seccomp,
                "container.apparmor.security.beta.kubernetes.io/c": apparmor,
            }})
        };
        assert_eq!(error_messages(&meta("docker/default", "localhost/a"), &spec), Vec::<String>::new());
        assert_eq!(
            error_messages(&meta("unconfined", "localhost/b"), &spec),
            [
                "spec.containers[0].securityContext.seccompProfile.type: Forbidden: seccomp type in annotation and field must match",
                "spec.containers[0].securityContext.appArmorProfile.localhostProfile: Forbidden: apparmor profile in annotation and field must match",
            ]
        );
    }

    #[test]
    fn mirror_pod_requires_a_node_name() {
        let meta = json!({"annotations": {MIRROR: "x"}});
        assert_eq!(
            error_messages(&meta, &json!({})),
            [
                "metadata.annotations[kubernetes.io/config.mirror]: Invalid value: \"x\": must set spec.nodeName if mirror pod annotation is set"
            ]
        );
        assert!(error_messages(&meta, &json!({"nodeName": "n"})).is_empty());
    }
}
