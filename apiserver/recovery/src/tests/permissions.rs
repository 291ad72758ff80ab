//! Recovers namespaces in which access has been withdrawn.

use kuorum_schema::{Value, json};

use super::mocks::{MockApi, MockSource, object, owned};
use super::{DEPLOYMENT, NAMESPACE, names, notes, plan, plan_with, recover, shop};
use crate::{Action, Options};

const BINDING: &str = "rbac.authorization.k8s.io/rolebindings/shop/on-call";
const ROLE: &str = "rbac.authorization.k8s.io/roles/shop/operator";
const TOKEN: &str = "core/secrets/shop/token";
const ACCOUNT: &str = "core/serviceaccounts/shop/robot";

fn users(names: &[&str]) -> Value {
    names.iter().map(|name| json!({"kind": "User", "name": name})).collect()
}

fn rule(verbs: &[&str], resource: &str) -> Value {
    json!({"apiGroups": [""], "resources": [resource], "verbs": Value::from(verbs.to_vec())})
}

/// Returns a source with a role, its binding and a token, and its last revision.
fn granted() -> (MockSource, Option<u64>) {
    let mut source = shop();
    let binding = json!({"roleRef": {"kind": "Role", "name": "operator"}, "subjects": users(&["alice", "bob"])});
    let mut token = object(TOKEN, "Secret", json!({"type": "kubernetes.io/service-account-token"}));
    token["metadata"]["annotations"] = json!({"kubernetes.io/service-account.name": "robot"});
    source.put([
        object(ROLE, "Role", json!({"rules": [rule(&["get", "delete"], "pods"), rule(&["*"], "secrets")]})),
        object(BINDING, "RoleBinding", binding),
        object(ACCOUNT, "ServiceAccount", json!({})),
        token,
    ]);
    let revision = source.revision();
    (source, Some(revision))
}

fn delete_namespace(source: &mut MockSource) {
    source.terminate(NAMESPACE);
    source.delete_all("/shop/");
    source.delete(NAMESPACE);
}

fn returns(source: &MockSource, revision: Option<u64>, options: Options, key: &str) -> bool {
    let plan = plan_with(source, &MockApi::default(), NAMESPACE, revision, options);
    names(&plan, Action::is_write).contains(&key.rsplit('/').next().unwrap())
}

#[test]
fn what_was_deleted_with_the_namespace_returns() {
    let (mut source, revision) = granted();
    delete_namespace(&mut source);
    for key in [ROLE, BINDING, TOKEN] {
        assert!(
            [None, revision]
                .into_iter()
                .all(|moment| returns(&source, moment, Options::default(), key)),
            "{key}"
        );
    }
}

#[test]
fn what_was_deleted_on_its_own_returns_only_on_request() {
    for key in [ROLE, BINDING, TOKEN] {
        let (mut source, revision) = granted();
        source.delete(key);
        delete_namespace(&mut source);
        assert!(!returns(&source, revision, Options::default(), key), "{key}");
        assert!(returns(&source, revision, Options { restore_permissions: true, ..Options::default() }, key));
        assert_eq!(names(&plan(&source, &MockApi::default(), key, None, false), Action::is_write).len(), 2, "by name");
    }
}

#[test]
fn binding_whose_deletion_a_finalizer_has_delayed_stays_revoked() {
    let (mut source, _) = granted();
    source.terminate(BINDING);
    delete_namespace(&mut source);
    assert!(!returns(&source, None, Options::default(), BINDING));
}

#[test]
fn second_recovery_does_not_undo_a_revocation_after_the_first() {
    let (mut source, _) = granted();
    let recovered = [source.get(NAMESPACE), source.get(BINDING)];
    delete_namespace(&mut source);
    source.put(recovered);
    source.delete(BINDING);
    assert!(!returns(&source, None, Options::default(), BINDING));
}

#[test]
fn binding_that_was_revoked_after_the_end_of_the_history_stays_revoked() {
    let (source, revision) = granted();
    let api = MockApi::default();
    api.insert(NAMESPACE, source.get(NAMESPACE));
    assert!(!names(&plan(&source, &api, NAMESPACE, revision, false), Action::is_write).contains(&"on-call"));
}

#[test]
fn uninstalled_application_gets_its_permissions_back_unless_they_were_revoked_first() {
    for (order, is_expected) in [
        ([DEPLOYMENT, BINDING, ROLE, TOKEN, ACCOUNT], true),
        ([ACCOUNT, ROLE, BINDING, TOKEN, DEPLOYMENT], true),
        ([BINDING, TOKEN, DEPLOYMENT, ROLE, ACCOUNT], false),
    ] {
        let (mut source, _) = granted();
        source.edit(BINDING, &json!({"subjects": [{"kind": "ServiceAccount", "name": "robot"}]}));
        source.edit(DEPLOYMENT, &json!({"spec": {"template": {"spec": {"serviceAccountName": "robot"}}}}));

        let revision = Some(source.revision());
        order.into_iter().for_each(|key| source.delete(key));
        for key in [BINDING, TOKEN] {
            assert_eq!(returns(&source, revision, Options::default(), key), is_expected, "{key} in {order:?}");
        }
        assert!(returns(&source, revision, Options::default(), ROLE));
    }
}

#[test]
fn earlier_moment_grants_only_what_is_still_granted() {
    let (mut source, revision) = granted();
    let level = json!({"pod-security.kubernetes.io/enforce": "restricted"});
    source.edit(NAMESPACE, &json!({"metadata": {"labels": level}}));
    source.edit(BINDING, &json!({"subjects": users(&["bob", "mallory"])}));
    source.edit(ROLE, &json!({"rules": [rule(&["get", "list"], "*")]}));

    let missing = MockApi::default();
    let existing = MockApi::default();
    [NAMESPACE, BINDING, ROLE]
        .into_iter()
        .for_each(|key| existing.insert(key, source.get(key)));

    for api in [missing, existing] {
        let plan = plan(&source, &api, NAMESPACE, revision, true);
        assert!(notes(&plan, "on-call").contains("the access of User alice"));
        plan.apply(&api);
        assert_eq!(api.get(BINDING)["subjects"], users(&["bob"]));
        assert_eq!(api.get(ROLE)["rules"], json!([rule(&["get"], "pods"), rule(&["get", "list"], "secrets")]));
        assert_eq!(api.get(NAMESPACE)["metadata"]["labels"], level);
    }
}

#[test]
fn named_role_is_rolled_back_with_a_note() {
    let (mut source, revision) = granted();
    let api = MockApi::default();
    let former = source.get(ROLE);
    source.edit(ROLE, &json!({"rules": []}));
    api.insert(ROLE, source.get(ROLE));
    let plan = plan(&source, &api, ROLE, revision, true);
    assert_eq!(notes(&plan, "operator"), "it grants again what was withdrawn since: some of its rules");

    plan.apply(&api);
    assert_eq!(api.get(ROLE)["rules"], former["rules"]);
}

#[test]
fn replaced_token_does_not_return() {
    let (mut source, _) = granted();
    let api = MockApi::default();
    source.edit(TOKEN, &json!({"data": {"token": "b2xk"}}));
    let revision = source.revision();
    source.edit(TOKEN, &json!({"data": {"token": "bmV3"}, "metadata": {"labels": {"rotated": "yes"}}}));
    api.insert(TOKEN, source.get(TOKEN));
    plan(&source, &api, NAMESPACE, Some(revision), true).apply(&api);
    assert_eq!(api.get(TOKEN)["data"]["token"], "bmV3");

    delete_namespace(&mut source);
    api.remove(TOKEN);
    recover(&source, &api, NAMESPACE);
    assert_eq!(api.get(TOKEN)["data"], json!({}));
}

#[test]
fn orphaned_binding_that_was_deleted_later_stays_revoked() {
    for is_orphaned in [false, true] {
        let (mut source, _) = granted();
        source.put([owned(source.get(BINDING), &source.get(DEPLOYMENT))]);
        source.terminate(DEPLOYMENT);
        if is_orphaned {
            source.edit(BINDING, &json!({"metadata": {"ownerReferences": null}}));
        }

        source.delete(DEPLOYMENT);
        source.delete(BINDING);
        let plan = plan(&source, &MockApi::default(), DEPLOYMENT, None, false);
        assert_eq!(names(&plan, Action::is_write).contains(&"on-call"), !is_orphaned);
    }
}

#[test]
fn job_that_has_gone_is_no_uninstalled_application() {
    let (mut source, _) = granted();
    let job = "batch/jobs/shop/report";
    source.put([object(job, "Job", json!({"spec": {"template": {"spec": {"serviceAccountName": "robot"}}}}))]);
    let revision = Some(source.revision());
    [job, TOKEN, ACCOUNT].into_iter().for_each(|key| source.delete(key));
    assert!(!returns(&source, revision, Options::default(), TOKEN));
}

#[test]
fn plan_warns_of_permissions_from_a_history_that_ends_before_the_deletion() {
    let (mut source, revision) = granted();
    let api = MockApi::default();
    assert!(notes(&plan(&source, &api, NAMESPACE, revision, false), "on-call").contains("even if that was revoked"));
    source.terminate(NAMESPACE);
    assert_eq!(notes(&plan(&source, &api, NAMESPACE, revision, false), "on-call"), "");
}
