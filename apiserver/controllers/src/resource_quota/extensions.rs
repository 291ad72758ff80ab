//! Usage of the object count quotas (`count/<resource>.<group>`) of extension API servers.
//!
//! Such a server enforces a quota in its own admission, by raising the recorded usage before it creates an object. Its
//! mirror sees the object later, so a sync that the charge itself has caused must not lower the usage again.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_cache::Resource;
use kuorum_schema::quantity::{Format, Quantity};

use super::ResourceQuotaController;
use crate::extension_objects::{ExtensionResource, Listener};
use crate::queue::Queue;

/// The suffix of a queue key whose sync may lower the usage: after a deletion or a list, and in a periodic resync.
pub const RECOUNT: &str = "/";

/// Queues the namespaces in which the number of objects changes.
pub struct UsageListener {
    pub queue: Arc<Queue>,
    pub quotas: Resource,
}

impl Listener for UsageListener {
    fn changed(&self, _: &ExtensionResource, key: &str, before: Option<&Bytes>, after: Option<&Bytes>) {
        let namespace = key.split('/').next().unwrap_or_default();
        if namespace.is_empty() || self.quotas.snapshot().cursor(namespace, "").remaining() == 0 {
            return;
        }
        match (before, after) {
            // A server without quota admission has not charged for the object.
            (None, _) => self.queue.add(namespace),
            (_, None) => self.queue.add(&format!("{namespace}{RECOUNT}")),
            _ => {}
        }
    }

    fn listed(&self) {
        self.quotas.snapshot().iter().for_each(|quota| self.queue.add(&format!("{}{RECOUNT}", quota.namespace())));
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
        let Some(mirror) = self.extensions.mirror(group, plural).filter(|mirror| mirror.resource.namespaced) else {
            let extensions = self.app.extensions.all();
            let mut servers = extensions.iter().filter(|extension| extension.group_version().0 == group);
            let is_undiscovered = servers.any(|extension| !extension.documents.load().current);
            return recorded.copied().filter(|_| is_undiscovered && !self.app.serves(group, plural));
        };
        let Some(count) = mirror.count(namespace) else { return recorded.copied() };
        let count = Quantity::from_i64(i64::try_from(count).unwrap_or(i64::MAX), Format::DecimalSi);
        Some(recorded.copied().filter(|recorded| !recount && *recorded > count).unwrap_or(count))
    }
}
