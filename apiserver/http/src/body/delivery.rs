//! Aborts responses that their clients do not read: at their timeout, or earlier if they hold too much memory.
//!
//! hyper does not poll a body while the client's window is closed or the socket is full, so a body cannot enforce its
//! own timeout. However, a response is blocked exactly when one of its parts is queued but not yet written. Queued
//! parts are registered here, and a single task periodically inspects them. Each thread registers them in a
//! shard of its own, so that responses share no lock.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Buf;
use futures_util::future::AbortHandle;
use futures_util::task::AtomicWaker;
use kuorum_cache::Abort;
use parking_lot::Mutex;
use tokio::time::Instant;

const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// No response is aborted before this time, even if it reports a timeout or its pin exceeds the budget at once.
const GRACE: Duration = Duration::from_secs(1);
/// If resetting an HTTP/2 stream has not released its parts after this long, the connection is closed.
const RESET_TIMEOUT: Duration = Duration::from_secs(2);
/// The budget for the parts of stalled responses. The largest is not counted, so that any one response can complete.
const STALLED_BYTES_MAX: usize = 64 << 20;
/// A part is stalled while its response advances, within one `GRACE`, by less than this many bytes or by less than the
/// part's size divided by `PROGRESS_SHARE_MIN`.
const PROGRESS_BYTES_MIN: usize = 32 << 10;
const PROGRESS_SHARE_MIN: usize = 16;
const SHARDS: usize = 32;

thread_local! {
    static SHARD: usize = {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS
    };
}

/// A response extension that limits how long the body may wait for its client.
#[derive(Clone, Default)]
pub struct SendLimits {
    /// `None` for streams without a timeout, such as logs.
    pub deadline: Option<Instant>,
    /// After the deadline, a client that keeps reading may finish if it pauses no longer than this.
    pub idle_timeout: Duration,
    /// Signals that the body must release the old object versions that it pins.
    pub abort: Abort,
    /// Additional memory that the body holds to generate later parts. It counts while the response is stalled.
    pub held_bytes: usize,
}

impl SendLimits {
    pub fn until(deadline: Instant) -> Self {
        SendLimits { deadline: Some(deadline), ..SendLimits::default() }
    }
}

/// Handles for aborting a response from another task.
#[derive(Clone)]
pub struct AbortHandles {
    /// Resets the response's HTTP/2 stream.
    pub stream: Option<AbortHandle>,
    pub connection: AbortHandle,
}

/// The reason a response was aborted.
#[derive(Clone, Copy, Debug)]
enum AbortCause {
    Timeout,
    PinnedBudget,
    StalledBudget,
}

#[derive(Clone, Copy, Default)]
struct Stats {
    stalled_bytes: usize,
    /// Indexed by `AbortCause`.
    aborted: [u64; 3],
}

/// The queued parts of all responses of a front-end.
#[derive(Clone, Default)]
pub struct Deliveries(Arc<Queue>);

#[derive(Default)]
struct Queue {
    shards: [Shard; SHARDS],
    /// Cleared only while all shards are locked and empty.
    has_sweeper: AtomicBool,
    /// What the memory limit leaves for stalled parts.
    cap_bytes: Mutex<Option<usize>>,
    stats: Mutex<Stats>,
}

/// Has a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
struct Shard(Mutex<Parts>);

#[derive(Default)]
struct Parts {
    /// In order of arrival.
    by_id: BTreeMap<u64, QueuedPart>,
    next_id: u64,
}

struct QueuedPart {
    delivery: Arc<Delivery>,
    buffer: Buffer,
    /// `None` until a sweep has seen the part.
    progress: Option<Progress>,
}

/// Identifies memory, so that bytes that many responses share, such as a watch event, are counted once.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Buffer {
    address: usize,
    len: usize,
}

/// When a response last made enough progress, and how much of it had been sent then.
#[derive(Clone, Copy)]
struct Progress {
    at: Instant,
    sent_bytes: usize,
}

/// A response that is being sent.
pub struct Delivery {
    deliveries: Deliveries,
    limits: SendLimits,
    abort: AbortHandles,
    started: Instant,
    aborted: Mutex<Option<Instant>>,
    sent_bytes: AtomicUsize,
    queued_parts: AtomicUsize,
    drained: AtomicWaker,
}

/// Registers one part as queued until it is dropped.
pub struct QueuedPartGuard {
    delivery: Arc<Delivery>,
    shard: usize,
    id: u64,
}

impl Deliveries {
    pub fn begin(&self, limits: SendLimits, abort: AbortHandles) -> Arc<Delivery> {
        Arc::new(Delivery {
            deliveries: self.clone(),
            limits,
            abort,
            started: Instant::now(),
            aborted: Mutex::default(),
            sent_bytes: AtomicUsize::new(0),
            queued_parts: AtomicUsize::new(0),
            drained: AtomicWaker::new(),
        })
    }

    /// Limits the buffers of stalled responses.
    pub fn set_limit(&self, bytes: usize) {
        *self.0.cap_bytes.lock() = Some(bytes);
    }

    pub fn stalled_bytes(&self) -> usize {
        self.0.stats.lock().stalled_bytes
    }

    /// Records the current totals of stalled and aborted responses in the current recorder.
    pub fn record_metrics(&self) {
        let Stats { stalled_bytes, aborted } = *self.0.stats.lock();
        metrics::gauge!("kuorum_stalled_response_bytes").set(stalled_bytes as f64);
        for (cause, count) in ["timeout", "pinned_budget", "stalled_budget"].into_iter().zip(aborted) {
            metrics::counter!("kuorum_aborted_responses_total", "cause" => cause).absolute(count);
        }
    }

    async fn sweep_until_empty(self) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let budget_bytes = STALLED_BYTES_MAX.min(self.0.cap_bytes.lock().unwrap_or(usize::MAX));
            if !self.0.sweep(Instant::now(), budget_bytes) {
                return;
            }
        }
    }
}

impl Delivery {
    pub fn enqueue(self: &Arc<Self>, part: &impl Buf) -> QueuedPartGuard {
        self.queued_parts.fetch_add(1, Ordering::Relaxed);
        let buffer = Buffer { address: part.chunk().as_ptr().addr(), len: part.remaining() };
        let queue = &self.deliveries.0;
        let shard = SHARD.with(|shard| *shard);
        let mut parts = queue.shards[shard].0.lock();
        let id = parts.next_id;
        parts.next_id += 1;
        parts
            .by_id
            .insert(id, QueuedPart { delivery: self.clone(), buffer, progress: None });

        if !queue.has_sweeper.load(Ordering::Relaxed) && !queue.has_sweeper.swap(true, Ordering::Relaxed) {
            tokio::spawn(self.deliveries.clone().sweep_until_empty());
        }
        QueuedPartGuard { delivery: self.clone(), shard, id }
    }

    /// Ready when no part is queued.
    pub fn poll_drained(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.drained.register(cx.waker());
        if self.queued_parts.load(Ordering::Acquire) == 0 {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    fn exceeded_limit(&self, now: Instant, idle: Duration) -> Option<AbortCause> {
        if now < self.started + GRACE {
            None
        } else if self.limits.deadline.is_some_and(|deadline| deadline <= now) && self.limits.idle_timeout <= idle {
            Some(AbortCause::Timeout)
        } else {
            self.limits.abort.is_pending().then_some(AbortCause::PinnedBudget)
        }
    }

    fn abort(&self, cause: AbortCause, now: Instant, stats: &mut Stats) {
        self.aborted.lock().get_or_insert_with(|| {
            tracing::debug!(?cause, "aborting a response that its client does not read");
            stats.aborted[cause as usize] += 1;
            self.abort.stream.as_ref().unwrap_or(&self.abort.connection).abort();
            now
        });
    }
}

impl QueuedPartGuard {
    pub fn record_sent(&self, bytes: usize) {
        self.delivery.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for QueuedPartGuard {
    fn drop(&mut self) {
        self.delivery.deliveries.0.shards[self.shard].0.lock().by_id.remove(&self.id);
        if self.delivery.queued_parts.fetch_sub(1, Ordering::Release) == 1 {
            self.delivery.drained.wake();
        }
    }
}

impl QueuedPart {
    /// Returns for how long the response has not made enough progress.
    fn idle(&mut self, now: Instant) -> Duration {
        let sent_bytes = self.delivery.sent_bytes.load(Ordering::Relaxed);
        let enough = PROGRESS_BYTES_MIN.max(self.buffer.len / PROGRESS_SHARE_MIN);
        match self.progress {
            Some(last) if sent_bytes - last.sent_bytes < enough => now.saturating_duration_since(last.at),
            _ => {
                self.progress = Some(Progress { at: now, sent_bytes });
                Duration::ZERO
            }
        }
    }
}

impl Queue {
    /// Returns whether any part is queued. Otherwise, the next one starts another sweeper.
    fn sweep(&self, now: Instant, budget_bytes: usize) -> bool {
        let mut shards = self.shards.each_ref().map(|shard| shard.0.lock());
        let stats = &mut *self.stats.lock();
        let has_parts = shards.iter().any(|parts| !parts.by_id.is_empty());
        self.has_sweeper.store(has_parts, Ordering::Relaxed);

        let mut stalled = Vec::new();
        for part in shards.iter_mut().flat_map(|parts| parts.by_id.values_mut()) {
            let idle = part.idle(now);
            let aborted = *part.delivery.aborted.lock();
            if let Some(aborted) = aborted {
                if aborted + RESET_TIMEOUT <= now {
                    part.delivery.abort.connection.abort();
                }
            } else if let Some(cause) = part.delivery.exceeded_limit(now, idle) {
                part.delivery.abort(cause, now, stats);
            } else if GRACE <= idle {
                stalled.push(&*part);
            }
        }

        enforce_budget(stalled, budget_bytes, now, stats);
        has_parts
    }
}

/// Keeps the newest stalled parts that fit into the budget, and aborts the responses of the others.
fn enforce_budget(mut stalled: Vec<&QueuedPart>, budget_bytes: usize, now: Instant, stats: &mut Stats) {
    let mut kept = HashMap::new();
    let mut bytes = 0;
    let mut largest = 0;
    let mut keep = |buffer: Buffer| {
        let size = buffer.len;
        *kept.entry(buffer).or_insert_with(|| {
            let fits = bytes + size - size.max(largest) <= budget_bytes;
            if fits {
                bytes += size;
                largest = size.max(largest);
            }
            fits
        })
    };

    stalled.sort_by_key(|part| part.progress.map(|progress| progress.at));
    for part in stalled.into_iter().rev() {
        // What the body holds besides its parts counts once for each response.
        let held = Buffer {
            address: Arc::as_ptr(&part.delivery).addr(),
            len: part.delivery.limits.held_bytes,
        };
        if !(keep(held) && keep(part.buffer)) {
            part.delivery.abort(AbortCause::StalledBudget, now, stats);
        }
    }

    stats.stalled_bytes = bytes;
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const MIB: usize = 1 << 20;

    fn queue(deliveries: &Deliveries, deadline: Option<Instant>, part: &Bytes) -> (AbortHandles, QueuedPartGuard) {
        let abort = AbortHandles {
            stream: Some(AbortHandle::new_pair().0),
            connection: AbortHandle::new_pair().0,
        };
        let limits = SendLimits { deadline, ..SendLimits::default() };
        (abort.clone(), deliveries.begin(limits, abort).enqueue(part))
    }

    fn is_reset(abort: &AbortHandles) -> bool {
        abort.stream.as_ref().is_some_and(AbortHandle::is_aborted)
    }

    #[tokio::test]
    async fn a_timeout_resets_the_stream_and_then_closes_the_connection() {
        let deliveries = Deliveries::default();
        let part = Bytes::from_static(b"part");
        let deadline = Instant::now() + Duration::from_secs(60);
        let (stuck, _guard) = queue(&deliveries, Some(deadline), &part);
        let (released, guard) = queue(&deliveries, Some(deadline), &part);
        let (endless, _endless) = queue(&deliveries, None, &part);
        deliveries.0.sweep(deadline - SWEEP_INTERVAL, MIB);
        assert!(!is_reset(&stuck));

        deliveries.0.sweep(deadline, MIB);
        assert!(is_reset(&stuck) && is_reset(&released) && !stuck.connection.is_aborted());
        drop(guard);
        deliveries.0.sweep(deadline + RESET_TIMEOUT, MIB);
        assert!(stuck.connection.is_aborted() && !released.connection.is_aborted() && !is_reset(&endless));
        assert_eq!(deliveries.0.stats.lock().aborted, [2, 0, 0]);
    }

    #[tokio::test]
    async fn with_an_idle_timeout_a_response_outlives_its_deadline_while_it_is_read() {
        let deliveries = Deliveries::default();
        let part = Bytes::from(vec![0; MIB]);
        let idle_timeout = 10 * GRACE;
        let abort = AbortHandles { stream: None, connection: AbortHandle::new_pair().0 };
        let deadline = Instant::now();
        let guard = deliveries
            .begin(SendLimits { idle_timeout, ..SendLimits::until(deadline) }, abort.clone())
            .enqueue(&part);
        for (seconds, bytes, is_aborted) in [(2, 0, false), (11, MIB / 4, false), (20, 1, false), (21, 0, true)] {
            guard.record_sent(bytes);
            deliveries.0.sweep(deadline + seconds * GRACE, MIB);
            assert_eq!(abort.connection.is_aborted(), is_aborted, "after {seconds} s");
        }
    }

    #[tokio::test]
    async fn held_bytes_of_a_stalled_body_count_once() {
        let deliveries = Deliveries::default();
        let part = Bytes::from_static(b"part");
        let abort = AbortHandles { stream: None, connection: AbortHandle::new_pair().0 };
        let delivery = deliveries.begin(SendLimits { held_bytes: MIB, ..SendLimits::default() }, abort);
        let _guards = [delivery.enqueue(&part), delivery.enqueue(&part)];
        let now = Instant::now();
        for (time, bytes) in [(now, 0), (now + GRACE, MIB + part.len())] {
            deliveries.0.sweep(time, MIB);
            assert_eq!(deliveries.0.stats.lock().stalled_bytes, bytes);
        }
    }

    #[tokio::test]
    async fn beyond_the_budget_the_longest_stalled_responses_are_aborted() {
        let deliveries = Deliveries::default();
        let parts = [(); 7].map(|()| Bytes::from(vec![0; MIB]));
        // The last four share one buffer.
        let queued = [0, 1, 2, 3, 4, 5, 6, 6, 6, 6].map(|index| queue(&deliveries, None, &parts[index]));
        let now = Instant::now();
        deliveries.0.sweep(now, 2 * MIB);

        // The first client keeps reading; the second reads too little to count as progress.
        queued[0].1.record_sent(MIB / 2);
        queued[1].1.record_sent(100);
        deliveries.0.sweep(now + GRACE, 2 * MIB);
        let reset: Vec<usize> = (0..queued.len()).filter(|index| is_reset(&queued[*index].0)).collect();
        assert_eq!(reset, [1, 2, 3]);
        assert_eq!(deliveries.0.stats.lock().stalled_bytes, 3 * MIB);
    }
}
