//! Validation of legacy node annotations. They have no effect, but kube-apiserver still rejects malformed values.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Node, Taint};
use kuorum_schema::api::meta_v1::OwnerReference;
use kuorum_schema::codec;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::validate::annotations::parse_legacy_list;

const TAINTS: &str = "scheduler.alpha.kubernetes.io/taints";
const AVOID_PODS: &str = "scheduler.alpha.kubernetes.io/preferAvoidPods";

/// `taints` validates a list of taints. Upstream: `ValidateNodeSpecificAnnotations`.
pub fn validate(node: &Node, taints: fn(Items<&Taint>, &Path, &mut Errors), errors: &mut Errors) {
    let path = Path::new("metadata.annotations");
    let annotation = |key: &str| node.metadata().annotations().get(key).unwrap_or("");
    match annotation(TAINTS) {
        "" => {}
        list => {
            match parse_legacy_list(list, "core.Taint", &[Taint::KEY, Taint::VALUE, Taint::EFFECT, Taint::TIME_ADDED]) {
                Ok(list) => taints(Items::of(&list), &path.child(TAINTS), errors),
                Err(error) => errors.push(FieldError::invalid(path, &TAINTS.into(), &error)),
            }
        }
    }

    match annotation(AVOID_PODS) {
        "" => {}
        avoid_pods => validate_avoid_pods(avoid_pods, &path, errors),
    }
}

/// Requires each entry to name a controller. Upstream: `ValidateAvoidPodsInNodeAnnotations`.
fn validate_avoid_pods(avoid_pods: &str, path: &Path, errors: &mut Errors) {
    if let Err(cause) = codec::check_object(avoid_pods.as_bytes(), "v1.AvoidPods") {
        errors.push(FieldError::invalid(path.child("AvoidPods"), &AVOID_PODS.into(), &cause));
        return;
    }

    let avoid_pods: Value = serde_json::from_str(avoid_pods).unwrap_or_default();
    let list = path.child(AVOID_PODS);
    // `AvoidPods` is no API type, so it has no accessors.
    for (i, entry) in Items::<&Value>::of(&avoid_pods["preferAvoidPods"]).iter().enumerate() {
        let entry_path = list.index(i);
        let signature = entry_path.child("PodSignature");
        let owner = OwnerReference::of(&entry["podSignature"]["podController"]);
        if !owner.is_object() {
            errors.push(FieldError::required(signature, ""));
        } else if owner.controller() == Some(false) {
            let field_path = signature.child("PodController.Controller");
            errors.push(FieldError::invalid(field_path, &false.into(), "must point to a controller"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn legacy_annotations_are_validated() {
        let controller =
            |is: bool| json!({"preferAvoidPods": [{"podSignature": {"podController": {"controller": is}}}]});
        for (key, value, field) in [
            (TAINTS, "[]".to_owned(), None),
            (TAINTS, "{}".to_owned(), Some("metadata.annotations")),
            (TAINTS, "[{}]".to_owned(), Some("metadata.annotations.scheduler.alpha.kubernetes.io/taints")),
            (AVOID_PODS, controller(true).to_string(), None),
            (AVOID_PODS, "[]".to_owned(), Some("metadata.annotations.AvoidPods")),
            (
                AVOID_PODS,
                json!({"preferAvoidPods": [{}]}).to_string(),
                Some("metadata.annotations.scheduler.alpha.kubernetes.io/preferAvoidPods[0].PodSignature"),
            ),
            (
                AVOID_PODS,
                controller(false).to_string(),
                Some(
                    "metadata.annotations.scheduler.alpha.kubernetes.io/preferAvoidPods[0].PodSignature.PodController.Controller",
                ),
            ),
        ] {
            let node = json!({"metadata": {"annotations": {key: value}}});
            let mut errors = Errors::new();
            let taints = |list: Items<&Taint>, path: &Path, errors: &mut Errors| {
                errors.extend(list.iter().map(|_| FieldError::required(path, "")));
            };
            validate(Node::of(&node), taints, &mut errors);
            assert_eq!(errors.first().map(|error| error.field.as_str()), field, "{node}");
        }
    }
}
