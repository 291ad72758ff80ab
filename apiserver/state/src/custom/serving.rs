//! Turns CRDs into served kinds. Updates are incremental: only the changed CRD is parsed, and only its group is
//! rebuilt.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_telemetry::monitoring;
use kuorum_cache::{Object, ResourceSpec};
use kuorum_discovery::Documents;
use kuorum_kinds::custom::{self, Crd, conditions};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_kinds::registry::Registry;
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::CustomResourceDefinition;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

use crate::app::crds::ChangedCrds;
use crate::app::{App, ServedKinds, caching, resource_spec};

/// How long the objects of new kinds may take to load.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay before a failed update is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// An error in applying CRD changes.
#[derive(Debug, thiserror::Error)]
enum ServingError {
    #[error("their objects took more than {LOAD_TIMEOUT:?} to load")]
    Timeout(#[from] Elapsed),
    #[error("failed to parse a CRD: {0}")]
    Parse(#[from] tokio::task::JoinError),
    #[error("memory ran out while they were parsed")]
    Unloaded,
}

/// A CRD whose kinds are served.
#[derive(Clone)]
struct ServedCrd {
    identity: CrdIdentity,
    /// While set, objects cannot be created.
    terminating: bool,
    kinds: Vec<Arc<Kind>>,
}

/// The parts of a CRD that determine its schemas and names.
#[derive(Clone, PartialEq)]
struct CrdIdentity {
    uid: String,
    generation: i64,
    /// After a restore, the same generation can have another spec.
    spec_hash: u64,
    /// As text, because a part of the CRD would keep all its JSON in memory.
    names: String,
}

/// Keeps the registry in sync with the CRDs.
pub async fn run(app: &Arc<App>) {
    let crds = &app.crds;
    let mut changes = crds.changes();
    let mut reconciler = CrdReconciler { app, served: HashMap::new() };

    loop {
        changes.mark_unchanged();
        let batch = crds.take_batch();
        match reconciler.update(&batch.changed).await {
            Ok(()) => {
                crds.mark_applied(&batch);
                if changes.changed().await.is_err() {
                    return;
                }
            }
            // The closing has been logged, and each later attempt to open can end here.
            Err(ServingError::Unloaded) => crds.requeue(batch),
            Err(error) => {
                tracing::warn!(%error, "changed CustomResourceDefinitions could not be loaded; retrying");
                crds.requeue(batch);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

struct CrdReconciler<'a> {
    app: &'a Arc<App>,
    /// By CRD name.
    served: HashMap<String, ServedCrd>,
}

impl CrdReconciler<'_> {
    /// Builds the kinds of new and changed CRDs, loads their objects, and swaps the registry if anything differs.
    async fn update(&mut self, changed: &ChangedCrds) -> Result<(), ServingError> {
        let mut next: HashMap<String, Option<ServedCrd>> = self.parse(changed).await?;
        if changed.all {
            let deleted = self.served.keys().filter(|name| !changed.objects.contains_key(*name));
            next.extend(deleted.map(|name| (name.clone(), None)).collect::<Vec<_>>());
        }

        // Most changes only touch status or metadata.
        next.retain(|name, next| match (self.served.get(name), next) {
            (None, None) => false,
            (Some(existing), Some(next)) => {
                existing.identity != next.identity || existing.terminating != next.terminating
            }
            _ => true,
        });
        if next.is_empty() {
            return Ok(());
        }

        self.load(next.values().flatten().flat_map(|served| &served.kinds)).await?;
        for (name, served) in &mut next {
            if let (Some(served), Some(Some(object))) = (served, changed.objects.get(name)) {
                self.hide_built_in_versions(served, object);
            }
        }

        let mut groups: HashSet<&'static str> = HashSet::new();
        let mut replaced = Vec::new();
        for (name, served) in next {
            let before = match served {
                Some(served) => {
                    groups.extend(served.kinds.iter().map(|kind| kind.descriptor.group));
                    let identity = served.identity.clone();
                    self.served
                        .insert(name.clone(), served)
                        .filter(|before| before.identity != identity)
                }
                None => self.served.remove(&name),
            };

            if let Some(before) = before {
                groups.extend(before.kinds.iter().map(|kind| kind.descriptor.group));
                replaced.push((name, before));
            }
        }

        self.swap(&groups);
        for (name, before) in replaced {
            // All versions have the same prefix.
            let Some(kind) = before.kinds.first() else { continue };
            if self.served.contains_key(&name) {
                // Their clients reconnect, and get the new schema.
                self.app.cache.finish_watches(&kind.storage_prefix);
            } else {
                self.app.cache.unregister(&kind.storage_prefix);
                monitoring::remove_crd(&name);
            }
        }
        Ok(())
    }

    /// Parses the changed CRDs. `None` means that a CRD is not served.
    async fn parse(&self, changed: &ChangedCrds) -> Result<HashMap<String, Option<ServedCrd>>, ServingError> {
        let existing = |name: &str| self.served.get(name).cloned();
        let objects = changed
            .objects
            .iter()
            .map(|(name, object)| (name.clone(), object.clone(), existing(name)));
        let objects: Vec<_> = objects.collect();
        let app = self.app.clone();
        let unload_count = app.cache.unload_count();

        // Parsing a large CRD takes milliseconds, so it runs off the worker threads.
        let parse = tokio::task::spawn_blocking(move || {
            let registry = &app.kinds.load_full().registry;
            let parse = |(name, object, existing): (String, Option<Arc<Object>>, Option<ServedCrd>)| {
                (name, object.and_then(|object| ServedCrd::parse(registry, &object, existing)))
            };
            // Parsed CRDs are several times as large as their JSON, and can be what does not fit. One that is served
            // already has fit, and may only be on its way out.
            let mut parsed = HashMap::new();
            for changed in objects {
                let is_new = matches!(changed, (_, Some(_), None));
                if is_new && !parsed.is_empty() {
                    app.cache.close_unless_room();
                }
                if app.cache.unload_count() != unload_count {
                    break;
                }
                parsed.extend([parse(changed)]);
            }
            parsed
        });

        let parsed = parse.await?;
        if self.app.cache.unload_count() != unload_count {
            return Err(ServingError::Unloaded);
        }
        Ok(parsed)
    }

    /// Registers the kinds with the cache and waits for their objects to load. A kind whose objects do not fit is
    /// served too, so that they can be deleted.
    async fn load(&self, kinds: impl Iterator<Item = &Arc<Kind>>) -> Result<(), Elapsed> {
        let deadline = Instant::now() + LOAD_TIMEOUT;
        let cache = &self.app.cache;
        let mut resources = Vec::new();

        for kind in kinds.filter(|kind| kind.descriptor.storage.is_none()) {
            monitoring::add_crd(format!("{}.{}", kind.descriptor.plural, kind.descriptor.group));
            let spec = resource_spec(kind);
            if cache
                .resource(&spec.prefix)
                .is_some_and(|existing| !is_same_spec(existing.spec(), &spec))
            {
                cache.unregister(&spec.prefix);
            }
            resources.push(caching::register(cache, &self.app.config, kind));
        }

        for resource in resources {
            timeout_at(deadline, resource.load_attempted()).await?;
        }
        Ok(())
    }

    /// Stops serving a CRD in the group versions that are built in, which upstream never routes to custom resources. A
    /// CRD that has objects keeps all its versions, so that they stay reachable.
    fn hide_built_in_versions(&self, served: &mut ServedCrd, object: &Arc<Object>) {
        let kinds = self.app.kinds.load();
        let descriptors = served.kinds.iter().map(|kind| &kind.descriptor);
        let hidden: Vec<&str> = descriptors
            .filter(|custom| {
                kinds
                    .registry
                    .version_kinds(custom.group, custom.version)
                    .any(|kind| kind.custom.is_none())
            })
            .map(|custom| custom.version)
            .collect();

        let mut resources = served
            .kinds
            .iter()
            .filter_map(|kind| self.app.cache.resource(&kind.storage_prefix));
        if hidden.is_empty() || !resources.all(|resource| resource.view().is_ok_and(|view| view.snapshot().is_empty()))
        {
            return;
        }

        let mut crd = object.value();
        let spec = CustomResourceDefinition::of_mut(&mut crd).spec_mut().or_insert();
        for version in spec.versions_mut().items() {
            if hidden.contains(&version.name()) {
                version.served_mut().set(false);
            }
        }
        served.kinds = custom::build_kinds(&crd, object.shared_json(), served.parsed_crd());
    }

    /// Rebuilds the given groups and publishes the new registry and its documents.
    fn swap(&self, groups: &HashSet<&'static str>) {
        let mut changed: BTreeMap<&str, Vec<Arc<Kind>>> = groups.iter().map(|group| (*group, Vec::new())).collect();
        for kind in self.served.values().flat_map(|served| &served.kinds) {
            if let Some(kinds) = changed.get_mut(kind.descriptor.group) {
                kinds.push(kind.clone());
            }
        }

        let before = self.app.kinds.load();
        let registry = before.registry.with_custom(changed);
        let documents = Documents::new(&registry, Some(&before.documents));
        self.app.kinds.store(Arc::new(ServedKinds { registry, documents }));
    }
}

impl ServedCrd {
    /// Parses a CRD, reusing the schemas of `existing` if they are unchanged.
    fn parse(registry: &Registry, object: &Arc<Object>, existing: Option<ServedCrd>) -> Option<ServedCrd> {
        let crd = object.value();
        if !conditions::is_established(&crd) || is_built_in(registry, &crd) {
            return None;
        }

        let identity = CrdIdentity {
            uid: object_meta(&crd).uid().to_owned(),
            generation: object_meta(&crd).generation(),
            spec_hash: BuildHasherDefault::<DefaultHasher>::default().hash_one(&crd[CustomResourceDefinition::SPEC]),
            names: CustomResourceDefinition::of(&crd).status().accepted_names().to_string(),
        };

        let existing = existing.filter(|existing| existing.identity == identity);
        let parsed_crd = existing.as_ref().and_then(ServedCrd::parsed_crd);
        let kinds = custom::build_kinds(&crd, object.shared_json(), parsed_crd);
        Some(ServedCrd {
            identity,
            terminating: object_meta(&crd).deletion_timestamp().is_some(),
            kinds,
        })
    }

    fn parsed_crd(&self) -> Option<Arc<Crd>> {
        Some(self.kinds.first()?.custom.as_ref()?.crd.clone())
    }
}

/// Whether a CRD names a built-in resource, which takes precedence. One that is turned off still has its keys.
pub fn is_built_in(registry: &Registry, crd: &Value) -> bool {
    let spec = CustomResourceDefinition::of(crd).spec();
    let group = spec.group();
    let plural = spec.names().plural();
    let kinds = registry.group(group).into_iter().flat_map(|group| group.kinds());
    let mut built_in = kinds.chain(registry.disabled()).filter(|kind| kind.custom.is_none());
    built_in.any(|kind| (kind.descriptor.group, kind.descriptor.plural) == (group, plural))
}

/// Whether two specs are equivalent, so that the cached objects can be kept.
fn is_same_spec(a: &ResourceSpec, b: &ResourceSpec) -> bool {
    a.namespaced == b.namespaced
        && a.fields
            .iter()
            .map(|field| &field.name)
            .eq(b.fields.iter().map(|field| &field.name))
}
