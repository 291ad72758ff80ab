//! Decides on which threads work runs, so that long work does not hold up connections and the store session.
//!
//! A task that the [`Executor`] runs is polled on the runtime's worker, like any other task, for as long as it is
//! cheap. Each poll runs on a thread of the [`pool`] instead, which users share fairly, if the task is known to be
//! expensive (it has called [`offload`], or has used up its time slice at a [`checkpoint`]) or if the recent polls of
//! its user were long on average. A few requests of such users may stay on the workers.
//!
//! Any other long poll stays on its worker, and the [`watchdog`] makes another worker take over.
//! `docs/decisions/overload.md` gives the reasons.

mod account;
mod pool;
mod shutdown;
pub mod watchdog;

use std::cell::Cell;
use std::future::poll_fn;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, StreamExt};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use account::Account;
use pool::Pool;
use shutdown::BlockingPolls;
use watchdog::Bell;

/// A body or stored object of this size takes about a millisecond to decode, validate and encode.
pub const LARGE_INPUT_BYTES: usize = 32 << 10;
/// How long a poll may last on a worker before a [`checkpoint`] ends it.
const WORKER_SLICE: Duration = Duration::from_millis(1);
/// The same in the pool, where a long poll delays only other expensive work, and each one costs two thread switches.
const POOL_SLICE: Duration = Duration::from_millis(4);
/// The requests of heavy users stay on the workers while their average polls add up to at most this. That bounds the
/// delay of other requests, and spares a user with a few requests in flight the thread switches.
const TOLERATED_MICROS: usize = 10_000;
/// Users are hashed to this many accounts, which bounds the memory and needs no lock.
const ACCOUNTS: usize = 1024;

tokio::task_local! {
    /// The poll that is in progress.
    static SLICE: Cell<TimeSlice>;
}

/// Runs the requests, response bodies and background tasks of a front-end.
pub struct Executor {
    accounts: Box<[Account]>,
    hasher: RandomState,
    pool: Arc<Pool>,
    /// What is left of [`TOLERATED_MICROS`].
    tolerance: Semaphore,
    blocking_polls: BlockingPolls,
    pub bell: Arc<Bell>,
}

/// Is told how long each poll of a task has taken.
pub trait Meter: Send + Sync + 'static {
    fn record_poll(&self, time: Duration);
}

/// For work that no client has asked for.
#[derive(Clone)]
struct Unmetered;

impl Meter for Unmetered {
    fn record_poll(&self, _: Duration) {}
}

impl<M: Meter> Meter for Arc<M> {
    fn record_poll(&self, time: Duration) {
        M::record_poll(self, time);
    }
}

impl Meter for kuorum_diagnostics::Account {
    #[inline]
    fn record_poll(&self, time: Duration) {
        self.add_cpu(time);
    }
}

/// The account that the work of a task is charged to. A task without one never leaves its worker.
#[derive(Clone, Copy)]
pub struct AccountId(usize);

/// The state of a task between its polls.
#[derive(Clone, Copy, Default)]
struct Task {
    account: Option<AccountId>,
    /// Whether all further polls belong in the pool.
    expensive: bool,
    /// Whether the task may stay on its worker although its user is heavy.
    tolerated: bool,
}

#[derive(Clone, Copy)]
struct TimeSlice {
    task: Task,
    ends: Instant,
    thread: Thread,
}

/// Where a poll runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Thread {
    Worker,
    Pool,
}

impl Executor {
    /// Sizes the pool so that one user can keep all `cores` busy and still leaves as many threads to other users.
    pub fn new(cores: usize) -> Self {
        let threads_per_user = cores.max(2);
        Executor {
            accounts: (0..ACCOUNTS).map(|_| Account::new(threads_per_user)).collect(),
            hasher: RandomState::new(),
            pool: Pool::new(2 * threads_per_user),
            tolerance: Semaphore::new(TOLERATED_MICROS),
            blocking_polls: BlockingPolls::default(),
            bell: Arc::default(),
        }
    }

    fn account_for(&self, name: impl Hash) -> AccountId {
        AccountId(self.hasher.hash_one(name) as usize % ACCOUNTS)
    }

    /// Runs a request. Also returns the account that the request has named with [`Executor::charge_to`].
    pub async fn run<F>(self: &Arc<Self>, request: F, meter: &(impl Meter + Clone)) -> (F::Output, Option<AccountId>)
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (output, task) = self.drive(Box::pin(request), Task::default(), meter).await;
        (output, task.account)
    }

    /// Runs a background task. It always runs in the pool, since it is not latency-sensitive and handles objects of any
    /// size.
    pub fn background<F>(self: &Arc<Self>, name: &str, work: F) -> impl Future<Output = ()> + Send + use<F>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let this = self.clone();
        let task = Task {
            account: Some(self.account_for(name)),
            expensive: true,
            tolerated: false,
        };
        async move { this.drive(Box::pin(work), task, &Unmetered).await.0 }
    }

    /// Runs a task that reads files. Each poll has a blocking thread of its own, so a disk that hangs stops only this
    /// task.
    pub async fn blocking(self: Arc<Self>, mut work: BoxFuture<'static, ()>) {
        let wakeup = Arc::new(Wakeup::default());
        loop {
            let this = self.clone();
            let waker = Waker::from(wakeup.clone());
            let poll = move || {
                let progress = this.blocking_polls.track(|| work.poll_unpin(&mut Context::from_waker(&waker)));
                progress.is_pending().then_some(work)
            };
            let Ok(Some(unfinished)) = tokio::task::spawn_blocking(poll).await else {
                return;
            };

            work = unfinished;
            wakeup.0.notified().await;
        }
    }

    /// Stops polling tasks outside of the workers. Must be called before the runtime shuts down.
    pub async fn stop(&self) {
        self.blocking_polls.stop().await;
    }

    /// Runs the producer of a response body.
    pub fn stream<S, M>(self: Arc<Self>, account: AccountId, items: S, meter: M) -> impl Stream<Item = S::Item> + Send
    where
        M: Meter + Clone,
        S: Stream<Item: Send> + Unpin + Send + 'static,
    {
        let next = move |(this, items, meter): (Arc<Self>, S, M)| async move {
            let task = Task { account: Some(account), ..Task::default() };
            let ((item, items), _) = this.drive(items.into_future(), task, &meter).await;
            Some((item?, (this, items, meter)))
        };
        futures_util::stream::unfold((self, items, meter), next).fuse()
    }

    /// Charges the current task to `user`. If the user's recent polls were long, the task either gets a permit to stay
    /// on its worker, which it must hold until it ends, or moves to the pool.
    pub async fn charge_to(&self, user: impl Hash) -> Option<SemaphorePermit<'_>> {
        let id = self.account_for(user);
        update_task(|task| task.account = Some(id));

        let account = &self.accounts[id.0];
        if !account.is_heavy() {
            return None;
        }
        let Ok(permit) = self.tolerance.try_acquire_many(account.average_micros()) else {
            leave_worker().await;
            return None;
        };

        update_task(|task| task.tolerated = true);
        // Otherwise requests that need only one poll would never hold their permits at the same time.
        tokio::task::yield_now().await;
        Some(permit)
    }

    /// Returns the account of a task whose next poll belongs in the pool.
    fn account_in_pool(&self, task: Task) -> Option<AccountId> {
        task.account
            .filter(|account| task.expensive || (!task.tolerated && self.accounts[account.0].is_heavy()))
    }

    /// Polls `work` to its end. If this future is dropped, `work` is dropped after the poll that is in progress.
    async fn drive<F>(self: &Arc<Self>, mut work: F, mut task: Task, meter: &(impl Meter + Clone)) -> (F::Output, Task)
    where
        F: Future<Output: Send> + Unpin + Send + 'static,
    {
        loop {
            let progress;
            match self.account_in_pool(task) {
                Some(account) => {
                    (work, task, progress) = Box::pin(self.poll_in_pool(account, work, task, meter.clone())).await
                }
                None => {
                    self.bell.ring();
                    (task, progress) =
                        poll_fn(|cx| Poll::Ready(self.poll(&mut work, task, meter, Thread::Worker, cx))).await;
                    if progress.is_pending() {
                        futures_util::pending!();
                    }
                }
            }

            if let Poll::Ready(output) = progress {
                return (output, task);
            }
        }
    }

    /// Polls `work` once in the pool. If it is pending, waits until it is woken.
    async fn poll_in_pool<F>(
        self: &Arc<Self>,
        account: AccountId,
        mut work: F,
        task: Task,
        meter: impl Meter,
    ) -> (F, Task, Poll<F::Output>)
    where
        F: Future<Output: Send> + Unpin + Send + 'static,
    {
        let wakeup = Arc::new(Wakeup::default());
        let this = self.clone();
        let waker = Waker::from(wakeup.clone());
        let poll = move || {
            let (task, progress) = this.poll(&mut work, task, &meter, Thread::Pool, &mut Context::from_waker(&waker));
            (work, task, progress)
        };
        let (work, task, progress) = self.pool.run(&self.accounts[account.0], poll).await;
        if progress.is_pending() {
            wakeup.0.notified().await;
        }
        (work, task, progress)
    }

    /// Polls `work` once on this thread, and records how long that took.
    fn poll<F>(
        &self,
        work: &mut F,
        task: Task,
        meter: &impl Meter,
        thread: Thread,
        cx: &mut Context<'_>,
    ) -> (Task, Poll<F::Output>)
    where
        F: Future + Unpin,
    {
        let started = Instant::now();
        let length = match thread {
            Thread::Worker => WORKER_SLICE,
            Thread::Pool => POOL_SLICE,
        };
        let slice = TimeSlice { task, ends: started + length, thread };

        let mut poll = || match thread {
            Thread::Worker => work.poll_unpin(cx),
            Thread::Pool => self.blocking_polls.track(|| work.poll_unpin(cx)),
        };
        // The work changes its task's state through `SLICE`, so that state is read back after the poll.
        let (progress, task) = SLICE.sync_scope(Cell::new(slice), || (poll(), SLICE.with(Cell::get).task));
        let time = started.elapsed();
        meter.record_poll(time);
        if let Some(account) = task.account {
            self.accounts[account.0].record_poll(time);
        }
        (task, progress)
    }
}

/// The waker of a poll in the pool. It retains a wake-up that arrives before the poll has returned.
#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Moves the rest of the current task to the pool. Call it before work that is long and cannot be divided.
pub async fn offload() {
    update_task(|task| task.expensive = true);
    leave_worker().await;
}

/// Call this in each round of a long loop. When the time slice is used up, the task yields and continues in the pool.
/// That is also where it stops if its client is gone or its deadline has passed.
pub async fn checkpoint() {
    if should_yield() {
        update_task(|task| task.expensive = true);
        yield_once().await;
    }
}

/// Whether the time slice of the current poll is used up: [`checkpoint`] for code that is not `async`.
pub fn should_yield() -> bool {
    SLICE.try_with(|slice| slice.get().ends <= Instant::now()).unwrap_or(false)
}

fn update_task(change: impl FnOnce(&mut Task)) {
    // Outside of the executor there is no task to update.
    let _ = SLICE.try_with(|cell| {
        let mut slice = cell.get();
        change(&mut slice.task);
        cell.set(slice);
    });
}

async fn leave_worker() {
    if SLICE.try_with(|slice| slice.get().thread == Thread::Worker).unwrap_or(false) {
        yield_once().await;
    }
}

/// Unlike `tokio::task::yield_now`, this does not leave the wake-up with the worker, which may be about to block.
async fn yield_once() {
    poll_fn(|cx| {
        cx.waker().wake_by_ref();
        Poll::Ready(())
    })
    .await;
    futures_util::pending!();
}

#[cfg(test)]
mod tests;
