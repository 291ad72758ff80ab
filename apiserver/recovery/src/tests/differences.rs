//! Each way in which the result differs from the moment is undone, or has a line.

use kuorum_schema::json;

use super::mocks::{MockApi, object, owned};
use super::volumes::{VOLUME, bound};
use super::{CRD, DATABASE, DEPLOYMENT, NAMESPACE, PASSWORD, SETTINGS, names, notes, plan, recover, shop};
use crate::Action;
use crate::metadata::owner_uids;

#[test]
fn retain_that_was_set_during_the_deletion_stays() {
    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    let mut source = bound("Delete");
    let api = MockApi::default();
    source.terminate(VOLUME);
    source.edit(VOLUME, &retain);
    source.delete(VOLUME);
    recover(&source, &api, VOLUME);
    assert_eq!(api.get(VOLUME)["spec"]["persistentVolumeReclaimPolicy"], "Retain");

    // The same for a StatefulSet, whose deletion had begun before the moment.
    let set = "apps/statefulsets/shop/db";
    let policy = "persistentVolumeClaimRetentionPolicy";
    let spec = |when| json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": when}}});
    source.put([object(set, "StatefulSet", spec("Delete"))]);
    source.terminate(set);
    source.edit(set, &spec("Retain"));
    source.delete_all("/shop");
    recover(&source, &api, NAMESPACE);
    assert_eq!(api.get(set)["spec"][policy]["whenDeleted"], "Retain");
}

#[test]
fn plan_names_what_was_created_since_and_what_it_cannot_list() {
    let source = shop();
    let api = MockApi::default();
    [NAMESPACE, CRD].into_iter().for_each(|key| api.insert(key, source.get(key)));

    let in_shop = |key: &str| {
        let mut object = object(key, "Any", json!({}));
        object["metadata"]["namespace"] = "shop".into();
        object
    };

    let policy = "networking.k8s.io/networkpolicies/shop/deny-all";
    let later = "example.com/databases/shop/later";
    [policy, later, SETTINGS]
        .into_iter()
        .for_each(|key| api.insert(key, in_shop(key)));
    api.insert("core/pods/shop/new", owned(in_shop("core/pods/shop/new"), &source.get(DEPLOYMENT)));
    api.forbid("limitranges");

    let warnings = |target| plan(&source, &api, target, Some(source.revision()), true).warnings;
    let stays = |id: &str| format!("{id} in shop is not among the objects of that moment, and stays");
    let expected = [
        stays("databases.example.com/later"),
        stays("networkpolicies.networking.k8s.io/deny-all"),
        "later objects may be among those that cannot be listed: limitranges".to_owned(),
    ];
    assert_eq!(warnings(NAMESPACE), expected);
    assert_eq!(warnings(CRD), expected[..1]);
}

#[test]
fn owner_that_was_added_since_is_named_and_an_overwrite_removes_it() {
    let source = shop();
    let api = MockApi::default();
    api.insert(SETTINGS, owned(source.get(SETTINGS), &source.get(DATABASE)));
    let plan = |overwrite| plan(&source, &api, SETTINGS, Some(source.revision()), overwrite);
    assert_eq!(notes(&plan(false), "settings"), "it has got the owner Database/orders since");

    plan(true).apply(&api);
    assert_eq!(owner_uids(&api.get(SETTINGS)).count(), 0);
    assert!(!plan(true).has_writes());
}

#[test]
fn owner_that_was_removed_since_is_named() {
    let source = shop();
    let api = MockApi::default();
    api.insert(DATABASE, source.get(DATABASE));
    api.insert(PASSWORD, object(PASSWORD, "Secret", json!({})));
    let plan = plan(&source, &api, PASSWORD, Some(source.revision()), true);
    assert_eq!(notes(&plan, "password"), "it no longer names its owner Database/orders");
}

#[test]
fn status_counts_unless_it_is_a_subresource() {
    for (subresources, is_overwritten) in [(json!({}), true), (json!({"status": {}}), false)] {
        let mut source = shop();
        let api = MockApi::default();
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": subresources});
        let status = json!({"acceptedNames": source.get(CRD)["spec"]["names"]});
        source.edit(CRD, &json!({"spec": {"versions": [version]}, "status": status}));
        source.edit(DATABASE, &json!({"status": {"primary": 1}}));

        let revision = source.revision();
        source.edit(DATABASE, &json!({"metadata": {"generation": 2}, "status": {"primary": 2}}));
        [CRD, DATABASE].into_iter().for_each(|key| api.insert(key, source.get(key)));
        let plan = plan(&source, &api, DATABASE, Some(revision), true);
        assert_eq!(names(&plan, |action| *action == Action::Overwrite) == ["orders"], is_overwritten);
    }
}

#[test]
fn fields_that_admission_changes_are_named_without_their_values() {
    let source = shop();
    let api = MockApi::default();
    api.insert(NAMESPACE, source.get(NAMESPACE));
    api.mutate(json!({"data": {"a": "secret"}, "metadata": {"labels": {"injected": "yes"}}}));
    for action in [Action::Create, Action::Overwrite] {
        let outcome = plan(&source, &api, SETTINGS, Some(source.revision()), true)
            .apply(&api)
            .remove(1);
        assert_eq!(outcome.action, action);
        assert_eq!(outcome.warnings, ["admission or a default has changed .data.a, .metadata.labels"]);
    }
}
