//! Scheduler tests. They run on a single-threaded runtime, whose thread acts as the only worker.

use std::sync::mpsc;
use std::thread;

use tokio::sync::oneshot;

use super::*;

fn scheduler() -> Arc<Scheduler> {
    Arc::new(Scheduler::new(1))
}

/// A user who does not share the account of `other`.
fn user_with_other_account(scheduler: &Scheduler, other: &str) -> String {
    let mut names = (0..).map(|number| format!("user-{number}"));
    names.find(|name| scheduler.account_for(name).0 != scheduler.account_for(other).0).unwrap()
}

async fn request<F>(scheduler: Arc<Scheduler>, user: impl Into<String>, work: F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    let (inner, user) = (scheduler.clone(), user.into());
    let charged = async move {
        let _permit = inner.charge_to(&user).await;
        work.await
    };
    scheduler.run(charged).await.0
}

async fn runs_on_worker(scheduler: &Arc<Scheduler>, user: &str) -> bool {
    request(scheduler.clone(), user, async { thread::current().id() }).await == thread::current().id()
}

#[tokio::test]
async fn only_a_user_with_long_polls_leaves_the_worker_and_only_for_a_while() {
    let scheduler = scheduler();
    scheduler.accounts[scheduler.account_for("heavy").0].record_poll(Duration::from_secs(1));
    assert!(!runs_on_worker(&scheduler, "heavy").await);
    assert!(runs_on_worker(&scheduler, &user_with_other_account(&scheduler, "heavy")).await);
    while scheduler.accounts[scheduler.account_for("heavy").0].is_heavy() {
        runs_on_worker(&scheduler, "heavy").await;
    }
    assert!(runs_on_worker(&scheduler, "heavy").await);
}

#[tokio::test]
async fn only_a_few_requests_of_a_heavy_user_stay_on_the_worker() {
    let scheduler = scheduler();
    // The average becomes 6 ms, which leaves room for one request.
    scheduler.accounts[scheduler.account_for("heavy").0].record_poll(Duration::from_millis(32 * 6));
    let requests = (0..4).map(|_| runs_on_worker(&scheduler, "heavy"));
    assert_eq!(futures_util::future::join_all(requests).await, [true, false, false, false]);
    assert_eq!(scheduler.tolerance.available_permits(), TOLERATED_MICROS);
}

#[tokio::test]
async fn loopback_requests_cannot_take_all_threads_from_the_task_that_polls_them() {
    let scheduler = scheduler();
    let requests = futures_util::future::join_all((0..8).map(|_| request(scheduler.clone(), "same", offload())));
    let task = scheduler.background("same", requests.map(drop));
    tokio::time::timeout(Duration::from_secs(60), task).await.expect("deadlock");
}

#[tokio::test]
async fn response_body_of_a_heavy_user_is_produced_in_the_pool() {
    let scheduler = scheduler();
    let account = scheduler.account_for("heavy");
    scheduler.accounts[account.0].record_poll(Duration::from_secs(1));
    let threads = futures_util::stream::repeat_with(|| thread::current().id()).take(3);
    let threads: Vec<_> = scheduler.stream(account, threads).collect().await;
    assert_eq!(threads.len(), 3);
    assert!(!threads.contains(&thread::current().id()));
}

#[tokio::test]
async fn a_loop_moves_to_the_pool_and_stops_when_its_client_leaves() {
    let worker = thread::current().id();
    let (moved, has_moved) = oneshot::channel();
    let (alive, dropped) = oneshot::channel::<()>();
    let client = tokio::spawn(request(scheduler(), "a", async move {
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
    assert!(dropped.await.is_err());
}

#[tokio::test]
async fn a_loop_stops_at_its_deadline() {
    let endless = async {
        loop {
            checkpoint().await;
        }
    };
    let limited = tokio::time::timeout(5 * POOL_SLICE, endless);
    assert!(request(scheduler(), "a", limited).await.is_err());
}

#[tokio::test]
async fn one_user_cannot_take_all_threads_even_by_cancelling() {
    let scheduler = scheduler();
    let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    let mut releases = Vec::new();
    for number in 0..8 {
        let (started, (release, released)) = (started.clone(), mpsc::channel::<()>());
        releases.push(release);
        let client = tokio::spawn(request(scheduler.clone(), "flood", async move {
            offload().await;
            started.send(()).unwrap();
            released.recv()
        }));
        if number < 2 {
            starts.recv().await;
            client.abort();
        }
    }
    let other = tokio::spawn(request(scheduler.clone(), user_with_other_account(&scheduler, "flood"), offload()));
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
    let task = scheduler().background("task", async move {
        tokio::time::sleep(WORKER_SLICE).await;
        assert_eq!(thread::current().id(), worker, "expected by the test");
    });
    assert!(tokio::spawn(task).await.unwrap_err().is_panic());
}
