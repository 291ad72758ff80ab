//! From definitions to the kinds that are served. A change costs what changed: one definition is read, the kinds of its
//! group are put together anew, and everything else stays as it is.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_cache::{Object, ResourceSpec, StoreError};
use kuorum_kinds::custom::{self, Definition, conditions};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_kinds::value::{get, is_set, text};
use serde_json::Value;
use tokio::time::Instant;

use crate::app::definitions::Changed;
use crate::app::{App, Served, resource_spec};
use crate::documents::Documents;
use crate::monitoring;

/// How long the objects of new kinds may take to load.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// After a failure, how long until the next try.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Why kinds cannot be served yet.
#[derive(Debug, thiserror::Error)]
enum ServingError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("a definition cannot be read: {0}")]
    Read(#[from] tokio::task::JoinError),
}

/// A definition whose kinds are served.
#[derive(Clone)]
struct Defined {
    identity: Identity,
    /// Objects are only read and deleted.
    terminating: bool,
    kinds: Vec<Arc<Kind>>,
}

/// All of a definition that its schemas and names depend on.
#[derive(Clone, PartialEq)]
struct Identity {
    uid: String,
    generation: Value,
    names: Value,
}

/// Has the registry follow the definitions.
pub async fn run(app: &Arc<App>) {
    let definitions = &app.definitions;
    let mut changes = definitions.changes();
    let mut serving = Serving { app, defined: HashMap::new() };
    loop {
        changes.mark_unchanged();
        let batch = definitions.take();
        match serving.update(&batch.changed).await {
            Ok(()) => {
                definitions.done(&batch);
                if changes.changed().await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "changed CustomResourceDefinitions could not be loaded; retrying");
                definitions.put_back(batch);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

struct Serving<'a> {
    app: &'a Arc<App>,
    /// By the definition's name.
    defined: HashMap<String, Defined>,
}

impl Serving<'_> {
    /// Makes the kinds of new and changed definitions, loads their objects, and swaps the registry if anything differs.
    async fn update(&mut self, changed: &Changed) -> Result<(), ServingError> {
        let mut next: HashMap<String, Option<Defined>> = self.read(changed).await?;
        if changed.all {
            let gone = self.defined.keys().filter(|name| !changed.objects.contains_key(*name));
            next.extend(gone.map(|name| (name.clone(), None)).collect::<Vec<_>>());
        }
        // Most changes are of a status or of metadata.
        next.retain(|name, next| match (self.defined.get(name), next) {
            (None, None) => false,
            (Some(known), Some(next)) => known.identity != next.identity || known.terminating != next.terminating,
            _ => true,
        });
        if next.is_empty() {
            return Ok(());
        }
        self.load(next.values().flatten().flat_map(|defined| &defined.kinds)).await?;
        let mut groups: HashSet<&'static str> = HashSet::new();
        let mut over = Vec::new();
        for (name, defined) in next {
            let before = match defined {
                Some(defined) => {
                    groups.extend(defined.kinds.iter().map(|kind| kind.row.group));
                    let identity = defined.identity.clone();
                    self.defined.insert(name.clone(), defined).filter(|before| before.identity != identity)
                }
                None => self.defined.remove(&name),
            };
            if let Some(before) = before {
                groups.extend(before.kinds.iter().map(|kind| kind.row.group));
                over.push((name, before));
            }
        }
        self.swap(&groups);
        for (name, before) in over {
            // Who watches comes back, and is shown objects by the schema of today.
            self.app.definitions.end_schema(&name);
            if !self.defined.contains_key(&name) {
                before.kinds.iter().for_each(|kind| self.app.store.unregister(&kind.storage_prefix));
                monitoring::remove_crd(&name);
            }
        }
        Ok(())
    }

    /// What the changed definitions define; `None`: nothing that is served.
    async fn read(&self, changed: &Changed) -> Result<HashMap<String, Option<Defined>>, ServingError> {
        let known = |name: &str| self.defined.get(name).cloned();
        let objects = changed.objects.iter().map(|(name, object)| (name.clone(), object.clone(), known(name)));
        let objects: Vec<_> = objects.collect();
        let app = self.app.clone();
        // A large definition takes milliseconds: not on a thread that others wait for.
        let read = tokio::task::spawn_blocking(move || {
            let registry = &app.kinds.load_full().registry;
            let read = |(name, object, known): (String, Option<Arc<Object>>, Option<Defined>)| {
                (name, object.and_then(|object| Defined::read(registry, &object, known)))
            };
            objects.into_iter().map(read).collect()
        });
        Ok(read.await?)
    }

    /// Registers the objects of kinds with the cache and waits until they are there.
    async fn load(&self, kinds: impl Iterator<Item = &Arc<Kind>>) -> Result<(), StoreError> {
        let deadline = Instant::now() + LOAD_TIMEOUT;
        let store = &self.app.store;
        let mut resources = Vec::new();
        for kind in kinds.filter(|kind| kind.row.storage.is_none()) {
            monitoring::add_crd(format!("{}.{}", kind.row.plural, kind.row.group));
            let spec = resource_spec(kind);
            if store.resource(&spec.prefix).is_some_and(|known| !is_same(known.spec(), &spec)) {
                store.unregister(&spec.prefix);
            }
            resources.push(store.register(spec));
        }
        for resource in resources {
            resource.wait_loaded(deadline).await?;
        }
        Ok(())
    }

    fn swap(&self, groups: &HashSet<&'static str>) {
        let mut changed: BTreeMap<&str, Vec<Arc<Kind>>> = groups.iter().map(|group| (*group, Vec::new())).collect();
        for kind in self.defined.values().flat_map(|defined| &defined.kinds) {
            if let Some(kinds) = changed.get_mut(kind.row.group) {
                kinds.push(kind.clone());
            }
        }
        let before = self.app.kinds.load();
        let registry = before.registry.with_custom(changed);
        let documents = Documents::of(&registry, Some(&before.documents));
        self.app.kinds.store(Arc::new(Served { registry, documents }));
    }
}

impl Defined {
    /// `known`: what the definition was before.
    fn read(registry: &Registry, object: &Arc<Object>, known: Option<Defined>) -> Option<Defined> {
        let crd = object.value();
        if !conditions::is_served(&crd) || is_built_in(registry, &crd) {
            return None;
        }
        let identity = Identity {
            uid: text(&crd, "metadata.uid").to_owned(),
            generation: get(&crd, "metadata.generation").clone(),
            names: get(&crd, "status.acceptedNames").clone(),
        };
        let known = known.filter(|known| known.identity == identity);
        let definition = known.as_ref().and_then(Defined::definition);
        let kinds = custom::kinds(&crd, object.shared_json(), definition);
        Some(Defined { identity, terminating: is_set(&crd, "metadata.deletionTimestamp"), kinds })
    }

    fn definition(&self) -> Option<Arc<Definition>> {
        Some(self.kinds.first()?.custom.as_ref()?.definition.clone())
    }
}

/// Whether a definition is about a resource that the server has itself: that one stays what it is.
pub fn is_built_in(registry: &Registry, crd: &Value) -> bool {
    let (group, plural) = (text(crd, "spec.group"), text(crd, "spec.names.plural"));
    let kinds = registry.group(group).into_iter().flat_map(|group| group.kinds());
    kinds.into_iter().any(|kind| kind.custom.is_none() && kind.row.plural == plural)
}

/// Whether the cache may go on as it holds the objects now.
fn is_same(a: &ResourceSpec, b: &ResourceSpec) -> bool {
    a.namespaced == b.namespaced
        && a.fields.iter().map(|field| &field.name).eq(b.fields.iter().map(|field| &field.name))
}
