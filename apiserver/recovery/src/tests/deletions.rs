//! Deletions that are unfinished when a recovery begins, and the data that their end would delete.

use std::assert_matches;

use kuorum_schema::{Value, json};

use super::mocks::{MockApi, MockSource, id, object, owned};
use super::volumes::{CLAIM, VOLUME, bound, claim, volume};
use super::{DATABASE, NAMESPACE, names, notes, plan, shop};
use crate::{Action, Error, Plan, select};

const POD: &str = "core/pods/shop/web-1-a";

pub(super) fn terminating(mut object: Value) -> Value {
    object["metadata"]["deletionTimestamp"] = "now".into();
    object
}

pub(super) fn cluster(objects: impl IntoIterator<Item = Value>) -> MockApi {
    let api = MockApi::default();
    for object in objects {
        api.insert(object["metadata"]["uid"].as_str().unwrap(), object.clone());
    }
    api
}

fn endangered(plan: &Plan) -> Vec<&str> {
    plan.endangered.iter().map(|volume| volume.id.name.as_str()).collect()
}

fn plan_now(source: &MockSource, api: &MockApi, target: &str) -> Plan {
    plan(source, api, target, Some(source.revision()), false)
}

#[test]
fn volume_of_a_terminating_claim_is_named_and_retained() {
    for (policy, expected) in [("Delete", &["disk"][..]), ("Recycle", &["disk"]), ("Retain", &[])] {
        let source = bound(policy);
        let api = cluster([volume(policy), terminating(claim())]);
        let plan = plan_now(&source, &api, CLAIM);
        assert_eq!((endangered(&plan).as_slice(), api.writes()), (expected, 0));

        for volume in &plan.endangered {
            let command = r#"kubectl patch persistentvolumes/disk --type=merge -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'"#;
            assert!(plan.warnings.iter().any(|warning| warning.contains(command)), "{:?}", plan.warnings);
            volume.retain(&api).unwrap();
        }
        assert_eq!(api.get(VOLUME)["spec"]["persistentVolumeReclaimPolicy"], "Retain");
        assert!(plan_now(&source, &api, CLAIM).endangered.is_empty());
    }
}

#[test]
fn volume_that_cannot_be_read_or_patched_counts_as_endangered() {
    let source = bound("Retain");
    let api = cluster([volume("Retain"), terminating(claim())]);
    api.forbid("persistentvolumes");
    let plan = plan_now(&source, &api, CLAIM);
    assert!(plan.endangered[0].warning().contains("was not checked"));
    assert_matches!(plan.endangered[0].retain(&api), Err(Error::NotRetained { .. }));
}

#[test]
fn volume_of_another_claim_is_left_alone() {
    let mut taken = volume("Delete");
    taken["spec"]["claimRef"]["namespace"] = "other".into();
    assert!(
        plan_now(&bound("Delete"), &cluster([taken, terminating(claim())]), CLAIM)
            .endangered
            .is_empty()
    );
}

#[test]
fn terminating_namespace_endangers_released_volumes_later_claims_and_snapshots() {
    let source = bound("Delete");
    let holder = |name: &str| json!({"namespace": "shop", "name": name});
    let spec = json!({"claimRef": holder("later"), "persistentVolumeReclaimPolicy": "Delete"});
    let content = json!({"spec": {"volumeSnapshotRef": holder("monday"), "deletionPolicy": "Delete"}});
    let status = json!({"status": {"boundVolumeSnapshotContentName": "content"}});
    let api = cluster([
        terminating(source.get(NAMESPACE)),
        volume("Delete"),
        object("core/persistentvolumes/new", "PersistentVolume", json!({"spec": spec})),
        object(
            "core/persistentvolumeclaims/shop/later",
            "PersistentVolumeClaim",
            json!({"spec": {"volumeName": "new"}}),
        ),
        object("snapshot.storage.k8s.io/volumesnapshots/shop/monday", "VolumeSnapshot", status),
        object("snapshot.storage.k8s.io/volumesnapshotcontents/content", "VolumeSnapshotContent", content),
    ]);
    let plan = plan_now(&source, &api, NAMESPACE);
    assert_eq!(endangered(&plan), ["disk", "new", "content"]);

    plan.endangered
        .iter()
        .for_each(|endangered| drop(endangered.retain(&api).unwrap()));
    assert!(plan_now(&source, &api, NAMESPACE).endangered.is_empty());
}

#[test]
fn terminating_owner_endangers_the_volume_of_its_claim_unless_it_orphans_it() {
    let mut source = bound("Delete");
    let claim = owned(claim(), &source.get(DATABASE));
    source.put([claim.clone()]);
    for (finalizer, expected) in [("example.com/operator", &["disk"][..]), ("orphan", &[])] {
        let mut database = terminating(source.get(DATABASE));
        database["metadata"]["finalizers"] = json!([finalizer]);
        let plan = plan_now(&source, &cluster([database, claim.clone(), volume("Delete")]), DATABASE);
        assert_eq!(endangered(&plan), expected);
        assert_eq!(plan.terminating().any(|step| step.id == id(CLAIM)), !expected.is_empty());
    }
}

#[test]
fn ephemeral_volume_of_a_pod_that_is_being_replaced_is_neither_awaited_nor_retained() {
    let mut source = bound("Delete");
    let claim = owned(claim(), &source.get(POD));
    source.put([claim.clone()]);
    let api = cluster([source.get(NAMESPACE), terminating(source.get(POD)), claim, volume("Delete")]);
    let plan = plan_now(&source, &api, NAMESPACE);
    assert!(plan.endangered.is_empty() && plan.terminating().next().is_none());
    assert!(names(&plan, |action| matches!(action, Action::Skip(_))).contains(&"data"));
}

#[test]
fn terminating_volume_is_retained_and_returns_so() {
    let source = bound("Delete");
    let api = cluster([terminating(volume("Delete")), claim()]);
    let selection = select(&source.reader(), &[id(VOLUME)], Some(source.revision()), false).unwrap();
    let first = plan_now(&source, &api, VOLUME);
    first.endangered[0].retain(&api).unwrap();

    let second = first.renew(&selection, &api).unwrap();
    api.remove(VOLUME);
    second.renew(&selection, &api).unwrap().apply(&api);
    assert_eq!(api.get(VOLUME)["spec"]["persistentVolumeReclaimPolicy"], "Retain");
}

const SET: &str = "apps/statefulsets/shop/db";
const LAST_CLAIM: &str = "core/persistentvolumeclaims/shop/data-db-1";
const LAST_POD: &str = "core/pods/shop/db-1";

/// Returns a source in which a StatefulSet is scaled from two replicas to one, and the revision before that.
fn scaled_down() -> (MockSource, Option<u64>) {
    let mut source = shop();
    let mut disk = volume("Delete");
    let spec = json!({"replicas": 2, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
    let set = object(SET, "StatefulSet", json!({"spec": spec}));
    disk["spec"]["claimRef"] = json!({"namespace": "shop", "name": "data-db-1", "uid": LAST_CLAIM});

    let claim = object(LAST_CLAIM, "PersistentVolumeClaim", json!({"spec": {"volumeName": "disk"}}));
    source.put([owned(object(LAST_POD, "Pod", json!({})), &set), set, claim, disk]);
    let revision = source.revision();
    source.edit(SET, &json!({"spec": {"replicas": 1}}));
    (source, Some(revision))
}

#[test]
fn undoing_a_scale_down_binds_the_claim_first_whether_or_not_the_history_has_its_deletion() {
    for is_known in [true, false] {
        let (mut source, revision) = scaled_down();
        let api = cluster([NAMESPACE, SET, VOLUME].map(|key| source.get(key)));
        if is_known {
            source.delete(LAST_CLAIM);
        }
        let plan = plan(&source, &api, SET, revision, true);
        assert_eq!(names(&plan, Action::is_write), ["data-db-1", "db"]);

        plan.apply(&api);
        assert_eq!(api.get(VOLUME)["spec"]["claimRef"]["uid"], api.get(LAST_CLAIM)["metadata"]["uid"]);
    }
}

#[test]
fn scale_down_whose_pod_is_still_terminating_is_not_undone_yet() {
    let (source, revision) = scaled_down();
    let api = cluster([NAMESPACE, SET, VOLUME].map(|key| source.get(key)));
    api.insert(LAST_POD, terminating(source.get(LAST_POD)));
    api.insert(LAST_CLAIM, owned(source.get(LAST_CLAIM), &source.get(LAST_POD)));
    let plan = plan(&source, &api, SET, revision, true);
    assert!(!plan.has_writes());
    assert_eq!(endangered(&plan), ["disk"]);
    assert_eq!(plan.warnings.len(), 1, "the StatefulSet does not replace a claim beyond its replicas");
}

#[test]
fn stateful_set_that_returns_as_an_owner_brings_its_claims() {
    let (mut source, revision) = scaled_down();
    let api = cluster([source.get(NAMESPACE)]);
    let set = source.get(SET);
    [LAST_POD, LAST_CLAIM, SET].into_iter().for_each(|key| source.delete(key));
    assert_eq!(names(&plan(&source, &api, LAST_POD, revision, false), Action::is_write), ["data-db-1", "db"]);
    api.insert(SET, set);
    assert!(!plan(&source, &api, LAST_POD, revision, false).has_writes());
}

#[test]
fn plan_warns_that_a_stateful_set_replaces_a_claim_or_has_done_so() {
    let (mut source, revision) = scaled_down();
    source.edit(SET, &json!({"spec": {"replicas": 2}}));
    let api = cluster([source.get(NAMESPACE), source.get(SET), terminating(source.get(LAST_CLAIM))]);
    assert!(plan(&source, &api, LAST_CLAIM, revision, false).warnings[0].contains("--cascade=orphan"));

    api.insert(LAST_CLAIM, json!({"spec": {"volumeName": "empty"}}));
    assert!(notes(&plan(&source, &api, SET, revision, false), "data-db-1").contains("but not its volume disk"));
    assert!(!plan(&source, &api, LAST_CLAIM, revision, true).has_writes());
}
