//! Audit logging (`audit.k8s.io/v1`).
//!
//! - [`Policy`]: decides the audit level of each request.
//! - [`Auditor`]: the policy and the backends. [`Auditor::begin`] starts a request's [`Record`].
//! - [`backend`]: a rotating log file, and a webhook with batching and backoff.
//!
//! The crate takes plain data and does not depend on the HTTP stack, kinds or the cache.
//!
//! Modules are listed in dependency order: none uses a module of a later group, and there are no cycles.

// What is audited, and the events.
mod event;
mod json;
pub mod policy;

// Where events go.
pub mod backend;

// What requests use.
mod auditor;
mod record;

pub use auditor::Auditor;
pub use event::{Event, ObjectReference, ResponseStatus, UserInfo};
pub use policy::{Level, Policy, PolicyError, Stage};
pub use record::{Record, RequestDetails};
