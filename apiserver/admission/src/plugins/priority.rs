//! The Priority plugin resolves the priority and preemption policy of a pod or a pod group from its PriorityClass or
//! the default class. It also allows only one default class and protects the system classes from deletion.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::fence;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Pod, PodSpec};
use kuorum_schema::api::scheduling_v1;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Gate;
use kuorum_schema::value::name::{PREEMPTION_POLICY, PRIORITY, PRIORITY_CLASS_NAME, SPEC};
use serde::Deserialize;

use crate::lister::{Lister, Metadata, check_with_fresh_retry, null_as_default};
use crate::{AdmissionFuture, Operation, Plugin, Review, reject};

pub struct Priority;

const CLASSES: Lister = Lister("scheduling.k8s.io", "v1", "priorityclasses");

/// The values used when there is no default class.
const DEFAULT_PRIORITY: i64 = 0;
const DEFAULT_POLICY: &str = "PreemptLowerPriority";

/// The kinds of pod groups, and their names in messages.
const GROUPS: [(&str, &str); 2] = [("PodGroup", "pod group"), ("CompositePodGroup", "composite pod group")];

/// Classes that cannot be deleted.
const SYSTEM_CLASSES: [&str; 2] = ["system-node-critical", "system-cluster-critical"];

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PriorityClass {
    metadata: Metadata,
    #[serde(deserialize_with = "null_as_default")]
    value: i64,
    #[serde(deserialize_with = "null_as_default")]
    global_default: bool,
    preemption_policy: Option<String>,
}

impl Plugin for Priority {
    fn name(&self) -> &'static str {
        "Priority"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if let Some((_, noun)) = GROUPS.iter().find(|(kind, _)| review.creates("scheduling.k8s.io", kind)) {
            return admit_group(review, object?, noun);
        }
        if !review.is_kind("", "Pod") || !review.subresource.is_empty() {
            return None;
        }

        let pod = Pod::of_mut(object?);
        match review.operation {
            Operation::Create => {
                let review: &'a Review<'_> = review;
                check_with_fresh_retry(review.request, move || {
                    let class = lookup_class(review.request, pod)?;
                    resolve(pod, class).map_err(|reason| review.forbidden_for(pod, reason))
                })
            }
            Operation::Update => {
                preserve_resolved_fields(pod, Pod::of(old?));
                None
            }
            Operation::Delete | Operation::Connect => None,
        }
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.is_kind("scheduling.k8s.io", "PriorityClass") {
            return None;
        }
        if review.operation == Operation::Delete {
            let reason = "this is a system priority class and cannot be deleted";
            return SYSTEM_CLASSES.contains(&review.name).then(|| reject(review.forbidden(reason)));
        }

        let class = scheduling_v1::PriorityClass::of(object?);
        if !class.global_default() {
            return None;
        }

        // Always read after a fence: this write is rare, and a stale cache could admit a second default.
        Some(Box::pin(async move {
            fence(review.request.app, review.request.deadline).await?;
            let creates = review.operation == Operation::Create;
            match default_class(review.request)? {
                Some(other) if creates || other.metadata.name != class.metadata().name() => {
                    let name = other.metadata.name;
                    let reason =
                        format!("PriorityClass {name} is already marked as default. Only one default can exist");
                    Err(review.forbidden_for(class, reason))
                }
                _ => Ok(()),
            }
        }))
    }
}

/// The result of looking up a new pod's PriorityClass.
#[derive(Clone, Debug)]
enum ClassLookup {
    Named(PriorityClass),
    NotFound,
    Default(Option<PriorityClass>),
}

impl ClassLookup {
    /// Returns the name of the default class if that applies, the priority, and the preemption policy.
    fn values(self, object: &Value) -> Result<(Option<String>, i64, Option<String>), String> {
        Ok(match self {
            ClassLookup::NotFound => {
                return Err(format!("no PriorityClass with name {} was found", class_name(object)));
            }
            ClassLookup::Named(class) => (None, class.value, class.preemption_policy),
            ClassLookup::Default(Some(class)) => (Some(class.metadata.name), class.value, class.preemption_policy),
            ClassLookup::Default(None) => (None, DEFAULT_PRIORITY, Some(DEFAULT_POLICY.to_owned())),
        })
    }
}

fn class_name(object: &Value) -> &str {
    object[SPEC][PRIORITY_CLASS_NAME].as_str().unwrap_or_default()
}

fn lookup_class(request: &ResourceRequest<'_>, object: &Value) -> Result<ClassLookup, ApiError> {
    Ok(match class_name(object) {
        "" => ClassLookup::Default(default_class(request)?),
        name => CLASSES.get(request, name)?.map_or(ClassLookup::NotFound, ClassLookup::Named),
    })
}

fn default_class(request: &ResourceRequest<'_>) -> Result<Option<PriorityClass>, ApiError> {
    Ok(lowest_default(CLASSES.list_defaults(request, &request.app.classes.priority)?))
}

/// Returns the default class with the lowest value. Concurrent writes can create more than one default.
fn lowest_default(classes: Vec<PriorityClass>) -> Option<PriorityClass> {
    classes.into_iter().filter(|c| c.global_default).min_by_key(|c| c.value)
}

/// Sets a new pod's priority and preemption policy. Fails if the pod specifies different values.
fn resolve(pod: &mut Pod, lookup: ClassLookup) -> Result<(), String> {
    let (default_name, priority, policy) = lookup.values(pod)?;
    if let Some(specified) = pod.spec().priority().filter(|specified| *specified != priority) {
        return Err(format!(
            "the integer value of priority ({specified}) must not be provided in pod spec; priority admission controller computed {priority} from the given PriorityClass name"
        ));
    }

    if let (Some(policy), Some(specified)) = (&policy, pod.spec().preemption_policy())
        && policy != specified
    {
        return Err(format!(
            "the string value of PreemptionPolicy ({specified}) must not be provided in pod spec; priority admission controller computed {policy} from the given PriorityClass name"
        ));
    }

    let spec = pod.spec_mut().or_insert();
    if let Some(name) = default_name {
        spec.priority_class_name_mut().set(name);
    }

    spec.priority_mut().set(priority);
    if let Some(policy) = policy {
        spec.preemption_policy_mut().set(policy);
    }
    Ok(())
}

fn admit_group<'a>(review: &'a Review<'_>, group: &'a mut Value, noun: &'a str) -> Option<AdmissionFuture<'a>> {
    let features = review.request.app.features();
    if !features.enabled(Gate::WorkloadAwarePreemption) && !features.has(Change::POD_GROUP_ADMISSION) {
        return None;
    }

    check_with_fresh_retry(review.request, move || {
        let class = lookup_class(review.request, group)?;
        let has_policy =
            features.enabled(Gate::PodGroupPreemptionPolicy) || features.has(Change::UNGATED_PREEMPTION_POLICY);
        resolve_group(group, class, noun, has_policy).map_err(|reason| review.forbidden_for(group, reason))
    })
}

/// Like [`resolve`], for a pod group.
fn resolve_group(group: &mut Value, lookup: ClassLookup, noun: &str, has_policy: bool) -> Result<(), String> {
    let (default_name, priority, policy) = lookup.values(group)?;
    let spec = &mut group[SPEC];
    let policy = if has_policy { policy } else { None };
    if let Some(specified) = spec[PRIORITY].as_i64().filter(|specified| *specified != priority) {
        return Err(format!(
            "priority set in the {noun} ({specified}) must match the priority computed ({priority}) based on the priority class set in the spec"
        ));
    }

    if let (Some(policy), Some(specified)) = (&policy, spec[PREEMPTION_POLICY].as_str())
        && policy != specified
    {
        return Err(format!(
            "the string value of PreemptionPolicy ({specified}) must not be provided in {noun} spec; priority admission controller computed {policy} from the given PriorityClass name"
        ));
    }

    spec[PRIORITY] = priority.into();
    for (field, value) in [(PRIORITY_CLASS_NAME, default_name), (PREEMPTION_POLICY, policy)] {
        if let Some(value) = value {
            spec[field] = value.into();
        }
    }
    Ok(())
}

/// Carries over the values resolved at creation if an update omits them.
fn preserve_resolved_fields(pod: &mut Pod, old: &Pod) {
    for field in [PodSpec::PRIORITY, PodSpec::PREEMPTION_POLICY] {
        let resolved = &old.spec()[field];
        if pod.spec()[field].is_null() && !resolved.is_null() {
            pod.spec_mut().or_insert().set_member(field, resolved.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn class(name: &str, value: i64, policy: &str) -> PriorityClass {
        let json = json!({"metadata": {"name": name}, "value": value, "preemptionPolicy": policy});
        kuorum_schema::value::from_value(&json).unwrap()
    }

    #[test]
    fn priority_is_resolved_from_the_class() {
        let high = ClassLookup::Named(class("high", 1000, "Never"));
        let usual = ClassLookup::Default(Some(class("usual", 55, "PreemptLowerPriority")));
        let cases = [
            (json!({}), ClassLookup::Default(None), json!({"priority": 0, "preemptionPolicy": "PreemptLowerPriority"})),
            (
                json!({}),
                usual,
                json!({"priorityClassName": "usual", "priority": 55, "preemptionPolicy": "PreemptLowerPriority"}),
            ),
            (
                json!({"priorityClassName": "high", "priority": 1000}),
                high,
                json!({"priorityClassName": "high", "priority": 1000, "preemptionPolicy": "Never"}),
            ),
        ];

        for (spec, lookup, expected) in cases {
            let mut pod = json!({ "spec": spec });
            resolve(Pod::of_mut(&mut pod), lookup).unwrap();
            assert_eq!(pod["spec"], expected);
        }
    }

    #[test]
    fn conflicting_values_are_rejected_without_mutating_the_pod() {
        let high = ClassLookup::Named(class("high", 1000, "Never"));
        let cases = [
            (json!({"priority": 5}), high.clone(), "the integer value of priority (5)", "computed 1000 from"),
            (json!({"preemptionPolicy": "X"}), high, "the string value of PreemptionPolicy (X)", "computed Never from"),
            (
                json!({"priority": 7}),
                ClassLookup::Default(None),
                "the integer value of priority (7)",
                "computed 0 from",
            ),
            (json!({"priorityClassName": "no"}), ClassLookup::NotFound, "no PriorityClass with name no", "was found"),
        ];

        for (spec, lookup, start, part) in cases {
            let mut pod = json!({ "spec": spec });
            let before = pod.clone();
            let reason = resolve(Pod::of_mut(&mut pod), lookup).unwrap_err();
            assert!(reason.starts_with(start) && reason.contains(part), "{reason}");
            assert_eq!(pod, before);
        }
    }

    #[test]
    fn the_lowest_of_several_defaults_wins() {
        let default = |name, value| PriorityClass { global_default: true, ..class(name, value, "Never") };
        let classes = vec![default("b", 9), class("a", 1, "Never"), default("c", 5)];
        assert_eq!(lowest_default(classes).unwrap().metadata.name, "c");
        assert!(lowest_default(vec![class("a", 1, "Never")]).is_none());
    }

    #[test]
    fn an_update_preserves_omitted_fields() {
        let old = json!({"spec": {"priority": 3, "preemptionPolicy": "Never"}});
        let mut pod = json!({"spec": {"priority": null}});
        preserve_resolved_fields(Pod::of_mut(&mut pod), Pod::of(&old));
        assert_eq!(pod, old);
        let mut pod = json!({"spec": {"priority": 4}});
        preserve_resolved_fields(Pod::of_mut(&mut pod), Pod::of(&old));
        assert_eq!(pod, json!({"spec": {"priority": 4, "preemptionPolicy": "Never"}}));
    }
}
