//! The thread-safe APF controller: the classification config and the priority levels with their queues.
//!
//! A request reads the config without a lock and then briefly locks its own level. Reconfiguration and seat adjustment
//! lock the map of levels and then each level in turn, never two levels at once.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::Waker;

use arc_swap::ArcSwap;
use bytes::Bytes;
use kuorum_schema::request::Attributes;
use parking_lot::Mutex;

use crate::classify::{self, Classifier};
use crate::flow_metrics::{FlowMetrics, LevelMetrics, RequestType};
use crate::queue_set::{LeaveOutcome, QueueSet, Reason, RequestKey, RequestState, WakeList};
use crate::retry_after::RetryAfter;
use crate::seats::{self, Claim, Demand, Limits};
use crate::shuffle::{flow_hash, schema_seed};
use crate::spec::{CATCH_ALL, Distinguisher, EXEMPT, FlowSchema, LimitResponse, PriorityLevel};
use crate::work::Work;
use crate::{Nanos, bootstrap};

/// The APF state of one server. `D` holds request details for the debug dumps. Upstream: `configController`.
pub struct Fairness<D> {
    /// The server's total concurrency limit.
    seats: u32,
    config: ArcSwap<FlowConfig<D>>,
    /// Levels by name. A deleted level stays until its last request has finished.
    levels: Mutex<BTreeMap<String, Arc<Level<D>>>>,
    /// [`seats::Adjustment::fair_fraction`], stored as bits.
    fair_fraction: AtomicU64,
}

/// The configuration that classifies requests. It is replaced atomically.
struct FlowConfig<D> {
    classifier: Classifier,
    flows: Vec<Arc<Flow<D>>>,
}

/// A FlowSchema together with its priority level.
pub struct Flow<D> {
    pub schema: String,
    /// UID for the response headers. Empty for a mandatory object that has not been created yet.
    pub schema_uid: Bytes,
    pub level_uid: Bytes,
    pub level: Arc<Level<D>>,
    pub metrics: Arc<FlowMetrics>,
    distinguisher: Option<Distinguisher>,
    seed: u64,
}

/// A priority level.
pub struct Level<D> {
    pub name: String,
    pub(crate) set: Mutex<QueueSet<Queued<D>>>,
    retry_after: RetryAfter,
    exempt: AtomicBool,
    /// Whether the level has several queues, so that the flow distinguisher matters.
    has_flows: AtomicBool,
    /// [`Limits::request_max`].
    request_max: AtomicU32,
    /// Set when the level has been deleted and is draining its remaining requests.
    quiescing: AtomicBool,
    allocation: Mutex<LevelAllocation>,
}

/// The per-level state that seat adjustment reads and updates.
struct LevelAllocation {
    spec: PriorityLevel,
    limits: Limits,
    demand: Demand,
    target: f64,
}

/// A request in a queue set.
pub(crate) struct Queued<D> {
    pub flow: Arc<Flow<D>>,
    pub detail: D,
}

/// An executing or queued request. [`Ticket::leave`] must be called exactly once, or its seats leak.
#[must_use]
pub struct Ticket<D> {
    flow: Arc<Flow<D>>,
    key: RequestKey,
    arrived: Nanos,
    executing: bool,
}

/// The reason a request was rejected, and its `Retry-After` value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throttled {
    pub reason: Reason,
    pub retry_after_seconds: u32,
}

impl<D> Fairness<D> {
    /// Starts with only the mandatory objects, so all non-exempt requests share all seats.
    pub fn new(seats: u32) -> Self {
        let config = FlowConfig { classifier: Classifier::default(), flows: Vec::new() };
        let fairness = Fairness {
            seats,
            config: ArcSwap::from_pointee(config),
            levels: Mutex::default(),
            fair_fraction: AtomicU64::default(),
        };
        fairness.configure(0, Vec::new(), Vec::new());
        fairness
    }

    pub fn seats(&self) -> u32 {
        self.seats
    }

    /// Returns the flow of a request. A request that matches no schema falls back to `catch-all`, so there is always
    /// one.
    pub fn classify(&self, request: &Attributes<'_>) -> Option<Arc<Flow<D>>> {
        let config = self.config.load();
        let matched = config.classifier.find(request).and_then(|index| config.flows.get(index));
        matched.cloned().or_else(|| self.flow(CATCH_ALL))
    }

    /// Returns the flow of the FlowSchema with this name.
    pub fn flow(&self, schema: &str) -> Option<Arc<Flow<D>>> {
        self.config.load().flows.iter().find(|flow| flow.schema == schema).cloned()
    }

    /// Applies a configuration. Schemas whose level is not in `levels` are ignored, and missing mandatory objects are
    /// filled in with their defaults.
    pub fn configure(&self, now: Nanos, mut levels: Vec<PriorityLevel>, mut schemas: Vec<FlowSchema>) {
        for mandatory in bootstrap::priority_levels().iter().filter(|level| level.mandatory) {
            if !levels.iter().any(|level| level.name == mandatory.name) {
                levels.extend(PriorityLevel::from_json(&mandatory.object).ok());
            }
        }

        let uids: HashMap<String, Bytes> =
            levels.iter().map(|l| (l.name.clone(), Bytes::from(l.uid.clone()))).collect();
        schemas.retain(|schema| uids.contains_key(&schema.level));
        for mandatory in bootstrap::flow_schemas().iter().filter(|schema| schema.mandatory) {
            if !schemas.iter().any(|schema| schema.name == mandatory.name) {
                schemas.extend(FlowSchema::from_json(&mandatory.object).ok());
            }
        }

        classify::sort_by_precedence(&mut schemas);
        let mut levels_by_name = self.levels.lock();
        for level in levels_by_name.values().filter(|level| !uids.contains_key(&level.name)) {
            level.quiescing.store(true, Ordering::Relaxed);
        }

        for spec in levels {
            match levels_by_name.get(&spec.name) {
                Some(level) => level.update_spec(spec),
                None => drop(levels_by_name.insert(spec.name.clone(), Arc::new(Level::new(now, spec)))),
            }
        }

        levels_by_name.retain(|_, level| !level.quiescing.load(Ordering::Relaxed) || !level.set.lock().is_idle());
        self.compute_limits(&levels_by_name);
        self.adjust_levels(now, &levels_by_name);

        let previous = self.config.load_full();
        let previous: HashMap<&str, &Flow<D>> = previous.flows.iter().map(|flow| (&*flow.schema, &**flow)).collect();
        let flow = |schema: &FlowSchema| {
            let level = levels_by_name.get(&schema.level)?;
            let uid = uids.get(&level.name).cloned().unwrap_or_default();
            Some(Arc::new(Flow::new(schema, level.clone(), uid, previous.get(&*schema.name).copied())))
        };
        let flows: Vec<_> = schemas.iter().filter_map(flow).collect();
        self.config
            .store(Arc::new(FlowConfig { classifier: Classifier::new(schemas.iter()), flows }));
    }

    /// Redistributes seats according to demand. Call every [`ADJUSTMENT_PERIOD`]. Upstream: `updateBorrowing`.
    pub fn adjust(&self, now: Nanos) {
        let mut levels_by_name = self.levels.lock();
        let before = levels_by_name.len();
        levels_by_name.retain(|_, level| !level.quiescing.load(Ordering::Relaxed) || !level.set.lock().is_idle());
        if levels_by_name.len() < before {
            self.compute_limits(&levels_by_name);
        }
        self.adjust_levels(now, &levels_by_name);
    }

    fn compute_limits(&self, levels_by_name: &BTreeMap<String, Arc<Level<D>>>) {
        let specs: Vec<PriorityLevel> = levels_by_name
            .values()
            .map(|level| level.allocation.lock().spec.clone())
            .collect();
        let limits = seats::compute_limits(self.seats, &specs.iter().collect::<Vec<_>>());
        for (level, limits) in levels_by_name.values().zip(limits) {
            level.allocation.lock().limits = limits;
            level.request_max.store(limits.request_max, Ordering::Relaxed);
        }
    }

    fn adjust_levels(&self, now: Nanos, levels_by_name: &BTreeMap<String, Arc<Level<D>>>) {
        let claim = |level: &Arc<Level<D>>| {
            let stats = level.set.lock().observe(now);
            let mut allocation = level.allocation.lock();
            allocation.demand.observe(stats);
            Claim {
                limits: allocation.limits,
                demand: allocation.demand,
                exempt: level.is_exempt(),
            }
        };
        let claims: Vec<Claim> = levels_by_name.values().map(claim).collect();
        let adjusted = seats::adjust(&claims);
        self.fair_fraction.store(adjusted.fair_fraction.to_bits(), Ordering::Relaxed);

        for ((level, limit), target) in levels_by_name.values().zip(adjusted.limits).zip(adjusted.targets) {
            let response = {
                let mut allocation = level.allocation.lock();
                allocation.target = target;
                allocation.spec.response
            };
            let mut woken = WakeList::new();
            level.set.lock().configure(now, response, limit, &mut woken);
            woken.into_iter().for_each(Waker::wake);
        }
    }

    /// Returns all levels, sorted by name, for dumps and metrics.
    pub(crate) fn levels(&self) -> Vec<Arc<Level<D>>> {
        self.levels.lock().values().cloned().collect()
    }

    /// Returns all flows in matching order.
    pub(crate) fn flows(&self) -> Vec<Arc<Flow<D>>> {
        self.config.load().flows.clone()
    }

    pub(crate) fn fair_fraction(&self) -> f64 {
        f64::from_bits(self.fair_fraction.load(Ordering::Relaxed))
    }
}

/// The interval between calls to [`Fairness::adjust`].
pub const ADJUSTMENT_PERIOD: Nanos = 10 * crate::SECOND;

impl<D> Flow<D> {
    /// Reuses the metrics of the schema's `previous` flow if that has the same level.
    fn new(schema: &FlowSchema, level: Arc<Level<D>>, level_uid: Bytes, previous: Option<&Flow<D>>) -> Self {
        let name = &schema.name;
        let existing = previous.filter(|flow| flow.level.name == level.name);
        Flow {
            schema: name.clone(),
            schema_uid: Bytes::from(schema.uid.clone()),
            level_uid,
            metrics: existing
                .map_or_else(|| Arc::new(FlowMetrics::new(name, &level.name)), |flow| flow.metrics.clone()),
            distinguisher: schema.distinguisher,
            seed: schema_seed(name),
            level,
        }
    }

    /// Returns the flow distinguisher for a request by `user` in `namespace`.
    pub fn distinguisher<'a>(&self, user: &'a str, namespace: &'a str) -> &'a str {
        match self.distinguisher {
            Some(_) if !self.level.has_flows.load(Ordering::Relaxed) => "",
            Some(Distinguisher::ByUser) => user,
            Some(Distinguisher::ByNamespace) => namespace,
            None => "",
        }
    }

    /// Dispatches, queues or rejects a new request of this flow.
    pub fn arrive(
        self: &Arc<Self>,
        now: Nanos,
        work: Work,
        distinguisher: &str,
        detail: D,
    ) -> Result<Ticket<D>, Throttled> {
        let exempt = self.level.is_exempt();
        // The final seats of an exempt request (watch notifications) never delay other requests.
        let work = if exempt { Work::seats(work.initial_seats) } else { work };
        self.metrics.record_seats(work.seats_max());

        let hash = if exempt { 0 } else { flow_hash(self.seed, distinguisher) };
        let mut woken = WakeList::new();
        let arrived = {
            let queued = Queued { flow: self.clone(), detail };
            self.level.set.lock().arrive(now, work, hash, queued, &mut woken)
        };

        woken.into_iter().for_each(Waker::wake);
        match arrived {
            Ok((key, state)) => {
                let executing = state == RequestState::Executing;
                let mut ticket = Ticket { flow: self.clone(), key, arrived: now, executing: false };
                if executing {
                    ticket.mark_dispatched(now);
                }
                Ok(ticket)
            }
            Err(reason) => Err(self.reject(now, reason)),
        }
    }

    /// Counts a rejection, which also raises the `Retry-After` of the level.
    pub fn reject(&self, now: Nanos, reason: Reason) -> Throttled {
        self.metrics.record_rejection(reason);
        Throttled {
            reason,
            retry_after_seconds: self.level.retry_after.record_rejection(now),
        }
    }
}

impl<D> Level<D> {
    fn new(now: Nanos, spec: PriorityLevel) -> Self {
        let level = Level {
            name: spec.name.clone(),
            set: Mutex::new(QueueSet::new(now, spec.response, 0)),
            retry_after: RetryAfter::default(),
            exempt: AtomicBool::new(spec.response == LimitResponse::Exempt),
            has_flows: AtomicBool::new(spec.has_flows()),
            request_max: AtomicU32::default(),
            quiescing: AtomicBool::default(),
            allocation: Mutex::new(LevelAllocation {
                spec,
                limits: Limits::default(),
                demand: Demand::default(),
                target: 0.0,
            }),
        };
        debug_assert_eq!(level.is_exempt(), level.name == EXEMPT);
        level
    }

    fn update_spec(&self, spec: PriorityLevel) {
        self.quiescing.store(false, Ordering::Relaxed);
        self.has_flows.store(spec.has_flows(), Ordering::Relaxed);
        self.allocation.lock().spec = spec;
    }

    pub fn is_exempt(&self) -> bool {
        self.exempt.load(Ordering::Relaxed)
    }

    pub fn is_quiescing(&self) -> bool {
        self.quiescing.load(Ordering::Relaxed)
    }

    /// Returns the maximum seats per request, or 0 if the level sets no limit.
    pub fn request_seats_max(&self) -> u32 {
        self.request_max.load(Ordering::Relaxed)
    }

    /// Releases final seats whose additional latency has elapsed. Returns the time of the next release, if any.
    pub fn release(&self, now: Nanos) -> Option<Nanos> {
        let mut woken = WakeList::new();
        let next_release = self.set.lock().release(now, &mut woken);
        woken.into_iter().for_each(Waker::wake);
        next_release
    }

    pub(crate) fn metrics(&self) -> LevelMetrics {
        let allocation = self.allocation.lock();
        LevelMetrics {
            limits: allocation.limits,
            demand: allocation.demand,
            target: allocation.target,
        }
    }
}

impl<D> Ticket<D> {
    pub fn flow(&self) -> &Arc<Flow<D>> {
        &self.flow
    }

    /// Returns whether the request has been dispatched. Once true, it stays true.
    pub fn is_executing(&self) -> bool {
        self.executing
    }

    /// Like [`Ticket::is_executing`], but registers `waker` to be woken on dispatch.
    pub fn poll(&mut self, now: Nanos, waker: &Waker) -> bool {
        if !self.executing && self.flow.level.set.lock().poll(self.key, waker) == RequestState::Executing {
            self.mark_dispatched(now);
        }
        self.executing
    }

    fn mark_dispatched(&mut self, now: Nanos) {
        self.executing = true;
        self.flow
            .metrics
            .record_dispatch((!self.flow.level.is_exempt()).then(|| now.saturating_sub(self.arrived)));
    }

    /// Finishes the request, or cancels it for `reason` if it is still queued. If the result has a `release` time, the
    /// caller must call [`Level::release`] at that time.
    pub fn leave(self, now: Nanos, reason: Reason, request_type: RequestType) -> Departure {
        let mut woken = WakeList::new();
        let outcome = self.flow.level.set.lock().leave(now, self.key, reason, &mut woken);
        woken.into_iter().for_each(Waker::wake);

        match outcome {
            Some((LeaveOutcome::Executed { executed, release }, _)) => {
                self.flow.metrics.record_execution(executed, request_type);
                Departure::Executed { release }
            }
            Some((LeaveOutcome::Waiting { waited }, _)) => {
                self.flow.metrics.record_abandoned_wait(waited);
                Departure::Rejected(self.flow.reject(now, reason))
            }
            None => Departure::Executed { release: None },
        }
    }
}

/// The outcome of [`Ticket::leave`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    Executed { release: Option<Nanos> },
    Rejected(Throttled),
}

#[cfg(test)]
mod tests;
