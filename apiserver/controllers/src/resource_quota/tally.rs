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
    /// By the name of the Pod, as of the last recount. A revision would not do, because restored Pods can share one.
    known: HashMap<Box<str>, Counted>,
    counted: HashMap<Box<str>, Counted>,
    /// Replicas follow each other, and share their usage.
    latest: Arc<ResourceList>,
}

struct Counted {
    revision: u64,
    usage: Arc<ResourceList>,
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
        let revision = pod.revision();
        let (name, usage) = match self.known.remove_entry(pod.name()) {
            Some((name, known)) if known.revision == revision => (name, known.usage),
            _ => (pod.name().into(), self.share(calculate())),
        };

        // A terminating Pod stops counting when its grace period ends, without a change.
        if !pod.deleting() {
            self.counted.insert(name, Counted { revision, usage: usage.clone() });
        }
        usage
    }

    fn share(&mut self, usage: ResourceList) -> Arc<ResourceList> {
        if *self.latest != usage {
            self.latest = Arc::new(usage);
        }
        self.latest.clone()
    }
}
