//! Validation of well-known pod annotations, including legacy ones that must agree with the fields that replaced them.

use std::cell::LazyCell;

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Container, Pod, PodSpec, SeccompProfile, Toleration};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::features::Gate;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::Name;
use kuorum_schema::{Value, codec};

use super::volumes::validate_local_descending_path;
use super::{Options, scheduling};
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::{
    APP_ARMOR_ANNOTATION, CONTAINER_LISTS, SECCOMP_CONTAINER, SECCOMP_POD, all_containers, containers_by_name,
};

const MIRROR: &str = "kubernetes.io/config.mirror";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Returns whether the metadata is that of a mirror pod, which represents a kubelet's static pod.
pub fn is_mirror(meta: &ObjectMeta) -> bool {
    meta.annotations().contains_key(MIRROR)
}

/// Validates the annotations of a pod or template. Upstream: `ValidatePodSpecificAnnotations`.
pub fn validate(meta: &ObjectMeta, spec: &PodSpec, options: &Options, path: &Path, errors: &mut Errors) {
    let annotations = meta.annotations();
    if let Some(value) = annotations.get(MIRROR)
        && spec.node_name().is_empty()
    {
        let detail = "must set spec.nodeName if mirror pod annotation is set";
        errors.push(FieldError::invalid(path.key(MIRROR), &value.into(), detail));
    }

    if let Some(list) = annotations.get(TOLERATIONS).filter(|list| !list.is_empty()) {
        match parse_tolerations(list) {
            Ok(list) => scheduling::validate_tolerations(
                Items::of(&list),
                options.comparisons(),
                &path.child(TOLERATIONS),
                errors,
            ),
            Err(error) => errors.push(FieldError::invalid(path, &TOLERATIONS.into(), &error)),
        }
    }

    if let Some(value) = annotations.get(DELETION_COST)
        && !is_deletion_cost(value)
        && options.features.enabled(Gate::PodDeletionCost)
        && options
            .old
            .metadata()
            .annotations()
            .get(DELETION_COST)
            .is_none_or(is_deletion_cost)
    {
        errors.push(FieldError::invalid(path.key(DELETION_COST), &value.into(), "must be a 32bit integer"));
    }

    if let Some(profile) = annotations.get(SECCOMP_POD) {
        validate_seccomp_annotation(profile, path.child(SECCOMP_POD), errors);
    }
    for (key, profile) in annotations.iter().filter(|(key, _)| key.starts_with(SECCOMP_CONTAINER)) {
        validate_seccomp_annotation(profile, path.child(key), errors);
    }

    let names = LazyCell::new(|| containers_by_name(spec, &CONTAINER_LISTS));
    for (key, profile) in annotations.iter() {
        let Some(name) = key.strip_prefix(APP_ARMOR_ANNOTATION) else {
            continue;
        };

        if !names.contains_key(name) {
            errors.push(FieldError::invalid(path.key(key), &name.into(), "container not found"));
        }
        if !matches!(profile, "" | "runtime/default" | "unconfined") && !profile.starts_with("localhost/") {
            let detail = format!("invalid AppArmor profile name: {}", quote(profile));
            errors.push(FieldError::invalid(path.key(key), &profile.into(), &detail));
        }
    }
}

fn parse_tolerations(text: &str) -> Result<Value, String> {
    let fields =
        [Toleration::KEY, Toleration::OPERATOR, Toleration::VALUE, Toleration::EFFECT, Toleration::TOLERATION_SECONDS];
    parse_legacy_list(text, "core.Toleration", &fields)
}

/// Parses an annotation that lists structs of the Go type `item_type`, with the errors of Go's decoder.
pub fn parse_legacy_list(text: &str, item_type: &str, fields: &[Name]) -> Result<Value, String> {
    let check = |text: &str, go_type: &str| codec::check_object(text.as_bytes(), go_type);
    let list = codec::parse(text.as_bytes()).unwrap_or_default();
    match &list {
        Value::Array(items) => items.iter().try_for_each(|item| check(&item.to_string(), item_type))?,
        Value::Object(_) => return Err(format!("json: cannot unmarshal object into Go value of type []{item_type}")),
        _ => check(text, &format!("[]{item_type}"))?,
    }

    Ok(Items::<&Value>::of(&list)
        .iter()
        .map(|item| with_canonical_keys(item, fields))
        .collect())
}

/// Go's decoder matches the names of fields in any case.
fn with_canonical_keys(item: &Value, fields: &[Name]) -> Value {
    let mut canonical = Value::Null;
    for (key, value) in item.as_object().into_iter().flatten() {
        if let Some(field) = fields.iter().find(|field| key.eq_ignore_ascii_case(field.as_str())) {
            canonical[*field] = value.clone();
        }
    }
    canonical
}

/// Matches a 32-bit integer without a plus sign or leading zeros.
fn is_deletion_cost(text: &str) -> bool {
    (text == "0" || text.starts_with(['-', '1', '2', '3', '4', '5', '6', '7', '8', '9'])) && text.parse::<i32>().is_ok()
}

/// Upstream: `ValidateSeccompProfile`.
fn validate_seccomp_annotation(name: &str, path: Path, errors: &mut Errors) {
    match name.strip_prefix("localhost/") {
        _ if matches!(name, "runtime/default" | "docker/default" | "unconfined") => {}
        Some(file) => validate_local_descending_path(file, path, errors),
        None => errors.push(FieldError::invalid(path, &name.into(), "must be a valid seccomp profile")),
    }
}

/// Requires seccomp and AppArmor annotations to match their fields. Upstream: `validateSeccompAnnotationsAndFields`,
/// `validateAppArmorAnnotationsAndFieldsMatchOnCreate`.
pub fn validate_against_fields(meta: &ObjectMeta, spec: &PodSpec, path: &Path, errors: &mut Errors) {
    const SECCOMP_DEFAULTS: &[&str] = &["runtime/default", "docker/default"];
    let annotations = meta.annotations();
    if annotations.is_empty() {
        return;
    }

    let annotation = |prefix: &str, container: &Container| annotations.get(format!("{prefix}{}", container.name()));
    if let Some(profile) = spec.security_context().seccomp_profile().present()
        && let Some(given) = annotations.get(SECCOMP_POD)
    {
        let path = path.child("securityContext.seccompProfile");
        validate_profile_match(given, profile, SECCOMP_DEFAULTS, "seccomp", &path, errors);
    }

    for (list, i, container) in all_containers(spec) {
        if let Some(profile) = container.security_context().seccomp_profile().present()
            && let Some(given) = annotation(SECCOMP_CONTAINER, container)
        {
            let list = path.child(list);
            let path = list.index(i);
            let path = path.child("securityContext.seccompProfile");
            validate_profile_match(given, profile, SECCOMP_DEFAULTS, "seccomp", &path, errors);
        }
    }

    if spec.os().name() == "windows" {
        return;
    }

    let pod_profile = spec.security_context().app_armor_profile().present();
    for (list, i, container) in all_containers(spec) {
        if let Some(profile) = container.security_context().app_armor_profile().present().or(pod_profile)
            && let Some(given) = annotation(APP_ARMOR_ANNOTATION, container)
        {
            let list = path.child(list);
            let path = list.index(i);
            let path = path.child("securityContext.appArmorProfile");
            validate_profile_match(given, SeccompProfile::of(profile), &["runtime/default"], "apparmor", &path, errors);
        }
    }
}

/// `given` is the annotation's value, and `defaults` are its spellings of `RuntimeDefault`.
fn validate_profile_match(
    given: &str,
    profile: &SeccompProfile,
    defaults: &[&str],
    feature: &str,
    path: &Path,
    errors: &mut Errors,
) {
    let file = given.strip_prefix("localhost/");
    let same_kind = match profile.r#type() {
        "Unconfined" => given == "unconfined",
        "RuntimeDefault" => defaults.contains(&given),
        "Localhost" => file.is_some(),
        _ => true,
    };

    if !same_kind {
        let detail = format!("{feature} type in annotation and field must match");
        errors.push(FieldError::forbidden(path.child(SeccompProfile::TYPE), &detail));
    } else if profile.r#type() == "Localhost" && file != profile.localhost_profile() {
        let detail = format!("{feature} profile in annotation and field must match");
        errors.push(FieldError::forbidden(path.child(SeccompProfile::LOCALHOST_PROFILE), &detail));
    }
}

/// Validates the annotations, of which some can be set only on create. Upstream:
/// `ValidatePodSpecificAnnotationUpdates`.
pub fn validate_update(pod: &Pod, options: &Options, errors: &mut Errors) {
    let new = pod.metadata().annotations();
    let old = options.old.metadata().annotations();
    let path = Path::new("metadata.annotations");
    for (key, _) in old.iter().filter(|(key, before)| new.get(key) != Some(*before)) {
        forbid_change(key, "may not remove or update", &path, errors);
    }
    for key in new.keys().filter(|key| !old.contains_key(key)) {
        forbid_change(key, "may not add", &path, errors);
    }
    validate(pod.metadata(), pod.spec(), options, &path, errors);
}

fn forbid_change(key: &str, verb: &str, path: &Path, errors: &mut Errors) {
    if key.starts_with(APP_ARMOR_ANNOTATION) {
        errors.push(FieldError::forbidden(path.key(key), &format!("{verb} AppArmor annotations")));
    }
    if key == MIRROR {
        errors.push(FieldError::forbidden(path.key(key), &format!("{verb} mirror pod annotation")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn error_messages(meta: &Value, spec: &Value) -> Vec<String> {
        let meta = ObjectMeta::of(meta);
        let spec = PodSpec::of(spec);
        let mut errors = Errors::new();
        let options = Options::for_create(Default::default());
        validate(meta, spec, &options, &Path::new("metadata.annotations"), &mut errors);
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
