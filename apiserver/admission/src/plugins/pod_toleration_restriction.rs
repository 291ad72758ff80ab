//! The PodTolerationRestriction plugin adds the default tolerations of the namespace or cluster to pods, and restricts
//! their tolerations to an allow list.

use kuorum_apiserver_http::status::ApiError;
use kuorum_kinds::field::Errors;
use kuorum_kinds::path::Path;
use kuorum_kinds::pod_template::resources::qos_class;
use kuorum_kinds::pod_template::validate::{Comparisons, validate_tolerations};
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Pod, Toleration};
use kuorum_schema::features::Features;
use kuorum_schema::{Value, object};
use serde::Deserialize;

use crate::lister::{Lister, PartialObject, check_with_namespace};
use crate::tolerations::{implies, merge};
use crate::{AdmissionFuture, Operation, Plugin, Review, reject, settings};

/// The cluster-wide lists, used for namespaces without their own.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PodTolerationRestriction {
    default: Vec<Value>,
    whitelist: Vec<Value>,
}

const NAMESPACES: Lister = Lister("", "v1", "namespaces");
const DEFAULT_ANNOTATION: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
const WHITELIST_ANNOTATION: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";
const VERSIONS: [(&str, &str); 1] = [("podtolerationrestriction.admission.k8s.io/v1alpha1", "Configuration")];

impl PodTolerationRestriction {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        let plugin: Self = settings::decode_lenient(settings, &VERSIONS)?;
        let mut errors = Errors::new();
        for (field, list) in [("default", &plugin.default), ("whitelist", &plugin.whitelist)] {
            let list = Value::from(list.clone());
            validate_tolerations(Items::of(&list), Comparisons::Forbidden, &Path::new(field), &mut errors);
        }

        if let Some(error) = errors.iter().next() {
            anyhow::bail!(error.full_message());
        }
        Ok(plugin)
    }

    fn check_allowed(&self, review: &Review<'_>, pod: &Pod) -> Result<(), ApiError> {
        let tolerations = pod.spec().tolerations().as_slice();
        if tolerations.is_empty() {
            return Ok(());
        }

        let (allowed, scope) = match namespace_tolerations(review, WHITELIST_ANNOTATION)? {
            Some(from_namespace) => (from_namespace, "namespace"),
            None => (self.whitelist.clone(), "cluster"),
        };
        if are_allowed(tolerations, &allowed) {
            return Ok(());
        }

        Err(ApiError::plain_500(format!(
            "pod tolerations (possibly merged with namespace default tolerations) conflict with its {scope} whitelist"
        )))
    }
}

/// Returns the tolerations in an annotation of the request's namespace, or `None` if the annotation is absent.
fn namespace_tolerations(review: &Review<'_>, annotation: &str) -> Result<Option<Vec<Value>>, ApiError> {
    let namespace = NAMESPACES.get::<PartialObject>(review.request, review.namespace)?;
    let namespace = namespace.ok_or_else(|| ApiError::not_found("", "namespaces", review.namespace))?;
    namespace
        .metadata
        .annotations
        .get(annotation)
        .map(|text| parse(text))
        .transpose()
}

/// An empty annotation is an empty list, which overrides the cluster's list like any other.
fn parse(annotation: &str) -> Result<Vec<Value>, ApiError> {
    if annotation.is_empty() {
        return Ok(Vec::new());
    }
    serde_json::from_str(annotation)
        .map(Option::unwrap_or_default)
        .map_err(|e| ApiError::plain_500(e.to_string()))
}

impl Plugin for PodTolerationRestriction {
    fn name(&self) -> &'static str {
        "PodTolerationRestriction"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.is_operation_on(&[Operation::Create, Operation::Update], "", "Pod") {
            return None;
        }

        let pod = Pod::of_mut(object?);
        let review: &'a Review<'_> = review;
        check_with_namespace(review, move || {
            let added = if review.operation == Operation::Create {
                namespace_tolerations(review, DEFAULT_ANNOTATION)?.unwrap_or_else(|| self.default.clone())
            } else {
                Vec::new()
            };

            add_tolerations(pod, added, review.request.app.features());
            // As in kube-apiserver, the pod is rejected before later plugins and webhooks see it.
            self.check_allowed(review, pod)
        })
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.is_operation_on(&[Operation::Create, Operation::Update], "", "Pod") {
            return None;
        }
        self.check_allowed(review, Pod::of(object?)).err().map(reject)
    }
}

/// Merges `added` into the pod's tolerations. Pods that are not BestEffort also tolerate memory pressure.
fn add_tolerations(pod: &mut Pod, mut added: Vec<Value>, features: Features) {
    if qos_class(pod, features) != "BestEffort" {
        added.push(object!(Toleration {
            KEY: "node.kubernetes.io/memory-pressure",
            OPERATOR: "Exists",
            EFFECT: "NoSchedule"
        }));
    }

    if !added.is_empty() {
        let tolerations = merge(pod.spec().tolerations().as_slice(), &added);
        pod.spec_mut().or_insert().tolerations_mut().set(tolerations);
    }
}

/// Whether the allow list covers every toleration. An empty list allows everything.
fn are_allowed(tolerations: &[Value], allowed: &[Value]) -> bool {
    allowed.is_empty() || tolerations.iter().all(|t| allowed.iter().any(|wide| implies(wide, t)))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    #[test]
    fn tolerations_are_added() {
        let exists = |key: &str| json!({"key": key, "operator": "Exists", "effect": "NoSchedule"});
        let mut pod = json!({"spec": {"containers": [{"name": "c"}], "tolerations": [exists("own")]}});
        add_tolerations(Pod::of_mut(&mut pod), vec![exists("added"), exists("own")], Features::default());
        assert_eq!(pod["spec"]["tolerations"], json!([exists("own"), exists("added")]));
        let mut pod = json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}]}});
        add_tolerations(Pod::of_mut(&mut pod), Vec::new(), Features::default());
        assert_eq!(pod["spec"]["tolerations"], json!([exists("node.kubernetes.io/memory-pressure")]));
    }

    #[test]
    fn an_empty_annotation_is_an_empty_list() {
        for annotation in ["", "null", "[]"] {
            assert!(parse(annotation).unwrap().is_empty(), "{annotation:?}");
        }

        let error = parse("{").unwrap_err().status().message.clone();
        assert!(error.contains("expected a sequence"), "{error}");
    }

    #[test]
    fn tolerations_must_be_covered_by_the_allow_list() {
        let exists = |key: &str| json!({"key": key, "operator": "Exists"});
        let equal = json!({"key": "a", "operator": "Equal", "value": "1", "effect": "NoSchedule"});
        let cases = [
            (vec![equal.clone()], vec![], true),
            (vec![equal.clone()], vec![exists("a")], true),
            (vec![exists("a")], vec![equal.clone()], false),
            (vec![exists("a"), exists("b")], vec![exists("a")], false),
            (vec![], vec![exists("a")], true),
        ];
        for (tolerations, allowed, expected) in cases {
            assert_eq!(are_allowed(&tolerations, &allowed), expected, "{tolerations:?} {allowed:?}");
        }
    }

    #[test]
    fn every_field_has_an_effect() {
        let example = "{apiVersion: podtolerationrestriction.admission.k8s.io/v1alpha1, kind: Configuration,
            default: [{key: a}], whitelist: [{key: a}]}";
        assert_fields_have_effects(&shape::<PodTolerationRestriction>(), &[example], |settings| {
            let plugin = PodTolerationRestriction::new(Some(settings)).ok()?;
            Some(format!("{:?}", (plugin.default, plugin.whitelist)))
        });
    }
}
