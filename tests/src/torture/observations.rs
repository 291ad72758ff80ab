//! What all clients have observed of one collection: the timeline of its changes, and its lists.

use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, Result};
use http::Method;

use super::api::{Api, BufferedResponse};
use super::kinds::{Kind, List};
use super::lock;
use super::recorder::{Counter, Recorder};
use super::timeline::{Change, ListResult, Timeline, WatchLog};

/// The observations shared by a collection's writers, readers, listers and watchers.
pub struct Observations<K: Kind> {
    /// The recorder shared by all collections.
    pub recorder: Arc<Recorder>,
    timeline: Mutex<Timeline<K::Value>>,
    lists: Mutex<Vec<ListResult<K::Value>>>,
}

impl<K: Kind> Observations<K> {
    /// Starts the timeline from a list of the current contents.
    ///
    /// # Errors
    /// If the collection cannot be listed.
    pub async fn begin(api: &Api, recorder: Arc<Recorder>) -> Result<Arc<Self>> {
        let response = api.retry(Method::GET, K::PATH, String::new()).await?;
        let begin = parse_list::<K>("the first list", &response).context("the first list")?;
        Ok(Arc::new(Self {
            recorder,
            timeline: Mutex::new(Timeline::new(begin)),
            lists: Mutex::default(),
        }))
    }

    /// Records an object's value as a client observed it, or its last value if it was deleted.
    pub fn observe(&self, object: &K, change: Option<Change>) {
        let Some(value) = object.value() else { return };
        let metadata = object.metadata();
        let result = lock(&self.timeline).observe(metadata.revision(), &metadata.name, value, change);
        if let Err(contradiction) = result {
            self.recorder.report_violation(contradiction);
        }
    }

    /// Records a complete list, to be checked at the end of the run.
    pub fn record_list(&self, list: ListResult<K::Value>) {
        self.recorder.increment(Counter::Lists);
        lock(&self.lists).push(list);
    }

    /// Returns the last revision with a known change.
    pub fn last_revision(&self) -> u64 {
        lock(&self.timeline).last()
    }

    /// Checks all watchers and lists against the timeline.
    pub fn check(&self, watchers: &[WatchLog]) {
        let timeline = lock(&self.timeline);
        for violation in timeline.check(watchers, &lock(&self.lists)) {
            self.recorder.report_violation(violation);
        }
    }

    /// Returns the collection's timeline.
    pub fn timeline(&self) -> MutexGuard<'_, Timeline<K::Value>> {
        lock(&self.timeline)
    }
}

/// Parses a complete list response.
///
/// # Errors
/// If the body is not a valid list.
pub fn parse_list<K: Kind>(source: &str, response: &BufferedResponse) -> Result<ListResult<K::Value>> {
    let list: List<K> = serde_json::from_slice(&response.body)?;
    let revision = list.metadata.resource_version.parse().context("the list's resourceVersion")?;
    Ok(ListResult {
        source: source.to_owned(),
        revision,
        items: items(&list.items),
    })
}

/// Returns the name, revision and value of each of the workload's objects.
pub fn items<K: Kind>(objects: &[K]) -> Vec<(String, u64, K::Value)> {
    let item = |object: &K| Some((object.metadata().name.clone(), object.metadata().revision(), object.value()?));
    objects.iter().filter_map(item).collect()
}
