//! Prepares the cached objects for their readers after a start and after an update of a CRD. Otherwise the first list
//! would encode or default all of them, at ten times the cost of a later one.

use std::collections::HashSet;
use std::sync::Arc;

use kuorum_cache::{Namespaces, Object, Resource};
use kuorum_kinds::kind::Kind;
use tokio::time::Instant;

use crate::app::App;
use crate::response::served_json::{changed_json, needs_webhook};

/// The JSON of the objects between two pauses, which takes a few milliseconds.
const BATCH_BYTES: usize = 256 << 10;
/// Each pause is this many times as long as its batch, because all clients reconnect at the same time.
const PAUSE_FACTOR: u32 = 3;

/// Warms up each stored kind once. A CRD gets new kinds when it changes.
pub async fn run(app: Arc<App>) {
    let mut served = app.crds.served();
    let mut done = HashSet::new();
    loop {
        let kinds: Vec<_> = app.kinds.load().registry.stored().cloned().collect();
        let is_due = |kind: &&Arc<Kind>| !done.contains(&kind.id) && (kind.custom.is_none() || kind.is_revised());
        for kind in kinds.iter().filter(is_due) {
            if let Some(resource) = app.cache.resource(&kind.storage_prefix) {
                warm_up(kind, &resource).await;
            }
        }

        done = kinds.into_iter().map(|kind| kind.id).collect();
        if served.changed().await.is_err() {
            return;
        }
    }
}

async fn warm_up(kind: &Arc<Kind>, resource: &Resource) {
    let mut start = String::new();
    let mut began = Instant::now();
    while let Some(next) = prepare_batch(kind, resource, &start) {
        tokio::time::sleep(PAUSE_FACTOR * began.elapsed()).await;
        start = next;
        began = Instant::now();
    }
}

/// Returns the key at which the next batch begins. Each takes its own snapshot, so that no old version stays in memory.
fn prepare_batch(kind: &Arc<Kind>, resource: &Resource, start: &str) -> Option<String> {
    let mut cursor = resource.view().ok()?.snapshot().cursor(Namespaces::All, start);
    let mut bytes = 0;
    loop {
        let object = cursor.next_object()?;
        if bytes >= BATCH_BYTES {
            return Some(object.key().to_owned());
        }

        if object.has_body() {
            prepare(kind, object);
        }
        bytes += object.json_len();
    }
}

fn prepare(kind: &Arc<Kind>, object: &Object) {
    match kind.custom {
        Some(_) if !needs_webhook(kind, object) => drop(changed_json(kind, object)),
        None if object.is_encoded_eagerly() => drop(object.message_after(None, &kind.schema)),
        _ => {}
    }
}
