//! The permissions that a write needs because of its content.
//!
//! As in kube-apiserver, they are checked after mutating admission and before validation, for every kind of write.

mod claim_status;
mod escalation;
mod param_access;
mod pod_certificate;

use kuorum_apiserver_access::auth::MASTERS;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_auth::authz::rbac::GROUP;
use kuorum_schema::Value;

/// Checks that the user may write `object`. `old` is the stored object.
pub async fn check(request: &ResourceRequest<'_>, object: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    if request.user.is_in(MASTERS) {
        return Ok(());
    }
    if request.kind.descriptor.configures_admission {
        return Box::pin(param_access::check(request, object, old)).await;
    }

    match (request.kind.descriptor.group, request.kind.descriptor.kind, old) {
        (GROUP, "Role" | "ClusterRole", _) => Box::pin(escalation::check_role(request, object, old)).await,
        (GROUP, "RoleBinding" | "ClusterRoleBinding", _) => {
            Box::pin(escalation::check_binding(request, object, old)).await
        }
        ("resource.k8s.io", "ResourceClaim", Some(old)) if request.info.subresource() == "status" => {
            Box::pin(claim_status::check(request, object, old)).await
        }
        ("certificates.k8s.io", "PodCertificateRequest", Some(old)) if request.info.subresource() == "status" => {
            Box::pin(pod_certificate::check(request, object, old)).await
        }
        _ => Ok(()),
    }
}
