//! Dynamic admission control, configured through API objects or manifest files: webhooks and CEL policies.

pub mod configuration;
pub mod expressions;
pub mod manifests;
pub mod matching;
pub mod mutating_policies;
pub mod mutating_webhooks;
pub mod params;
pub mod policy;
pub mod response;
pub mod validating_policies;
pub mod validating_webhooks;
pub mod versioned;
pub mod webhook;
