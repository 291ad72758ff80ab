//! Recovers Jobs, CronJobs and pods without a controller.

use kuorum_schema::{Value, json};

use super::mocks::{MockApi, MockSource, object};
use super::{NAMESPACE, names, notes, plan, recover, shop};
use crate::Action;

const JOB: &str = "batch/jobs/shop/report";
const POD: &str = "core/pods/shop/report";

fn ended(condition: &str) -> Value {
    json!({"status": {"conditions": [{"type": condition, "status": "True"}]}})
}

fn with(key: &str, kind: &str, fields: Value) -> (MockSource, Option<u64>) {
    let mut source = shop();
    source.put([object(key, kind, fields)]);
    let revision = source.revision();
    (source, Some(revision))
}

#[test]
fn work_that_has_finished_since_the_moment_is_left_out() {
    let succeeded = json!({"status": {"phase": "Succeeded"}});
    for (key, kind, end) in [(JOB, "Job", ended("Complete")), (JOB, "Job", ended("Failed")), (POD, "Pod", succeeded)] {
        let (mut source, revision) = with(key, kind, json!({}));
        source.edit(key, &end);
        source.delete(key);
        let plan = plan(&source, &MockApi::default(), NAMESPACE, revision, false);
        assert!(!names(&plan, Action::is_write).contains(&"report"), "{end}");
    }
}

#[test]
fn work_that_was_being_deleted_is_left_out() {
    let (mut source, _) = with(POD, "Pod", json!({}));
    source.terminate(POD);
    source.terminate(NAMESPACE);
    assert!(!names(&plan(&source, &MockApi::default(), NAMESPACE, None, false), Action::is_write).contains(&"report"));
}

#[test]
fn started_job_returns_suspended_with_its_progress_even_if_the_deletion_made_it_fail() {
    let status = json!({"startTime": "then", "succeeded": 3, "completedIndexes": "0-2"});
    let (mut source, _) = with(JOB, "Job", json!({"status": status}));
    let api = MockApi::default();
    source.terminate(NAMESPACE);
    source.edit(JOB, &ended("Failed"));
    source.delete_all("/shop");
    let first = plan(&source, &api, NAMESPACE, None, false);
    assert!(notes(&first, "report").contains("suspended"));

    first.apply(&api);
    let mut job = api.get(JOB);
    assert_eq!(job["spec"]["suspend"], true);
    assert_eq!(job["status"], json!({"succeeded": 3, "completedIndexes": "0-2"}));

    job["spec"]["suspend"] = false.into();
    api.insert(JOB, job);
    assert!(!plan(&source, &api, NAMESPACE, None, true).has_writes(), "a resumed Job is left running");
}

#[test]
fn named_work_that_had_finished_returns_without_running() {
    let api = MockApi::default();
    let succeeded = json!({"spec": {"nodeName": "a"}, "status": {"phase": "Succeeded"}});
    for (key, kind, fields) in [(JOB, "Job", ended("Complete")), (POD, "Pod", succeeded)] {
        let (mut source, _) = with(key, kind, fields);
        source.delete(key);
        recover(&source, &api, key);
    }
    assert_eq!(api.get(JOB)["spec"]["suspend"], true);
    assert_eq!(api.get(POD)["spec"]["schedulingGates"], json!([{"name": "kuorum.io/recovered"}]));
}

#[test]
fn cron_job_that_was_suspended_since_stays_so() {
    let key = "batch/cronjobs/shop/nightly";
    let (mut source, revision) = with(key, "CronJob", json!({"spec": {"suspend": false}}));
    source.edit(key, &json!({"spec": {"suspend": true}}));

    let missing = MockApi::default();
    let existing = MockApi::default();
    existing.insert(key, source.get(key));
    for api in [missing, existing] {
        plan(&source, &api, NAMESPACE, revision, true).apply(&api);
        assert_eq!(api.get(key)["spec"]["suspend"], true);
    }
}

#[test]
fn pod_keeps_only_a_node_that_its_author_has_chosen() {
    for (field, node, note) in [
        ("f:nodeName", json!("a"), ""),
        ("f:containers", Value::Null, "it loses its spec.nodeName a, and is scheduled again"),
    ] {
        let (mut source, _) = with(POD, "Pod", json!({"spec": {"nodeName": "a"}}));
        let api = MockApi::default();
        let mut managed = json!({"manager": "kubectl"});
        managed["fieldsV1"]["f:spec"][field] = json!({});
        source.edit(POD, &json!({"metadata": {"managedFields": [managed]}}));
        source.delete(POD);
        let plan = plan(&source, &api, POD, None, false);
        assert_eq!(notes(&plan, "report"), note);

        plan.apply(&api);
        assert_eq!(api.get(POD)["spec"]["nodeName"], node);
    }
}
