//! Tests the runtime on simulated time, with a controller whose keys say how they behave.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kuorum_apiserver_telemetry::monitoring;
use kuorum_cache_testing::{InMemory, LoneResource};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::resync::BACKLOG_MAX;
use super::schedule::{ATTEMPTS_MAX, SLOW_AFTER, WORKERS};
use super::watch::STEP_OBJECTS;
use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Script {
    attempts: Mutex<Vec<(String, Instant)>>,
    is_repaired: AtomicBool,
}

impl Controller for Arc<Script> {
    async fn reconcile(&self, key: &str) -> Outcome {
        self.attempts.lock().push((key.to_owned(), Instant::now()));
        let denied = Err(ControllerError::Incomplete("denied".to_owned()));
        match key.trim_end_matches(char::is_numeric) {
            _ if self.is_repaired.load(Ordering::Relaxed) => Ok(Action::Done),
            "fails" => denied,
            "hangs" => sleep(30 * SECOND).map(|()| denied).await,
            "slow" => sleep(SECOND).map(|()| Ok(Action::Done)).await,
            "panics" => panic!("a bug"),
            "waits" => Ok(Action::Wait("waits for a Pod".to_owned())),
            "rechecks" => Ok(Action::RecheckAfter(10 * SECOND)),
            _ => Ok(Action::Done),
        }
    }
}

struct Fixture {
    queue: Queue,
    script: Arc<Script>,
}

impl Fixture {
    async fn start() -> Self {
        let fixture = Fixture { queue: Queue::new("test"), script: Arc::default() };
        let runner = Runner::new(fixture.queue.clone(), fixture.script.clone());
        tokio::spawn(async move { runner.run_queue(&Cache::memory()).await });
        sleep(SECOND).await;
        fixture
    }

    fn add_many(&self, behavior: &str, count: usize) {
        (0..count).for_each(|number| self.queue.add(&format!("{behavior}{number}")));
    }

    /// Lets `duration` pass, and returns the keys that have started meanwhile.
    async fn keys_during(&self, duration: Duration) -> Vec<String> {
        self.script.attempts.lock().clear();
        sleep(duration).await;
        self.script.attempts.lock().iter().map(|(key, _)| key.clone()).collect()
    }

    fn stuck(&self) -> Vec<String> {
        let keys = self.queue.status().upgrade().unwrap().stuck_keys(10);
        keys.iter().map(|stuck| format!("{}: {}", stuck.key, stuck.cause)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn keys_run_once_in_the_order_in_which_they_were_added() {
    let fixture = Fixture::start().await;
    ["c", "a", "c", "b", "a"].into_iter().for_each(|key| fixture.queue.add(key));
    assert_eq!(fixture.keys_during(SECOND).await, ["c", "a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_added_while_it_runs_is_run_again_afterwards() {
    let fixture = Fixture::start().await;
    fixture.queue.add("slow");
    assert_eq!(fixture.keys_during(SECOND / 10).await, ["slow"]);

    ["slow", "slow", "other"].into_iter().for_each(|key| fixture.queue.add(key));
    assert_eq!(fixture.keys_during(SECOND * 8 / 10).await, ["other"]);
    assert_eq!(fixture.keys_during(10 * SECOND).await, ["slow"]);
}

#[tokio::test(start_paused = true)]
async fn only_the_latest_outcome_schedules_a_recheck() {
    let fixture = Fixture::start().await;
    fixture.queue.add("rechecks");
    assert_eq!(fixture.keys_during(15 * SECOND).await.len(), 2);

    fixture.script.is_repaired.store(true, Ordering::Relaxed);
    fixture.queue.add("rechecks");
    assert_eq!(fixture.keys_during(100 * SECOND).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_delay_doubles_with_each_failure_up_to_a_maximum() {
    let fixture = Fixture::start().await;
    fixture.queue.add("fails");
    sleep(120 * SECOND).await;

    let attempts = fixture.script.attempts.lock();
    let delays: Vec<_> = attempts.windows(2).map(|pair| (pair[1].1 - pair[0].1).as_millis()).collect();
    assert_eq!(delays, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 5120, 10_240, 20_480, 30_000, 30_000]);
}

#[tokio::test(start_paused = true)]
async fn retries_are_limited_together_until_they_succeed() {
    let fixture = Fixture::start().await;
    fixture.add_many("fails", 1000);
    sleep(300 * SECOND).await;
    assert_eq!(fixture.keys_during(10 * SECOND).await.len(), 100);

    fixture.queue.add("fails");
    let keys = fixture.keys_during(SECOND).await;
    assert!(keys.iter().filter(|key| *key == "fails").count() >= 3, "a new failure goes first: {keys:?}");

    fixture.script.is_repaired.store(true, Ordering::Relaxed);
    assert_eq!(fixture.keys_during(SECOND).await.len(), 1001);
    assert!(fixture.queue.is_idle());
}

#[tokio::test(start_paused = true)]
async fn keys_that_hang_give_up_their_workers() {
    let fixture = Fixture::start().await;
    fixture.add_many("hangs", WORKERS + 8);
    fixture.queue.add("healthy");

    assert_eq!(fixture.keys_during(SLOW_AFTER / 2).await.len(), WORKERS);
    assert_eq!(fixture.keys_during(SLOW_AFTER).await.last().unwrap(), "healthy");
}

#[tokio::test(start_paused = true)]
async fn attempts_are_bounded_and_retries_leave_room_for_other_keys() {
    let fixture = Fixture::start().await;
    fixture.add_many("hangs", 2 * ATTEMPTS_MAX);
    assert_eq!(fixture.keys_during(29 * SECOND).await.len(), ATTEMPTS_MAX);

    sleep(120 * SECOND).await;
    for _ in 0..30 {
        fixture.queue.add("healthy");
        assert!(fixture.keys_during(2 * SECOND).await.iter().any(|key| key == "healthy"));
    }
}

#[tokio::test(start_paused = true)]
async fn lasting_obstacles_are_reported_until_they_end() {
    let fixture = Fixture::start().await;
    ["waits", "hangs", "panics", "fails", "rechecks"]
        .into_iter()
        .for_each(|key| fixture.queue.add(key));
    sleep(SECOND).await;
    assert_eq!(fixture.stuck(), [""; 0]);

    sleep(5 * SECOND).await;
    let expected =
        ["fails: denied", "panics: internal error: a bug", "hangs: is being worked on", "waits: waits for a Pod"];
    assert_eq!(fixture.stuck(), expected);

    fixture.script.is_repaired.store(true, Ordering::Relaxed);
    sleep(30 * SECOND).await;
    assert_eq!(fixture.stuck(), [""; 0]);
}

#[test]
fn metrics_follow_the_keys() {
    let queue = Queue::new("test");
    let text = monitoring::sample(|| {
        queue.add("dropped");
        std::mem::forget(queue.open());
        ["a", "b", "a", "c"].into_iter().for_each(|key| queue.add(key));
        queue.finish(queue.next().now_or_never().unwrap(), Err(ControllerError::StaleCache));
    });

    for (name, value) in [
        ("adds_total", 3),
        ("depth", 2),
        ("retries_total", 1),
        ("queue_duration_seconds_count", 1),
        ("work_duration_seconds_count", 1),
    ] {
        assert!(text.contains(&format!("workqueue_{name}{{name=\"test\"}} {value}\n")), "{name} in\n{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resync_reaches_every_object_with_a_short_backlog_despite_further_requests() {
    let things = LoneResource::cluster_scoped();
    let names = BTreeSet::from_iter((0..3 * BACKLOG_MAX + 1).map(|number| number.to_string()));
    for name in &names {
        things.put("", name).await;
    }

    let queue = Queue::new("test");
    queue.watch(&things, |change| change.key());
    queue.watch_related(&things, |_| Some("related".to_owned()));
    let _open = queue.open();

    for name in &names {
        let key = queue.next().await;
        assert_eq!(*key, **name);
        assert!(queue.backlog() < BACKLOG_MAX + STEP_OBJECTS);
        queue.finish(key, Ok(Action::Done));
        queue.request_resync();
    }
    assert_eq!(&*queue.next().await, "0", "the requests have another resync follow");
}
