//! The garbage collector's view of extension API servers: owners and dependents that are not in the store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use kuorum_apiserver_state::app::extensions::Extension;
use kuorum_kinds::metadata::object_meta;
use kuorum_platform::log_throttle::Throttle;
use kuorum_schema::api::apidiscovery_v2::APIResourceDiscovery;
use kuorum_schema::codec;
use kuorum_schema::names::validate_path_segment_name;

use super::GarbageCollector;
use super::graph::OwnerGraph;
use super::item::{GcItem, GcMetadata, OwnerReference, Source};
use super::owners::OwnerState;
use crate::ControllerError;
use crate::extension_objects::{ExtensionResource, Listener, is_followed, object_key};

/// The most dependents of one owner in one resource that a list may return.
const DEPENDENTS_MAX: usize = 100_000;

/// While a server is down, every foreground deletion fails to list its objects.
static FAILURE_LOG: Throttle = Throttle::new(Duration::from_secs(60));

fn log_failed_list(resource: &ExtensionResource, error: &ControllerError) {
    if let Some(suppressed) = FAILURE_LOG.admit() {
        let resource = resource.collection_path("");
        tracing::warn!(resource, %error, suppressed, "cannot list dependents; their owner does not wait for them");
    }
}

/// Returns the start of the queue keys of a resource's objects. No store key starts with `/apis/`.
fn key_prefix(resource: &ExtensionResource) -> String {
    format!("{}/", resource.collection_path(""))
}

impl Listener for OwnerGraph {
    fn changed(&self, resource: &ExtensionResource, key: &str, before: Option<&Bytes>, after: Option<&Bytes>) {
        let key: Arc<str> = (key_prefix(resource) + key).into();
        let [before, after] = [before, after].map(|summary| summary.map(|summary| GcMetadata::from_json(summary)));
        // A list after an outage may find another object under the same name.
        if let Some(gone) = before.filter(|before| after.as_ref().is_none_or(|after| after.uid != before.uid)) {
            self.owner_deleted(&gone.uid);
        }

        let after = after.unwrap_or_default();
        self.link(&key, after.owner_references);
        if !after.finalizers.is_empty() {
            self.queue.add(&key);
        }
    }

    /// Owners in this server may have been unknown so far.
    fn listed(&self) {
        self.queue.add_waiting();
    }
}

impl GcItem {
    fn in_extension(resource: &ExtensionResource, summary: &[u8]) -> Option<Self> {
        let object = codec::parse(summary).ok()?;
        Some(GcItem {
            key: key_prefix(resource) + &object_key(&object),
            meta: GcMetadata::from_json(summary),
            object,
            source: Source::Extension(resource.clone()),
        })
    }
}

impl GarbageCollector {
    /// Returns the mirrored object at a queue key.
    pub(super) fn find_in_extensions(&self, key: &str) -> Option<GcItem> {
        self.extensions.mirrors().iter().find_map(|mirror| {
            let summary = mirror.get(key.strip_prefix(&key_prefix(&mirror.resource))?)?;
            GcItem::in_extension(&mirror.resource, &summary)
        })
    }

    /// Queues the mirrored objects, which may be left from an earlier leadership.
    pub(super) fn enqueue_mirrored(&self) {
        for mirror in self.extensions.mirrors().iter() {
            let prefix = key_prefix(&mirror.resource);
            mirror.keys().iter().for_each(|key| self.queue.add(&format!("{prefix}{key}")));
        }
    }

    /// Returns the state of an owner in an extension API server. Only the server itself can show that it is absent.
    pub(super) async fn extension_owner_state(
        &self,
        extension: &Arc<Extension>,
        owner: &OwnerReference,
        item: &GcItem,
    ) -> Result<OwnerState, ControllerError> {
        let Some(resource) = ExtensionResource::of_kind(extension, |kind| owner.has_kind(kind)) else {
            return Ok(OwnerState::Unknown);
        };

        let namespace = if resource.namespaced { item.namespace() } else { "" };
        // A name such as `a/proxy` would make the collector request a subresource.
        if (resource.namespaced && namespace.is_empty()) || !validate_path_segment_name(&owner.name).is_empty() {
            return Ok(OwnerState::Unknown);
        }
        if self.mirrored_state(&resource, owner, item) == Some(OwnerState::Present) {
            return Ok(OwnerState::Present);
        }

        let object = resource
            .call(&self.app, &self.extensions.user, Method::GET, (namespace, &owner.name), None)
            .await?;
        Ok(object.map_or(OwnerState::Absent, |object| OwnerState::of(&object, owner)))
    }

    fn mirrored_state(
        &self,
        resource: &ExtensionResource,
        owner: &OwnerReference,
        item: &GcItem,
    ) -> Option<OwnerState> {
        let namespace = if resource.namespaced { item.namespace() } else { "" };
        let mirror = self.extensions.mirror(resource.group(), &resource.plural)?;
        let object = codec::parse(&mirror.get(&format!("{namespace}/{}", owner.name))?).ok()?;
        Some(OwnerState::of(&object, owner))
    }

    /// Whether an owner is in an extension API server, and no mirror would report its deletion.
    pub(super) fn is_unmirrored(&self, owner: &OwnerReference, item: &GcItem) -> bool {
        let (group, version) = owner.group_version();
        let Some(extension) = self.app.extensions.serving(group, version) else {
            return false;
        };
        let resource = ExtensionResource::of_kind(&extension, |kind| owner.has_kind(kind));
        resource.and_then(|resource| self.mirrored_state(&resource, owner, item)) != Some(OwnerState::Present)
    }

    /// Removes an owner from its dependents in extension API servers. They are listed, because a dependent that its
    /// mirror has not seen yet would be deleted once the owner is gone. For the same reason, a server that is down is
    /// an error.
    pub(super) async fn orphan_in_extensions(&self, owner: &GcItem) -> Result<(), ControllerError> {
        if let Some(unknown) = self
            .app
            .extensions
            .all()
            .iter()
            .find(|extension| may_hide_dependents(extension))
        {
            return Err(ControllerError::Extension(format!("the APIService {} is unavailable", unknown.name).into()));
        }

        for resource in ExtensionResource::followed(&self.app) {
            for dependent in self.list_dependents(&resource, owner).await? {
                self.orphan(&dependent, owner).await?;
            }
        }
        Ok(())
    }

    /// Whether a server lists a dependent that blocks the deletion of `owner`. Servers that are down are passed over,
    /// since their dependents are still deleted when they return.
    pub(super) async fn is_blocked_in_extensions(&self, owner: &GcItem) -> bool {
        let blocks = |reference: &OwnerReference| {
            reference.uid == owner.meta.uid && reference.block_owner_deletion == Some(true)
        };

        for resource in ExtensionResource::followed(&self.app) {
            let listed = self.list_dependents(&resource, owner).await;
            let dependents = listed
                .inspect_err(|error| log_failed_list(&resource, error))
                .unwrap_or_default();
            if dependents
                .iter()
                .flat_map(|dependent| &dependent.meta.owner_references)
                .any(blocks)
            {
                return true;
            }
        }
        false
    }

    async fn list_dependents(
        &self,
        resource: &ExtensionResource,
        owner: &GcItem,
    ) -> Result<Vec<GcItem>, ControllerError> {
        let mut dependents = Vec::new();
        // A namespaced object can only own objects of its namespace.
        if resource.namespaced || owner.namespace().is_empty() {
            let listed = resource.list(&self.app, &self.extensions.user, owner.namespace(), |object| {
                if object_meta(object)
                    .owner_references()
                    .iter()
                    .any(|reference| reference.uid() == owner.meta.uid)
                {
                    dependents.extend(GcItem::in_extension(resource, &resource.summarize(object)));
                }

                if dependents.len() > DEPENDENTS_MAX {
                    Err(format!("more than {DEPENDENTS_MAX} dependents").into())
                } else {
                    Ok(())
                }
            });
            listed.await?;
        }
        Ok(dependents)
    }
}

/// Whether a server with tracked resources is down. One that has never responded is not waited for: a leftover
/// APIService would otherwise block the deletion of every Job, whose default is to orphan.
fn may_hide_dependents(extension: &Extension) -> bool {
    let documents = extension.documents.load();
    !documents.current && documents.resources.iter().map(APIResourceDiscovery::of).any(is_followed)
}
