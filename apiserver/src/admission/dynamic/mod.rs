//! Admission that objects of the cluster configure: webhooks, and policies in CEL.

pub mod configured;
pub mod expressions;
pub mod matching;
pub mod mutating_policies;
pub mod mutating_webhooks;
pub mod params;
pub mod policy;
pub mod reinvocation;
pub mod reply;
pub mod subject;
pub mod validating_policies;
pub mod validating_webhooks;
pub mod webhook;
