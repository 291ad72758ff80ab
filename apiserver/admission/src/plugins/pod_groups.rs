//! The plugins of gang scheduling: PodGroupProtection, and two that only 1.36 has.

use kuorum_apiserver_http::status::ApiError;
use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::batch_v1::Job;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Gate;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::name::{
    GANG, NAME, POD_GROUP_TEMPLATE_NAME, POD_GROUP_TEMPLATE_REF, POD_GROUP_TEMPLATES, SCHEDULING_POLICY, SPEC,
    WORKLOAD, WORKLOAD_NAME,
};

use super::storage_object_in_use_protection::add_finalizer;
use crate::lister::{Lister, check_with_fresh_retry};
use crate::{AdmissionFuture, Operation, Plugin, Review};

const GROUP: &str = "scheduling.k8s.io";
const WORKLOADS: Lister = Lister(GROUP, "v1beta1", "workloads");
const POD_GROUPS: Lister = Lister(GROUP, "v1beta1", "podgroups");

/// Adds a finalizer to a new PodGroup, so that it outlasts its pods.
pub struct PodGroupProtection;

impl Plugin for PodGroupProtection {
    fn name(&self) -> &'static str {
        "PodGroupProtection"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if review.creates(GROUP, "PodGroup") {
            add_finalizer(object_meta_mut(object?), "scheduling.k8s.io/podgroup-protection");
        } else if review.creates(GROUP, "CompositePodGroup")
            && review.request.app.features().has(Change::COMPOSITE_GROUP_PROTECTION)
        {
            add_finalizer(object_meta_mut(object?), "scheduling.k8s.io/compositepodgroup-protection");
        }
        None
    }
}

/// Requires the Workload and the template that a new PodGroup names. Only v1alpha2 has that reference.
pub struct PodGroupWorkloadExists;

impl Plugin for PodGroupWorkloadExists {
    fn name(&self) -> &'static str {
        "PodGroupWorkloadExists"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.creates(GROUP, "PodGroup") {
            return None;
        }

        let group = object?;
        let reference = &group[SPEC][POD_GROUP_TEMPLATE_REF][WORKLOAD];
        let name = reference[WORKLOAD_NAME].as_str()?;
        let template = reference[POD_GROUP_TEMPLATE_NAME].as_str()?;
        check_with_fresh_retry(review.request, move || {
            let namespace = PartialObjectMetadata::of(group).metadata().namespace();
            let problem = workload_problem(WORKLOADS.get_in(review.request, namespace, name)?, &quote(name), template);
            problem.map_or(Ok(()), |problem| Err(review.forbidden_for(group, format!("PodGroup rejected: {problem}"))))
        })
    }
}

fn workload_problem(workload: Option<Value>, name: &str, template: &str) -> Option<String> {
    let Some(workload) = workload else {
        return Some(format!("Workload {name} not found"));
    };
    if PartialObjectMetadata::of(&workload).metadata().deletion_timestamp().is_some() {
        return Some(format!("Workload {name} is being deleted"));
    }

    let has_template = Items::<&Value>::of(&workload[SPEC][POD_GROUP_TEMPLATES])
        .iter()
        .any(|own| own[NAME] == template);
    (!has_template).then(|| format!("PodGroupTemplate {} not found in Workload {name}", quote(template)))
}

/// Keeps the parallelism of a Job whose pods are a gang, because the size of that cannot change in 1.36.
pub struct JobValidation;

impl Plugin for JobValidation {
    fn name(&self) -> &'static str {
        "JobValidation"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.is_kind("batch", "Job") || review.operation != Operation::Update || !review.subresource.is_empty() {
            return None;
        }

        let features = review.request.app.features();
        let job = Job::of(object?);
        let old = Job::of(old?);
        let applies = features.enabled(Gate::GenericWorkload) && !features.has(Change::POD_GROUP_ADMISSION);
        if !applies || job.spec().parallelism() == old.spec().parallelism() {
            return None;
        }

        check_with_fresh_retry(review.request, move || match gang_of(review, old)? {
            None => Ok(()),
            Some(gang) => {
                let reason =
                    format!("cannot change parallelism for a Job referencing gang-scheduled PodGroup {}", quote(&gang));
                Err(review.forbidden(reason))
            }
        })
    }
}

/// Returns the name of the gang that a Job's template names, or else of one that the Job controls.
fn gang_of(review: &Review<'_>, job: &Job) -> Result<Option<String>, ApiError> {
    let namespace = job.metadata().namespace();
    let uid = job.metadata().uid();
    let groups: Vec<Value> = match job.spec().template().spec().scheduling_group().pod_group_name() {
        Some(name) => POD_GROUPS.get_in(review.request, namespace, name)?.into_iter().collect(),
        None => {
            let is_controlled = |group: &Value| {
                let mut owners = PartialObjectMetadata::of(group).metadata().owner_references().iter();
                owners.any(|owner| owner.controller() == Some(true) && owner.uid() == uid)
            };
            POD_GROUPS
                .list_in(review.request, namespace)?
                .into_iter()
                .filter(is_controlled)
                .collect()
        }
    };
    let gang = groups.iter().find(|group| !group[SPEC][SCHEDULING_POLICY][GANG].is_null());
    Ok(gang.map(|group| PartialObjectMetadata::of(group).metadata().name().to_owned()))
}
