//! Resource descriptors for batch/v1.

mod cron_job;
mod indexes;
mod job;
mod job_scheduling;
mod job_status;
mod job_update;
mod policies;
mod schedule;
mod validate;

use crate::descriptor::{DefaultDelete, ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "batch",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "CronJob",
        plural: "cronjobs",
        singular: "cronjob",
        short_names: &["cj"],
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        generation: true,
        hooks: untyped!(cron_job::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "Job",
        plural: "jobs",
        singular: "job",
        default_delete_warning: Some(PODS_ARE_PRESERVED),
        unknown_field_error: |field| format!("field label {field:?} not supported for Job"),
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        fields: job::FIELDS,
        generation: true,
        default_delete: DefaultDelete::Orphan,
        hooks: untyped!(job::HOOKS),
        ..NAMESPACED
    },
];

const PODS_ARE_PRESERVED: &str = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning";
