//! Recovers objects from a mock source into a mock API.

mod advice;
mod deleted;
mod deletions;
mod differences;
mod history;
mod jobs;
mod mocks;
mod owners;
mod permissions;
mod several;
mod statuses;
mod surroundings;
mod volumes;
mod workloads;

use std::assert_matches;

use kuorum_schema::{Value, json};

use self::mocks::{MockApi, MockSource, id, object, owned};
use crate::history::operation;
use crate::metadata::owner_uids;
use crate::{Action, Error, Options, Outcome, Plan, select};

const NAMESPACE: &str = "core/namespaces/shop";
const CRD: &str = "apiextensions.k8s.io/customresourcedefinitions/databases.example.com";
const DATABASE: &str = "example.com/databases/shop/orders";
const PASSWORD: &str = "core/secrets/shop/password";
const DEPLOYMENT: &str = "apps/deployments/shop/web";
const SETTINGS: &str = "core/configmaps/shop/settings";

fn crd(group: &str) -> Value {
    let names = json!({"plural": "databases", "singular": "database", "kind": "Database", "shortNames": ["db"]});
    let spec = json!({"group": group, "scope": "Namespaced", "names": names, "versions": [{"name": "v1"}]});
    object(&CRD.replace("example.com", group), "CustomResourceDefinition", json!({"spec": spec}))
}

/// A namespace with an operator's objects and a workload.
fn shop() -> MockSource {
    let mut source = MockSource::default();
    let database = object(DATABASE, "Database", json!({}));
    let workload = json!({"spec": {"template": {"metadata": {"labels": {"app": "web"}}}}});
    let deployment = object(DEPLOYMENT, "Deployment", workload.clone());
    let replica_set = owned(object("apps/replicasets/shop/web-1", "ReplicaSet", workload), &deployment);
    let pod = owned(object("core/pods/shop/web-1-a", "Pod", json!({})), &replica_set);
    source.put([
        crd("example.com"),
        object(NAMESPACE, "Namespace", json!({})),
        object(SETTINGS, "ConfigMap", json!({"data": {"a": "1"}})),
        object("core/configmaps/shop/kube-root-ca.crt", "ConfigMap", json!({})),
        object("core/configmaps/shop-2/other", "ConfigMap", json!({})),
        object(
            "batch/jobs/shop/migrate",
            "Job",
            json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}}),
        ),
        owned(object(PASSWORD, "Secret", json!({})), &database),
        owned(object("core/persistentvolumeclaims/shop/scratch", "PersistentVolumeClaim", json!({})), &pod),
        database,
        deployment,
        replica_set,
        pod,
    ]);
    source
}

fn plan(source: &MockSource, api: &MockApi, target: &str, revision: Option<u64>, overwrite: bool) -> Plan {
    plan_with(source, api, target, revision, Options { overwrite, ..Options::default() })
}

fn plan_with(source: &MockSource, api: &MockApi, target: &str, revision: Option<u64>, options: Options) -> Plan {
    Plan::new(&select(&source.reader(), &[id(target)], revision, false).unwrap(), api, options).unwrap()
}

/// Returns what the plan says about the objects with a name.
fn notes(plan: &Plan, name: &str) -> String {
    let steps = plan.steps.iter().filter(|step| step.id.name == name);
    Vec::from_iter(steps.flat_map(|step| step.notes.clone())).join("; ")
}

fn recover(source: &MockSource, api: &MockApi, target: &str) -> Vec<Outcome> {
    plan(source, api, target, None, false).apply(api)
}

fn names(plan: &Plan, wanted: impl Fn(&Action) -> bool) -> Vec<&str> {
    plan.steps
        .iter()
        .filter(|step| wanted(&step.action))
        .map(|step| step.id.name.as_str())
        .collect()
}

#[test]
fn names_resolve_as_in_kubectl_even_after_the_crd_is_deleted() {
    let mut source = shop();
    source.delete(CRD);
    let resolve = |source: &MockSource, name: &str| source.reader().resolve(name, "shop");
    for name in ["deploy/web", "Deployment/web", "deployments.apps/web", "deployment.v1.apps/web"] {
        assert_eq!(resolve(&source, name).unwrap(), id(DEPLOYMENT), "{name}");
    }

    for name in ["db/orders", "database.example/orders", "databases.v1.example.com/orders"] {
        assert_eq!(resolve(&source, name).unwrap(), id(DATABASE), "{name}");
    }
    assert_eq!(resolve(&source, "ns/shop").unwrap(), id(NAMESPACE));
    assert_eq!(resolve(&source, "events.events.k8s.io/e").unwrap(), id("core/events/shop/e"));
    assert_matches!(resolve(&source, "deploy.batch/web"), Err(Error::UnknownResource(_)));
    assert!(
        ["web", "/web", "pod/", "pod/a/b"]
            .iter()
            .all(|name| matches!(resolve(&source, name), Err(Error::NotAnObject(_))))
    );

    source.put([crd("example.com.au")]);
    assert_matches!(resolve(&source, "db/orders"), Err(Error::AmbiguousResource { .. }));
    assert_eq!(resolve(&source, "db.example.com/orders").unwrap(), id(DATABASE));
}

#[test]
fn namespace_returns_in_order_without_what_controllers_recreate() {
    let mut source = shop();
    let api = MockApi::default();
    source.terminate(NAMESPACE);
    source.delete_all("/shop");

    let plan = plan(&source, &api, NAMESPACE, None, false);
    assert_eq!(
        names(&plan, Action::is_write),
        ["databases.example.com", "shop", "settings", "password", "orders", "web"]
    );

    let skipped = names(&plan, |action| matches!(action, Action::Skip(_)));
    assert_eq!(skipped, ["kube-root-ca.crt", "migrate", "web-1", "web-1-a", "scratch"]);
    assert_eq!(api.writes(), 0, "planning only reads");
    plan.apply(&api);
    assert_eq!(api.get(PASSWORD)["metadata"]["ownerReferences"][0]["uid"], api.get(DATABASE)["metadata"]["uid"]);
    assert_eq!(api.get(NAMESPACE)["metadata"].get("deletionTimestamp"), None);
}

#[test]
fn recovery_resumes_after_an_interruption_at_any_write() {
    let mut source = shop();
    source.delete_all("/shop");

    // Each of six objects takes a create and a patch of its managed fields, and the Secret a patch of its owners.
    for writes in 0..13 {
        let api = MockApi::default();
        api.fail_after(writes);
        assert!(
            recover(&source, &api, NAMESPACE)
                .iter()
                .any(|outcome| outcome.is_partial || matches!(outcome.action, Action::Blocked(_)))
        );

        api.fail_after(usize::MAX);
        assert!(
            recover(&source, &api, NAMESPACE)
                .iter()
                .all(|outcome| outcome.warnings.is_empty())
        );
        assert_eq!(api.writes(), 13);

        let password = api.get(PASSWORD);
        assert_eq!(password["metadata"]["ownerReferences"][0]["uid"], api.get(DATABASE)["metadata"]["uid"]);
        assert_eq!(password["metadata"]["managedFields"], json!([{"manager": "helm"}]));
        assert!(!plan(&source, &api, NAMESPACE, None, false).has_writes());
    }
}

#[test]
fn object_brings_its_dependents_and_prerequisites_only() {
    let mut source = shop();
    let api = MockApi::default();
    source.delete(CRD);
    source.delete(DATABASE);
    source.delete_all("/shop");
    for target in [CRD, DATABASE] {
        let plan = plan(&source, &api, target, Some(source.revision_of(CRD) - 1), false);
        assert_eq!(names(&plan, |_| true), ["databases.example.com", "shop", "password", "orders"], "{target}");
    }

    let mut source = shop();
    source.delete("core/pods/shop/web-1-a");
    assert_eq!(names(&plan(&source, &api, "core/pods/shop/web-1-a", None, false), Action::is_write), ["shop", "web"]);
}

#[test]
fn existing_object_is_overwritten_only_on_request() {
    let source = shop();
    let api = MockApi::default();
    api.insert(SETTINGS, json!({"data": {"a": "2"}}));
    api.insert(NAMESPACE, json!({"spec": {"finalizers": ["new"]}}));
    for (overwrite, action, value) in [(false, Action::Keep { differs: true }, "2"), (true, Action::Overwrite, "1")] {
        let outcomes = plan(&source, &api, SETTINGS, Some(source.revision()), overwrite).apply(&api);
        assert_eq!([&outcomes[0].action, &outcomes[1].action], [&Action::Keep { differs: false }, &action]);
        assert_eq!(api.get(SETTINGS)["data"]["a"], value);
    }
}

#[test]
fn object_that_appears_after_the_plan_is_kept_unless_it_is_a_blank_default_account() {
    let mut source = shop();
    let api = MockApi::default();
    let account = "core/serviceaccounts/shop/default";
    source.put([object(account, "ServiceAccount", json!({"imagePullSecrets": [{"name": "registry"}]}))]);
    source.delete_all("/shop");

    let plan = plan(&source, &api, NAMESPACE, None, false);
    api.insert(account, json!({}));
    api.insert(SETTINGS, json!({"data": {"a": "2"}}));
    plan.apply(&api);
    assert_eq!(api.get(SETTINGS)["data"]["a"], "2");
    assert_eq!(api.get(account)["imagePullSecrets"], json!([{"name": "registry"}]));
}

#[test]
fn terminating_object_returns_as_it_was_before_its_deletion() {
    let mut source = shop();
    let api = MockApi::default();
    let mut settings = object(SETTINGS, "ConfigMap", json!({}));
    settings["metadata"]["finalizers"] = json!(["example.com/a"]);
    source.put([settings]);
    source.terminate(SETTINGS);

    let before = source.revision();
    source.terminate(NAMESPACE);
    source.delete(DEPLOYMENT);
    let selection = select(&source.reader(), &[id(NAMESPACE)], Some(source.revision()), false).unwrap();
    assert_eq!((selection.revision, selection.warnings.len()), (before, 1));

    Plan::new(&selection, &api, Options::default()).unwrap().apply(&api);
    assert_eq!(api.get(SETTINGS)["metadata"]["finalizers"], json!(["example.com/a"]));

    // Without the earlier version, the traces of the deletion are removed.
    source.ranges.push(source.revision()..=source.revision());
    assert!(select(&source.reader(), &[id(NAMESPACE)], None, false).unwrap().is_partial);
    let api = MockApi::default();
    recover(&source, &api, NAMESPACE);
    assert_eq!(api.get(SETTINGS)["metadata"]["finalizers"], json!([]));
    assert_eq!(api.get(SETTINGS)["metadata"].get("deletionTimestamp"), None);
}

#[test]
fn namespace_that_is_still_terminating_blocks_its_contents() {
    let mut source = shop();
    let api = MockApi::default();
    source.terminate(NAMESPACE);
    api.insert(NAMESPACE, json!({"metadata": {"uid": "u", "deletionTimestamp": "now"}}));
    api.insert(SETTINGS, source.get(SETTINGS));
    let plan = plan(&source, &api, NAMESPACE, None, true);
    assert!(!plan.has_writes());
    assert_eq!(Vec::from_iter(plan.terminating().map(|step| &step.id)), [&id(NAMESPACE)]);

    let manifests = plan.manifests();
    let saved = Vec::from_iter(manifests.iter().map(|object| object["metadata"]["name"].as_str().unwrap()));
    assert_eq!(saved, ["shop", "settings", "password", "orders", "web"], "what still exists is about to go");
    assert_eq!(manifests[2]["metadata"], json!({"name": "password"}));
}

#[test]
fn objects_lose_what_ties_them_to_their_former_uid() {
    let mut source = shop();
    let api = MockApi::default();
    let job = "batch/jobs/shop/report";
    let token = "core/secrets/shop/token";
    let claim = "core/persistentvolumeclaims/shop/db-0";
    let template = json!({"metadata": {"labels": {"controller-uid": "old", "app": "report"}}});
    let set = object("apps/statefulsets/shop/db", "StatefulSet", json!({}));
    source.put([
        object(
            job,
            "Job",
            json!({"spec": {"selector": {"matchLabels": {"controller-uid": "old"}}, "template": template}}),
        ),
        object(token, "Secret", json!({"type": "kubernetes.io/service-account-token", "data": {"token": "b2xk"}})),
        owned(object(claim, "PersistentVolumeClaim", json!({"spec": {"volumeName": "disk"}})), &set),
        set,
    ]);
    source.delete_all("/shop");

    let plan = plan(&source, &api, NAMESPACE, None, false);
    assert_eq!(
        names(&plan, Action::is_write)
            .into_iter()
            .filter(|name| name.starts_with("db"))
            .collect::<Vec<_>>(),
        ["db-0", "db"]
    );

    plan.apply(&api);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(claim))), ["new statefulsets/db"]);
    assert_eq!(api.get(job)["spec"], json!({"template": {"metadata": {"labels": {"app": "report"}}}}));
    assert_eq!(api.get(token)["data"], json!({}));
}

#[test]
fn cycle_of_owners_is_closed_again() {
    let mut source = shop();
    let api = MockApi::default();
    let [a, b] = ["a", "b"].map(|name| object(&format!("core/configmaps/shop/{name}"), "ConfigMap", json!({})));
    source.put([owned(a.clone(), &b), owned(b, &a)]);
    source.delete_all("/shop");

    let warnings = Vec::from_iter(
        recover(&source, &api, NAMESPACE)
            .into_iter()
            .flat_map(|outcome| outcome.warnings),
    );
    assert_eq!(warnings, [""; 0]);
    assert_eq!(Vec::from_iter(owner_uids(&api.get("core/configmaps/shop/a"))), ["new configmaps/b"]);
    assert_eq!(Vec::from_iter(owner_uids(&api.get("core/configmaps/shop/b"))), ["new configmaps/a"]);
}

#[test]
fn deletion_in_a_gap_of_the_backup_recovers_the_last_known_version() {
    let mut source = shop();
    let known = source.revision();
    source.put([object(SETTINGS, "ConfigMap", json!({"data": {"a": "lost"}}))]);
    source.delete(SETTINGS);
    source.ranges = vec![0..=known, source.revision()..=source.revision()];

    let mut operations = Vec::new();
    let mut previous = None;
    let mut visit = |version| {
        operations.push(operation(previous.as_ref(), &version));
        previous = Some(version);
        Ok(())
    };
    source.reader().versions(&id(SETTINGS), &mut visit).unwrap();
    assert_eq!(operations, ["create", "delete"]);

    let selection = select(&source.reader(), &[id(SETTINGS)], None, false).unwrap();
    assert!(selection.revision == known && selection.is_partial && selection.warnings[0].contains("gap"));
    let in_gap = select(&source.reader(), &[id(NAMESPACE)], Some(known + 1), false);
    assert!(matches!(in_gap, Err(Error::UnknownRevision { .. })), "the namespace's contents have changed");
    assert_matches!(source.reader().object_at(&id(SETTINGS), known + 1), Err(Error::UnknownRevision { .. }));
    assert!(source.reader().object_at(&id(DEPLOYMENT), known + 1).is_ok(), "it has not changed in the gap");
}

#[test]
fn errors_tell_a_missing_object_from_one_that_was_not_deleted_or_is_encrypted() {
    let mut source = shop();
    let error =
        |source: &MockSource, target, revision| select(&source.reader(), &[id(target)], revision, false).err().unwrap();
    assert_matches!(error(&source, "core/pods/shop/typo", None), Error::NoHistory(_));
    assert_matches!(error(&source, SETTINGS, None), Error::NotDeleted(_));
    assert_matches!(error(&source, SETTINGS, Some(1)), Error::Absent { .. });

    source.write(PASSWORD, Some("k8s:enc:aescbc:v1:key:...".into()));
    source.delete(NAMESPACE);
    assert!(
        error(&source, NAMESPACE, None)
            .to_string()
            .contains("--encryption-provider-config")
    );

    let selection = select(&source.reader(), &[id(NAMESPACE)], None, true).unwrap();
    assert_eq!((selection.warnings.len(), selection.is_partial), (1, true));
}
