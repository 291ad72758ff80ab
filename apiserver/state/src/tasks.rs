//! Panic handling for background tasks.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;

/// Delay before a restart, so that a task that panics immediately does not spin.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Runs a task to completion, restarting it after a panic.
pub async fn supervise<F: Future<Output = ()>>(name: &str, task: impl Fn() -> F) {
    while let Err(panic) = AssertUnwindSafe(task()).catch_unwind().await {
        tracing::error!(panic = panic_message(&*panic), "background task {name} failed; restarting it");
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}

/// Runs a task that cannot be restarted because its state would be lost. A panic is logged.
pub async fn run_once(name: &str, task: impl Future<Output = ()>) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        tracing::error!(
            panic = panic_message(&*panic),
            "background task {name} failed and cannot resume; restart this front-end"
        );
    }
}

/// The message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_task_that_panics_runs_again() {
        let runs = Cell::new(0);
        supervise("test", || async { assert!(runs.replace(runs.get() + 1) > 0, "the first run fails") }).await;
        assert_eq!(runs.get(), 2);
    }
}
