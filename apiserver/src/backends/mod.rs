//! Servers that objects point at: how a Service is dialed, how a webhook is called, how a request is passed on.

pub mod extension;
pub mod pipe;
pub mod proxy;
pub mod service;
pub mod webhook;
