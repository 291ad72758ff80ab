//! The CertificateApproval and CertificateSigning plugins. Approving or signing a CertificateSigningRequest requires a
//! permission on its signer, in addition to the permission on the subresource.

use kuorum_kinds::equality;
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::CertificateSigningRequest;
use kuorum_schema::value::name::CONDITIONS;

use crate::{AdmissionFuture, Operation, Plugin, Review, permission};

/// The check that both plugins share.
pub struct SignerCheck {
    name: &'static str,
    /// The verb that must be authorized on the signer.
    verb: &'static str,
    /// The subresource through which the action is performed.
    subresource: &'static str,
    /// Whether an update (new, old) of the subresource requires the permission.
    needs_permission: fn(&Value, &Value) -> bool,
}

pub const APPROVAL: SignerCheck = SignerCheck {
    name: "CertificateApproval",
    verb: "approve",
    subresource: "approval",
    needs_permission: |_, _| true,
};
pub const SIGNING: SignerCheck = SignerCheck {
    name: "CertificateSigning",
    verb: "sign",
    subresource: "status",
    needs_permission: is_signing_update,
};

impl Plugin for SignerCheck {
    fn name(&self) -> &'static str {
        self.name
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let updates_subresource = review.operation == Operation::Update && review.subresource == self.subresource;
        if !updates_subresource || !review.is_kind("certificates.k8s.io", "CertificateSigningRequest") {
            return None;
        }

        // Use the stored signer name: the one in the request is arbitrary, because this update does not persist it.
        let new = object?;
        let old = old?;
        let signer = CertificateSigningRequest::of(old).spec().signer_name();
        if !(self.needs_permission)(new, old) {
            return None;
        }

        Some(Box::pin(async move {
            if permission::is_authorized_for_signer(review.request, self.verb, signer).await? {
                return Ok(());
            }
            let reason = format!("user not permitted to {} requests with signerName {signer:?}", self.verb);
            Err(review.forbidden_for(old, reason))
        }))
    }
}

/// Whether a status update changes the certificate or the conditions, which only a signer may do.
fn is_signing_update(new: &Value, old: &Value) -> bool {
    let [new, old] = [new, old].map(|request| CertificateSigningRequest::of(request).status());
    new.certificate() != old.certificate() || !equality::equal_field(new, old, CONDITIONS)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn only_signing_changes_need_the_permission() {
        let empty = json!({"status": {}});
        let cases = [
            (json!({"status": {}}), false),
            (json!({"status": {"conditions": []}}), false),
            (json!({"metadata": {"labels": {"a": "b"}}}), false),
            (json!({"status": {"certificate": "eA=="}}), true),
            (json!({"status": {"conditions": [{"type": "Failed"}]}}), true),
        ];
        for (new, expected) in cases {
            assert_eq!(is_signing_update(&new, &empty), expected, "{new}");
        }
    }
}
