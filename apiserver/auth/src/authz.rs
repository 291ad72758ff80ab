//! Authorizers, which decide whether a user may perform a request.
//!
//! [`Attributes`] describe the request, an [`Authorizer`] decides, and a [`Chain`] runs several in order. RBAC and Node
//! decide synchronously from memory; only a webhook allocates a future.

pub mod abac;
pub mod builtin;
pub mod chain;
pub mod config;
pub mod decision;
mod instrumented;
pub mod message;
pub mod node;
pub mod policy;
pub mod rbac;
pub mod webhook;

pub use chain::Chain;
pub use decision::{Authorizer, Decision, DecisionFuture, Denial, MaybeDecision, Reason, RuleList};
pub use kuorum_schema::request::{Attributes, Operator, Requirement, Selector};
