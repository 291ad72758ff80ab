//! The ClusterTrustBundleAttest plugin requires the `attest` permission on a signer to write a bundle for that signer.

use kuorum_schema::Value;
use kuorum_schema::value::name::{SIGNER_NAME, SPEC};

use crate::{AdmissionFuture, Operation, Plugin, Review, changes_only_gc_fields, permission};

pub struct ClusterTrustBundleAttest;

impl Plugin for ClusterTrustBundleAttest {
    fn name(&self) -> &'static str {
        "ClusterTrustBundleAttest"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let operations = [Operation::Create, Operation::Update];
        if !review.is_operation_on(&operations, "certificates.k8s.io", "ClusterTrustBundle") {
            return None;
        }

        let bundle = object?;
        let signer = bundle[SPEC][SIGNER_NAME].as_str().unwrap_or_default();
        if signer.is_empty() || old.is_some_and(|old| changes_only_gc_fields(bundle, old)) {
            return None;
        }

        Some(Box::pin(async move {
            if permission::is_authorized_for_signer(review.request, "attest", signer).await? {
                return Ok(());
            }
            Err(review.forbidden(format!("user not permitted to attest for signerName {signer:?}")))
        }))
    }
}
