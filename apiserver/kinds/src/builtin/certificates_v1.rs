//! Resource descriptors for certificates.k8s.io/v1.

mod csr;
pub(super) mod pod_request;
mod trust_bundle;
mod validate;

use kuorum_schema::features::{Gate, Release};

use crate::descriptor::Change;
use crate::descriptor::{GET_PATCH_UPDATE, ResourceDescriptor, Scope, Subresource, SubresourceRole};
use crate::hooks::untyped;

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "certificates.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

const GENERATIONS: (Release, Change) = (Release::new(38), |descriptor| descriptor.generation = true);

const SIGNING_REQUEST: ResourceDescriptor = ResourceDescriptor {
    kind: "CertificateSigningRequest",
    plural: "certificatesigningrequests",
    singular: "certificatesigningrequest",
    short_names: &["csr"],
    subresources: &[
        Subresource {
            name: "approval",
            kind: None,
            verbs: GET_PATCH_UPDATE,
            role: SubresourceRole::PartialUpdate,
        },
        Subresource::STATUS,
    ],
    fields: csr::FIELDS,
    hooks: untyped!(csr::HOOKS),
    ..CLUSTER
};

pub(super) const TRUST_BUNDLE: ResourceDescriptor = ResourceDescriptor {
    kind: "ClusterTrustBundle",
    plural: "clustertrustbundles",
    singular: "clustertrustbundle",
    since: Release::new(37),
    gate: Some(Gate::ClusterTrustBundle),
    hash_version: Some("v1beta1"),
    changes: &[GENERATIONS],
    fields: trust_bundle::FIELDS,
    unconditional_update: false,
    hooks: untyped!(trust_bundle::HOOKS),
    ..CLUSTER
};

pub(super) const POD_REQUEST: ResourceDescriptor = ResourceDescriptor {
    kind: "PodCertificateRequest",
    plural: "podcertificaterequests",
    singular: "podcertificaterequest",
    since: Release::new(37),
    gate: Some(Gate::PodCertificateRequest),
    scope: Scope::Namespaced,
    subresources: &[Subresource::STATUS],
    hash_version: Some("v1beta1"),
    changes: &[GENERATIONS],
    fields: pod_request::FIELDS,
    unconditional_update: false,
    hooks: untyped!(pod_request::HOOKS),
    ..CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[SIGNING_REQUEST, TRUST_BUNDLE, POD_REQUEST];
