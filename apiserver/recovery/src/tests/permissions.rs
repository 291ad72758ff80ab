//! Recovers namespaces in which access has been withdrawn.

use kuorum_schema::{Value, json};

use super::mocks::{History, MockApi, object, owned};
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

/// Returns a history with a role, its binding and a token, and its last revision.
fn granted() -> (History, Option<u64>) {
    let mut history = shop();
    let binding = json!({"roleRef": {"kind": "Role", "name": "operator"}, "subjects": users(&["alice", "bob"])});
    let mut token = object(TOKEN, "Secret", json!({"type": "kubernetes.io/service-account-token"}));
    token["metadata"]["annotations"] = json!({"kubernetes.io/service-account.name": "robot"});
    history.put([
        object(ROLE, "Role", json!({"rules": [rule(&["get", "delete"], "pods"), rule(&["*"], "secrets")]})),
        object(BINDING, "RoleBinding", binding),
        object(ACCOUNT, "ServiceAccount", json!({})),
        token,
    ]);
    let revision = history.revision();
    (history, Some(revision))
}

fn delete_namespace(history: &mut History) {
    history.terminate(NAMESPACE);
    history.delete_all("/shop/");
    history.delete(NAMESPACE);
}

fn returns(history: &History, revision: Option<u64>, options: Options, key: &str) -> bool {
    let plan = plan_with(history, &MockApi::default(), NAMESPACE, revision, options);
    names(&plan, Action::is_write).contains(&key.rsplit('/').next().unwrap())
}

#[test]
fn what_was_deleted_with_the_namespace_returns() {
    let (mut history, revision) = granted();
    delete_namespace(&mut history);
    for key in [ROLE, BINDING, TOKEN] {
        assert!(
            [None, revision]
                .into_iter()
                .all(|moment| returns(&history, moment, Options::default(), key)),
            "{key}"
        );
    }
}

#[test]
fn what_was_deleted_on_its_own_returns_only_on_request() {
    for key in [ROLE, BINDING, TOKEN] {
        let (mut history, revision) = granted();
        history.delete(key);
        delete_namespace(&mut history);
        assert!(!returns(&history, revision, Options::default(), key), "{key}");
        assert!(returns(&history, revision, Options { restore_permissions: true, ..Options::default() }, key));
        assert_eq!(names(&plan(&history, &MockApi::default(), key, None, false), Action::is_write).len(), 2, "by name");
    }
}

#[test]
fn binding_whose_deletion_a_finalizer_has_delayed_stays_revoked() {
    let (mut history, _) = granted();
    history.terminate(BINDING);
    delete_namespace(&mut history);
    assert!(!returns(&history, None, Options::default(), BINDING));
}

#[test]
fn second_recovery_does_not_undo_a_revocation_after_the_first() {
    let (mut history, _) = granted();
    let recovered = [history.get(NAMESPACE), history.get(BINDING)];
    delete_namespace(&mut history);
    history.put(recovered);
    history.delete(BINDING);
    assert!(!returns(&history, None, Options::default(), BINDING));
}

#[test]
fn binding_that_was_revoked_after_the_end_of_the_history_stays_revoked() {
    let (history, revision) = granted();
    let api = MockApi::default();
    api.insert(NAMESPACE, history.get(NAMESPACE));
    assert!(!names(&plan(&history, &api, NAMESPACE, revision, false), Action::is_write).contains(&"on-call"));
}

#[test]
fn uninstalled_application_gets_its_permissions_back_unless_they_were_revoked_first() {
    for (order, is_expected) in [
        ([DEPLOYMENT, BINDING, ROLE, TOKEN, ACCOUNT], true),
        ([ACCOUNT, ROLE, BINDING, TOKEN, DEPLOYMENT], true),
        ([BINDING, TOKEN, DEPLOYMENT, ROLE, ACCOUNT], false),
    ] {
        let (mut history, _) = granted();
        history.edit(BINDING, &json!({"subjects": [{"kind": "ServiceAccount", "name": "robot"}]}));
        history.edit(DEPLOYMENT, &json!({"spec": {"template": {"spec": {"serviceAccountName": "robot"}}}}));

        let revision = Some(history.revision());
        order.into_iter().for_each(|key| history.delete(key));
        for key in [BINDING, TOKEN] {
            assert_eq!(returns(&history, revision, Options::default(), key), is_expected, "{key} in {order:?}");
        }
        assert!(returns(&history, revision, Options::default(), ROLE));
    }
}

#[test]
fn earlier_moment_grants_only_what_is_still_granted() {
    let (mut history, revision) = granted();
    let level = json!({"pod-security.kubernetes.io/enforce": "restricted"});
    history.edit(NAMESPACE, &json!({"metadata": {"labels": level}}));
    history.edit(BINDING, &json!({"subjects": users(&["bob", "mallory"])}));
    history.edit(ROLE, &json!({"rules": [rule(&["get", "list"], "*")]}));

    let missing = MockApi::default();
    let existing = MockApi::default();
    [NAMESPACE, BINDING, ROLE]
        .into_iter()
        .for_each(|key| existing.insert(key, history.get(key)));

    for api in [missing, existing] {
        let plan = plan(&history, &api, NAMESPACE, revision, true);
        assert!(notes(&plan, "on-call").contains("the access of User alice"));
        plan.apply(&api);
        assert_eq!(api.get(BINDING)["subjects"], users(&["bob"]));
        assert_eq!(api.get(ROLE)["rules"], json!([rule(&["get"], "pods"), rule(&["get", "list"], "secrets")]));
        assert_eq!(api.get(NAMESPACE)["metadata"]["labels"], level);
    }
}

#[test]
fn named_role_is_rolled_back_with_a_note() {
    let (mut history, revision) = granted();
    let api = MockApi::default();
    let former = history.get(ROLE);
    history.edit(ROLE, &json!({"rules": []}));
    api.insert(ROLE, history.get(ROLE));
    let plan = plan(&history, &api, ROLE, revision, true);
    assert_eq!(notes(&plan, "operator"), "it grants again what was withdrawn since: some of its rules");

    plan.apply(&api);
    assert_eq!(api.get(ROLE)["rules"], former["rules"]);
}

#[test]
fn replaced_token_does_not_return() {
    let (mut history, _) = granted();
    let api = MockApi::default();
    history.edit(TOKEN, &json!({"data": {"token": "b2xk"}}));
    let revision = history.revision();
    history.edit(TOKEN, &json!({"data": {"token": "bmV3"}, "metadata": {"labels": {"rotated": "yes"}}}));
    api.insert(TOKEN, history.get(TOKEN));
    plan(&history, &api, NAMESPACE, Some(revision), true).apply(&api);
    assert_eq!(api.get(TOKEN)["data"]["token"], "bmV3");

    delete_namespace(&mut history);
    api.remove(TOKEN);
    recover(&history, &api, NAMESPACE);
    assert_eq!(api.get(TOKEN)["data"], json!({}));
}

#[test]
fn orphaned_binding_that_was_deleted_later_stays_revoked() {
    for is_orphaned in [false, true] {
        let (mut history, _) = granted();
        history.put([owned(history.get(BINDING), &history.get(DEPLOYMENT))]);
        history.terminate(DEPLOYMENT);
        if is_orphaned {
            history.edit(BINDING, &json!({"metadata": {"ownerReferences": null}}));
        }

        history.delete(DEPLOYMENT);
        history.delete(BINDING);
        let plan = plan(&history, &MockApi::default(), DEPLOYMENT, None, false);
        assert_eq!(names(&plan, Action::is_write).contains(&"on-call"), !is_orphaned);
    }
}

#[test]
fn job_that_has_gone_is_no_uninstalled_application() {
    let (mut history, _) = granted();
    let job = "batch/jobs/shop/report";
    history.put([object(job, "Job", json!({"spec": {"template": {"spec": {"serviceAccountName": "robot"}}}}))]);
    let revision = Some(history.revision());
    [job, TOKEN, ACCOUNT].into_iter().for_each(|key| history.delete(key));
    assert!(!returns(&history, revision, Options::default(), TOKEN));
}

#[test]
fn plan_warns_of_permissions_from_a_history_that_ends_before_the_deletion() {
    let (mut history, revision) = granted();
    let api = MockApi::default();
    assert!(notes(&plan(&history, &api, NAMESPACE, revision, false), "on-call").contains("even if that was revoked"));
    history.terminate(NAMESPACE);
    assert_eq!(notes(&plan(&history, &api, NAMESPACE, revision, false), "on-call"), "");
}
