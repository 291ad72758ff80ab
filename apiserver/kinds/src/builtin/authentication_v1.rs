//! Resource descriptors for authentication.k8s.io/v1.

use kuorum_schema::Verb;

use crate::descriptor::{Backend, ResourceDescriptor};

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "authentication.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "SelfSubjectReview",
        plural: "selfsubjectreviews",
        singular: "selfsubjectreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "TokenReview",
        plural: "tokenreviews",
        singular: "tokenreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
];
