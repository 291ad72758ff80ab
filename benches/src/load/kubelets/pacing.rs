//! Keeps the kubelets' thread responsive in a storm.
//!
//! One thread does the work of thousands of machines. If all their watches were runnable at once, each step of a Lease
//! renewal would wait seconds in this process, and that would count as the server's latency. So watches and their dials
//! start as fast as the thread can follow. None is left out, and none waits for the server.

use tokio::sync::Semaphore;

const TASKS_PER_PASS: usize = 64;

pub static WATCH_DIALS: Pacer = Pacer(Semaphore::const_new(TASKS_PER_PASS));
pub static WATCH_REQUESTS: Pacer = Pacer(Semaphore::const_new(TASKS_PER_PASS));

/// Lets a fixed number of tasks go on in each pass through the run queue.
pub struct Pacer(Semaphore);

impl Pacer {
    pub async fn wait(&self) {
        let _permit = self.0.acquire().await;
        tokio::task::yield_now().await;
    }
}
