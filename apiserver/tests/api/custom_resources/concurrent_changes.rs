//! Writes of custom resources whose CRD changes while they are in flight.

use std::pin::{Pin, pin};

use futures_util::FutureExt;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::Deadline;

use super::{CRDS, WIDGETS, widget};
use crate::admission_edge_cases::rule;
use crate::harness::{Server, TestResponse};
use crate::webhook_calls::{Fixture, convert, widgets};

const COLOR_DEFAULT: &str = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/color/default";

async fn add_to_crd(server: &Server, path: &str, value: Value) {
    let patch = json!([{"op": "add", "path": path, "value": value}]);
    server
        .patch(&format!("{CRDS}/widgets.example.com"), "application/json-patch+json", &patch)
        .await
        .is(200);
}

/// Runs `request` until `condition` holds. It continues when it is awaited.
async fn run_until(mut request: Pin<&mut impl Future>, condition: impl AsyncFn() -> bool) {
    let deadline = Deadline::start("the request to reach its pause");
    while !condition().await {
        deadline.check();
        assert!(request.as_mut().now_or_never().is_none(), "the request ended before it could be paused");
        tokio::task::yield_now().await;
    }
}

/// Creates a widget that a webhook admits, and changes the CRD just before the store applies the transaction.
async fn create_during_change(fixture: &Fixture, path: &str, value: Value) -> TestResponse {
    fixture.define_widgets().await;
    fixture.add_mutating_webhook(rule("CREATE", "widgets"), json!([])).await;

    let backend = fixture.server.cache.memory_backend().unwrap();
    let object = widget("a", json!({}));
    let mut create = pin!(fixture.server.post(WIDGETS, &object));
    backend.hold_transactions_after(0);
    run_until(create.as_mut(), async || !fixture.received("/mutate").is_empty()).await;
    run_until(create.as_mut(), async || backend.has_held_transactions()).await;

    backend.admit_transactions();
    add_to_crd(&fixture.server, path, value).await;
    backend.release_transactions();
    create.await
}

async fn count_widgets(server: &Server) -> usize {
    server.get(WIDGETS).await.is(200).json()["items"].as_array().unwrap().len()
}

#[tokio::test]
async fn a_new_label_does_not_repeat_admission() {
    let fixture = Fixture::start().await;
    create_during_change(&fixture, "/metadata/labels", json!({"a": "b"}))
        .await
        .is(201);
    assert_eq!(fixture.received("/mutate").len(), 1);
}

#[tokio::test]
async fn a_new_schema_applies_to_the_write() {
    let fixture = Fixture::start().await;
    let created = create_during_change(&fixture, COLOR_DEFAULT, json!("blue")).await.is(201);
    assert_eq!(created.json()["spec"]["color"], "blue");
    assert_eq!(fixture.received("/mutate").len(), 2);
}

#[tokio::test]
async fn a_write_that_fails_after_its_commit_is_not_repeated() {
    let fixture = Fixture::start().await;
    let server = &fixture.server;
    fixture.define_widgets().await;
    fixture.serve("/convert", |request| {
        let is_stored = request["objects"][0]["metadata"]["resourceVersion"].as_str().is_some();
        if is_stored {
            json!({"result": {"status": "Failure", "message": "no way back"}})
        } else {
            convert(request)
        }
    });

    let path = widgets("v1beta1");
    let object = json!({"apiVersion": "example.com/v1beta1", "kind": "Widget", "metadata": {"generateName": "w-"}});
    let mut create = pin!(server.post(&path, &object));
    run_until(create.as_mut(), async || count_widgets(server).await == 1).await;
    add_to_crd(server, COLOR_DEFAULT, json!("blue")).await;

    let message = create.await.is(500).message();
    assert!(message.contains("no way back"), "{message}");
    assert_eq!(count_widgets(server).await, 1);
}
