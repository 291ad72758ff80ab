//! Reports owner references that point into another namespace. Such a reference is invalid, so the dependent is deleted
//! or, if it is cluster-scoped, never collected. An `OwnerRefInvalidNamespace` event explains this.

use kuorum_kinds::descriptor::Scope;

use super::GarbageCollector;
use super::item::{GcItem, GcMetadata, OwnerReference};
use crate::events::Warning;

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

        let kind = self.kind_of(owner).filter(|kind| kind.descriptor.scope == Scope::Namespaced);
        let Some(Ok(resource)) = kind.map(|kind| self.app.resource(&kind)) else {
            return false;
        };
        let Ok((_, namespaces)) = self.app.resource_named("", "v1", "namespaces") else {
            return false;
        };

        // This only decides about a warning.
        let (Ok(namespaces), Ok(resource)) = (namespaces.view(), resource.view()) else {
            return false;
        };
        let namespaces = namespaces.snapshot();
        let others = namespaces.iter().filter(|other| other.name() != namespace);
        let mut namesakes = others.filter_map(|other| resource.peek(other.name(), &owner.name));
        namesakes.any(|object| GcMetadata::from_object(&object).uid == owner.uid)
    }
}
