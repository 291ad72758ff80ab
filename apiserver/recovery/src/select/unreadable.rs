//! Keeps a version that cannot be decrypted or decoded from affecting any object but its own.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::{Value, json};

use super::Loader;
use crate::error::{Error, Result};
use crate::object_id::{CRDS, NAMESPACES, ObjectId};
use crate::reader::Reader;
use crate::selection::{Item, Later, Role};
use crate::source::Keys;

impl Loader<'_> {
    /// Adds the objects that could not be read. Where others depend on one, another version of it serves.
    pub(super) fn load_unreadable(&mut self, errors: Vec<(Role, ObjectId, Error)>) -> Result<()> {
        let is_needed =
            |role: Role, id: &ObjectId| role.is_prerequisite() || matches!(&*id.resource, NAMESPACES | CRDS);
        let needed = errors.iter().filter(|(role, id, _)| is_needed(*role, id)).map(|(_, id, _)| id);
        let mut substitutes = nearest_versions(self.reader, self.selection.revision, &self.reader.keys(needed))?;

        for (role, id, error) in errors {
            let item = match (substitutes.remove(&id), error) {
                (Some(object), error) => {
                    let revision = object_meta(&object).resource_version();
                    self.selection
                        .warnings
                        .push(format!("{error}. Its version of revision {revision} is used"));
                    Item::new(&id, object, role)
                }
                (None, error) if self.skip_unreadable => {
                    self.selection.warnings.push(error.to_string());
                    self.selection.is_partial = true;
                    continue;
                }
                // Workloads should not start without their Secrets only because a flag was forgotten.
                (None, Error::NoKeys { id, cause }) => {
                    return Err(Error::NoKeys { id, cause: cause + ". --skip-unreadable recovers the rest" });
                }
                (None, Error::Unreadable { id, cause }) if role == Role::Target => {
                    let cause = cause + ". `kuorum ctl history` lists its versions, and --revision chooses one";
                    return Err(Error::Unreadable { id, cause });
                }
                (None, Error::Unreadable { cause, .. }) => Item::unreadable(&id, cause, role),
                (None, error) => return Err(error),
            };
            self.selection.items.entry(id).or_insert(item);
        }
        Ok(())
    }
}

impl Item {
    fn unreadable(id: &ObjectId, cause: String, role: Role) -> Self {
        // A plan tells objects apart by their UIDs.
        let object = json!({"apiVersion": "v1", "metadata": {"uid": format!("unknown {id}")}});
        let left_out = Some("it cannot be read");
        let unreadable = Some(cause);
        Self {
            role,
            object,
            left_out,
            unreadable,
            is_adopted: false,
            later: Later::default(),
        }
    }
}

/// Visits the objects among `keys` at a revision. One that is unreadable is visited in its nearest readable version.
pub(super) fn state_or_nearest(
    reader: &Reader,
    revision: u64,
    keys: &Keys,
    visit: &mut dyn FnMut(ObjectId, Option<Value>),
) -> Result<()> {
    let mut unreadable = Vec::new();
    reader.state(revision, keys, &mut |id, object| {
        match object {
            Ok(object) => visit(id, Some(object)),
            Err(_) => unreadable.push(id),
        }
        Ok(())
    })?;

    let mut nearest = nearest_versions(reader, revision, &reader.keys(&unreadable))?;
    for id in unreadable {
        let object = nearest.remove(&id);
        visit(id, object);
    }
    Ok(())
}

/// Returns the next readable version of each object that exists at `revision`, or else the previous one. After a key
/// rotation, the next one is usually the same object under the new key.
fn nearest_versions(reader: &Reader, revision: u64, keys: &Keys) -> Result<BTreeMap<ObjectId, Value>> {
    let mut nearest = BTreeMap::new();
    let mut settled = BTreeSet::new();
    if keys.single.is_empty() {
        return Ok(nearest);
    }

    reader.replay(keys, &mut |version| {
        let is_later = version.revision > revision;
        if version.unreadable.is_some() || (is_later && !settled.insert(version.id.clone())) {
            return Ok(());
        }

        match version.object {
            Some(object) => drop(nearest.insert(version.id, object)),
            None if is_later => {}
            None => drop(nearest.remove(&version.id)),
        }
        Ok(())
    })?;
    Ok(nearest)
}
