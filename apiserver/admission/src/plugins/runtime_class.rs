//! The RuntimeClass plugin applies the overhead, node selector and tolerations of a RuntimeClass to a new pod. It
//! rejects a pod whose class does not exist or whose overhead differs from the class's.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Pod, PodSpec};
use kuorum_schema::api::node_v1;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::lister::{Lister, check_with_fresh_retry};
use crate::tolerations::merge;
use crate::{AdmissionFuture, Plugin, Review, resource_list};

pub struct RuntimeClass;

const CLASSES: Lister = Lister("node.k8s.io", "v1", "runtimeclasses");
const OVERHEAD_MISMATCH: &str = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead";

impl Plugin for RuntimeClass {
    fn name(&self) -> &'static str {
        "RuntimeClass"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.creates("", "Pod") {
            return None;
        }

        let pod = object
            .map(Pod::of_mut)
            .filter(|pod| class_name(pod).is_some() && !is_blank(review, pod))?;
        let review: &'a Review<'_> = review;
        check_with_fresh_retry(review.request, move || {
            let class = get_class(review.request, pod)?;
            apply(pod, class.as_ref().map(node_v1::RuntimeClass::of))
                .map_err(|reason| review.forbidden_for(pod, reason))
        })
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let creates = review.creates("", "Pod");
        let is_relevant = |pod: &&Pod| class_name(pod).is_some() || pod.spec().as_sent(PodSpec::OVERHEAD).is_object();
        let pod = object
            .map(Pod::of)
            .filter(|pod| creates && is_relevant(pod) && !is_blank(review, pod))?;
        check_with_fresh_retry(review.request, move || {
            let class = get_class(review.request, pod)?;
            validate_overhead(pod, class.as_ref().map(node_v1::RuntimeClass::of), review.request.app.features())
                .map_err(|reason| review.forbidden_for(pod, reason))
        })
    }
}

/// Whether the pod's class name and overhead are both absent or empty, in a release that allows that.
fn is_blank(review: &Review<'_>, pod: &Pod) -> bool {
    review.request.app.features().has(Change::EMPTY_RUNTIME_SETTINGS)
        && class_name(pod).is_none_or(str::is_empty)
        && pod.spec().overhead().is_empty()
}

fn class_name(pod: &Pod) -> Option<&str> {
    pod.spec().runtime_class_name()
}

/// Returns the pod's RuntimeClass, if it names one that exists.
fn get_class(request: &ResourceRequest<'_>, pod: &Pod) -> Result<Option<Value>, ApiError> {
    class_name(pod).map_or(Ok(None), |name| CLASSES.get(request, name))
}

/// Applies the class to the pod. `None` means that the named class does not exist.
fn apply(pod: &mut Pod, class: Option<&node_v1::RuntimeClass>) -> Result<(), String> {
    let class = class.ok_or_else(|| not_found(pod))?;
    let overhead = class.overhead().pod_fixed().raw();
    let has_overhead = class.overhead().is_object();
    let from_pod = pod.spec().overhead().raw();
    if has_overhead && from_pod.is_object() && !resource_lists_equal(overhead, from_pod) {
        return Err(OVERHEAD_MISMATCH.to_owned());
    }

    let selector = class.scheduling().node_selector();
    for (key, value) in selector.iter() {
        if let Some(from_pod) = pod.spec().node_selector().get(key).filter(|from_pod| *from_pod != value) {
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {from_pod}"
            ));
        }
    }

    // All checks have passed, so the pod can now be mutated.
    let spec = pod.spec_mut().or_insert();
    if has_overhead && overhead.is_object() {
        spec.overhead_mut().set(overhead.clone());
    }
    for (key, value) in selector.iter() {
        spec.node_selector_mut().insert(key, value);
    }

    if class.scheduling().is_object() {
        let merged = merge(spec.tolerations().as_slice(), class.scheduling().tolerations().as_slice());
        if !merged.is_empty() {
            spec.tolerations_mut().set(merged);
        }
    }
    Ok(())
}

/// Checks that the pod's overhead equals that of its class, and is absent if the class defines none.
fn validate_overhead(pod: &Pod, class: Option<&node_v1::RuntimeClass>, features: Features) -> Result<(), String> {
    if class.is_none() && class_name(pod).is_some() {
        return Err(not_found(pod));
    }

    let from_pod = pod.spec().as_sent(PodSpec::OVERHEAD);
    if features.has(Change::EMPTY_RUNTIME_SETTINGS)
        && !from_pod.is_set()
        && class.is_none_or(|class| class.overhead().pod_fixed().is_empty())
    {
        return Ok(());
    }
    match class.map(|c| c.overhead()).filter(|o| o.is_object()) {
        Some(overhead) if !resource_lists_equal(overhead.pod_fixed().raw(), from_pod) => {
            Err(OVERHEAD_MISMATCH.to_owned())
        }
        None if from_pod.is_object() => {
            Err("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead".to_owned())
        }
        _ => Ok(()),
    }
}

fn not_found(pod: &Pod) -> String {
    format!("pod rejected: RuntimeClass {:?} not found", class_name(pod).unwrap_or_default())
}

/// Whether two resource lists have the same resources and quantities, regardless of notation.
fn resource_lists_equal(a: &Value, b: &Value) -> bool {
    resource_list::parse(a) == resource_list::parse(b)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn the_class_is_applied() {
        let class = json!({
            "overhead": {"podFixed": {"cpu": "100m"}},
            "scheduling": {"nodeSelector": {"k": "v"}, "tolerations": [{"key": "t", "operator": "Exists"}]},
        });

        let cases = [
            (
                json!({}),
                json!({"overhead": {"cpu": "100m"}, "nodeSelector": {"k": "v"}, "tolerations": [{"key": "t", "operator": "Exists"}]}),
            ),
            (
                json!({"overhead": {"cpu": "0.1"}, "nodeSelector": {"k": "v", "a": "b"}, "tolerations": [{"key": "o"}]}),
                json!({
                    "overhead": {"cpu": "100m"}, "nodeSelector": {"k": "v", "a": "b"},
                    "tolerations": [{"key": "o"}, {"key": "t", "operator": "Exists"}],
                }),
            ),
        ];

        for (mut spec, mut expected) in cases {
            spec["runtimeClassName"] = json!("c");
            expected["runtimeClassName"] = json!("c");
            let mut pod = json!({ "spec": spec });
            apply(Pod::of_mut(&mut pod), Some(node_v1::RuntimeClass::of(&class))).unwrap();
            validate_overhead(Pod::of(&pod), Some(node_v1::RuntimeClass::of(&class)), Features::default()).unwrap();
            assert_eq!(pod["spec"], expected);
        }
    }

    #[test]
    fn conflicts_are_rejected_without_mutating_the_pod() {
        let overhead = json!({"overhead": {"podFixed": {"cpu": "100m"}}});
        let selector =
            json!({"overhead": {"podFixed": {"cpu": "1"}}, "scheduling": {"nodeSelector": {"a": "b", "k": "v"}}});
        let cases = [
            (json!({"runtimeClassName": "c"}), None, "pod rejected: RuntimeClass \"c\" not found"),
            (json!({"overhead": {"cpu": "2"}}), Some(&overhead), OVERHEAD_MISMATCH),
            (json!({"overhead": {}}), Some(&overhead), OVERHEAD_MISMATCH),
            (
                json!({"nodeSelector": {"k": "w"}}),
                Some(&selector),
                "conflict: runtimeClass.scheduling.nodeSelector[k] = v; pod.spec.nodeSelector[k] = w",
            ),
        ];

        for (spec, class, reason) in cases {
            let mut pod = json!({ "spec": spec });
            let before = pod.clone();
            assert_eq!(apply(Pod::of_mut(&mut pod), class.map(node_v1::RuntimeClass::of)).unwrap_err(), reason);
            assert_eq!(pod, before);
        }
    }

    #[test]
    fn overhead_must_match_the_class() {
        let without = json!({"handler": "h"});
        let with = json!({"overhead": {"podFixed": {"cpu": "1"}}});
        let no_class_overhead = "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead";
        let cases = [
            (json!({}), None, None),
            (json!({"overhead": {"cpu": "1"}}), None, Some(no_class_overhead)),
            (json!({"overhead": {"cpu": "1"}, "runtimeClassName": "c"}), Some(&without), Some(no_class_overhead)),
            (json!({"overhead": {"cpu": "1000m"}, "runtimeClassName": "c"}), Some(&with), None),
            (json!({"runtimeClassName": "c"}), Some(&with), Some(OVERHEAD_MISMATCH)),
            (json!({"runtimeClassName": "c"}), Some(&without), None),
        ];

        for (spec, class, expected) in cases {
            assert_eq!(
                validate_overhead(
                    Pod::of(&json!({ "spec": spec })),
                    class.map(node_v1::RuntimeClass::of),
                    Features::default()
                )
                .err()
                .as_deref(),
                expected,
                "{spec}"
            );
        }
    }
}
