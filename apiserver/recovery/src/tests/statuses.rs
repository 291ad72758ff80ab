//! A custom resource returns with its status and its Secrets, before its controller can act.

use std::assert_matches;

use kuorum_schema::json;

use super::mocks::{MockApi, MockSource};
use super::{DATABASE, DEPLOYMENT, NAMESPACE, notes, plan, plan_with, recover, shop};
use crate::{Action, Options, Statuses};

fn in_phase(phase: &str) -> MockSource {
    let mut source = shop();
    source.edit(DATABASE, &json!({"metadata": {"generation": 3}, "status": {"phase": phase}}));
    source
}

#[test]
fn status_and_generation_are_there_from_the_first_write() {
    let mut source = in_phase("Done");
    source.delete_all("/shop");
    for writes in 0..13 {
        let api = MockApi::default();
        api.fail_after(writes);
        recover(&source, &api, NAMESPACE);
        if api.created().contains(&"orders".to_owned()) {
            let database = api.get(DATABASE);
            assert_eq!(database["status"], json!({"phase": "Done"}));
            assert_eq!(database["metadata"]["generation"], 3);
            assert!(api.created().contains(&"password".to_owned()));
            return;
        }
    }
    panic!("the custom resource was never created");
}

#[test]
fn work_that_has_ended_since_the_moment_stays_done_unless_the_spec_was_another() {
    for (generation, phase) in [(3, "Done"), (4, "Running")] {
        let mut source = in_phase("Running");
        let revision = source.revision();
        source.edit(DATABASE, &json!({"metadata": {"generation": generation}, "status": {"phase": "Done"}}));
        source.terminate(DATABASE);
        source.edit(DATABASE, &json!({"status": {"phase": "Deleting"}}));
        source.delete(DATABASE);

        let api = MockApi::default();
        let plan = plan(&source, &api, DATABASE, Some(revision), false);
        assert_eq!(notes(&plan, "orders").contains("another status"), phase == "Done");
        plan.apply(&api);
        assert_eq!(api.get(DATABASE)["status"]["phase"], phase);
    }
}

#[test]
fn server_that_would_drop_the_status_creates_the_object_only_on_request() {
    let mut source = in_phase("Done");
    source.delete(DATABASE);
    let api = MockApi::default();
    api.behave_as_upstream();
    let outcomes = recover(&source, &api, DATABASE);
    assert_matches!(&outcomes.last().unwrap().action, Action::Blocked(reason) if reason.contains("--without-status"));
    assert!(!api.created().contains(&"orders".to_owned()));

    let options = Options { statuses: Statuses::Dropped, ..Options::default() };
    let plan = plan_with(&source, &api, DATABASE, None, options);
    assert!(notes(&plan, "orders").contains("without its status"));
    plan.apply(&api);
    assert_eq!(api.get(DATABASE).get("status"), None);
}

#[test]
fn saved_manifests_have_the_status_of_custom_resources() {
    let mut source = in_phase("Done");
    source.edit(DEPLOYMENT, &json!({"status": {"replicas": 0}}));
    source.delete_all("/shop");
    let manifests = plan(&source, &MockApi::default(), NAMESPACE, None, false).manifests();
    let statuses = Vec::from_iter(manifests.iter().filter_map(|object| object.get("status")));
    assert_eq!(statuses, [&json!({"phase": "Done"})]);
}
