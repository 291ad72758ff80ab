//! Queues the objects whose deletion waits for the garbage collector.
//!
//! A client can delete owners faster than they are finalized, and their keys would fill the memory that the deletion is
//! meant to free. So beyond a backlog, one key stands for a *pass* over the resource, which finds them in batches.

use std::collections::HashMap;

use kuorum_apiserver_state::app::App;
use kuorum_cache::{Namespaces, Object};
use parking_lot::Mutex;

use super::item::GcMetadata;
use super::{FOREGROUND, ORPHAN};
use crate::runtime::Queue;
use crate::{ControllerError, caches};

const BACKLOG_MAX: usize = 512;
/// A batch looks at no more objects, because the other controllers wait meanwhile.
const SCANNED_MAX: usize = 32_768;
/// The key of a pass is this and the resource's prefix.
const PASS: &str = "pass ";

pub fn is_finalizing(object: &Object) -> bool {
    let meta = object.deleting().then(|| GcMetadata::from_object(object));
    meta.is_some_and(|meta| meta.has_finalizer(ORPHAN) || meta.has_finalizer(FOREGROUND))
}

pub struct Finalizing {
    queue: Queue,
    /// By the resource's prefix.
    passes: Mutex<HashMap<String, Pass>>,
}

#[derive(Default)]
struct Pass {
    /// The key at which the next batch begins.
    next: String,
    /// Whether an object has been left out since this pass began, perhaps before `next`.
    must_repeat: bool,
}

impl Finalizing {
    pub fn new(queue: Queue) -> Self {
        Finalizing { queue, passes: Mutex::default() }
    }

    pub fn add(&self, prefix: &str, object: &Object) {
        if self.queue.backlog() < BACKLOG_MAX {
            return self.queue.add(&[prefix, object.key()].concat());
        }
        self.passes.lock().entry(prefix.to_owned()).or_default().must_repeat = true;
        self.queue.add(&[PASS, prefix].concat());
    }

    /// Queues the next batch, if `key` stands for a pass. Returns whether it does.
    pub async fn queue_batch(&self, app: &App, key: &str) -> Result<bool, ControllerError> {
        let Some(prefix) = key.strip_prefix(PASS) else { return Ok(false) };
        let Some(start) = self.begin_batch(prefix) else { return Ok(true) };

        // An observer sees a change before the snapshot has it.
        caches::catch_up(app).await?;
        let mut next = None;
        if let Some(resource) = app.cache.resource(prefix) {
            let mut cursor = resource.view()?.snapshot().cursor(Namespaces::All, &start);
            let mut batch = std::iter::from_fn(|| cursor.next_object().cloned()).take(SCANNED_MAX);
            for object in batch.by_ref().filter(|object| is_finalizing(object)).take(BACKLOG_MAX) {
                self.queue.add(&[prefix, object.key()].concat());
            }
            next = cursor.next_object().map(|object| object.key().to_owned());
        }

        if self.end_batch(prefix, next) {
            self.queue.add(key);
        }
        Ok(true)
    }

    fn begin_batch(&self, prefix: &str) -> Option<String> {
        let mut passes = self.passes.lock();
        let pass = passes.get_mut(prefix)?;
        // A pass that begins now will find every object that has been left out so far.
        pass.must_repeat &= !pass.next.is_empty();
        Some(pass.next.clone())
    }

    /// Returns whether another batch follows.
    fn end_batch(&self, prefix: &str, next: Option<String>) -> bool {
        let mut passes = self.passes.lock();
        match passes.get_mut(prefix).filter(|pass| next.is_some() || pass.must_repeat) {
            Some(pass) => pass.next = next.unwrap_or_default(),
            None => drop(passes.remove(prefix)),
        }
        passes.contains_key(prefix)
    }
}
