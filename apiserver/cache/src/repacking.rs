//! Moves a resource's objects to new allocations, in small steps between the events.
//!
//! Scattered deletions leave pages partly filled, and only allocations of the same size can use the gaps. Copies fill
//! the gaps of some pages, so that the others become free. The copies also lack the cached encodings, which an object
//! cannot drop while readers share it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::object::Object;
use crate::resource::Resource;

const STEP_OBJECTS: usize = 256;
/// The pages that a step frees count against the memory limit until the allocator has returned them.
const STEP_PAUSE: Duration = Duration::from_millis(2);
const HOLDERS_PAUSE: Duration = Duration::from_millis(100);

impl Resource {
    /// The resource stays due for a repacking until this has ended.
    pub async fn repack(&self) {
        let freed_bytes = self.shared.freed_bytes.load(Ordering::Relaxed);
        tracing::debug!(prefix = self.spec().prefix, freed_bytes, "repacking a resource");
        // The ring's events would keep a few old objects alive in each page.
        self.shared.hub.clear_ring();

        // The objects move in the order of their addresses, so that one page after another becomes free. In any other
        // order, most pages would become free only at the end, and the heap would grow until then.
        let mut objects: Vec<Weak<Object>> = self.state_in_memory().objects.iter().map(Arc::downgrade).collect();
        objects.sort_unstable_by_key(|object| std::cmp::Reverse(object.as_ptr()));

        while !objects.is_empty() {
            while self.has_other_holders() {
                tokio::time::sleep(HOLDERS_PAUSE).await;
            }
            // The snapshots of continue tokens would hold the old objects, too.
            self.shared.pins.release_all();

            let step = objects.split_off(objects.len().saturating_sub(STEP_OBJECTS));
            self.reallocate(step.iter().filter_map(Weak::upgrade).collect()).await;
            tokio::time::sleep(STEP_PAUSE).await;
        }

        // A reload may have reset the count meanwhile.
        let without_this_pass = |bytes: usize| bytes.saturating_sub(freed_bytes);
        self.shared
            .freed_bytes
            .update(Ordering::Relaxed, Ordering::Relaxed, without_this_pass);
    }

    /// Whether a list or a reload may hold the old objects, which would then take memory beside their copies.
    fn has_other_holders(&self) -> bool {
        let is_loading = self
            .shared
            .context
            .upgrade()
            .is_some_and(|context| context.memory.loading.bytes() > 0);
        is_loading || self.shared.pins.has_readers()
    }

    /// A worker makes the copies, because the gaps are in the workers' arenas. The caller frees the old objects,
    /// because a thread's next allocations take the places that it has just freed.
    async fn reallocate(&self, old: Vec<Arc<Object>>) {
        let resource = self.clone();
        let replace = async move {
            let copies = old.iter().map(|object| Arc::new(object.reallocated())).collect();
            resource.exchange(old.clone(), copies);
            old
        };
        drop(tokio::spawn(replace).await);
    }
}
