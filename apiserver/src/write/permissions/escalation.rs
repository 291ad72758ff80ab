//! Privilege escalation prevention. A user who writes a role must hold its rules, and one who writes a binding must
//! hold the rules of its role, unless they have the `escalate` or `bind` permission.

use std::sync::Arc;

use kuorum_apiserver_access::auth::authorizer::Attributes;
use kuorum_apiserver_admission::changes_only_gc_fields;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::fence;
use kuorum_auth::authz::rbac::rule::PolicyRule;
use kuorum_auth::authz::rbac::{GROUP, escalation};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::rbac_v1::{ClusterRole, RoleBinding};

pub async fn check_role(request: &ResourceRequest<'_>, role: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    let info = request.info;
    let escalate = Attributes {
        version: "*",
        name: info.name(),
        namespace: info.namespace,
        ..Attributes::for_resource(request.user, "escalate", info.group, info.resource)
    };
    if request.base.authorize(&escalate).await?.is_allowed() {
        return Ok(());
    }
    if old.is_some_and(|old| changes_only_gc_fields(role, old)) {
        return Ok(());
    }

    let requested: Vec<Arc<PolicyRule>> = PolicyRule::from_role(role).into_iter().map(Arc::new).collect();
    confirm_no_escalation(request, role, &requested).await?;

    // An aggregation rule can pull in any future rule, so adding or removing one requires full permissions.
    let aggregates = |role: &Value| !ClusterRole::of(role).aggregation_rule().cluster_role_selectors().is_empty();
    if aggregates(role) || old.is_some_and(aggregates) {
        let lacks_privileges =
            |_| forbidden(request, role, "must have cluster-admin privileges to use the aggregationRule");
        let confirmed = confirm_no_escalation(request, role, &escalation::full_authority()).await;
        confirmed.map_err(|error| error.map_final(lacks_privileges))?;
    }
    Ok(())
}

pub async fn check_binding(
    request: &ResourceRequest<'_>,
    binding: &Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    if old.is_some_and(|old| changes_only_gc_fields(binding, old)) {
        return Ok(());
    }

    let reference = RoleBinding::of(binding).role_ref();
    let kind = reference.kind();
    let name = reference.name();
    let namespace = request.info.namespace;
    let resource = match kind {
        "ClusterRole" => "clusterroles",
        "Role" => "roles",
        _ => return Err(ApiError::plain_500(format!("unsupported role reference kind: {kind:?}"))),
    };

    let bind = Attributes {
        version: "*",
        namespace,
        name,
        ..Attributes::for_resource(request.user, "bind", reference.api_group(), resource)
    };
    if request.base.authorize(&bind).await?.is_allowed() {
        return Ok(());
    }
    if kind == "Role" && namespace.is_empty() {
        return Err(ApiError::bad_request("Namespace parameter required."));
    }

    fence(request.app, request.deadline).await?;
    // kube-apiserver's error names the requested resource, not the role's.
    let missing = |_| ApiError::not_found(GROUP, request.kind.descriptor.plural, name);
    let requested = request
        .app
        .authorization
        .rbac
        .role_rules(kind, name, namespace)
        .map_err(missing)?;
    confirm_no_escalation(request, binding, &requested).await
}

/// Checks, after a fence, that the user's own rules cover the requested ones. Upstream: `ConfirmNoEscalation`.
async fn confirm_no_escalation(
    request: &ResourceRequest<'_>,
    object: &Value,
    requested: &[Arc<PolicyRule>],
) -> Result<(), ApiError> {
    fence(request.app, request.deadline).await?;
    let (held, missing_roles) = request.app.authorization.rbac.rules_for(request.user, request.info.namespace);
    let plural = request.kind.descriptor.plural;
    let errors: Vec<String> = missing_roles
        .iter()
        .map(|missing_roles| format!("{plural}.{GROUP} {:?} not found", missing_roles.name))
        .collect();
    escalation::confirm_no_escalation(request.user, &held, &errors, requested)
        .map_err(|reason| forbidden(request, object, reason))
}

fn forbidden(request: &ResourceRequest<'_>, object: &Value, reason: impl std::fmt::Display) -> ApiError {
    ApiError::forbidden(GROUP, request.kind.descriptor.plural, object_meta(object).name(), reason)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn owners_and_finalizers_grant_nothing() {
        let old = json!({"metadata": {"name": "r", "finalizers": ["x"], "resourceVersion": "1"}, "rules": [{"verbs": ["get"]}]});
        let mut new =
            json!({"metadata": {"name": "r", "ownerReferences": [{"name": "o"}]}, "rules": [{"verbs": ["get"]}]});
        assert!(changes_only_gc_fields(&new, &old));

        new["metadata"]["labels"] = json!({"rbac.authorization.k8s.io/aggregate-to-edit": "true"});
        assert!(!changes_only_gc_fields(&new, &old), "a label can put rules into other roles");
        let mut rules = old.clone();
        rules["rules"] = json!([]);
        assert!(!changes_only_gc_fields(&rules, &old));
    }
}
