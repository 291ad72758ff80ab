//! Divides the time of a request into steps, for the log line of a slow one. Upstream: `utiltrace`.
//!
//! The steps are a task-local value, so that any crate can time its part. Outside of a request, nothing is recorded.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kuorum_schema::request::{Cause, Dependency, Limit};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A shorter step costs two readings of the clock, and no more.
const RECORDED_MIN: Duration = Duration::from_millis(1);
/// Further steps are dropped. A request has one for each webhook that it calls.
const STEPS_MAX: usize = 64;

tokio::task_local! {
    static STEPS: Arc<Steps>;
}

/// Something that a request waits for. A step may lie within another, as a webhook does within authorization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Authentication,
    Queue(Limit),
    Authorization,
    /// Reading the request's body.
    Receiving,
    Call(Dependency),
    /// Waiting for other writers, and catching up after a lost race.
    Conflicts,
    Fence,
    Commit,
}

impl Step {
    pub fn begin(self) -> StepTimer {
        let explained_before = STEPS.try_with(|steps| steps.explained()).unwrap_or_default();
        StepTimer { step: self, started: Instant::now(), explained_before }
    }

    /// What is to blame if a request's time is up because of this step.
    fn cause(&self) -> Cause {
        match self {
            Step::Authentication | Step::Authorization => Cause::Timeout,
            Step::Queue(limit) => Cause::Limit(*limit),
            Step::Receiving => Cause::Ordinary("clients send their requests too slowly"),
            Step::Call(dependency) => Cause::Dependency(dependency.clone()),
            Step::Conflicts => Cause::Limit(Limit::Contention),
            Step::Fence | Step::Commit => Cause::Store,
        }
    }

    /// Whether the step is recorded however short it is, because their number matters too.
    fn is_counted(&self) -> bool {
        match self {
            // Most requests write to the audit log, which must cost them no allocation.
            Step::Call(dependency) => *dependency != Dependency::AuditLog,
            step => *step == Step::Conflicts,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Authentication => f.write_str("authentication"),
            Step::Queue(limit) => write!(f, "queue for {}", limit.name()),
            Step::Authorization => f.write_str("authorization"),
            Step::Receiving => f.write_str("receiving"),
            Step::Call(dependency) => dependency.fmt(f),
            Step::Conflicts => f.write_str("conflicts"),
            Step::Fence => f.write_str("fence"),
            Step::Commit => f.write_str("commit"),
        }
    }
}

/// How often a request has taken a step, and for how long in all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepTime {
    pub step: Step,
    pub count: u32,
    pub total: Duration,
    /// Without the steps that have ended meanwhile, within it or beside it. These times thus add up.
    pub own: Duration,
}

impl fmt::Display for StepTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.1?}", self.step, self.own)?;
        if self.count > 1 {
            write!(f, " ({} times)", self.count)?;
        }
        Ok(())
    }
}

/// The steps of one request, in the order in which they first ended.
#[derive(Default)]
pub struct Steps {
    list: Mutex<Vec<StepTime>>,
    /// The sum of their own times.
    explained_nanos: AtomicU64,
}

impl Steps {
    /// Records the steps that `request` takes.
    pub fn record<F: Future>(self: Arc<Self>, request: F) -> impl Future<Output = F::Output> {
        STEPS.scope(self, request)
    }

    pub fn list(&self) -> Vec<StepTime> {
        self.list.lock().clone()
    }

    pub fn explained(&self) -> Duration {
        Duration::from_nanos(self.explained_nanos.load(Ordering::Relaxed))
    }

    /// Returns the calls of dependencies. For most requests, that allocates nothing.
    pub fn calls(&self) -> Vec<StepTime> {
        let steps = self.list.lock();
        steps
            .iter()
            .filter(|time| matches!(time.step, Step::Call(_)))
            .cloned()
            .collect()
    }

    /// Returns what has taken most of a request's `duration`, and the cause that it stands for.
    pub fn blame(&self, duration: Duration) -> Option<(StepTime, Cause)> {
        let steps = self.list.lock();
        let longest = steps
            .iter()
            .max_by_key(|time| time.own)
            .filter(|time| time.own > duration / 2)?;
        Some((longest.clone(), longest.step.cause()))
    }

    fn add(&self, timer: &StepTimer, total: Duration) {
        let own = total.saturating_sub(self.explained().saturating_sub(timer.explained_before));
        let mut steps = self.list.lock();
        if let Some(earlier) = steps.iter_mut().find(|earlier| earlier.step == timer.step) {
            earlier.count += 1;
            earlier.total += total;
            earlier.own += own;
        } else if steps.len() < STEPS_MAX {
            steps.push(StepTime { step: timer.step.clone(), count: 1, total, own });
        } else {
            return;
        }
        self.explained_nanos.fetch_add(own.as_nanos() as u64, Ordering::Relaxed);
    }
}

/// Ends a step when it is dropped, so that a timeout shows in the step that it has interrupted.
#[must_use]
pub struct StepTimer {
    step: Step,
    started: Instant,
    explained_before: Duration,
}

impl Drop for StepTimer {
    fn drop(&mut self) {
        let time = self.started.elapsed();
        if time >= RECORDED_MIN || self.step.is_counted() {
            let _outside_of_a_request = STEPS.try_with(|steps| steps.add(self, time));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn webhook(name: &str) -> Step {
        Step::Call(Dependency::AdmissionWebhook(name.to_owned()))
    }

    async fn take(step: Step, millis: u64) {
        let _step = step.begin();
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn steps_add_up_and_a_timeout_ends_the_one_in_progress() {
        let steps = Arc::new(Steps::default());
        let request = async {
            take(Step::Authentication, 0).await;
            take(webhook("a\n"), 200).await;
            take(webhook("a\n"), 300).await;
            let commit = async {
                let _step = Step::Commit.begin();
                std::future::pending::<()>().await;
            };
            tokio::time::timeout(Duration::from_secs(2), commit).await.unwrap_err();
        };
        steps.clone().record(request).await;
        take(Step::Fence, 5).await;

        let texts: Vec<_> = steps.list().iter().map(StepTime::to_string).collect();
        assert_eq!(texts, [r#"admission webhook "a\n" 500.0ms (2 times)"#, "commit 2.0s"]);
        assert_eq!(steps.blame(Duration::from_secs(3)).map(|(_, cause)| cause), Some(Cause::Store));
        assert_eq!(steps.blame(Duration::from_secs(5)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn nested_and_concurrent_steps_add_up_to_the_time_of_their_request() {
        let steps = Arc::new(Steps::default());
        let request = async {
            let _outer = Step::Authorization.begin();
            tokio::time::sleep(Duration::from_millis(100)).await;
            tokio::join!(take(webhook("fast"), 200), take(webhook("slow"), 900));
        };
        steps.clone().record(request).await;

        let times = Vec::from_iter(steps.list().iter().map(|time| (time.own.as_millis(), time.total.as_millis())));
        assert_eq!(times, [(200, 200), (700, 900), (100, 1000)]);
        assert_eq!(steps.explained(), Duration::from_secs(1));
    }
}
