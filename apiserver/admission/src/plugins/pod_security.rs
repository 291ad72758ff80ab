//! The PodSecurity plugin applies the Pod Security Standards selected by a namespace's labels.
//!
//! Pods are subject to the enforce, audit and warn modes. Workload templates get only audit and warn, because
//! enforcement happens when their pods are created. Tightening a namespace's enforce level returns warnings about
//! existing pods that violate it. Upstream: `k8s.io/pod-security-admission/admission`.

mod config;
mod existing_pods;
pub mod policy;

use std::collections::HashMap;

use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::Namespaces;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::object_meta;
use kuorum_kinds::pod_template::container_list;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, PodSpec};
use kuorum_schema::value::Name;
use kuorum_schema::value::name::{JOB_TEMPLATE, SPEC, TEMPLATE};

use self::config::Exemptions;
use self::policy::{EnforceChange, LabelError, LevelVersion, PREFIX, Pod, Policy, evaluate};
use crate::lister::check_with_namespace;
use crate::{AdmissionFuture, Operation, Plugin, Review};

const EXEMPTIONS_METRIC: &str = "pod_security_exemptions_total";

/// Pod subresources whose body is not a pod, or that cannot change a checked field. All others are evaluated.
const IGNORED_SUBRESOURCES: [&str; 8] =
    ["exec", "attach", "binding", "eviction", "log", "portforward", "proxy", "status"];

/// The group, kind and pod template path of each workload kind.
const TEMPLATES: [(&str, &str, &[Name]); 8] = [
    ("", "PodTemplate", &[TEMPLATE]),
    ("", "ReplicationController", &[SPEC, TEMPLATE]),
    ("apps", "ReplicaSet", &[SPEC, TEMPLATE]),
    ("apps", "Deployment", &[SPEC, TEMPLATE]),
    ("apps", "StatefulSet", &[SPEC, TEMPLATE]),
    ("apps", "DaemonSet", &[SPEC, TEMPLATE]),
    ("batch", "Job", &[SPEC, TEMPLATE]),
    ("batch", "CronJob", &[SPEC, JOB_TEMPLATE, SPEC, TEMPLATE]),
];

/// The modes in which a pod is evaluated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Modes {
    All,
    AuditAndWarn,
}

pub struct PodSecurity {
    defaults: Policy,
    exemptions: Exemptions,
}

impl PodSecurity {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        let (defaults, exemptions) = config::parse(settings)?;
        // As upstream does, initialize the common series so that the first exemption shows up as an increase.
        for (operation, resource) in
            [("create", "pod"), ("update", "pod"), ("create", "controller"), ("update", "controller")]
        {
            let labels = [("request_operation", operation), ("resource", resource), ("subresource", "")];
            metrics::counter!(EXEMPTIONS_METRIC, &labels).increment(0);
        }
        Ok(PodSecurity { defaults, exemptions })
    }
}

impl Plugin for PodSecurity {
    fn name(&self) -> &'static str {
        "PodSecurity"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !matches!(review.operation, Operation::Create | Operation::Update) {
            return None;
        }

        if review.is_kind("", "Namespace") {
            return Some(Box::pin(self.validate_namespace(review, object?, old)));
        }

        let object = object?;
        if review.is_kind("", "Pod") {
            return check_with_namespace(review, move || self.validate_pod(review, object, old));
        }
        if !review.subresource.is_empty() {
            return None;
        }

        let (.., path) = TEMPLATES.iter().find(|(group, kind, _)| review.is_kind(group, kind))?;
        let template = path.iter().fold(object, |parent, field| &parent[field]);
        check_with_namespace(review, move || self.validate_pod_template(review, template))
    }
}

impl PodSecurity {
    async fn validate_namespace(&self, review: &Review<'_>, new: &Value, old: Option<&Value>) -> Result<(), ApiError> {
        if !review.subresource.is_empty() {
            return Ok(());
        }

        let name = object_meta(new).name();
        let (policy, errors) = self.namespace_policy(new);
        let Some(old) = old else {
            return if errors.is_empty() {
                self.warn_if_ignored(review, name, new, &policy);
                Ok(())
            } else {
                Err(invalid(name, &errors))
            };
        };

        let (before, errors_before) = self.namespace_policy(old);
        // Existing invalid labels do not block unrelated updates.
        if !errors.is_empty() && errors != errors_before {
            return Err(invalid(name, &errors));
        }
        if policy.enforce_change_from(&before) == EnforceChange::None {
            return Ok(());
        }
        if self.warn_if_ignored(review, name, new, &policy) || self.exemptions.namespaces.iter().any(|n| n == name) {
            return Ok(());
        }

        let (_, pods) = review.request.app.resource_named("", "v1", "pods")?;
        let pods = pods.view()?.snapshot().cursor(Namespaces::Only(name), "");
        let release = review.request.app.features().release();
        for warning in
            existing_pods::warnings(pods, name, policy.enforce, release, &self.exemptions.runtime_classes).await
        {
            review.request.warnings.add(warning);
        }
        Ok(())
    }

    /// Returns the policy that a Namespace's labels select, and the errors in those labels.
    fn namespace_policy(&self, namespace: &Value) -> (Policy, Vec<LabelError>) {
        let labels = object_meta(namespace).labels();
        self.defaults.with_labels(|label| labels.get(label))
    }

    /// Warns that the labels of an exempt namespace have no effect. Returns whether it warned.
    fn warn_if_ignored(&self, review: &Review<'_>, name: &str, namespace: &Value, policy: &Policy) -> bool {
        let exempt = self.exemptions.namespaces.iter().any(|n| n == name);
        if !exempt || policy.is_privileged() || policy.equivalent(&self.defaults) {
            return false;
        }

        let labels = object_meta(namespace).labels();
        let modes = [("enforce", policy.enforce), ("audit", policy.audit), ("warn", policy.warn)];
        let configured: Vec<String> = modes
            .iter()
            .filter(|(_, level_version)| level_version.level != policy::Level::Privileged)
            .filter(|(mode, _)| {
                ["", "-version"]
                    .iter()
                    .any(|suffix| labels.get(format!("{PREFIX}{mode}{suffix}")).is_some())
            })
            .map(|(mode, level_version)| format!("{mode}={level_version}"))
            .collect();

        review.request.warnings.add(format!(
            "namespace {name:?} is exempt from Pod Security, and the policy ({}) will be ignored",
            configured.join(", ")
        ));
        true
    }

    fn validate_pod(&self, review: &Review<'_>, pod: &Value, old: Option<&Value>) -> Result<(), ApiError> {
        if IGNORED_SUBRESOURCES.contains(&review.subresource) || self.is_exempt(review) {
            return Ok(());
        }

        let (policy, errors) = self.effective_policy(review)?;
        if errors.is_empty() && policy.is_privileged() {
            annotate(review, "enforce-policy", policy.enforce);
            record_evaluation(review, "enforce", policy.enforce, Decision::Allow);
            return Ok(());
        }
        if old.is_some_and(|old| !is_significant_update(pod, old)) {
            return Ok(());
        }

        let pod = Pod::of(pod);
        self.evaluate_pod(review, &pod, &policy, &errors, Modes::All)
    }

    fn validate_pod_template(&self, review: &Review<'_>, template: &Value) -> Result<(), ApiError> {
        if !template.is_object() || self.is_exempt(review) {
            return Ok(());
        }

        // A template is never denied: enforcement happens when its pods are created.
        let effective = self
            .effective_policy(review)
            .inspect_err(|error| annotate(review, "error", error));
        let Ok((policy, errors)) = effective else { return Ok(()) };
        if errors.is_empty() && policy.audit_and_warn_are_privileged() {
            return Ok(());
        }

        let pod = Pod::of(template);
        self.evaluate_pod(review, &pod, &policy, &errors, Modes::AuditAndWarn)
    }

    /// Returns the policy of the request's namespace, using the labels in the cache without decoding the object.
    fn effective_policy(&self, review: &Review<'_>) -> Result<(Policy, Vec<LabelError>), ApiError> {
        let (_, namespaces) = review.request.app.resource_named("", "v1", "namespaces")?;
        let namespace = namespaces
            .view()?
            .get("", review.namespace)
            .ok_or_else(|| ApiError::internal(format!("failed to lookup namespace {:?}", review.namespace)))?;
        let labels = namespace.labels();
        if !labels.iter().any(|(key, _)| key.starts_with(PREFIX)) {
            return Ok((self.defaults, Vec::new()));
        }
        Ok(self.defaults.with_labels(|label| labels.get(label)))
    }

    fn is_exempt(&self, review: &Review<'_>) -> bool {
        let Exemptions { usernames, namespaces, .. } = &self.exemptions;
        let reason = if namespaces.iter().any(|n| n == review.namespace) {
            "namespace"
        } else if usernames.contains(&review.request.user.name) {
            "user"
        } else {
            return false;
        };
        record_exemption(review, reason);
        true
    }

    /// Evaluates a pod in `modes`. Upstream: `EvaluatePod`.
    fn evaluate_pod(
        &self,
        review: &Review<'_>,
        pod: &Pod<'_>,
        policy: &Policy,
        errors: &[LabelError],
        modes: Modes,
    ) -> Result<(), ApiError> {
        if self
            .exemptions
            .runtime_classes
            .iter()
            .any(|c| c == pod.spec.runtime_class_name().unwrap_or_default())
        {
            record_exemption(review, "runtimeClass");
            return Ok(());
        }

        if !errors.is_empty() {
            let texts: Vec<String> = errors.iter().map(|e| field_error(e).full_message()).collect();
            annotate(review, "error", format!("Failed to parse policy: {}", crate::aggregate(&texts)));
        }

        let release = review.request.app.features().release();
        let enforced = (modes == Modes::All).then(|| {
            annotate(review, "enforce-policy", policy.enforce);
            evaluate(policy.enforce, release, pod)
        });
        // Reuse the enforce result for an identical level and version.
        let result_for = |level_version: LevelVersion| match &enforced {
            Some(enforce_result) if level_version == policy.enforce => enforce_result.clone(),
            _ => evaluate(level_version, release, pod),
        };

        if let Some(result) = &enforced {
            let decision = if result.is_allowed() { Decision::Allow } else { Decision::Deny };
            record_evaluation(review, "enforce", policy.enforce, decision);
        }

        let audit = result_for(policy.audit);
        if !audit.is_allowed() {
            record_evaluation(review, "audit", policy.audit, Decision::Deny);
            let text = format!("would violate PodSecurity {:?}: {}", policy.audit.to_string(), audit.details());
            annotate(review, "audit-violations", text);
        }

        if let Some(denied) = enforced.as_ref().filter(|result| !result.is_allowed()) {
            let reason = format!("violates PodSecurity {:?}: {}", policy.enforce.to_string(), denied.details());
            return Err(review.forbidden(reason));
        }

        let warn = result_for(policy.warn);
        if !warn.is_allowed() {
            record_evaluation(review, "warn", policy.warn, Decision::Deny);
            let text = format!("would violate PodSecurity {:?}: {}", policy.warn.to_string(), warn.details());
            review.request.warnings.add(text);
        }
        Ok(())
    }
}

fn annotate(review: &Review<'_>, key: &str, value: impl ToString) {
    review.annotate(format!("{PREFIX}{key}"), value.to_string());
}

fn record_exemption(review: &Review<'_>, reason: &str) {
    annotate(review, "exempt", reason);
    metrics::counter!(EXEMPTIONS_METRIC, metric_labels(review)).increment(1);
}

/// Returns the metric labels of a request.
fn metric_labels(review: &Review<'_>) -> Vec<metrics::Label> {
    let operation = if review.operation == Operation::Create {
        "create"
    } else {
        "update"
    };

    let resource = if review.is_kind("", "Pod") { "pod" } else { "controller" };
    vec![
        metrics::Label::new("request_operation", operation),
        metrics::Label::new("resource", resource),
        metrics::Label::new("subresource", review.subresource.to_owned()),
    ]
}

/// The outcome of an evaluation, as the metric reports it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Decision {
    Allow,
    Deny,
}

/// Counts an evaluation. As upstream does, callers count audit and warn evaluations only when they find a violation.
fn record_evaluation(review: &Review<'_>, mode: &'static str, policy: LevelVersion, decision: Decision) {
    let mut labels = metric_labels(review);
    labels.extend([
        metrics::Label::new("decision", if decision == Decision::Allow { "allow" } else { "deny" }),
        metrics::Label::new("mode", mode),
        metrics::Label::new("policy_level", policy.level.to_string()),
        metrics::Label::new("policy_version", policy.version.metric_label()),
    ]);
    metrics::counter!("pod_security_evaluations_total", labels).increment(1);
}

fn field_error(error: &LabelError) -> FieldError {
    let field = format!("metadata.labels[{}]", error.label);
    FieldError::invalid(field, &error.value.as_str().into(), error.reason)
}

fn invalid(name: &str, errors: &[LabelError]) -> ApiError {
    let errors: Vec<FieldError> = errors.iter().map(field_error).collect();
    ApiError::invalid("", "Namespace", name, &errors)
}

/// Whether a pod update requires a new evaluation: it changes an image or adds a container. Upstream:
/// `isSignificantPodUpdate`.
fn is_significant_update(new: &Value, old: &Value) -> bool {
    let new = Pod::of(new).spec;
    let old = Pod::of(old).spec;
    let images = |spec, list| container_list(spec, list).iter().map(Container::image);
    if [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS]
        .into_iter()
        .any(|list| images(new, list).ne(images(old, list)))
    {
        return true;
    }

    let before: HashMap<&str, &str> = old.ephemeral_containers().iter().rev().map(|c| (c.name(), c.image())).collect();
    new.ephemeral_containers()
        .iter()
        .any(|container| before.get(container.name()) != Some(&container.image()))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn only_images_and_new_containers_are_significant() {
        let pod = |image: &str, ephemeral: Value| json!({"metadata": {}, "spec": {"containers": [{"name": "c", "image": image}], "ephemeralContainers": ephemeral}});
        let old = pod("a", json!([{"name": "e", "image": "x"}]));
        let cases = [
            (pod("a", json!([{"name": "e", "image": "x"}])), false),
            (pod("b", json!([{"name": "e", "image": "x"}])), true),
            (pod("a", json!([{"name": "e", "image": "y"}])), true),
            (pod("a", json!([{"name": "e", "image": "x"}, {"name": "f", "image": "x"}])), true),
            (pod("a", json!(null)), false),
        ];
        for (new, expected) in cases {
            assert_eq!(is_significant_update(&new, &old), expected, "{new}");
        }
    }
}
