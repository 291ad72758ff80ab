//! Recovers volumes, claims and CSI snapshots.

use kuorum_schema::{Value, json};

use super::mocks::{MockApi, MockSource, object, owned};
use super::{NAMESPACE, names, notes, plan, recover, shop};
use crate::Action;

pub(super) const VOLUME: &str = "core/persistentvolumes/disk";
pub(super) const CLAIM: &str = "core/persistentvolumeclaims/shop/data";

pub(super) fn volume(policy: &str) -> Value {
    let claim = json!({"namespace": "shop", "name": "data", "uid": CLAIM, "resourceVersion": "7"});
    let spec = json!({"claimRef": claim, "persistentVolumeReclaimPolicy": policy});
    let mut volume = object(VOLUME, "PersistentVolume", json!({"spec": spec}));
    volume["metadata"]["annotations"] = json!({"pv.kubernetes.io/bound-by-controller": "yes"});
    volume
}

pub(super) fn claim() -> Value {
    let mut claim = object(CLAIM, "PersistentVolumeClaim", json!({"spec": {"volumeName": "disk"}}));
    claim["metadata"]["annotations"] = json!({"pv.kubernetes.io/bind-completed": "yes"});
    claim
}

pub(super) fn bound(policy: &str) -> MockSource {
    let mut source = shop();
    source.put([volume(policy), claim()]);
    source
}

#[test]
fn volume_is_reserved_for_its_claim_by_name_in_either_order() {
    for order in [[VOLUME, CLAIM], [CLAIM, VOLUME]] {
        let mut source = bound("Delete");
        let api = MockApi::default();
        source.delete(VOLUME);
        source.delete(CLAIM);
        order.into_iter().for_each(|target| drop(recover(&source, &api, target)));
        assert_eq!(api.get(VOLUME)["spec"]["claimRef"], json!({"namespace": "shop", "name": "data"}));
        assert_eq!(api.get(VOLUME)["metadata"]["annotations"], json!({}));
    }
}

#[test]
fn volume_is_bound_to_a_claim_that_has_outlived_it_unless_that_is_being_deleted() {
    let mut source = bound("Delete");
    source.delete(VOLUME);
    let mut terminating = claim();
    terminating["metadata"]["deletionTimestamp"] = "now".into();

    let mut rebound = claim();
    rebound["spec"]["volumeName"] = "other".into();
    for (live, expected) in [(claim(), json!(CLAIM)), (terminating, Value::Null), (rebound, Value::Null)] {
        let api = MockApi::default();
        api.insert(CLAIM, live);
        recover(&source, &api, VOLUME);
        assert_eq!(api.get(VOLUME)["spec"]["claimRef"]["uid"], expected);
    }
}

#[test]
fn overwritten_volume_keeps_its_claim_and_stays_retained() {
    let source = bound("Delete");
    let api = MockApi::default();
    let mut live = volume("Retain");
    live["spec"]["claimRef"]["uid"] = "new".into();
    live["metadata"]["labels"] = json!({"edited": "yes"});
    api.insert(VOLUME, live.clone());
    plan(&source, &api, VOLUME, Some(source.revision()), true).apply(&api);
    assert_eq!(api.get(VOLUME)["spec"], live["spec"]);
    assert_eq!(api.get(VOLUME)["metadata"].get("labels"), None);
}

#[test]
fn snapshot_is_neither_deleted_nor_taken_again() {
    let mut source = shop();
    let api = MockApi::default();
    let snapshot = "snapshot.storage.k8s.io/volumesnapshots/shop/monday";
    let content = "snapshot.storage.k8s.io/volumesnapshotcontents/c";
    let spec = json!({"source": {"volumeHandle": "disk"}, "volumeSnapshotRef": {"name": "monday", "uid": snapshot}});
    let mut stored = object(content, "VolumeSnapshotContent", json!({"spec": spec, "status": {"snapshotHandle": "s"}}));
    stored["metadata"]["annotations"] = json!({"snapshot.storage.kubernetes.io/volumesnapshot-being-deleted": "yes"});

    let spec = json!({"source": {"persistentVolumeClaimName": "data"}});
    let status = json!({"boundVolumeSnapshotContentName": "c"});
    source.put([stored, object(snapshot, "VolumeSnapshot", json!({"spec": spec, "status": status}))]);
    for target in [snapshot, content] {
        source.delete(target);
        recover(&source, &api, target);
    }
    assert_eq!(api.get(snapshot)["spec"], json!({"source": {"volumeSnapshotContentName": "c"}}));

    let expected = json!({"source": {"snapshotHandle": "s"}, "volumeSnapshotRef": {"name": "monday"}});
    assert_eq!(api.get(content)["spec"], expected);
    assert_eq!(api.get(content)["metadata"]["annotations"], json!({}));
}

#[test]
fn claim_is_bound_to_its_released_volume_even_after_an_interruption() {
    let mut source = bound("Retain");
    source.delete(CLAIM);
    for writes in 0..4 {
        let api = MockApi::default();
        api.insert(NAMESPACE, source.get(NAMESPACE));
        api.insert(VOLUME, volume("Retain"));
        api.fail_after(writes);
        let first = plan(&source, &api, CLAIM, None, false);
        assert_eq!(notes(&first, "data"), "its released volume disk is bound to it again");

        first.apply(&api);
        api.fail_after(usize::MAX);
        recover(&source, &api, CLAIM);
        assert_eq!(api.get(VOLUME)["spec"]["claimRef"]["uid"], "new persistentvolumeclaims/data", "{writes}");
    }
}

#[test]
fn plan_says_why_a_claim_does_not_get_its_volume() {
    let mut source = bound("Retain");
    source.delete(CLAIM);
    let api = MockApi::default();
    assert!(
        notes(&plan(&source, &api, CLAIM, None, false), "data").contains("`kuorum ctl recover persistentvolumes/disk`")
    );

    let mut taken = volume("Retain");
    taken["spec"]["claimRef"] = json!({"namespace": "other", "name": "data", "uid": "other"});
    api.insert(VOLUME, taken.clone());
    let plan = plan(&source, &api, CLAIM, None, false);
    assert!(notes(&plan, "data").contains("belongs to another claim"));
    plan.apply(&api);
    assert_eq!(api.get(VOLUME), taken);
}

#[test]
fn plan_warns_of_a_disk_that_the_provisioner_has_deleted() {
    let mut source = bound("Delete");
    let revision = source.revision();
    source.edit(VOLUME, &json!({"status": {"phase": "Released"}}));
    source.delete(VOLUME);
    for moment in [None, Some(revision)] {
        let plan = plan(&source, &MockApi::default(), VOLUME, moment, false);
        assert!(notes(&plan, "disk").contains("disk has probably been deleted"));
    }
}

#[test]
fn earlier_moment_undoes_neither_retain_nor_a_binding() {
    let mut source = bound("Delete");
    let api = MockApi::default();
    source.edit(CLAIM, &json!({"spec": {"volumeName": null}}));

    let revision = source.revision();
    source.put([volume("Retain"), claim()]);
    for target in [VOLUME, CLAIM] {
        source.delete(target);
        plan(&source, &api, target, Some(revision), false).apply(&api);
    }
    assert_eq!(api.get(VOLUME)["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    assert_eq!(api.get(CLAIM)["spec"]["volumeName"], "disk");
}

#[test]
fn claim_precedes_the_pod_that_owns_it_and_outlives_a_finished_job() {
    let mut source = shop();
    let api = MockApi::default();
    let pod = object("core/pods/shop/bare-pod", "Pod", json!({}));
    let results = object("core/persistentvolumeclaims/shop/results", "PersistentVolumeClaim", json!({}));
    source.put([owned(claim(), &pod), owned(results, &source.get("batch/jobs/shop/migrate")), pod]);
    source.delete_all("/shop");
    let plan = plan(&source, &api, NAMESPACE, None, false);
    assert_eq!(notes(&plan, "results"), "it returns without its owner Job/migrate");

    plan.apply(&api);
    let position = |name: &str| api.created().iter().position(|created| created == name).unwrap();
    assert!(position("data") < position("bare-pod"));
    assert_eq!(api.get(CLAIM)["metadata"]["ownerReferences"][0]["uid"], "new pods/bare-pod");
}

#[test]
fn stateful_set_is_not_created_without_its_claims() {
    let mut source = shop();
    let api = MockApi::default();
    let claim = "core/persistentvolumeclaims/shop/data-db-0";
    let spec = json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
    source.put([object("apps/statefulsets/shop/db", "StatefulSet", json!({"spec": spec}))]);
    source.put([object(claim, "PersistentVolumeClaim", json!({}))]);
    source.delete_all("/shop");
    api.insert(claim, json!({"metadata": {"uid": claim, "deletionTimestamp": "now"}}));
    let plan = plan(&source, &api, NAMESPACE, None, false);
    assert_eq!(names(&plan, |action| matches!(action, Action::Blocked(_))), ["data-db-0", "db"]);
}

#[test]
fn stateful_set_returns_with_its_deleted_claims() {
    let mut source = bound("Retain");
    let set = "apps/statefulsets/shop/db";
    let own = "core/persistentvolumeclaims/shop/data-db-0";
    let spec = json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
    source.put([object(set, "StatefulSet", json!({"spec": spec})), object(own, "PersistentVolumeClaim", json!({}))]);
    [set, own, CLAIM].into_iter().for_each(|key| source.delete(key));
    assert_eq!(
        names(&plan(&source, &MockApi::default(), set, None, false), Action::is_write),
        ["shop", "data-db-0", "db"]
    );
}

#[test]
fn volume_that_goes_after_the_plan_makes_the_result_partial() {
    let mut source = bound("Delete");
    let api = MockApi::default();
    source.delete(CLAIM);
    api.insert(VOLUME, volume("Delete"));
    let promising = plan(&source, &api, CLAIM, None, false);
    api.remove(VOLUME);
    assert!(promising.apply(&api).iter().any(|outcome| outcome.is_partial));

    api.remove(CLAIM);
    assert!(!recover(&source, &api, CLAIM).iter().any(|outcome| outcome.is_partial), "this plan has announced it");
}
