//! The background tasks of a front-end, which run until it drains.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio_util::task::TaskTracker;

use super::App;
use crate::tasks::supervise;

/// The set of running tasks. They are boxed, so that what wraps them is compiled only once.
#[derive(Clone)]
pub struct Background {
    pub app: Arc<App>,
    tasks: TaskTracker,
}

impl Background {
    pub fn new(app: Arc<App>) -> Self {
        Background { app, tasks: TaskTracker::new() }
    }

    /// Runs a task that ends by itself during the drain.
    pub fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.spawn(task);
    }

    /// Runs a task, and cancels it at the end of the drain.
    pub fn spawn_until_drain(&self, task: BoxFuture<'static, ()>) {
        self.tasks.spawn(self.app.drain.clone().run_until_cancelled_owned(task));
    }

    /// Runs `task` with `state` until the drain, restarting it if it panics.
    pub fn spawn_supervised<T, F>(
        &self,
        name: &'static str,
        state: &Arc<T>,
        task: impl Fn(Arc<T>) -> F + Send + 'static,
    ) where
        T: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let state = state.clone();
        self.supervise(name, Box::new(move || Box::pin(task(state.clone()))));
    }

    /// Like [`Background::spawn_supervised`], for a task that may block on a file.
    pub fn spawn_blocking<T, F>(&self, name: &'static str, state: &Arc<T>, task: impl Fn(Arc<T>) -> F + Send + 'static)
    where
        T: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let state = state.clone();
        let supervised = Box::pin(supervise(name, move || task(state.clone())));
        self.spawn_until_drain(Box::pin(self.app.executor.clone().blocking(supervised)));
    }

    fn supervise(&self, name: &'static str, task: Box<dyn Fn() -> BoxFuture<'static, ()> + Send>) {
        self.spawn_until_drain(Box::pin(self.app.executor.background(name, supervise(name, task))));
    }

    /// Waits for every task to end.
    pub async fn wait(self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}
