//! Resource descriptors for certificates.k8s.io/v1beta1, whose kinds have the rules of v1.

use kuorum_schema::features::Release;

use super::certificates_v1::pod_request::legacy_key;
use super::certificates_v1::{POD_REQUEST, TRUST_BUNDLE};
use crate::descriptor::{ResourceDescriptor, deprecated_version};
use crate::hooks::Hooks;

pub(super) const REQUEST_WITH_KEY: ResourceDescriptor = ResourceDescriptor {
    since: Release::new(35),
    hooks: Hooks {
        from_storage: Some(legacy_key::to_fields),
        to_storage: Some(legacy_key::to_annotations),
        ..POD_REQUEST.hooks
    },
    ..POD_REQUEST.in_version("v1beta1")
};

pub const KINDS: &[ResourceDescriptor] = &[
    deprecated_version!(
        TRUST_BUNDLE.in_version("v1beta1"),
        "certificates.k8s.io/v1beta1 ClusterTrustBundle",
        37,
        40,
        "certificates.k8s.io/v1 ClusterTrustBundle"
    ),
    deprecated_version!(
        REQUEST_WITH_KEY,
        "certificates.k8s.io/v1beta1 PodCertificateRequest",
        37,
        40,
        "certificates.k8s.io/v1 PodCertificateRequest"
    ),
];
