//! Keeps the metadata of one resource's objects up to date, with a list and then a watch.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::backends::extension::CallError;
use kuorum_kinds::metadata::object_meta;
use kuorum_platform::backoff::Backoff;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::Status;
use parking_lot::Mutex;

use super::resource::{ExtensionResource, object_key};

/// The budget of one mirror, which holds about 150,000 objects.
const BYTES_MAX: usize = 64 << 20;
/// The pause between two watches, and before the first retry. It doubles with each failure.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Is told of changes, after the mirror has applied them.
pub trait Listener: Send + Sync {
    /// `before` and `after` are summaries of the object at `key`, as from [`ExtensionResource::summarize`].
    fn changed(&self, resource: &ExtensionResource, key: &str, before: Option<&Bytes>, after: Option<&Bytes>);

    /// Is called when a mirror has listed its resource, after which [`Mirror::count`] is known.
    fn listed(&self) {}
}

pub struct Mirror {
    pub resource: ExtensionResource,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The summaries, by [`object_key`].
    objects: BTreeMap<String, Bytes>,
    bytes: usize,
    /// Whether the last list was complete, and the watch has not failed since.
    is_current: bool,
}

impl Mirror {
    pub(super) fn new(resource: ExtensionResource) -> Self {
        Mirror { resource, state: Mutex::default() }
    }

    /// Returns the last known summary of an object.
    pub fn get(&self, key: &str) -> Option<Bytes> {
        self.state.lock().objects.get(key).cloned()
    }

    /// Returns the keys of all objects.
    pub fn keys(&self) -> Vec<String> {
        self.state.lock().objects.keys().cloned().collect()
    }

    /// Returns the number of objects in a namespace, or `None` while the server cannot be followed.
    pub fn count(&self, namespace: &str) -> Option<usize> {
        let state = self.state.lock();
        let prefix = format!("{namespace}/");
        let keys = state
            .objects
            .range(prefix.clone()..)
            .take_while(|(key, _)| key.starts_with(&prefix));
        state.is_current.then(|| keys.count())
    }

    /// Follows the server until the future is dropped.
    pub(super) async fn follow(&self, app: &App, user: &User, listener: &dyn Listener) {
        let mut backoff = Backoff::doubling(PAUSE_MIN, PAUSE_MAX);
        let mut server_changes = app.extensions.changes();
        loop {
            // What was known before, also under an earlier leadership, is outdated until the list is complete.
            self.state.lock().is_current = false;
            let result = self.list_and_watch(app, user, listener, &mut backoff).await;
            self.state.lock().is_current = false;
            if let Err(error) = result.map_err(|error| error.to_string()) {
                let resource = self.resource.collection_path("");
                tracing::warn!(resource, error, "failed to watch a resource of an extension API server; retrying");
            }

            // A server that passes its check again is not kept waiting.
            let _ = tokio::time::timeout(backoff.delay(), server_changes.changed()).await;
            backoff.grow();
        }
    }

    /// Returns without an error if the server lacks the resource.
    async fn list_and_watch(
        &self,
        app: &App,
        user: &User,
        listener: &dyn Listener,
        backoff: &mut Backoff,
    ) -> Result<(), CallError> {
        let mut unlisted: HashSet<String> = self.keys().into_iter().collect();
        let listed = self.resource.list(app, user, "", |object| {
            unlisted.remove(&object_key(object));
            self.put(object, listener).or_else(|_| {
                // Objects that are gone must not keep the mirror full. Those that still exist come later in the list.
                unlisted.drain().for_each(|key| self.remove(&key, listener));
                self.put(object, listener)
            })
        });
        let Some(mut version) = listed.await? else { return Ok(()) };

        unlisted.iter().for_each(|key| self.remove(key, listener));
        self.state.lock().is_current = true;
        listener.listed();
        loop {
            let start = version.clone();
            self.resource
                .watch(app, user, &start, |event| self.apply(event, &mut version, listener))
                .await?;
            backoff.reset();
            tokio::time::sleep(PAUSE_MIN).await;
        }
    }

    /// Applies a watch event, and advances `version` to it.
    fn apply(&self, event: &Value, version: &mut String, listener: &dyn Listener) -> Result<(), CallError> {
        let object = &event["object"];
        match event["type"].as_str() {
            Some("ADDED" | "MODIFIED") => self.put(object, listener)?,
            Some("DELETED") => self.remove(&object_key(object), listener),
            Some("BOOKMARK") => {}
            _ => return Err(format!("the watch failed: {}", Status::of(object).message()).into()),
        }

        object_meta(object).resource_version().clone_into(version);
        Ok(())
    }

    fn put(&self, object: &Value, listener: &dyn Listener) -> Result<(), CallError> {
        let key = object_key(object);
        let after = self.resource.summarize(object);
        let mut state = self.state.lock();
        let replaced = state.objects.get(&key).map_or(0, |before| key.len() + before.len());
        let bytes = state.bytes - replaced + key.len() + after.len();
        if bytes > BYTES_MAX {
            return Err(format!("the metadata of its objects exceeds {BYTES_MAX} bytes").into());
        }

        state.bytes = bytes;
        let before = state.objects.insert(key.clone(), after.clone());
        drop(state);
        if before.as_ref() != Some(&after) {
            listener.changed(&self.resource, &key, before.as_ref(), Some(&after));
        }
        Ok(())
    }

    fn remove(&self, key: &str, listener: &dyn Listener) {
        let mut state = self.state.lock();
        let Some(before) = state.objects.remove(key) else { return };
        state.bytes -= key.len() + before.len();
        drop(state);
        listener.changed(&self.resource, key, Some(&before), None);
    }

    pub(super) fn clear(&self, listener: &dyn Listener) {
        self.keys().iter().for_each(|key| self.remove(key, listener));
    }
}
