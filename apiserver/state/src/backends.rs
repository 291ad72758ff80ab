//! Outbound requests to servers that API objects refer to: Service resolution, webhook calls and proxying.

pub mod extension;
pub mod pipe;
pub mod proxy;
pub mod service;
pub mod webhook;
