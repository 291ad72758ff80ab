//! Counts the requests that execute or wait, and the peak of the last second. Upstream: `requestWatermark`.
//!
//! A peak either still lasts, or has ended when a request left. So each request that leaves notes the count with the
//! time, and a scrape takes the largest recent note. That needs neither a timer nor a lock.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use kuorum_apiserver_http::request::info::RequestInfo;
use tokio::time::Instant;

/// The last second consists of this many intervals, of which the latest is incomplete.
const INTERVALS: u64 = 10;
const INTERVAL_MILLIS: u64 = 1000 / INTERVALS;
const COUNT_BITS: u32 = 24;
const COUNT_MAX: u64 = (1 << COUNT_BITS) - 1;

#[derive(Default)]
pub struct RequestCounts {
    pub read_only: Arc<RequestCount>,
    pub mutating: Arc<RequestCount>,
}

pub struct RequestCount {
    current: AtomicUsize,
    started: Instant,
    /// A ring with the peak of each interval in the low [`COUNT_BITS`], and the interval's number above them. One
    /// `fetch_max` thus either raises a peak or replaces an outdated one.
    peaks: [AtomicU64; INTERVALS as usize],
}

/// Counts a request until it is dropped.
pub struct CountGuard(Arc<RequestCount>);

impl RequestCounts {
    pub fn enter(&self, info: &RequestInfo<'_>) -> CountGuard {
        let count = self.count_for(info);
        count.current.fetch_add(1, Relaxed);
        CountGuard(count.clone())
    }

    /// Like [`Self::enter`], unless `limit` requests of the same kind are counted already.
    pub fn try_enter(&self, info: &RequestInfo<'_>, limit: usize) -> Option<CountGuard> {
        let count = self.count_for(info);
        let add_one = |current| (current < limit).then(|| current + 1);
        count.current.try_update(Relaxed, Relaxed, add_one).ok()?;
        Some(CountGuard(count.clone()))
    }

    /// Sets the gauge `name` in the current recorder.
    pub fn record_peaks(&self, name: &'static str) {
        metrics::gauge!(name, "request_kind" => "mutating").set(self.mutating.peak() as f64);
        metrics::gauge!(name, "request_kind" => "readOnly").set(self.read_only.peak() as f64);
    }

    fn count_for(&self, info: &RequestInfo<'_>) -> &Arc<RequestCount> {
        if info.is_read_only() { &self.read_only } else { &self.mutating }
    }
}

impl Default for RequestCount {
    fn default() -> Self {
        RequestCount {
            current: AtomicUsize::new(0),
            started: Instant::now(),
            peaks: Default::default(),
        }
    }
}

impl RequestCount {
    pub fn current(&self) -> usize {
        self.current.load(Relaxed)
    }

    fn peak(&self) -> u64 {
        let now = self.interval();
        let notes = self.peaks.iter().map(|note| note.load(Relaxed));
        let recent = notes.filter(|note| (note >> COUNT_BITS) + INTERVALS > now);
        recent.map(|note| note & COUNT_MAX).fold(self.current() as u64, u64::max)
    }

    fn leave(&self) {
        let count = self.current.fetch_sub(1, Relaxed) as u64;
        let interval = self.interval();
        let note = (interval << COUNT_BITS) | count.min(COUNT_MAX);
        self.peaks[(interval % INTERVALS) as usize].fetch_max(note, Relaxed);
    }

    fn interval(&self) -> u64 {
        self.started.elapsed().as_millis() as u64 / INTERVAL_MILLIS
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.0.leave();
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::Verb;
    use tokio::time::{Duration, advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peak_is_reported_for_a_second_after_its_end() {
        let counts = RequestCounts::default();
        let get = RequestInfo { verb: Verb::Get, ..Default::default() };
        let long = counts.enter(&get);
        drop([counts.enter(&get), counts.enter(&get)]);
        assert_eq!(counts.mutating.peak(), 0);

        advance(Duration::from_millis(900)).await;
        assert_eq!(counts.read_only.peak(), 3);
        advance(Duration::from_millis(100)).await;
        assert_eq!(counts.read_only.peak(), 1, "one request still executes");

        assert!(counts.try_enter(&get, 1).is_none());
        drop(long);
        assert_eq!(counts.read_only.peak(), 1, "neither the old peak nor the rejected request counts");

        advance(Duration::from_secs(1)).await;
        assert_eq!(counts.read_only.peak(), 0);
    }
}
