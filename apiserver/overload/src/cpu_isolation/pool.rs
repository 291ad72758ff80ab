//! A limited number of tokio's blocking threads, shared among users by start-time fair queuing.
//!
//! The next free thread goes to the user who has had the least time lately. So a user with one job is served before a
//! user with a thousand, and users who all have a backlog get equal time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;

use super::account::Account;

pub struct Pool(Mutex<PoolState>);

#[derive(Default)]
struct PoolState {
    /// Invariant: no job waits while a thread is free.
    free: usize,
    /// The virtual time: the latest start time of a job that got a thread.
    now_nanos: u64,
    arrivals: u64,
    /// By virtual start time, then by arrival.
    waiting: BTreeMap<(u64, u64), oneshot::Sender<Slot>>,
}

/// A permit to use a thread. Dropping it hands it to the next job.
struct Slot(Option<Arc<Pool>>);

impl Pool {
    pub fn new(threads: usize) -> Arc<Self> {
        Arc::new(Pool(Mutex::new(PoolState { free: threads, ..PoolState::default() })))
    }

    /// Runs `job` when `account` is scheduled. A job that has started keeps its thread even if this future is dropped.
    pub async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        account: &Account,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let pool = self.clone();
        let threads = account.threads.clone();
        let finish = account.finish_nanos.clone();
        let queued = async move {
            let share = threads.acquire_owned().await;
            let (start, slot) = pool.enqueue(finish.load(Relaxed));
            let slot = slot.await;

            let run = move || {
                let started = Instant::now();
                let output = job();
                let duration = started.elapsed();
                finish.fetch_max(start, Relaxed);
                finish.fetch_add(duration.as_nanos() as u64, Relaxed);
                drop((slot, share));
                metrics::histogram!("kuorum_offloaded_poll_duration_seconds").record(duration);
                output
            };
            spawn_blocking(run).await
        };

        // The job waits in a task of its own. The caller may be a loopback request inside a task that needs a thread to
        // be polled, and would deadlock if it were granted the last one.
        let running = AbortOnDropHandle::new(tokio::spawn(queued));
        match running.await.flatten().map_err(|error| error.try_into_panic()) {
            Ok(output) => output,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and is about to drop this task.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    /// Queues a job whose user's previous job ended at `finish`. Returns its virtual start time and the receiver of its
    /// slot.
    fn enqueue(self: &Arc<Self>, finish: u64) -> (u64, oneshot::Receiver<Slot>) {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.0.lock();
        let start = state.now_nanos.max(finish);

        if state.free == 0 {
            state.arrivals += 1;
            let position = (start, state.arrivals);
            state.waiting.insert(position, sender);
        } else {
            state.free -= 1;
            state.now_nanos = start;
            drop(state);
            // The receiver is alive.
            let _ = sender.send(Slot(Some(self.clone())));
        }
        (start, receiver)
    }

    /// Takes the next job from the queue, or counts a thread as free.
    fn next_waiting(&self) -> Option<oneshot::Sender<Slot>> {
        let mut state = self.0.lock();
        let Some(((start, _), sender)) = state.waiting.pop_first() else {
            state.free += 1;
            return None;
        };
        state.now_nanos = state.now_nanos.max(start);
        Some(sender)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some(pool) = self.0.take() else { return };
        while let Some(sender) = pool.next_waiting() {
            match sender.send(Slot(Some(pool.clone()))) {
                Ok(()) => return,
                // The job was cancelled while it waited. Emptying its slot keeps this from recursing.
                Err(mut unused) => unused.0 = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_user_with_the_least_time_goes_first_and_cancelled_jobs_are_skipped() {
        let pool = Pool::new(1);
        let running = pool.enqueue(0).1.try_recv().unwrap();
        let mut heavy = pool.enqueue(900).1;
        let cancelled = pool.enqueue(0).1;
        let mut light = pool.enqueue(5).1;
        drop(cancelled);
        drop(running);
        let running = light.try_recv().unwrap();
        assert!(matches!(heavy.try_recv(), Err(oneshot::error::TryRecvError::Empty)));

        drop(running);
        drop(heavy.try_recv().unwrap());
        assert_eq!(pool.0.lock().free, 1);
        assert_eq!(pool.enqueue(0).0, 900, "an idle user accumulates no credit");
    }
}
