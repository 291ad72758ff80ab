//! The rows of batch/v1.

mod cron_job;
mod indexes;
mod job;
mod job_status;
mod job_update;
mod policies;
mod schedule;
mod validate;

use crate::row::{DefaultDelete, KindRow, Subresource};

const NAMESPACED: KindRow = KindRow { group: "batch", version: "v1", ..KindRow::NAMESPACED };

pub const KINDS: &[KindRow] = &[
    KindRow {
        kind: "CronJob",
        plural: "cronjobs",
        singular: "cronjob",
        short_names: &["cj"],
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        generation: true,
        hooks: cron_job::HOOKS,
        ..NAMESPACED
    },
    KindRow {
        kind: "Job",
        plural: "jobs",
        singular: "job",
        default_delete_warning: Some(PODS_ARE_PRESERVED),
        unknown_field: |field| format!("field label {field:?} not supported for Job"),
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        fields: job::FIELDS,
        generation: true,
        default_delete: DefaultDelete::Orphan,
        hooks: job::HOOKS,
        ..NAMESPACED
    },
];

const PODS_ARE_PRESERVED: &str = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning";
