//! Resource descriptors for scheduling.k8s.io/v1alpha3, which has the kinds of v1beta1, and CompositePodGroup.

use kuorum_schema::features::Gate;

use super::scheduling_v1beta1::{POD_GROUP, WORKLOAD, pod_group};
use crate::descriptor::ResourceDescriptor;
use crate::hooks::Hooks;

const VERSION: &str = "v1alpha3";

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        version: VERSION,
        kind: "CompositePodGroup",
        plural: "compositepodgroups",
        singular: "compositepodgroup",
        gate: Some(Gate::CompositePodGroup),
        hooks: Hooks {
            validate_create: None,
            table: Some(pod_group::COMPOSITE_TABLE),
            ..POD_GROUP.hooks
        },
        ..POD_GROUP
    },
    ResourceDescriptor { since: POD_GROUP.since, ..POD_GROUP.in_version(VERSION) },
    ResourceDescriptor { since: WORKLOAD.since, ..WORKLOAD.in_version(VERSION) },
];
