//! A writer that creates, patches and deletes its own objects, one request at a time, and records each outcome in the
//! ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::sync::watch;

use super::REQUEST_TIMEOUT;
use super::ledger::{Ledger, revision_of};

/// Each object is created and then patched this many times. Every second object is then deleted.
const CHANGES: u64 = 3;
/// Padding that gives the objects a realistic size.
const PADDING_BYTES: usize = 512;
/// The delay after a failed request.
const BACKOFF: Duration = Duration::from_millis(50);

/// The outcome of a write request.
enum WriteOutcome {
    Done(Option<Box<ConfigMap>>),
    /// The server rejected the request without attempting it.
    Rejected,
    /// The response was lost or reports an unknown outcome.
    Unknown,
    /// The server returned a response that a correct server cannot give.
    Unexpected(String),
}

pub(super) async fn run(id: usize, apis: Vec<Api<ConfigMap>>, ledger: Arc<Ledger>, mut stop: watch::Receiver<bool>) {
    let mut server = id;
    let mut value = 0;
    for number in 0.. {
        let name = format!("w{id}-{number}");
        for step in 0..=CHANGES + 1 {
            if *stop.borrow_and_update() {
                return;
            }
            let delete = step > CHANGES;
            if delete && number % 2 == 0 {
                continue;
            }

            value += 1;
            let newest = ledger.newest();
            let request = request(&apis[server % apis.len()], &name, step, value);
            let outcome = match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
                Ok(outcome) => outcome,
                Err(_) => WriteOutcome::Unknown,
            };

            match outcome {
                WriteOutcome::Done(Some(object)) if !delete => match revision_of(&object) {
                    Ok(revision) => ledger.record_put(&name, value, revision, newest),
                    Err(error) => ledger.report(format!("{name}: {error:#}")),
                },
                WriteOutcome::Done(_) => ledger.record_delete(&name),
                WriteOutcome::Rejected => {
                    ledger.record_rejection();
                    server += 1;
                    tokio::time::sleep(BACKOFF).await;
                    // The remaining steps depend on this one.
                    break;
                }
                WriteOutcome::Unknown => {
                    ledger.record_unknown(&name, (!delete).then_some(value));
                    server += 1;
                    tokio::time::sleep(BACKOFF).await;
                    // The object's state is now unknown, so move on to the next object.
                    break;
                }
                WriteOutcome::Unexpected(detail) => {
                    ledger.report(format!("{name}, step {step}: {detail}"));
                    return;
                }
            }
        }
    }
}

async fn request(api: &Api<ConfigMap>, name: &str, step: u64, value: u64) -> WriteOutcome {
    let result = if step == 0 {
        let data = BTreeMap::from([
            ("value".to_owned(), value.to_string()),
            ("padding".to_owned(), "x".repeat(PADDING_BYTES)),
        ]);
        let object = ConfigMap {
            metadata: ObjectMeta { name: Some(name.to_owned()), ..Default::default() },
            data: Some(data),
            ..Default::default()
        };
        api.create(&PostParams::default(), &object).await.map(Some)
    } else if step <= CHANGES {
        let patch = Patch::Merge(json!({"data": {"value": value.to_string()}}));
        api.patch(name, &PatchParams::default(), &patch).await.map(Some)
    } else {
        api.delete(name, &DeleteParams::default()).await.map(|_| None)
    };

    match result {
        Ok(object) => WriteOutcome::Done(object.map(Box::new)),
        Err(kube::Error::Api(status)) => match status.code {
            429 | 503 => WriteOutcome::Rejected,
            504 => WriteOutcome::Unknown,
            // Each object has a single writer whose earlier writes were acknowledged, so no other error is legitimate.
            _ => WriteOutcome::Unexpected(format!("{} {}", status.code, status.message)),
        },
        Err(_) => WriteOutcome::Unknown,
    }
}
