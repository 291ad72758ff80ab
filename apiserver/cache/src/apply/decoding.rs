//! Decodes the values of a batch of events on several threads.
//!
//! Decoding is most of the work of the one task that applies events, and the only part that needs no order. That task
//! works from the start of the batch, and other threads from its end. It never waits for them, so a batch takes no
//! longer if no core is free.

use std::ops::Range;
use std::sync::Arc;

use kuorum_proto::v1;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::resource::{DecodedValue, Resource};

/// Values of this size take about half a millisecond, which is worth waking a thread.
const BYTES_PER_THREAD_MIN: usize = 32 << 10;
const THREADS_MAX: usize = 8;

pub(super) struct Decoding {
    resource: Resource,
    events: Vec<v1::Event>,
    progress: Mutex<Progress>,
}

struct Progress {
    /// The indexes of the events that no thread has begun.
    unclaimed: Range<usize>,
    /// What the other threads have decoded, for each event.
    values: Vec<Option<DecodedValue>>,
}

impl Decoding {
    pub fn start(resource: &Resource, events: Vec<v1::Event>) -> Arc<Self> {
        let bytes: usize = events.iter().map(|event| event.value.len()).sum();
        let threads = (bytes / BYTES_PER_THREAD_MIN).min(events.len()).min(THREADS_MAX);
        let progress = Progress {
            unclaimed: 0..events.len(),
            values: events.iter().map(|_| None).collect(),
        };
        let decoding = Arc::new(Decoding {
            resource: resource.clone(),
            events,
            progress: progress.into(),
        });

        if let Ok(runtime) = Handle::try_current() {
            for _ in 1..threads.min(runtime.metrics().num_workers()) {
                // A spawned task would wait behind this one, on the same worker.
                let decoding = decoding.clone();
                runtime.spawn_blocking(move || while decoding.decode_last_unclaimed() {});
            }
        }
        decoding
    }

    /// Returns the events in order, each with its value unless it is a delete.
    pub fn events(&self) -> impl Iterator<Item = (&v1::Event, Option<DecodedValue>)> {
        self.events.iter().enumerate().map(|(index, event)| {
            let mut progress = self.progress.lock();
            progress.unclaimed.start = index + 1;
            let decoded = progress.values[index].take();
            drop(progress);
            (event, decoded.or_else(|| self.resource.decode_new_value(event)))
        })
    }

    /// Returns whether there was such an event.
    fn decode_last_unclaimed(&self) -> bool {
        let Some(index) = self.progress.lock().unclaimed.next_back() else {
            return false;
        };
        let value = self.resource.decode_new_value(&self.events[index]);
        self.progress.lock().values[index] = value;
        true
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::apply::tests::{put, things};

    #[test]
    fn each_event_gets_its_own_value_whichever_thread_has_decoded_it() {
        let (_context, resource) = things();
        let random = &mut StdRng::seed_from_u64(1);
        for count in 0..40 {
            let mut events = Vec::from_iter((1..=count).map(|revision| put("a", revision)));
            for event in events.iter_mut().filter(|_| random.random_bool(0.2)) {
                event.set_kind(v1::event::Kind::Delete);
            }

            let decoding = Decoding::start(&resource, events.clone());
            let mut decoded = decoding.events();
            for expected in &events {
                while random.random_bool(0.5) && decoding.decode_last_unclaimed() {}
                match decoded.next().unwrap() {
                    (event, Some(DecodedValue::Object(object))) => {
                        assert_eq!((event, object.revision()), (expected, expected.revision));
                        assert_eq!(event.kind(), v1::event::Kind::Put);
                    }
                    (event, _) => assert_eq!((event, event.kind()), (expected, v1::event::Kind::Delete)),
                }
            }
            assert!(decoded.next().is_none() && !decoding.decode_last_unclaimed());
        }
    }
}
