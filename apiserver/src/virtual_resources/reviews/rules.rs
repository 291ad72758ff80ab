//! SelfSubjectRulesReview, which lists the caller's permissions in a namespace.

use std::sync::Arc;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_auth::authz::rbac::rule::PolicyRule;
use kuorum_schema::api::authorization_v1::{SelfSubjectRulesReview, SubjectRulesReviewStatus};
use kuorum_schema::{Value, object};

/// Lists the rules that the authorizers can enumerate. `incomplete` is set if others (Node, Webhook) may allow more.
pub fn status(request: &ResourceRequest<'_>, review: &Value) -> Result<Value, ApiError> {
    let namespace = SelfSubjectRulesReview::of(review).spec().namespace();
    if namespace.is_empty() {
        return Err(ApiError::bad_request("no namespace on request"));
    }

    if !request.app.can_authorize(request.user) {
        return Err(request.app.not_loaded(request.base.priority()).into());
    }

    let list = request.app.authorization.rules(request.user, namespace);
    let rules_where = |predicate: fn(&PolicyRule) -> bool| -> Vec<Value> {
        let rules = list.rules.iter().map(Arc::as_ref).filter(|rule| predicate(rule));
        rules.map(PolicyRule::to_json).collect()
    };
    let mut status = object!(SubjectRulesReviewStatus {
        RESOURCE_RULES: rules_where(|rule| !rule.resources.is_empty()),
        NON_RESOURCE_RULES: rules_where(|rule| !rule.urls.is_empty()),
        INCOMPLETE: list.incomplete,
    });

    if !list.errors.is_empty() {
        SubjectRulesReviewStatus::of_mut(&mut status)
            .evaluation_error_mut()
            .set(list.errors.join("\n"));
    }
    Ok(status)
}
