//! Remembers what each Pod adds to a quota, so that a recount reads only the Pods that have changed.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_apiserver_admission::resource_list::ResourceList;
use kuorum_cache::Object;
use kuorum_schema::Value;

/// The usage of the Pods of one quota.
#[derive(Default)]
pub struct Tally {
    /// The quota's spec, which decides what counts.
    spec: String,
    /// By the revision of the Pod, as of the last recount.
    known: HashMap<u64, Arc<ResourceList>>,
    counted: HashMap<u64, Arc<ResourceList>>,
    /// Replicas follow each other, and share their usage.
    latest: Arc<ResourceList>,
}

impl Tally {
    /// Begins a recount. It forgets the Pods that the previous one did not count.
    pub fn begin(&mut self, quota_spec: &Value) {
        let spec = quota_spec.to_string();
        self.known = std::mem::take(&mut self.counted);
        if self.spec != spec {
            *self = Tally { spec, ..Tally::default() };
        }
    }

    pub fn usage(&mut self, pod: &Object, calculate: impl FnOnce() -> ResourceList) -> Arc<ResourceList> {
        let usage = self.known.remove(&pod.revision()).unwrap_or_else(|| {
            let usage = calculate();
            if *self.latest != usage {
                self.latest = Arc::new(usage);
            }
            self.latest.clone()
        });
        // A terminating Pod stops counting when its grace period ends, without a change.
        if !pod.deleting() {
            self.counted.insert(pod.revision(), usage.clone());
        }
        usage
    }
}
