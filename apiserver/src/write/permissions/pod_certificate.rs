//! Authorizes updates of a PodCertificateRequest's status. Only a signer may issue, deny or fail its requests.

use kuorum_apiserver_admission::is_authorized_for_signer;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_kinds::equality;
use kuorum_kinds::field::FieldError;
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::PodCertificateRequest;

/// Requires `sign` on the signer of the stored request. This is not an admission plugin, so it cannot be disabled.
pub async fn check(request: &ResourceRequest<'_>, new: &Value, old: &Value) -> Result<(), ApiError> {
    let new = PodCertificateRequest::of(new);
    let old = PodCertificateRequest::of(old);
    let signer = old.spec().signer_name();
    if equality::equal(new.status(), old.status()) || is_authorized_for_signer(request, "sign", signer).await? {
        return Ok(());
    }

    let detail = format!(r#"User {:?} is not permitted to "sign" for signer {signer:?}"#, request.user.name);
    let descriptor = &request.kind.descriptor;
    let error = FieldError::forbidden("spec.signerName", &detail);
    Err(ApiError::invalid(descriptor.group, descriptor.kind, request.info.name(), &[error]))
}
