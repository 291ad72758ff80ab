//! Maps managed fields between an object and its `scale` subresource, which exposes only the replicas. Upstream:
//! `ScaleHandler`.

use std::collections::HashMap;

use crate::Value;

use super::managed::{ManagedFields, ManagedFieldsEntry, Operation};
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

fn owner_key((operation, manager, subresource, version): (Operation, &str, &str, &str)) -> (Operation, [String; 3]) {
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
        // Managers that differ only by version are distinguished again in `from_scale`.
        managed.encode()
    }

    /// Returns the parent's `managedFields` after a write left the Scale with `scale`. Upstream:
    /// `ScaleHandler.ToParent`.
    pub fn from_scale(&self, scale: &Value) -> Option<Value> {
        let mut parent = ManagedFields::decode_stored(self.managed.clone()).unwrap_or_default();
        let scale = ManagedFields::decode_stored(scale.clone()).unwrap_or_default();
        // Managers of the Scale that the parent does not have yet.
        let mut added: HashMap<_, &ManagedFieldsEntry> =
            scale.entries.iter().map(|entry| (owner_key(entry.owner()), entry)).collect();
        parent.entries.retain_mut(|entry| {
            let Some(owns) = self.owns_replicas(&entry.set, &entry.api_version) else { return false };
            if !owns {
                return true;
            }
            if added.remove(&owner_key(entry.owner_in(SCALE))).is_some() {
                return true;
            }
            // Another manager has taken over the replicas.
            if let Some(path) = (self.replicas)(&entry.api_version) {
                let path: Vec<&str> = path.iter().map(String::as_str).collect();
                entry.set.subtract(&FieldSet::from_paths(&[&path]));
            }
            !entry.set.is_empty()
        });
        let path = (self.replicas)(self.api_version).unwrap_or_default();
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        // Upstream looks up the timestamp among the parent's managers, so a new manager gets none.
        let appliers = parent.entries.iter().filter(|applier| applier.operation == Operation::Apply);
        let times: HashMap<_, _> = appliers.map(|applier| (owner_key(applier.owner()), applier.time.clone())).collect();
        for mut entry in added.into_values().filter(|entry| entry.set.has_field(&REPLICAS)).cloned() {
            entry.time = times.get(&owner_key(entry.owner())).cloned().flatten();
            self.api_version.clone_into(&mut entry.api_version);
            entry.set = FieldSet::from_paths(&[&path]);
            parent.entries.push(entry);
        }
        parent.encode()
    }
}
