//! Audit backends: a log or a webhook, each either blocking or batched.

mod batch;
mod log;
mod rotation;
mod sink;
mod truncate;
mod union;
mod webhook;

pub use batch::{BatchConfig, Mode, RateLimit};
pub use log::{Format, LogConfig};
pub use rotation::Retention;
pub use sink::Sink;
pub(crate) use sink::Write;
pub use truncate::TruncateConfig;
pub(crate) use union::Union;
pub use webhook::{SendError, Sender, WebhookConfig};

#[cfg(test)]
mod tests;
