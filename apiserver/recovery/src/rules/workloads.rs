//! Rollouts. A workload's controller recreates only the newest template, so the earlier revisions of a workload, and
//! the pods that run them, have to return too. They are created before the workload, which then adopts them.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::api::apps_v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use kuorum_schema::api::batch_v1::CronJob;
use kuorum_schema::api::core_v1::{Pod, PodSpec};
use kuorum_schema::{Value, json};

use super::jobs::{CRON_JOBS, JOBS, has_pod_finished};
use super::{Creation, PODS};
use crate::metadata::{controller, is_terminating, uid};
use crate::object_id::ObjectId;
use crate::selection::{Item, Role};

const DEPLOYMENTS: &str = "deployments.apps";
pub(crate) const STATEFUL_SETS: &str = "statefulsets.apps";
pub(super) const DAEMON_SETS: &str = "daemonsets.apps";
pub(super) const REPLICA_SETS: &str = "replicasets.apps";
const REPLICATION_CONTROLLERS: &str = "replicationcontrollers";
pub(super) const REVISIONS: &str = "controllerrevisions.apps";
/// The fields of a StatefulSet's spec that say whether its claims are deleted.
pub(super) const CLAIM_POLICIES: [&str; 2] =
    ["persistentVolumeClaimRetentionPolicy/whenDeleted", "persistentVolumeClaimRetentionPolicy/whenScaled"];
const REVISION_LABEL: &str = "controller-revision-hash";

type Selected<'a> = (&'a ObjectId, &'a Item);

/// Returns the spec of the pods that an object runs.
pub(super) fn pod_spec<'a>(id: &ObjectId, object: &'a Value) -> Option<&'a PodSpec> {
    match id.resource.as_str() {
        PODS => Some(Pod::of(object).spec()),
        CRON_JOBS => Some(CronJob::of(object).spec().job_template().spec().template().spec()),
        // All of these have their template in the same place.
        DEPLOYMENTS | STATEFUL_SETS | DAEMON_SETS | REPLICA_SETS | REPLICATION_CONTROLLERS | JOBS => {
            Some(Deployment::of(object).spec().template().spec())
        }
        _ => None,
    }
}

/// Copies to the `summary` of a left-out object what [`irreplaceable`] reads.
pub(crate) fn summarize(id: &ObjectId, object: &Value, summary: &mut Value) {
    object_meta_mut(summary).labels_mut().copy_from(object_meta(object));
    match id.resource.as_str() {
        PODS => {
            let pod = Pod::of(object);
            let containers = pod
                .spec()
                .containers()
                .iter()
                .map(|container| json!({"image": container.image()}));
            summary["spec"] = json!({"containers": containers.collect::<Value>()});
            summary["status"] = json!({"phase": pod.status().phase()});
        }
        REPLICA_SETS => summary["spec"] = object["spec"].clone(),
        REVISIONS => summary["revision"] = ControllerRevision::of(object).revision().into(),
        _ => {}
    }
}

/// Returns the left-out objects that the controller of their selected workload would not recreate as they were.
pub(crate) fn irreplaceable(items: &BTreeMap<ObjectId, Item>) -> Vec<ObjectId> {
    let mut controlled = HashMap::<_, Vec<Selected>>::new();
    for (id, item) in items
        .iter()
        .filter(|(_, item)| item.left_out.is_some() && !is_terminating(&item.object))
    {
        if let Some(owner) = controller(&item.object)
            && !has_pod_finished(&item.object)
        {
            controlled
                .entry((&id.namespace, owner.uid(), id.resource.as_str()))
                .or_default()
                .push((id, item));
        }
    }

    let mut found = Vec::new();
    for (id, workload) in items.iter().filter(|(_, item)| item.left_out.is_none()) {
        let [sets, revisions, pods] = [REPLICA_SETS, REVISIONS, PODS].map(|resource| {
            controlled
                .get(&(&id.namespace, uid(&workload.object), resource))
                .map_or(&[][..], Vec::as_slice)
        });

        // Of the dependents of a prerequisite, only a revision that the user has named returns.
        let is_named = |(id, item): &Selected| item.role == Role::Target && id.resource != PODS;
        let all = |wanted: bool, objects: &[Selected]| {
            let allowed = objects
                .iter()
                .filter(|object| wanted && (!workload.role.is_prerequisite() || is_named(object)));
            Vec::from_iter(allowed.map(|(id, _)| (*id).clone()))
        };

        match id.resource.as_str() {
            DEPLOYMENTS => found.extend(all(!recreates_replica_sets(Deployment::of(&workload.object), sets), sets)),
            STATEFUL_SETS | DAEMON_SETS => {
                found.extend(all(revisions.len() > 1 || revisions.iter().any(is_named), revisions));
                found.extend(all(has_outdated_pod(revisions, pods), pods));
            }
            REPLICA_SETS | REPLICATION_CONTROLLERS => {
                let template = ReplicaSet::of(&workload.object).spec().template().spec();
                found.extend(all(pods.iter().any(|(_, pod)| !runs_images_of(template, Pod::of(&pod.object))), pods));
            }
            _ => {}
        }
    }
    found
}

fn recreates_replica_sets(deployment: &Deployment, sets: &[Selected]) -> bool {
    let [(_, only)] = sets else { return false };
    let mut template = Value::clone(ReplicaSet::of(&only.object).spec().template());
    object_meta_mut(&mut template).labels_mut().remove_key("pod-template-hash");
    !deployment.spec().paused() && template == **deployment.spec().template()
}

/// The label of a StatefulSet's pod is the name of its revision, and that of a DaemonSet's pod is the revision's label.
fn has_outdated_pod(revisions: &[Selected], pods: &[Selected]) -> bool {
    let newest = revisions
        .iter()
        .max_by_key(|(_, revision)| ControllerRevision::of(&revision.object).revision());
    newest.is_some_and(|(id, newest)| {
        let names = [Some(id.name.as_str()), object_meta(&newest.object).labels().get(REVISION_LABEL)];
        pods.iter()
            .any(|(_, pod)| !names.contains(&object_meta(&pod.object).labels().get(REVISION_LABEL)))
    })
}

/// A pod may have more containers than its template, which admission has added.
fn runs_images_of(template: &PodSpec, pod: &Pod) -> bool {
    let runs = |image: &str| pod.spec().containers().iter().any(|container| container.image() == image);
    template.containers().iter().all(|container| runs(container.image()))
}

/// Returns whether the status of a workload shows pods of an earlier template, or its rollout is paused.
pub(crate) fn is_in_rollout(id: &ObjectId, object: &Value) -> bool {
    let deployment = Deployment::of(object);
    let set = StatefulSet::of(object);
    let daemons = DaemonSet::of(object);
    match id.resource.as_str() {
        DEPLOYMENTS => {
            deployment.spec().paused() || deployment.status().updated_replicas() < deployment.status().replicas()
        }
        STATEFUL_SETS => set.status().updated_replicas() < set.status().replicas(),
        DAEMON_SETS => daemons.status().updated_number_scheduled() < daemons.status().current_number_scheduled(),
        _ => false,
    }
}

/// Returns whether the controller of a workload had failed to create pods, as when a quota is used up.
pub(super) fn was_denied_pods(id: &ObjectId, object: &Value) -> bool {
    let mut conditions = Deployment::of(object).status().conditions().iter();
    matches!(id.resource.as_str(), DEPLOYMENTS | REPLICA_SETS | REPLICATION_CONTROLLERS)
        && conditions.any(|condition| (condition.r#type(), condition.status()) == ("ReplicaFailure", "True"))
}

/// The controller of a paused Deployment creates no ReplicaSet.
pub(crate) fn is_paused(id: &ObjectId, object: &Value) -> bool {
    id.resource == DEPLOYMENTS && Deployment::of(object).spec().paused()
}

/// Keeps a rollout where it was. `adopts_pods` says whether the workload's pods return with it.
pub(super) fn prepare(id: &ObjectId, object: &Value, adopts_pods: bool, creation: &mut Creation) {
    if was_denied_pods(id, object) {
        creation.note("some of its pods had been rejected. It returns last, but may take quota that other pods had");
    }

    let status = StatefulSet::of(object).status();
    if id.resource == STATEFUL_SETS && !["", status.update_revision()].contains(&status.current_revision()) {
        // Only this field says which revision the pods below the partition get.
        creation.status = Some(json!({"currentRevision": status.current_revision()}));
    }

    if id.resource == DAEMON_SETS
        && adopts_pods
        && DaemonSet::of(object).spec().update_strategy().r#type() != "OnDelete"
    {
        // A rolling update replaces all outdated pods that are not ready, whatever its maxUnavailable.
        creation.spec.push(("updateStrategy", json!({"type": "OnDelete"})));
        creation.note(
            "its rollout was unfinished, so it gets the update strategy OnDelete. Change that when its pods are ready",
        );
    } else if adopts_pods {
        creation.note("not all of its pods had its newest template, so they return as they were, all at once");
    }
}

/// Returns whether a StatefulSet with enough replicas would create this claim, and an empty volume, if it were missing.
pub(crate) fn is_claim_of(set: &StatefulSet, claim: &str) -> bool {
    ordinal_of(set, claim).is_some()
}

/// Like [`is_claim_of`], with the replicas that the StatefulSet has.
pub(crate) fn uses_claim(set: &StatefulSet, claim: &str) -> bool {
    ordinal_of(set, claim).is_some_and(|ordinal| ordinals(set).contains(&ordinal.into()))
}

fn ordinal_of(set: &StatefulSet, claim: &str) -> Option<u32> {
    set.spec().volume_claim_templates().iter().find_map(|template| {
        claim
            .strip_prefix(&format!("{}-{}-", template.metadata().name(), set.metadata().name()))?
            .parse()
            .ok()
    })
}

fn ordinals(set: &StatefulSet) -> Range<i64> {
    let start = set.spec().ordinals().start();
    start..start + set.spec().replicas().unwrap_or(1)
}

/// Keeps an overwrite from replacing the pods of a DaemonSet whose rollout a recovery, or somebody else, has halted.
pub(super) fn stay_halted(set: &mut DaemonSet, live: &DaemonSet) -> Option<String> {
    let is_halted = |set: &DaemonSet| set.spec().update_strategy().r#type() == "OnDelete";
    (is_halted(live) && !is_halted(set)).then(|| {
        set.spec_mut().or_insert().update_strategy_mut().copy_from(live.spec());
        "it keeps the update strategy OnDelete".to_owned()
    })
}

/// Keeps a StatefulSet from having fewer replicas than its `live` or last version, if their claims would be deleted.
pub(super) fn keep_claims(set: &mut StatefulSet, live: &StatefulSet) -> Option<String> {
    let wanted = ordinals(set);
    let running = ordinals(live);
    let is_scaled_down = !running.is_empty() && (running.start < wanted.start || running.end > wanted.end);
    if !is_scaled_down || set.spec().persistent_volume_claim_retention_policy().when_scaled() != "Delete" {
        return None;
    }

    let spec = set.spec_mut().or_insert();
    spec.replicas_mut().copy_from(live.spec());
    spec.ordinals_mut().copy_from(live.spec());
    Some("it keeps its later replicas, since scaling it down would delete claims".to_owned())
}
