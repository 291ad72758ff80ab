//! Self-clocked fair queuing. Each item is tagged with the virtual time at which its flow would have been served up to
//! it, if all flows got equal shares of the cost. An item of an idle flow thus passes the backlog of a busy one.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;

pub struct FairQueue<T> {
    /// By tag, and then by arrival.
    items: BTreeMap<(u64, u64), Queued<T>>,
    /// The tag of the last item of each flow that has one.
    last_tags: HashMap<Bytes, u64>,
    /// The tag of the item that was taken last.
    now: u64,
    arrivals: u64,
}

struct Queued<T> {
    flow: Bytes,
    item: T,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            last_tags: HashMap::new(),
            now: 0,
            arrivals: 0,
        }
    }
}

impl<T> FairQueue<T> {
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Adds an item, whose cost must not be 0.
    pub fn push(&mut self, flow: Bytes, cost: usize, item: T) {
        let tag = self.last_tags.entry(flow.clone()).or_insert(self.now);
        *tag += cost as u64;
        self.arrivals += 1;
        self.items.insert((*tag, self.arrivals), Queued { flow, item });
    }

    /// Takes the next items, as many as are within both limits. An item above `size_max` is taken alone.
    pub fn pop_batch(&mut self, count_max: usize, size_max: usize, size: impl Fn(&T) -> usize) -> Vec<T> {
        let mut batch = Vec::new();
        let mut total = 0;
        while batch.len() < count_max
            && let Some(next) = self.items.first_entry()
            && let with_next = total + size(&next.get().item)
            && (batch.is_empty() || with_next <= size_max)
        {
            let ((tag, _), Queued { flow, item }) = next.remove_entry();
            if self.last_tags.get(&flow) == Some(&tag) {
                self.last_tags.remove(&flow);
            }
            self.now = tag;
            total = with_next;
            batch.push(item);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &mut FairQueue<String>, flow: &'static str, cost: usize, count: usize) {
        (0..count).for_each(|number| queue.push(flow.into(), cost, format!("{flow}{number}")));
    }

    fn size(item: &impl AsRef<str>) -> usize {
        if item.as_ref().starts_with("large") { 1000 } else { 1 }
    }

    #[test]
    fn an_idle_flow_passes_a_backlog() {
        let mut queue = FairQueue::default();
        push(&mut queue, "large", 1000, 100);
        assert_eq!(queue.pop_batch(10, 100, size), ["large0"]);
        push(&mut queue, "small", 1, 3);
        assert_eq!(queue.pop_batch(10, 100, size), ["small0", "small1", "small2"]);
        assert_eq!(queue.pop_batch(2, 5000, size), ["large1", "large2"]);
    }

    #[test]
    fn busy_flows_share_the_cost_and_idle_time_earns_nothing() {
        let mut queue = FairQueue::default();
        push(&mut queue, "a", 2, 100);
        queue.pop_batch(50, usize::MAX, size);
        push(&mut queue, "b", 1, 100);
        assert_eq!(queue.pop_batch(100, 6, size), ["b0", "a50", "b1", "b2", "a51", "b3"]);
        assert_eq!(queue.pop_batch(usize::MAX, usize::MAX, size).len(), 144);
        assert!(queue.is_empty() && queue.last_tags.is_empty());
    }
}
