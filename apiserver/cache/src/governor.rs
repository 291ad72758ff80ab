//! Runs the [memory policy](crate::memory::policy): takes its readings, publishes its decision, and performs its actions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use crate::cache::Cache;
use crate::inner::CacheInner;
use crate::memory::policy::{Action, Held, Job, Policy, Readings};
use crate::resource::Resource;

/// Between two attempts to open a closed front-end.
const OPEN_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a front-end that take memory outside its cache.
pub trait FrontEnd: Send + Sync + 'static {
    fn held(&self) -> Held;

    /// Limits the memory of requests. See [`MemoryShares::pool_quarter`](crate::MemoryShares::pool_quarter).
    fn divide_pool(&self, quarter: usize);

    fn release_schemas(&self);

    /// Closes the connections of the ordinary users whose watches and connections take more than `bytes`.
    fn disconnect_above(&self, bytes: usize);

    /// Builds what it needs from the cached objects, and returns whether it had done so by the deadline.
    fn catch_up(&self, deadline: Instant) -> impl Future<Output = bool> + Send;
}

/// Keeps a front-end within its memory, for as long as [`Governor::step`] and [`Governor::work`] are called in turns.
pub struct Governor<F> {
    cache: Arc<CacheInner>,
    front_end: Arc<F>,
    policy: Policy,
    started: Instant,
    pool_quarter: usize,
    job: Option<(Job, BoxFuture<'static, ()>)>,
}

impl<F: FrontEnd> Governor<F> {
    pub fn new(cache: &Cache, front_end: Arc<F>) -> Self {
        let pool_quarter = cache.memory_shares().transient();
        let cache = cache.inner.clone();
        Governor {
            cache,
            front_end,
            policy: Policy::default(),
            started: Instant::now(),
            pool_quarter,
            job: None,
        }
    }

    /// Returns the time until the next step.
    pub fn step(&mut self) -> Duration {
        // A request that ends during the measurement must still count, and so must one that begins.
        let before = self.front_end.held();
        let (resources, readings) = self.cache.take_readings();
        let after = self.front_end.held();
        let held = Held { requests: before.requests.max(after.requests), ..after };
        let readings = Readings {
            held,
            running: self.job.as_ref().map(|(job, _)| *job),
            ..readings
        };
        let decision = self.policy.step(&readings, self.started.elapsed());

        let memory = &self.cache.context.memory;
        memory.ledgers.lock().memory.set_room(decision.room);
        let mut published = memory.published.write();
        published.level = decision.level;
        published.can_evict = readings.resources.iter().any(|resource| resource.can_free_bodies);
        drop(published);

        // On a front-end with room, the pool stays at its full size.
        let quarter = readings.shares.pool_quarter(readings.heap);
        if std::mem::replace(&mut self.pool_quarter, quarter) != quarter {
            self.front_end.divide_pool(quarter);
        }
        for action in decision.actions {
            self.perform(action, &resources);
        }
        decision.pause
    }

    /// Returns the memory for cached protobuf and conversions, which all caches of the process share.
    pub fn encodings_bytes(&self) -> usize {
        if self.policy.are_encodings_suspended {
            0
        } else {
            self.cache.context.memory.shares().transient()
        }
    }

    /// Lets the running job proceed until it ends, or for at most `pause`.
    pub async fn work(&mut self, pause: Duration) {
        let Some((_, job)) = &mut self.job else { return sleep(pause).await };
        if timeout(pause, job).await.is_ok() {
            self.job = None;
        }
    }

    /// Takes steps until no job is left.
    pub async fn settle(&mut self) {
        while let pause = self.step()
            && self.job.is_some()
        {
            self.work(pause).await;
        }
    }

    fn perform(&mut self, action: Action, resources: &[Resource]) {
        let context = &self.cache.context;
        match action {
            Action::ReleaseSchemas => self.front_end.release_schemas(),
            Action::ReleaseEventIndexes => {
                for resource in self.cache.resources() {
                    resource.shared.hub.release_compacted(u64::MAX);
                }
            }
            Action::DropEncodings => {
                tracing::info!("memory is short; dropping cached protobuf and conversions");
                for resource in resources {
                    resource
                        .shared
                        .freed_bytes
                        .fetch_add(resource.cached_bytes(), Ordering::Relaxed);
                }
            }
            Action::Disconnect => self.front_end.disconnect_above(context.memory.shares().client()),
            Action::AbortResponses => context.pins.abort_all(),
            Action::Unload(index) => resources[index].unload(),
            Action::Start(job) => self.job = Some((job, self.begin(job, resources))),
        }
    }

    fn begin(&self, job: Job, resources: &[Resource]) -> BoxFuture<'static, ()> {
        let (cache, front_end) = (self.cache.clone(), self.front_end.clone());
        match job {
            Job::Evict(index) => {
                let resource = resources[index].clone();
                async move { resource.evict().await }.boxed()
            }
            Job::Repack(index) => {
                let resource = resources[index].clone();
                async move { resource.repack().await }.boxed()
            }
            Job::Restore => async move { cache.restore_what_fits().await }.boxed(),
            Job::Open => async move {
                sleep(OPEN_INTERVAL).await;
                // Schemas are several times as large as their CRDs, and are parsed only after those have been loaded.
                let unloads = cache.context.unloads.count();
                if front_end.catch_up(Instant::now() + OPEN_INTERVAL).await {
                    cache.open_if_room(unloads);
                }
            }
            .boxed(),
        }
    }
}
