//! The rows of authentication.k8s.io/v1.

use kuorum_schema::Verb;

use crate::row::{Backend, KindRow};

const CLUSTER: KindRow = KindRow { group: "authentication.k8s.io", version: "v1", ..KindRow::CLUSTER };

pub const KINDS: &[KindRow] = &[
    KindRow {
        kind: "SelfSubjectReview",
        plural: "selfsubjectreviews",
        singular: "selfsubjectreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
    KindRow {
        kind: "TokenReview",
        plural: "tokenreviews",
        singular: "tokenreview",
        backend: Backend::Review,
        verbs: &[Verb::Create],
        ..CLUSTER
    },
];
