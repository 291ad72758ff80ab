//! Records, for each object, the acknowledged writes and the writes with an unknown outcome.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use kube::api::{Api, ListParams};

/// The write history of one object. Each object has a single writer, so its operations are totally ordered.
#[derive(Clone, Debug, Default)]
pub(super) struct ObjectHistory {
    /// The last acknowledged write: a put with its value and revision, or a deletion.
    acknowledged: Option<AckedWrite>,
    /// Writes sent after `acknowledged` that got no response. Any of them may have taken effect.
    possible: Vec<Option<u64>>,
    /// The revision and value of every acknowledged put.
    puts: Vec<(u64, u64)>,
    deleted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AckedWrite {
    Put { value: u64, revision: u64 },
    Deleted,
}

/// The write histories of all objects.
#[derive(Default)]
pub struct Ledger {
    objects: Mutex<BTreeMap<String, ObjectHistory>>,
    /// The highest revision returned to any client.
    newest: AtomicU64,
    acknowledged: AtomicU64,
    unknown: AtomicU64,
    rejected: AtomicU64,
    /// The first consistency violation that a writer found.
    violation: Mutex<Option<String>>,
}

impl Ledger {
    /// Returns the number of acknowledged writes.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Returns the number of writes with an unknown outcome.
    pub fn unknown(&self) -> u64 {
        self.unknown.load(Ordering::SeqCst)
    }

    /// Returns the number of writes rejected with 429 or 503.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::SeqCst)
    }

    /// Returns the first consistency violation, if any.
    pub fn violation(&self) -> Option<String> {
        self.violation.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn newest(&self) -> u64 {
        self.newest.load(Ordering::SeqCst)
    }

    pub(super) fn report(&self, violation: String) {
        self.violation
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert(violation);
    }

    /// Records a put acknowledged at `revision`. `newest_before` is the highest revision acknowledged before it was
    /// sent.
    pub(super) fn record_put(&self, name: &str, value: u64, revision: u64, newest_before: u64) {
        if revision <= newest_before {
            self.report(format!("{name} was written at {revision}, after {newest_before} had been acknowledged"));
        }

        self.newest.fetch_max(revision, Ordering::SeqCst);
        self.acknowledged.fetch_add(1, Ordering::SeqCst);
        let mut objects = self.objects();
        let history = objects.entry(name.to_owned()).or_default();
        history.acknowledged = Some(AckedWrite::Put { value, revision });
        history.possible.clear();
        history.puts.push((revision, value));
    }

    pub(super) fn record_delete(&self, name: &str) {
        self.acknowledged.fetch_add(1, Ordering::SeqCst);
        let mut objects = self.objects();
        let history = objects.entry(name.to_owned()).or_default();
        history.acknowledged = Some(AckedWrite::Deleted);
        history.possible.clear();
        history.deleted = true;
    }

    /// Records a put of `value`, or a deletion, whose response was lost.
    pub(super) fn record_unknown(&self, name: &str, value: Option<u64>) {
        self.unknown.fetch_add(1, Ordering::SeqCst);
        self.objects().entry(name.to_owned()).or_default().possible.push(value);
    }

    pub(super) fn record_rejection(&self) {
        self.rejected.fetch_add(1, Ordering::SeqCst);
    }

    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, ObjectHistory>> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns, for each object, the puts and the deletion that every watch must deliver.
    pub(super) fn expected_events(&self) -> BTreeMap<String, (Vec<(u64, u64)>, bool)> {
        self.objects()
            .iter()
            .map(|(name, history)| (name.clone(), (history.puts.clone(), history.deleted)))
            .collect()
    }

    /// Compares a front-end's list with the acknowledged writes.
    pub(super) async fn check_contents(&self, api: &Api<ConfigMap>) -> Result<()> {
        if let Some(violation) = self.violation() {
            bail!("{violation}");
        }

        let list = api.list(&ListParams::default()).await.context("list")?;
        let revision: u64 = list.metadata.resource_version.as_deref().unwrap_or_default().parse()?;
        ensure!(
            revision >= self.newest(),
            "the list is at revision {revision}, but {} was acknowledged",
            self.newest()
        );

        let mut present = BTreeMap::new();
        for object in list.items.iter().filter(|object| !is_root_ca_config_map(&object.name_any())) {
            present.insert(object.name_any(), (value_of(object)?, revision_of(object)?));
        }

        let objects = self.objects();
        let mut lost = Vec::new();
        for (name, history) in objects.iter() {
            let found = present.get(name);
            let as_acknowledged = match (history.acknowledged, found) {
                (Some(AckedWrite::Put { value, revision }), Some(found)) => *found == (value, revision),
                (Some(AckedWrite::Deleted) | None, None) => true,
                _ => false,
            };

            let as_possible = history
                .possible
                .iter()
                .any(|possible| *possible == found.map(|(value, _)| *value));
            if !as_acknowledged && !as_possible {
                lost.push(format!(
                    "{name}: want {:?} (or {:?}), found {found:?}",
                    history.acknowledged, history.possible
                ));
            }
        }

        ensure!(
            lost.is_empty(),
            "{} objects differ from their acknowledged writes: {}",
            lost.len(),
            lost[..lost.len().min(5)].join("; ")
        );

        let unexpected: Vec<&String> = present.keys().filter(|name| !objects.contains_key(*name)).collect();
        ensure!(unexpected.is_empty(), "objects that were never written: {unexpected:?}");
        Ok(())
    }
}

/// Returns the number that a writer stored in the object.
pub(super) fn value_of(object: &ConfigMap) -> Result<u64> {
    let text = object
        .data
        .as_ref()
        .and_then(|data| data.get("value"))
        .with_context(|| object.name_any())?;
    Ok(text.parse()?)
}

/// Returns the object's resourceVersion as a number.
pub(super) fn revision_of(object: &ConfigMap) -> Result<u64> {
    Ok(object.resource_version().context("resourceVersion")?.parse()?)
}

/// Returns whether `name` is the ConfigMap that a controller publishes in every namespace.
pub(super) fn is_root_ca_config_map(name: &str) -> bool {
    name == "kube-root-ca.crt"
}
