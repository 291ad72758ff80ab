//! Resource descriptors for certificates.k8s.io/v1alpha1, whose kinds have the rules of v1beta1.

use kuorum_schema::features::Release;

use super::certificates_v1::TRUST_BUNDLE;
use super::certificates_v1beta1::REQUEST_WITH_KEY;
use crate::descriptor::{ResourceDescriptor, deprecated_version};

pub const KINDS: &[ResourceDescriptor] = &[
    deprecated_version!(TRUST_BUNDLE.in_version("v1alpha1"), "certificates.k8s.io/v1alpha1 ClusterTrustBundle", 34, 37),
    ResourceDescriptor {
        until: Some(Release::new(34)),
        hash_version: Some("v1alpha1"),
        ..REQUEST_WITH_KEY.in_version("v1alpha1")
    },
];
