//! Reports owner references that point into another namespace. Such a reference is invalid, so the dependent is deleted
//! or, if it is cluster-scoped, never collected. An `OwnerRefInvalidNamespace` event explains this.

use std::time::Duration;

use kuorum_kinds::descriptor::Scope;
use kuorum_platform::ttl_cache::TtlCache;

use super::GarbageCollector;
use super::item::{GcItem, GcMetadata, OwnerReference};
use crate::events::Warning;

const REMEMBERED_OWNERS_MAX: usize = 1024;
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// The namespace, if any, in which each of the last owners was found. An owner's dependents share one search.
pub struct OwnerNamespaces(TtlCache<OwnerReference, Option<String>>);

impl Default for OwnerNamespaces {
    fn default() -> Self {
        OwnerNamespaces(TtlCache::new(REMEMBERED_OWNERS_MAX))
    }
}

impl GarbageCollector {
    /// Records an event if the object references an owner in another namespace.
    pub(super) async fn report_cross_namespace_owner(&self, item: &GcItem) {
        let namespace = item.namespace();
        let mut owners = item.meta.owner_references.iter();
        let Some(owner) = owners.find(|owner| self.is_in_other_namespace(owner, namespace)) else {
            return;
        };

        let OwnerReference { api_version, kind, name, uid, .. } = owner;
        let owner = format!("[{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}]");
        let message = &format!("ownerRef {owner} does not exist in namespace {namespace:?}");

        let warning = Warning {
            component: "garbage-collector-controller",
            reason: "OwnerRefInvalidNamespace",
            message,
        };
        warning.record(&self.client, &item.object).await;
    }

    fn is_in_other_namespace(&self, owner: &OwnerReference, namespace: &str) -> bool {
        // The usual case needs no search through all namespaces.
        if self.graph.was_deleted(owner, namespace) {
            return false;
        }

        let OwnerNamespaces(remembered) = &self.owner_namespaces;
        let found = remembered.get(owner).unwrap_or_else(|| {
            let found = self.search_namespaces(owner, namespace);
            remembered.put(owner.clone(), found.clone(), REMEMBERED_FOR);
            found
        });
        found.is_some_and(|found| found != namespace)
    }

    /// Returns the namespace that has the owner, which is usually the `likely` one.
    fn search_namespaces(&self, owner: &OwnerReference, likely: &str) -> Option<String> {
        // This only decides about a warning, so a resource that cannot be read has no owner.
        let kind = self.kind_of(owner).filter(|kind| kind.descriptor.scope == Scope::Namespaced)?;
        let resource = self.app.resource(&kind).ok()?;
        let (_, namespaces) = self.app.resource_named("", "v1", "namespaces").ok()?;
        let objects = resource.view().ok()?;
        let namespaces = namespaces.view().ok()?.snapshot();

        let has_owner = |namespace: &&str| {
            let namesake = objects.peek(namespace, &owner.name);
            namesake.is_some_and(|object| GcMetadata::from_object(&object).uid == owner.uid)
        };
        let mut candidates = std::iter::once(likely).chain(namespaces.iter().map(|namespace| namespace.name()));
        candidates.find(has_owner).map(str::to_owned)
    }
}
