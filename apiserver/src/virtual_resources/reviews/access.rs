//! SubjectAccessReview, LocalSubjectAccessReview and SelfSubjectAccessReview.

use std::collections::BTreeMap;

use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_access::auth::authorizer::{Attributes, Decision, Selector};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_auth::authz::{Operator, Requirement};
use kuorum_kinds::builtin::authorization_v1::review;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::Items;
use kuorum_schema::api::authorization_v1::{
    LabelSelectorAttributes, ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
    SubjectAccessReviewStatus,
};
use kuorum_schema::api::meta_v1::LabelSelectorRequirement;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::codec;
use kuorum_schema::request::selector::{parse_field_selector, parse_label_selector};
use kuorum_schema::selector::{self, label};
use kuorum_schema::value::Name;
use kuorum_schema::{Value, object};

/// Returns the status of a SelfSubjectAccessReview.
pub async fn self_status(request: &ResourceRequest<'_>, review: &Value) -> Result<Value, ApiError> {
    validate(request, review)?;
    decide(request, request.user, SubjectAccessReview::of(review).spec()).await
}

/// Returns the status of a SubjectAccessReview or LocalSubjectAccessReview.
pub async fn subject_status(request: &ResourceRequest<'_>, review: &Value) -> Result<Value, ApiError> {
    validate(request, review)?;
    let spec = SubjectAccessReview::of(review).spec();
    decide(request, &subject(spec), spec).await
}

/// Validates a review, failing with 422.
fn validate(request: &ResourceRequest<'_>, review: &Value) -> Result<(), ApiError> {
    let errors = review::validate(request.kind.descriptor.kind, review, request.app.features(), || {
        format_metadata(request, review)
    });
    // kube-apiserver omits the kind from this error.
    if errors.is_empty() {
        Ok(())
    } else {
        Err(ApiError::invalid(request.kind.descriptor.group, "", "", &errors))
    }
}

/// Formats the metadata with its fields in the order of the Go type.
fn format_metadata(request: &ResourceRequest<'_>, review: &Value) -> String {
    #[derive(serde::Deserialize)]
    struct MetadataOnly<'a> {
        #[serde(borrow)]
        metadata: &'a serde_json::value::RawValue,
    }

    let mut out = Vec::new();
    codec::encode(&object!(SubjectAccessReview { METADATA: object_meta(review) }), &request.kind.schema, &mut out);
    serde_json::from_slice::<MetadataOnly<'_>>(&out)
        .map(|part| part.metadata.get().to_owned())
        .or_report_bug()
}

fn strings(list: Items<'_, &str>) -> Vec<String> {
    list.iter().map(str::to_owned).collect()
}

fn subject(spec: &SubjectAccessReviewSpec) -> User {
    let extra: BTreeMap<String, Vec<String>> = spec
        .extra()
        .iter()
        .map(|(key, values)| (key.to_owned(), strings(values)))
        .collect();
    User {
        name: spec.user().to_owned(),
        uid: spec.uid().to_owned(),
        groups: strings(spec.groups()),
        extra,
    }
}

/// Runs the authorizers and builds the review's status.
async fn decide(request: &ResourceRequest<'_>, user: &User, spec: &SubjectAccessReviewSpec) -> Result<Value, ApiError> {
    let resource = spec.resource_attributes();
    let non_resource = spec.non_resource_attributes();
    let mut errors = Vec::new();
    let fields = parse_selector(resource, ResourceAttributes::FIELD_SELECTOR, &mut errors);

    let labels = parse_selector(resource, ResourceAttributes::LABEL_SELECTOR, &mut errors);
    let attributes = if resource.is_null() {
        Attributes::for_path(user, non_resource.verb(), non_resource.path())
    } else {
        let verb = resource.verb();
        Attributes {
            version: match resource.version() {
                "" => "*",
                version => version,
            },
            namespace: resource.namespace(),
            subresource: resource.subresource(),
            name: resource.name(),
            fields: Selector::Parsed(&fields),
            labels: Selector::Parsed(&labels),
            ..Attributes::for_resource(user, verb, resource.group(), resource.resource())
        }
    };

    let (mut status, reason) = match request.base.authorize(&attributes).await? {
        Decision::Allow(reason) => (object!(SubjectAccessReviewStatus { ALLOWED: true }), reason.to_string()),
        Decision::Deny(denial) => {
            errors.splice(..0, denial.error);
            (object!(SubjectAccessReviewStatus { ALLOWED: false, DENIED: true }), denial.reason)
        }
        Decision::NoOpinion(denial) => {
            errors.splice(..0, denial.error);
            (object!(SubjectAccessReviewStatus { ALLOWED: false }), denial.reason)
        }
    };

    if !reason.is_empty() {
        SubjectAccessReviewStatus::of_mut(&mut status).reason_mut().set(reason);
    }

    if !errors.is_empty() {
        SubjectAccessReviewStatus::of_mut(&mut status)
            .evaluation_error_mut()
            .set(errors.join("; "));
    }
    Ok(status)
}

/// Parses a selector of the review. Invalid parts are reported and skipped, which is safe because selectors only narrow
/// a request.
fn parse_selector(resource: &Value, key: Name, errors: &mut Vec<String>) -> Vec<Requirement> {
    let given = LabelSelectorAttributes::of(&resource[key]);
    let raw = given.raw_selector();
    let is_field = key == ResourceAttributes::FIELD_SELECTOR;
    let ignored = |how: &str| format!("spec.resourceAttributes.{key} {how} due to parse error");

    if !raw.is_empty() {
        let is_valid = if is_field {
            selector::FieldSelector::parse(raw).is_ok()
        } else {
            selector::Selector::parse(raw).is_ok()
        };
        if !is_valid {
            errors.push(ignored("ignored"));
        }

        return if is_field {
            parse_field_selector(raw)
        } else {
            parse_label_selector(raw)
        };
    }

    let requirements: Vec<_> = given
        .requirements()
        .iter()
        .filter_map(|given| parse_requirement(given, is_field))
        .collect();
    if requirements.len() < given.requirements().len() {
        errors.push(ignored(if requirements.is_empty() { "ignored" } else { "partially ignored" }));
    }
    requirements
}

/// Parses one requirement. Field selectors only support equality and inequality.
fn parse_requirement(given: &LabelSelectorRequirement, is_field: bool) -> Option<Requirement> {
    let values = strings(given.values());
    let operator = match given.operator() {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" if !is_field => Operator::Exists,
        "DoesNotExist" if !is_field => Operator::DoesNotExist,
        _ => return None,
    };

    let key = given.key();
    let is_valid = if is_field {
        values.len() == 1
    } else {
        let label_operator = match operator {
            Operator::In => label::Operator::In,
            Operator::NotIn => label::Operator::NotIn,
            Operator::Exists => label::Operator::Exists,
            Operator::DoesNotExist => label::Operator::DoesNotExist,
        };
        label::Requirement::new(key, label_operator, values.clone()).is_ok()
    };
    is_valid.then(|| Requirement { key: key.to_owned(), operator, values })
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn a_selector_with_a_usable_requirement_is_partially_ignored() {
        let requirements = json!([{"key": "a", "operator": "In", "values": ["b"]}, {"key": "c", "operator": "Exists"}]);
        let resource = json!({"fieldSelector": {"requirements": requirements}});
        let mut errors = Vec::new();
        assert_eq!(parse_selector(&resource, ResourceAttributes::FIELD_SELECTOR, &mut errors).len(), 1);
        assert_eq!(errors, ["spec.resourceAttributes.fieldSelector partially ignored due to parse error"]);
    }
}
