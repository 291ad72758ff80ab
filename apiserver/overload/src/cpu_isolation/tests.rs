//! Executor tests. They run on a single-threaded runtime, whose thread acts as the only worker.

use std::assert_matches;
use std::sync::mpsc;
use std::thread;

use tokio::sync::oneshot;

use super::*;

fn executor() -> Arc<Executor> {
    Arc::new(Executor::new(1))
}

/// A user who does not share the account of `other`.
fn user_with_other_account(executor: &Executor, other: &str) -> String {
    let mut names = (0..).map(|number| format!("user-{number}"));
    names
        .find(|name| executor.account_for(name).0 != executor.account_for(other).0)
        .unwrap()
}

async fn request<F>(executor: Arc<Executor>, user: impl Into<String>, work: F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    let inner = executor.clone();
    let user = user.into();
    let charged = async move {
        let _permit = inner.charge_to(&user).await;
        work.await
    };
    executor.run(charged, &Unmetered).await.0
}

async fn runs_on_worker(executor: &Arc<Executor>, user: &str) -> bool {
    request(executor.clone(), user, async { thread::current().id() }).await == thread::current().id()
}

#[tokio::test]
async fn only_a_user_with_long_polls_leaves_the_worker_and_only_for_a_while() {
    let executor = executor();
    executor.accounts[executor.account_for("heavy").0].record_poll(Duration::from_secs(1));
    assert!(!runs_on_worker(&executor, "heavy").await);
    assert!(runs_on_worker(&executor, &user_with_other_account(&executor, "heavy")).await);

    while executor.accounts[executor.account_for("heavy").0].is_heavy() {
        runs_on_worker(&executor, "heavy").await;
    }
    assert!(runs_on_worker(&executor, "heavy").await);
}

#[tokio::test]
async fn only_a_few_requests_of_a_heavy_user_stay_on_the_worker() {
    let executor = executor();
    // The average becomes 6 ms, which leaves room for one request.
    executor.accounts[executor.account_for("heavy").0].record_poll(Duration::from_millis(32 * 6));
    let requests = (0..4).map(|_| runs_on_worker(&executor, "heavy"));
    assert_eq!(futures_util::future::join_all(requests).await, [true, false, false, false]);
    assert_eq!(executor.tolerance.available_permits(), TOLERATED_MICROS);
}

#[tokio::test]
async fn loopback_requests_cannot_take_all_threads_from_the_task_that_polls_them() {
    let executor = executor();
    let requests = futures_util::future::join_all((0..8).map(|_| request(executor.clone(), "same", offload())));
    let task = executor.background("same", requests.map(drop));
    tokio::time::timeout(Duration::from_secs(60), task).await.expect("deadlock");
}

#[tokio::test]
async fn response_body_of_a_heavy_user_is_produced_in_the_pool() {
    let executor = executor();
    let account = executor.account_for("heavy");
    executor.accounts[account.0].record_poll(Duration::from_secs(1));
    let threads = futures_util::stream::repeat_with(|| thread::current().id()).take(3);
    let threads: Vec<_> = executor.stream(account, threads, Unmetered).collect().await;
    assert_eq!(threads.len(), 3);
    assert!(!threads.contains(&thread::current().id()));
}

#[tokio::test]
async fn a_loop_moves_to_the_pool_and_stops_when_its_client_leaves() {
    let worker = thread::current().id();
    let (moved, has_moved) = oneshot::channel();
    let (alive, dropped) = oneshot::channel::<()>();
    let client = tokio::spawn(request(executor(), "a", async move {
        let _alive = alive;
        while thread::current().id() == worker {
            checkpoint().await;
        }

        moved.send(()).unwrap();
        loop {
            checkpoint().await;
        }
    }));

    has_moved.await.unwrap();
    client.abort();
    assert_matches!(dropped.await, Err(tokio::sync::oneshot::error::RecvError { .. }));
}

#[tokio::test]
async fn a_loop_stops_at_its_deadline() {
    let endless = async {
        loop {
            checkpoint().await;
        }
    };
    let limited = tokio::time::timeout(5 * POOL_SLICE, endless);
    let outcome = request(executor(), "a", limited).await;
    assert_matches!(outcome, Err(tokio::time::error::Elapsed { .. }));
}

#[tokio::test]
async fn one_user_cannot_take_all_threads_even_by_cancelling() {
    let executor = executor();
    let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    let mut releases = Vec::new();

    for number in 0..8 {
        let started = started.clone();
        let (release, released) = mpsc::channel::<()>();
        releases.push(release);

        let client = tokio::spawn(request(executor.clone(), "flood", async move {
            offload().await;
            started.send(()).unwrap();
            released.recv()
        }));
        if number < 2 {
            starts.recv().await;
            client.abort();
        }
    }

    let other = tokio::spawn(request(executor.clone(), user_with_other_account(&executor, "flood"), offload()));
    other.await.unwrap();
    assert!(starts.is_empty());

    drop(releases);
    for _ in 2..8 {
        starts.recv().await;
    }
}

#[tokio::test]
async fn a_background_task_runs_in_the_pool_and_its_panic_reaches_the_caller() {
    let worker = thread::current().id();
    let task = executor().background("task", async move {
        tokio::time::sleep(WORKER_SLICE).await;
        assert_eq!(thread::current().id(), worker, "expected by the test");
    });
    assert!(tokio::spawn(task).await.unwrap_err().is_panic());
}

/// Returns work whose first poll blocks its thread until `release` is dropped, and which must not be polled again.
fn blocked_work(started: oneshot::Sender<()>, release: mpsc::Receiver<()>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        started.send(()).unwrap();
        assert_eq!(release.recv(), Err(mpsc::RecvError));
        yield_once().await;
        unreachable!("polled after the executor has stopped");
    })
}

#[tokio::test(start_paused = true)]
async fn stop_waits_for_the_poll_in_progress_and_prevents_the_next() {
    type Run = fn(Arc<Executor>, BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;
    let in_pool: Run = |executor, work| executor.background("task", work).boxed();
    let on_own_thread: Run = |executor, work| executor.blocking(work).boxed();

    for run in [in_pool, on_own_thread] {
        let executor = executor();
        let (started, has_started) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let task = tokio::spawn(run(executor.clone(), blocked_work(started, released)));
        has_started.await.unwrap();

        let mut stop = std::pin::pin!(executor.stop());
        assert!(stop.as_mut().now_or_never().is_none());
        drop(release);
        stop.await;

        // The paused clock advances only once all threads are idle.
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(!task.is_finished());
    }
}

#[tokio::test(start_paused = true)]
async fn stop_does_not_wait_for_a_disk_that_hangs() {
    let executor = executor();
    let (started, has_started) = oneshot::channel();
    let (_release, released) = mpsc::channel();
    tokio::spawn(executor.clone().blocking(blocked_work(started, released)));
    has_started.await.unwrap();

    let mut stop = std::pin::pin!(executor.stop());
    assert!(stop.as_mut().now_or_never().is_none());
    tokio::time::advance(Duration::from_secs(60)).await;
    assert!(stop.now_or_never().is_some());
}
