//! API Priority and Fairness (APF): decides which request runs next when the server is at its concurrency limit.
//!
//! FlowSchemas ([`classify`]) map a request to a flow within a priority level. Each level has a share of the server's
//! seats ([`seats`]), and idle levels lend seats to busy ones. A request occupies seats according to its estimated work
//! ([`work`]), either immediately or after waiting in one of its level's queues ([`queue_set`]). Queues are served
//! fairly by virtual time, and shuffle sharding ([`shuffle`]) keeps a heavy flow out of most other flows' queues.
//!
//! This crate never reads a clock or blocks: callers pass the time in [`Nanos`], and a queued request registers a
//! `Waker`. [`Fairness`] is the thread-safe entry point. Its type parameter `D` carries request details that only the
//! debug dumps use. Upstream: `k8s.io/apiserver/pkg/util/flowcontrol`.
//!
//! Modules are listed in dependency order: none uses a module of a later group, and there are no cycles.

// Arithmetic.
mod demand;
mod retry_after;
pub mod seat_seconds;
pub mod shuffle;
pub mod work;

// The configuration, and what follows from it.
pub mod bootstrap;
pub mod classify;
pub mod seats;
pub mod spec;

// Queuing and dispatching.
mod engine;
pub mod flow_metrics;
pub mod queue_set;

// Reports on the engine.
pub mod dump;
pub mod scrape;

pub use engine::{ADJUSTMENT_PERIOD, Departure, Fairness, Flow, Level, Throttled, Ticket};
pub use flow_metrics::RequestType;
pub use queue_set::Reason;
pub use work::Work;

/// Nanoseconds since the engine was created.
pub type Nanos = u64;

/// One second.
pub const SECOND: Nanos = 1_000_000_000;
/// One millisecond.
pub const MILLISECOND: Nanos = 1_000_000;
