//! Maps managed fields between an object and its `scale` subresource, which exposes only the replicas. Upstream:
//! `ScaleHandler`.

use std::collections::HashMap;

use crate::Value;

use super::managed::{ManagedFields, ManagedFieldsEntry, Operation, Owner};
use super::set::FieldSet;

/// The version of the Scale kind.
const SCALE: &str = "autoscaling/v1";

/// The path of the replicas in a Scale.
const REPLICAS: [&str; 2] = ["spec", "replicas"];

/// The managed fields of an object that is accessed through its `scale` subresource.
pub struct ScaleHandler<'a> {
    /// `metadata.managedFields` of the object.
    pub managed: &'a Value,
    /// The version of the request.
    pub api_version: &'a str,
    /// Returns the path of the replicas in a given version, or `None` if the kind has no such version. The path is
    /// empty if the version has no `scale` subresource.
    pub replicas: &'a dyn Fn(&str) -> Option<Vec<String>>,
}

fn owner_key(Owner { operation, manager, subresource, version }: Owner<'_>) -> (Operation, [String; 3]) {
    (operation, [manager, subresource, version].map(str::to_owned))
}

impl ScaleHandler<'_> {
    fn owns_replicas(&self, set: &FieldSet, api_version: &str) -> Option<bool> {
        let path = (self.replicas)(api_version)?;
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        Some(!path.is_empty() && set.has_field(&path))
    }

    /// Returns the Scale's `managedFields`: the managers that own the replicas. Upstream: `ScaleHandler.ToSubresource`.
    pub fn to_scale(&self) -> Option<Value> {
        let mut managed = ManagedFields::decode_stored(self.managed.clone()).unwrap_or_default();
        managed.entries.retain_mut(|entry| {
            if self.owns_replicas(&entry.set, &entry.api_version) != Some(true) {
                return false;
            }
            SCALE.clone_into(&mut entry.api_version);
            entry.set = FieldSet::from_paths(&[&REPLICAS]);
            true
        });
        managed.encode()
    }

    /// Returns the parent's `managedFields` after a write left the Scale with `scale`. Upstream:
    /// `ScaleHandler.ToParent`.
    ///
    /// The API version is part of an updater's identity, so upstream does not recognize one that still owns the
    /// replicas. They move to an entry without a time, which the next write drops if the manager has another.
    pub fn from_scale(&self, scale: &Value) -> Option<Value> {
        let mut parent = ManagedFields::decode_stored(self.managed.clone()).unwrap_or_default();
        let scale = ManagedFields::decode_stored(scale.clone()).unwrap_or_default();
        // Managers of the Scale that the parent does not have yet.
        let mut added: HashMap<_, &ManagedFieldsEntry> =
            scale.entries.iter().map(|entry| (owner_key(entry.owner()), entry)).collect();
        parent.entries.retain_mut(|entry| {
            let Some(owns) = self.owns_replicas(&entry.set, &entry.api_version) else {
                return false;
            };
            if !owns {
                return true;
            }
            if added.remove(&owner_key(entry.owner())).is_some() {
                return true;
            }

            if let Some(path) = (self.replicas)(&entry.api_version) {
                let path: Vec<&str> = path.iter().map(String::as_str).collect();
                entry.set.subtract(&FieldSet::from_paths(&[&path]));
            }
            !entry.set.is_empty()
        });

        let path = (self.replicas)(self.api_version).unwrap_or_default();
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        let moved =
            added
                .into_values()
                .filter(|entry| entry.set.has_field(&REPLICAS))
                .map(|entry| ManagedFieldsEntry {
                    api_version: self.api_version.to_owned(),
                    time: None,
                    set: FieldSet::from_paths(&[&path]),
                    ..entry.clone()
                });

        // Of a manager's two entries, the later one survives. That must be the one with its other fields.
        parent.entries.splice(..0, moved);
        parent.encode()
    }
}
