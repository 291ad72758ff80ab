//! Validation of access reviews. The front-end's authorizers evaluate them.

use kuorum_schema::api::authorization_v1::{LabelSelectorAttributes, ResourceAttributes, SubjectAccessReview};
use kuorum_schema::api::meta_v1::{LabelSelectorRequirement, ObjectMeta};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::value::Key;
use kuorum_schema::{Value, catalog, json};

use crate::declarative;
use crate::field::{Errors, FieldError};
use crate::label_selector;
use crate::path::Path;

const EXACTLY_ONE: &str = "exactly one of nonResourceAttributes or resourceAttributes must be specified";

/// Validates an access review of the given kind. `metadata` renders the metadata for error messages. Upstream:
/// `ValidateSubjectAccessReview`, `ValidateSelfSubjectAccessReview`, `ValidateLocalSubjectAccessReview`.
pub fn validate(kind: &str, review: &Value, features: Features, metadata: impl FnOnce() -> String) -> Errors {
    let mut errors = validate_by_hand(kind, review, features, metadata);
    // The tags of these kinds all have twins.
    if !errors.is_empty()
        && let Some(schema) = catalog().kind("authorization.k8s.io", "v1", kind)
    {
        declarative::validate(&schema, review, None, features, &mut errors);
    }
    errors
}

fn validate_by_hand(kind: &str, review: &Value, features: Features, metadata: impl FnOnce() -> String) -> Errors {
    let review = SubjectAccessReview::of(review);
    let mut errors = Errors::new();
    let spec = review.spec();
    let resource = spec.resource_attributes();
    let non_resource = spec.non_resource_attributes();
    let non_resource_error = |field: &str, detail: &str| {
        if features.has(Change::VERSIONED_ACCESS_REVIEWS) {
            return FieldError::invalid(field, non_resource, detail);
        }
        let rendered = non_resource.present().map(|it| json!({"Path": it.path(), "Verb": it.verb()}));
        FieldError::invalid(field, &rendered.unwrap_or_default(), detail)
    };
    if resource.is_null() == non_resource.is_null() {
        errors.push(if features.has(Change::ERRORS_WORDED_AS_TAGS) {
            non_resource_error("spec", EXACTLY_ONE)
        } else if resource.is_null() {
            non_resource_error("spec.resourceAttributes", EXACTLY_ONE)
        } else {
            non_resource_error(
                "spec.nonResourceAttributes",
                "cannot be specified in combination with resourceAttributes",
            )
        });
    }

    if kind != "SelfSubjectAccessReview" && spec.user().is_empty() && spec.groups().is_empty() {
        let detail = "at least one of user or group must be specified";
        errors.push(FieldError::invalid("spec.user", &"".into(), detail));
    }

    let path = Path::new("spec.resourceAttributes");
    let field_selector = LabelSelectorAttributes::of(resource.field_selector());
    validate_selector(
        field_selector,
        SelectorKind::Field,
        &path.child(ResourceAttributes::FIELD_SELECTOR),
        &mut errors,
    );
    validate_selector(
        resource.label_selector(),
        SelectorKind::Label,
        &path.child(ResourceAttributes::LABEL_SELECTOR),
        &mut errors,
    );

    let local = kind == "LocalSubjectAccessReview";
    let meta = review.metadata();
    let allowed = |key: &Key| *key == ObjectMeta::MANAGED_FIELDS || (local && *key == ObjectMeta::NAMESPACE);

    if meta
        .as_object()
        .into_iter()
        .flatten()
        .any(|(key, value)| !allowed(key) && value.is_set())
    {
        let detail = if local {
            "must be empty except for namespace"
        } else {
            "must be empty"
        };
        errors.push(FieldError::invalid_rendered(Path::root(SubjectAccessReview::METADATA), &metadata(), detail));
    }

    if local && !resource.is_null() && resource.namespace() != meta.namespace() {
        let field = "spec.resourceAttributes.namespace";
        errors.push(FieldError::invalid(field, &resource.namespace().into(), "must match metadata.namespace"));
    }
    if local && !non_resource.is_null() {
        errors.push(non_resource_error("spec.nonResourceAttributes", "disallowed on this kind of request"));
    }
    errors
}

/// Both kinds of selector have the same fields, but different rules for them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SelectorKind {
    Field,
    Label,
}

/// Upstream: `validateFieldSelectorAttributes`, `validateLabelSelectorAttributes`.
fn validate_selector(selector: &LabelSelectorAttributes, kind: SelectorKind, path: &Path, errors: &mut Errors) {
    if selector.is_null() {
        return;
    }

    let list = path.child(LabelSelectorAttributes::REQUIREMENTS);
    match (!selector.raw_selector().is_empty(), !selector.requirements().is_empty()) {
        (true, true) => {
            let detail = "may not specified at the same time as requirements";
            errors.push(FieldError::invalid(
                path.child(LabelSelectorAttributes::RAW_SELECTOR),
                &selector.raw_selector().into(),
                detail,
            ));
        }
        (false, false) => {
            let detail = format!("when {path} is specified, requirements or rawSelector is required");
            errors.push(FieldError::required(list, &detail));
        }
        _ => {}
    }

    for (i, requirement) in selector.requirements().iter().enumerate() {
        let path = list.index(i);
        if kind == SelectorKind::Field && requirement.key().is_empty() {
            errors.push(FieldError::required(path.child(LabelSelectorRequirement::KEY), "must be specified"));
        }

        // Unknown operators are allowed, because ignoring a requirement only broadens the access being checked.
        label_selector::validate_value_count(requirement, &path, errors);
        if kind == SelectorKind::Label {
            label_selector::validate_key_and_values(requirement, &path, errors);
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::features::Release;

    use super::*;

    #[test]
    fn review_attributes_are_validated() {
        let with = |selector: &str, given: Value| json!({"resourceAttributes": {"verb": "list", selector: given}});
        let one = |requirement: Value| json!({"requirements": [requirement]});
        for (spec, expected) in [
            (json!({"resourceAttributes": {"verb": "get"}}), &[] as &[&str]),
            (json!({}), &["spec.resourceAttributes: Invalid value: null: exactly one of"]),
            (
                json!({"resourceAttributes": {}, "nonResourceAttributes": {"path": "/x", "verb": "get"}}),
                &["spec.nonResourceAttributes: Invalid value: {\"Path\":\"/x\",\"Verb\":\"get\"}: cannot be specified"],
            ),
            (with("fieldSelector", json!({})), &["fieldSelector.requirements: Required value: when spec.resource"]),
            (with("fieldSelector", one(json!({"key": "a", "operator": "Later"}))), &[]),
            (with("fieldSelector", one(json!({"operator": "In"}))), &["[0].key: Required", "[0].values: Required"]),
            (
                with("labelSelector", one(json!({"key": "a b", "operator": "Exists"}))),
                &["[0].key: Invalid value: \"a b\""],
            ),
            (
                with("labelSelector", one(json!({"key": "a", "operator": "Exists", "values": ["b"]}))),
                &["[0].values: Forbidden: may not be specified"],
            ),
        ] {
            let review = json!({"spec": spec});
            let errors = validate("SelfSubjectAccessReview", &review, Features::default(), String::new);
            let actual: Vec<String> = errors.iter().map(FieldError::full_message).collect();
            assert_eq!(actual.len(), expected.len(), "{spec}: {actual:?}");
            assert!(
                actual.iter().zip(expected).all(|(actual, expected)| actual.contains(expected)),
                "{spec}: {actual:?}"
            );
        }
    }

    #[test]
    fn from_1_37_both_or_no_attributes_are_an_error_of_the_spec() {
        let both = json!({"resourceAttributes": {}, "nonResourceAttributes": {"path": "/"}});
        for (spec, value) in [(both, r#"{"Path":"/","Verb":""}"#), (json!({}), "null")] {
            let features = Features::defaults(Release::new(37));
            let errors = validate("SelfSubjectAccessReview", &json!({"spec": spec}), features, String::new);
            let actual: Vec<String> = errors.iter().map(FieldError::full_message).collect();
            assert_eq!(actual, [format!("spec: Invalid value: {value}: {EXACTLY_ONE}")]);
        }
    }

    #[test]
    fn subject_and_namespace_are_validated() {
        let fields = |kind: &str, spec: Value, metadata: Value| -> Vec<String> {
            let errors =
                validate(kind, &json!({"metadata": metadata, "spec": spec}), Features::default(), || "{}".to_owned());
            errors.into_iter().map(|error| error.field).collect()
        };

        let subject = "SubjectAccessReview";
        let local = "LocalSubjectAccessReview";
        let pods = json!({"user": "u", "resourceAttributes": {"namespace": "n"}});
        let path = json!({"user": "u", "nonResourceAttributes": {"path": "/"}});
        let none: [&str; 0] = [];
        assert_eq!(fields(subject, pods.clone(), json!({"managedFields": [{}], "labels": {}})), none);
        assert_eq!(fields(subject, path.clone(), json!({"name": "a"})), ["metadata"]);
        assert_eq!(fields(local, pods.clone(), json!({"namespace": "n"})), none);
        assert_eq!(
            fields(local, pods, json!({"namespace": "m", "name": "a"})),
            ["metadata", "spec.resourceAttributes.namespace"]
        );
        assert_eq!(fields(local, path, json!({"namespace": "n"})), ["spec.nonResourceAttributes"]);
        assert_eq!(fields(subject, json!({}), json!({})), ["spec.resourceAttributes", "spec.user"]);
    }
}
