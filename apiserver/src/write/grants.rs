//! Nobody may give what they lack: who writes a role must hold its rules, who writes a binding those of its role,
//! unless they may `escalate` the one or `bind` the other.
//!
//! Checked where the real server does it: behind mutating admission, before validation, on every way to write.

use std::sync::Arc;

use kuorum_auth::authz::rbac::rule::PolicyRule;
use kuorum_auth::authz::rbac::{GROUP, escalation};
use kuorum_kinds::value as json;
use serde_json::Value;

use crate::admission::changes_only_gc_fields;
use crate::auth::MASTERS;
use crate::auth::authorizer::Attributes;
use crate::call::Call;
use crate::objects::fence;
use crate::status::ApiError;

/// Checks the permissions that a write needs because of its content. `old` is the stored object.
pub async fn check(call: &Call<'_>, object: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    if call.user.is_in(MASTERS) {
        return Ok(());
    }
    if call.kind.row.configures_admission {
        return Box::pin(super::param_access::check(call, object, old)).await;
    }
    match (call.kind.row.group, call.kind.row.kind, old) {
        (GROUP, "Role" | "ClusterRole", _) => Box::pin(role(call, object, old)).await,
        (GROUP, "RoleBinding" | "ClusterRoleBinding", _) => Box::pin(binding(call, object, old)).await,
        ("resource.k8s.io", "ResourceClaim", Some(old)) if call.info.subresource() == "status" => {
            Box::pin(super::claim_status::check(call, object, old)).await
        }
        _ => Ok(()),
    }
}

async fn role(call: &Call<'_>, role: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    let info = call.info;
    let escalate = Attributes {
        version: "*",
        name: info.name(),
        namespace: info.namespace,
        ..Attributes::of_resource(call.user, "escalate", info.group, info.resource)
    };
    if call.app.authorization.authorize(&escalate).await.is_allowed() {
        return Ok(());
    }
    if old.is_some_and(|old| changes_only_gc_fields(role, old)) {
        return Ok(());
    }
    let wanted: Vec<Arc<PolicyRule>> = PolicyRule::all_of(role).into_iter().map(Arc::new).collect();
    check_held_by_user(call, role, &wanted).await?;
    // What others will write is not known yet: only who may do everything may collect it, or let go of collecting it.
    let aggregates = |role: &Value| json::get(role, "aggregationRule").is_object();
    if (aggregates(role) || old.is_some_and(aggregates))
        && check_held_by_user(call, role, &escalation::everything()).await.is_err()
    {
        return Err(forbidden(call, role, "must have cluster-admin privileges to use the aggregationRule"));
    }
    Ok(())
}

async fn binding(call: &Call<'_>, binding: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    if old.is_some_and(|old| changes_only_gc_fields(binding, old)) {
        return Ok(());
    }
    let reference = json::get(binding, "roleRef");
    let (kind, name) = (json::text(reference, "kind"), json::text(reference, "name"));
    let namespace = call.info.namespace;
    let resource = match kind {
        "ClusterRole" => "clusterroles",
        "Role" => "roles",
        _ => return Err(ApiError::plain_500(format!("unsupported role reference kind: {kind:?}"))),
    };
    let bind = Attributes {
        version: "*",
        namespace,
        name,
        ..Attributes::of_resource(call.user, "bind", json::text(reference, "apiGroup"), resource)
    };
    if call.app.authorization.authorize(&bind).await.is_allowed() {
        return Ok(());
    }
    if kind == "Role" && namespace.is_empty() {
        return Err(ApiError::bad_request("Namespace parameter required."));
    }
    fence(call.app, call.deadline).await?;
    // The real server names the resource of the request, not that of the role.
    let missing = |_| ApiError::not_found(GROUP, call.kind.row.plural, name);
    let wanted = call.app.authorization.rbac.rules_of(kind, name, namespace).map_err(missing)?;
    check_held_by_user(call, binding, &wanted).await
}

/// Whether the user's own rules, as they are now anywhere in the cluster, cover the wanted ones.
async fn check_held_by_user(call: &Call<'_>, object: &Value, wanted: &[Arc<PolicyRule>]) -> Result<(), ApiError> {
    fence(call.app, call.deadline).await?;
    let (own, lost) = call.app.authorization.rbac.rules_for(call.user, call.info.namespace);
    let plural = call.kind.row.plural;
    let errors: Vec<String> = lost.iter().map(|lost| format!("{plural}.{GROUP} {:?} not found", lost.name)).collect();
    escalation::confirm(call.user, &own, &errors, wanted).map_err(|why| forbidden(call, object, why))
}

fn forbidden(call: &Call<'_>, object: &Value, why: impl std::fmt::Display) -> ApiError {
    ApiError::forbidden(GROUP, call.kind.row.plural, json::text(object, "metadata.name"), why)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
