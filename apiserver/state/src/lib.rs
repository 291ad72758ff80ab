//! Holds a front-end's state, and reads, stores and renders objects with it for the verbs, admission and controllers.
//!
//! A module uses only modules of its own group and of the groups above it.

// Time and tasks
pub mod clock;
pub mod index;
pub mod last_change;
pub mod tasks;
pub mod workers;

// Components of the server state
pub mod audit_setup;
pub mod encryption;
pub mod request_record;

// Server state and per-request context
pub mod app;
pub mod context;
pub mod loopback;
pub mod permission;

// Reading, storing and rendering objects
pub mod backends;
pub mod census;
pub mod conversion;
pub mod custom;
mod memory;
pub mod objects;
pub mod response;
pub mod warm_up;
