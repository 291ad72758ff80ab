//! Resource descriptors for scheduling.k8s.io/v1alpha3, which has the kinds of v1beta1.

use super::scheduling_v1beta1::{COMPOSITE, POD_GROUP, WORKLOAD};
use crate::descriptor::ResourceDescriptor;

const VERSION: &str = "v1alpha3";

pub const KINDS: &[ResourceDescriptor] = &[
    COMPOSITE,
    ResourceDescriptor { since: POD_GROUP.since, ..POD_GROUP.in_version(VERSION) },
    ResourceDescriptor { since: WORKLOAD.since, ..WORKLOAD.in_version(VERSION) },
];
