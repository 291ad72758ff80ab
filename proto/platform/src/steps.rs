//! Divides the time of a request into steps, for the log line of a slow one. Upstream: `utiltrace`.
//!
//! The steps are a task-local value, so that any crate can time its part. Outside of a request, nothing is recorded.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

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
    /// The queue for the named resource.
    Queue(&'static str),
    Authorization,
    Webhook(Webhook),
    ExtensionServer,
    /// Waiting for other writers, and catching up after a lost race.
    Conflicts,
    Fence,
    Commit,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Webhook {
    /// Such as `admission`.
    pub kind: &'static str,
    pub name: String,
}

impl fmt::Display for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} webhook {:?}", self.kind, self.name)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Authentication => f.write_str("authentication"),
            Step::Queue(resource) => write!(f, "queue for {resource}"),
            Step::Authorization => f.write_str("authorization"),
            Step::Webhook(webhook) => webhook.fmt(f),
            Step::ExtensionServer => f.write_str("extension API server"),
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
}

impl fmt::Display for StepTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.1?}", self.step, self.total)?;
        if self.count > 1 {
            write!(f, " ({} times)", self.count)?;
        }
        Ok(())
    }
}

/// The steps of one request, in the order in which they first ended.
#[derive(Default)]
pub struct Steps(Mutex<Vec<StepTime>>);

impl Steps {
    /// Records the steps that `request` takes.
    pub fn record<F: Future>(self: Arc<Self>, request: F) -> impl Future<Output = F::Output> {
        STEPS.scope(self, request)
    }

    pub fn list(&self) -> Vec<StepTime> {
        self.0.lock().clone()
    }

    /// Returns the calls of webhooks. For most requests, that allocates nothing.
    pub fn webhooks(&self) -> Vec<StepTime> {
        let steps = self.0.lock();
        steps
            .iter()
            .filter(|time| matches!(time.step, Step::Webhook(_)))
            .cloned()
            .collect()
    }

    fn add(&self, step: &Step, time: Duration) {
        let mut steps = self.0.lock();
        if let Some(earlier) = steps.iter_mut().find(|earlier| earlier.step == *step) {
            earlier.count += 1;
            earlier.total += time;
        } else if steps.len() < STEPS_MAX {
            steps.push(StepTime { step: step.clone(), count: 1, total: time });
        }
    }
}

/// Ends a step when it is dropped, so that a timeout shows in the step that it has interrupted.
#[must_use]
pub struct StepTimer {
    step: Step,
    started: Instant,
}

impl Step {
    pub fn webhook(kind: &'static str, name: impl Into<String>) -> Self {
        Step::Webhook(Webhook { kind, name: name.into() })
    }

    pub fn begin(self) -> StepTimer {
        StepTimer { step: self, started: Instant::now() }
    }
}

impl Drop for StepTimer {
    fn drop(&mut self) {
        let time = self.started.elapsed();
        // The number of these matters too.
        let is_counted = matches!(self.step, Step::Webhook(_) | Step::Conflicts);
        if is_counted || time >= RECORDED_MIN {
            let _outside_of_a_request = STEPS.try_with(|steps| steps.add(&self.step, time));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn take(step: Step, millis: u64) {
        let _step = step.begin();
        tokio::time::advance(Duration::from_millis(millis)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn steps_add_up_and_a_timeout_ends_the_one_in_progress() {
        let steps = Arc::new(Steps::default());
        let request = async {
            take(Step::Authentication, 0).await;
            take(Step::webhook("admission", "a\n"), 200).await;
            take(Step::webhook("admission", "a\n"), 300).await;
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
    }
}
