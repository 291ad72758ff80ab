//! Usage of the object count quotas (`count/<resource>.<group>`) of extension API servers.
//!
//! Such a server enforces a quota in its own admission, by raising the recorded usage before it creates an object. Its
//! mirror sees the object later, so a sync that the charge itself has caused must not lower the usage again.

use std::collections::BTreeSet;

use bytes::Bytes;
use kuorum_cache::{Namespaces, Resource};
use kuorum_schema::quantity::{Format, Quantity};
use parking_lot::Mutex;

use super::ResourceQuotaController;
use crate::caches;
use crate::extension_objects::{ExtensionResource, Listener};
use crate::runtime::Queue;

/// The quotas whose next sync may lower the usage: after a deletion or a list, and in a periodic resync.
pub struct Recounts {
    queue: Queue,
    quotas: Resource,
    keys: Mutex<BTreeSet<String>>,
}

impl Recounts {
    pub fn new(queue: Queue, quotas: Resource) -> Self {
        Recounts { queue, quotas, keys: Mutex::default() }
    }

    /// Has the quotas of `namespaces` recounted.
    pub fn request(&self, namespaces: Namespaces<'_>) {
        for quota in caches::objects_to_queue(&self.quotas, namespaces) {
            self.request_one(quota.key());
        }
    }

    pub fn request_one(&self, key: &str) {
        self.mark(key);
        self.queue.add(key);
    }

    pub fn mark(&self, key: &str) {
        self.keys.lock().insert(key.to_owned());
    }

    /// Removes a quota's mark, and returns whether it had one.
    pub fn take(&self, key: &str) -> bool {
        self.keys.lock().remove(key)
    }
}

impl Listener for Recounts {
    fn changed(&self, _: &ExtensionResource, key: &str, before: Option<&Bytes>, after: Option<&Bytes>) {
        let Some(namespace) = key.split('/').next().filter(|namespace| !namespace.is_empty()) else {
            return;
        };

        match (before, after) {
            // A server without quota admission has not charged for the object.
            (None, _) => caches::objects_to_queue(&self.quotas, Namespaces::Only(namespace))
                .for_each(|quota| self.queue.add(quota.key())),
            (_, None) => self.request(Namespaces::Only(namespace)),
            _ => {}
        }
    }

    fn listed(&self) {
        self.request(Namespaces::All);
    }
}

impl ResourceQuotaController {
    /// Returns the usage of the quota resource `name`, if it counts the objects of an extension API server. While that
    /// server is down, the recorded usage stays.
    pub(super) fn extension_usage(
        &self,
        namespace: &str,
        name: &str,
        recorded: Option<&Quantity>,
        recount: bool,
    ) -> Option<Quantity> {
        let (plural, group) = name.strip_prefix("count/")?.split_once('.')?;
        let Some(mirror) = self
            .extensions
            .mirror(group, plural)
            .filter(|mirror| mirror.resource.namespaced)
        else {
            let extensions = self.app.extensions.all();
            let mut servers = extensions.iter().filter(|extension| extension.group() == group);
            let is_undiscovered = servers.any(|extension| !extension.documents.load().current);
            if is_undiscovered && !self.app.serves(group, plural) {
                return recorded.copied();
            }
            return None;
        };
        let Some(count) = mirror.count(namespace) else {
            return recorded.copied();
        };

        let count = Quantity::from_i64(i64::try_from(count).unwrap_or(i64::MAX), Format::DecimalSi);
        match recorded {
            Some(recorded) if !recount && *recorded > count => Some(*recorded),
            _ => Some(count),
        }
    }
}
