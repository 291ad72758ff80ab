//! Resource descriptors for authorization.k8s.io/v1.

pub mod review;

use kuorum_schema::Verb;

use crate::descriptor::{Backend, ResourceDescriptor};

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "authorization.k8s.io",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};
const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "authorization.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "LocalSubjectAccessReview",
        plural: "localsubjectaccessreviews",
        singular: "localsubjectaccessreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "SelfSubjectAccessReview",
        plural: "selfsubjectaccessreviews",
        singular: "selfsubjectaccessreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "SelfSubjectRulesReview",
        plural: "selfsubjectrulesreviews",
        singular: "selfsubjectrulesreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "SubjectAccessReview",
        plural: "subjectaccessreviews",
        singular: "subjectaccessreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
];
