//! The HTTP handlers that [`crate::routes`] refers to.

pub mod debug;
pub mod discovery;
pub mod health;
pub mod metrics;
pub mod openapi;
pub mod openid;
pub mod resources;
pub mod ui;
pub mod zpages;
