//! What all controllers share: a work queue, its workers, and the handling of failures.
//!
//! A controller consists of the watches that add keys to its [`Queue`], and of a function that reconciles one key. It
//! has no loop and no retries of its own. The rules of the queue are in [`schedule`].

mod metrics;
mod queue;
mod resync;
mod retries;
mod schedule;
#[cfg(test)]
mod tests;
mod timers;
mod watch;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::tasks::panic_message;
use kuorum_cache::{Cache, Level};
use kuorum_schema::bug;

use crate::error::ControllerError;
pub use queue::Queue;
pub use retries::backoff;
pub use schedule::{Action, Outcome};
pub use watch::Change;

/// Each attempt holds several decoded copies of its object, so they must become fewer well before the heap is full.
const ATTEMPTS_WHEN_TIGHT: usize = 8;

pub trait Controller: Send + Sync {
    /// Brings the object at `key` closer to its desired state. The key is retried after an error.
    ///
    /// The future can be dropped between any two writes, so the next step must follow from the stored objects.
    fn reconcile(&self, key: &str) -> impl Future<Output = Outcome> + Send;

    /// Runs before the first key, and again whenever this front-end becomes the leader.
    fn start(&self, _queue: &Queue) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Runs beside the workers, to add keys for changes outside of the cache, such as those of a file.
    fn follow(&self, _queue: &Queue) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// A [`Controller`] as a trait object. The lifetime bounds of `async_trait` would defeat the compiler's trait cache,
/// and add two minutes to this crate's build.
trait DynController: Send + Sync {
    fn reconcile<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Outcome>;
    fn start<'a>(&'a self, queue: &'a Queue) -> BoxFuture<'a, ()>;
    fn follow<'a>(&'a self, queue: &'a Queue) -> BoxFuture<'a, ()>;
}

impl<C: Controller> DynController for C {
    fn reconcile<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Outcome> {
        Controller::reconcile(self, key).boxed()
    }

    fn start<'a>(&'a self, queue: &'a Queue) -> BoxFuture<'a, ()> {
        Controller::start(self, queue).boxed()
    }

    fn follow<'a>(&'a self, queue: &'a Queue) -> BoxFuture<'a, ()> {
        Controller::follow(self, queue).boxed()
    }
}

/// A controller with its queue.
pub struct Runner {
    queue: Queue,
    controller: Box<dyn DynController>,
}

impl Runner {
    pub fn new(queue: Queue, controller: impl Controller + 'static) -> Self {
        Runner { queue, controller: Box::new(controller) }
    }

    /// Reconciles all watched objects and then their changes, until the front-end drains. It pauses while the front-end
    /// is closed or reloads. The future can be dropped, and `run` called again.
    pub async fn run(&self, app: &App) {
        app.work_queues.register(self.queue.status());
        app.drain.run_until_cancelled(self.run_while_intact(&app.cache)).await;
    }

    /// Like [`Runner::run`] without pauses, for a controller that has no watches and reads no index.
    pub async fn run_even_if_closed(&self, app: &App) {
        app.work_queues.register(self.queue.status());
        app.drain.run_until_cancelled(self.run_queue(&app.cache)).await;
    }

    async fn run_while_intact(&self, cache: &Cache) {
        loop {
            // The count is read first, so that it tells of any unload that the check has missed.
            let unload_count = cache.unload_count();
            if cache.is_intact() {
                cache.until_unload(unload_count, self.run_queue(cache)).await;
            } else {
                cache.wait_for_residence(|| cache.is_intact()).await;
            }
        }
    }

    async fn run_queue(&self, cache: &Cache) {
        let _open = self.queue.open();
        self.controller.start(&self.queue).await;
        tokio::join!(self.controller.follow(&self.queue), self.dispatch(cache));
    }

    async fn dispatch(&self, cache: &Cache) {
        let mut attempts = FuturesUnordered::new();
        loop {
            let has_room = attempts.len() < ATTEMPTS_WHEN_TIGHT || cache.memory_level() == Level::Free;
            tokio::select! {
                biased;
                key = self.queue.next(), if has_room => attempts.push(self.attempt(key)),
                // Most attempts never wait, and would keep the other controllers from running.
                Some(()) = attempts.next() => checkpoint().await,
            }
        }
    }

    async fn attempt(&self, key: Arc<str>) {
        let outcome = {
            let reconciling = std::pin::pin!(self.controller.reconcile(&key));
            match AssertUnwindSafe(bug::detect_in(reconciling)).catch_unwind().await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(bug)) => Err(ControllerError::Internal(bug.to_string())),
                Err(panic) => Err(ControllerError::Internal(panic_message(&*panic).to_owned())),
            }
        };
        self.queue.finish(key, outcome);
    }
}
