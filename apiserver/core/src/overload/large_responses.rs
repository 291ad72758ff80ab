//! Limits the large responses that are being sent, for each flow and priority level.
//!
//! Responses that share the CPU and the network all finish late, and beyond some number none finishes before its timeout.
//! So a few are sent at full speed, and the others wait.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Lists with less JSON than this are limited only by seats.
pub const LARGE_BYTES_MIN: usize = 1 << 20;
/// A list counts with its size, within these bounds. A flow's budget is the upper bound for each core, so it sends
/// between one and eight responses per core.
const COUNTED_BYTES: RangeInclusive<usize> = 8 << 20..=64 << 20;
/// A level has the budget of this many flows, so that one flow leaves room for the others.
const FLOWS_PER_LEVEL: usize = 2;
const FLOW_QUEUE_MAX: usize = 128;
const LEVEL_QUEUE_MAX: usize = 1024;

/// The hashes of a priority level and of one of its flows.
#[derive(Clone, Copy)]
pub struct FlowId {
    pub level: u64,
    pub flow: u64,
}

/// What a request is about to send.
#[derive(Clone, Copy)]
pub struct Demand {
    /// The size of the list, including the pages that follow.
    pub bytes: usize,
    /// Whether this is a later page. Those go first, because the earlier pages are wasted unless the list completes.
    pub continues: bool,
}

pub struct LargeResponses {
    flow_bytes_max: usize,
    /// The responses of each level that has any, in order of arrival.
    levels: Mutex<HashMap<u64, Level>>,
}

#[derive(Default)]
struct Level {
    sending: Vec<Arc<Entry>>,
    waiting: Vec<Arc<Entry>>,
}

struct Entry {
    id: FlowId,
    demand: Demand,
    admitted: Notify,
}

/// A response's position in the queue, and then its share of the budget. Released on drop.
pub struct Reservation {
    responses: Arc<LargeResponses>,
    entry: Arc<Entry>,
}

impl LargeResponses {
    pub fn new(cores: usize) -> Self {
        LargeResponses { flow_bytes_max: cores * COUNTED_BYTES.end(), levels: Mutex::default() }
    }

    /// Admits or queues a response. Returns `None` if the queue is full.
    pub fn reserve(self: &Arc<Self>, id: FlowId, demand: Demand) -> Option<Reservation> {
        let mut levels = self.levels.lock();
        let level = levels.entry(id.level).or_default();
        // Later pages have a queue of their own, which new lists cannot fill.
        let queue = level.waiting.iter().filter(|other| other.demand.continues == demand.continues);
        if queue.clone().count() >= LEVEL_QUEUE_MAX
            || queue.filter(|other| other.id.flow == id.flow).count() >= FLOW_QUEUE_MAX
        {
            return None;
        }
        let bytes = demand.bytes.clamp(*COUNTED_BYTES.start(), *COUNTED_BYTES.end());
        let entry = Arc::new(Entry { id, demand: Demand { bytes, ..demand }, admitted: Notify::new() });
        level.waiting.push(entry.clone());
        level.dispatch(self.flow_bytes_max);
        Some(Reservation { responses: self.clone(), entry })
    }

    /// Sets the gauges in the current recorder.
    pub fn record_metrics(&self) {
        let levels = self.levels.lock();
        let total = |count: fn(&Level) -> usize| levels.values().map(count).sum::<usize>() as f64;
        metrics::gauge!("kuorum_large_responses", "state" => "sending").set(total(|level| level.sending.len()));
        metrics::gauge!("kuorum_large_responses", "state" => "waiting").set(total(|level| level.waiting.len()));
    }
}

impl Level {
    fn dispatch(&mut self, flow_bytes_max: usize) {
        while let Some(index) = self.next(flow_bytes_max) {
            let entry = self.waiting.remove(index);
            entry.admitted.notify_one();
            self.sending.push(entry);
        }
    }

    /// Returns the position of the response to admit now: the first one of the flow that sends the least.
    fn next(&self, flow_bytes_max: usize) -> Option<usize> {
        let mut bytes_by_flow: HashMap<u64, usize> = HashMap::new();
        for entry in &self.sending {
            *bytes_by_flow.entry(entry.id.flow).or_default() += entry.demand.bytes;
        }
        if bytes_by_flow.values().sum::<usize>() >= FLOWS_PER_LEVEL * flow_bytes_max {
            return None;
        }
        let ranks = self.waiting.iter().enumerate().map(|(index, entry)| {
            (bytes_by_flow.get(&entry.id.flow).copied().unwrap_or(0), !entry.demand.continues, index)
        });
        ranks.min().filter(|(bytes, ..)| *bytes < flow_bytes_max).map(|(.., index)| index)
    }
}

impl Reservation {
    /// Resolves, once, when the response may be sent.
    pub async fn admitted(&self) {
        self.entry.admitted.notified().await;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut levels = self.responses.levels.lock();
        let Some(level) = levels.get_mut(&self.entry.id.level) else { return };
        for entries in [&mut level.sending, &mut level.waiting] {
            entries.retain(|entry| !Arc::ptr_eq(entry, &self.entry));
        }
        level.dispatch(self.responses.flow_bytes_max);
        if level.sending.is_empty() {
            levels.remove(&self.entry.id.level);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const LIST: Demand = Demand { bytes: 1 << 30, continues: false };
    const PAGE: Demand = Demand { continues: true, ..LIST };

    fn flow(flow: u64) -> FlowId {
        FlowId { level: 0, flow }
    }

    fn is_admitted(reservation: &Reservation) -> bool {
        reservation.admitted().now_or_never().is_some()
    }

    #[test]
    fn a_flow_leaves_room_in_its_level_and_a_level_affects_no_other() {
        let responses = Arc::new(LargeResponses::new(1));
        let ids = [flow(1), flow(1), flow(2), flow(3), FlowId { level: 1, flow: 1 }];
        let reservations = ids.map(|id| responses.reserve(id, LIST).unwrap());
        assert_eq!(reservations.each_ref().map(is_admitted), [true, false, true, false, true]);
        let [_sending, same_flow, finished, other_flow, _] = reservations;
        drop(finished);
        assert!(is_admitted(&other_flow) && !is_admitted(&same_flow));
    }

    #[test]
    fn a_later_page_overtakes_a_full_queue_of_new_lists() {
        let responses = Arc::new(LargeResponses::new(1));
        let mut lists: Vec<_> = std::iter::from_fn(|| responses.reserve(flow(1), LIST)).collect();
        assert_eq!(lists.len(), 1 + FLOW_QUEUE_MAX);
        let page = responses.reserve(flow(1), PAGE).unwrap();
        lists.remove(0);
        assert!(is_admitted(&page) && !lists.iter().any(is_admitted));
        drop((page, lists));
        assert!(responses.levels.lock().is_empty());
    }
}
