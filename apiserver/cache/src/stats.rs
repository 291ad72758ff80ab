//! Resource size and watcher counts, for the work estimator of priority and fairness.

use crate::memory::DataSize;
use crate::resource::Resource;

/// Maximum objects sampled for the size estimate.
const SAMPLE_MAX: usize = 32;

impl Resource {
    /// Returns the object count and the total bytes of JSON, estimated from an evenly spread sample.
    pub fn stats(&self) -> DataSize {
        let state = self.state_in_memory();
        let objects = state.objects.len() as u64;
        let mut sampled = 0u64;
        let mut bytes = 0u64;
        for object in state.objects.sample(SAMPLE_MAX) {
            sampled += 1;
            bytes += object.json_len() as u64;
        }

        let average_bytes = bytes.checked_div(sampled).unwrap_or(0);
        DataSize { objects, bytes: average_bytes.saturating_mul(objects) }
    }

    /// Counts the watchers that a change to this object may reach: those of the resource, its namespace and its name.
    /// Watchers indexed by a field or a label are excluded, because the change is not known yet.
    pub fn watchers(&self, namespace: &str, name: &str) -> usize {
        self.shared.hub.watchers(namespace, name)
    }
}
