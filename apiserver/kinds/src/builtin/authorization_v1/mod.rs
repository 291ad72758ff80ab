//! The rows of authorization.k8s.io/v1.

pub mod review;

use kuorum_schema::Verb;

use crate::row::{Backend, KindRow};

const NAMESPACED: KindRow = KindRow { group: "authorization.k8s.io", version: "v1", ..KindRow::NAMESPACED };
const CLUSTER: KindRow = KindRow { group: "authorization.k8s.io", version: "v1", ..KindRow::CLUSTER };

pub const KINDS: &[KindRow] = &[
    KindRow {
        kind: "LocalSubjectAccessReview",
        plural: "localsubjectaccessreviews",
        singular: "localsubjectaccessreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..NAMESPACED
    },
    KindRow {
        kind: "SelfSubjectAccessReview",
        plural: "selfsubjectaccessreviews",
        singular: "selfsubjectaccessreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
    KindRow {
        kind: "SelfSubjectRulesReview",
        plural: "selfsubjectrulesreviews",
        singular: "selfsubjectrulesreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
    KindRow {
        kind: "SubjectAccessReview",
        plural: "subjectaccessreviews",
        singular: "subjectaccessreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
];
