//! Resource descriptors for certificates.k8s.io/v1beta1, whose kinds have the rules of v1.

use kuorum_schema::features::Release;

use super::certificates_v1::pod_request::legacy_key;
use super::certificates_v1::{POD_REQUEST, TRUST_BUNDLE};
use crate::descriptor::ResourceDescriptor;
use crate::hooks::Hooks;

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        deprecated_since: Release::new(37),
        deprecation: Some(
            "certificates.k8s.io/v1beta1 ClusterTrustBundle is deprecated in v1.37+, unavailable in v1.40+; use \
             certificates.k8s.io/v1 ClusterTrustBundle",
        ),
        ..TRUST_BUNDLE.in_version("v1beta1")
    },
    ResourceDescriptor {
        deprecated_since: Release::new(37),
        deprecation: Some(
            "certificates.k8s.io/v1beta1 PodCertificateRequest is deprecated in v1.37+, unavailable in v1.40+; use \
             certificates.k8s.io/v1 PodCertificateRequest",
        ),
        since: Release::new(35),
        hooks: Hooks {
            from_storage: Some(legacy_key::to_fields),
            to_storage: Some(legacy_key::to_annotations),
            ..POD_REQUEST.hooks
        },
        ..POD_REQUEST.in_version("v1beta1")
    },
];
