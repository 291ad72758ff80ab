//! The handlers that [`crate::routes`] names.

pub mod debug;
pub mod discovery;
pub mod health;
pub mod metrics;
pub mod openapi;
pub mod openid;
pub mod resources;
pub mod ui;
