//! Finds out what has become of an object's owners. Upstream: `classifyReferences`.

use std::sync::Arc;

use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::names::validate_path_segment_name;

use super::item::{GcItem, OwnerReference};
use super::{FOREGROUND, GarbageCollector};
use crate::{ControllerError, caches};

/// The state of an object's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerState {
    Present,
    /// The owner is being deleted in the foreground and waits for its dependents.
    Waiting,
    Absent,
    /// The owner's kind is not served, or cannot own this object.
    Unknown,
}

impl OwnerState {
    /// Returns the state of an owner, given the object that has its name.
    pub fn of(object: &Value, owner: &OwnerReference) -> Self {
        let meta = object_meta(object);
        match () {
            // An extension API server has responded with something other than an object.
            () if meta.uid().is_empty() => OwnerState::Unknown,
            () if meta.uid() != owner.uid => OwnerState::Absent,
            () if meta.deletion_timestamp().is_some() && meta.finalizers().contains(FOREGROUND) => OwnerState::Waiting,
            () => OwnerState::Present,
        }
    }
}

/// Returns the UIDs of the owners that no longer keep an object.
pub fn departed_owners<'a>(item: &'a GcItem, states: &[OwnerState]) -> Vec<&'a str> {
    let owners = item.meta.owner_references.iter().zip(states);
    let departed = owners.filter(|(_, state)| matches!(state, OwnerState::Absent | OwnerState::Waiting));
    departed.map(|(owner, _)| owner.uid.as_str()).collect()
}

impl GarbageCollector {
    /// Returns the states in the order of the references. [`OwnerState::Absent`] is certain only after a fence.
    pub async fn owner_states(&self, item: &GcItem) -> Result<Vec<OwnerState>, ControllerError> {
        let mut states = Vec::new();
        for owner in &item.meta.owner_references {
            let (group, version) = owner.group_version();
            states.push(match self.app.extensions.serving(group, version) {
                Some(extension) => self.extension_owner_state(&extension, owner, item).await?,
                None => self.stored_owner_state(owner, item).await?,
            });
        }
        Ok(states)
    }

    /// Returns the served kind that a reference names.
    pub fn kind_of(&self, owner: &OwnerReference) -> Option<Arc<Kind>> {
        let (group, version) = owner.group_version();
        let served = self.app.kinds.load();
        let in_lower_case = || {
            served
                .registry
                .version_kinds(group, version)
                .find(|kind| owner.has_kind(kind.descriptor.kind))
        };
        served
            .registry
            .kind(group, version, &owner.kind)
            .or_else(in_lower_case)
            .cloned()
    }

    async fn stored_owner_state(&self, owner: &OwnerReference, item: &GcItem) -> Result<OwnerState, ControllerError> {
        let Some(kind) = self.kind_of(owner).filter(|kind| kind.descriptor.is_stored()) else {
            // A CRD is removed right after its objects, often before their dependents have been processed.
            let was_deleted = self.graph.was_deleted(owner, item.namespace());
            return Ok(if was_deleted { OwnerState::Absent } else { OwnerState::Unknown });
        };

        let namespace = match kind.descriptor.scope {
            Scope::Cluster => "",
            // A namespaced object cannot own a cluster-scoped one.
            Scope::Namespaced if item.namespace().is_empty() => return Ok(OwnerState::Unknown),
            Scope::Namespaced => item.namespace(),
        };

        // kube-controller-manager cannot request such a name, and keeps the dependent.
        if !validate_path_segment_name(&owner.name).is_empty() {
            return Ok(OwnerState::Unknown);
        }

        let resource = self.app.resource(&kind)?;
        resource.wait_loaded(caches::deadline()).await?;
        let object = resource.read_metadata(namespace, &owner.name, caches::deadline()).await?;
        Ok(object.map_or(OwnerState::Absent, |object| OwnerState::of(&object.partial(), owner)))
    }
}
