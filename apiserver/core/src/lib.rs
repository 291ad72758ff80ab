//! What admission, the controllers and the handlers of a front-end share: its state, the request context, and access
//! to stored objects.
//!
//! A module uses only modules of its own group and of the groups above it.

// Time and tasks
pub mod clock;
pub mod last_change;
pub mod tasks;

// Components of the server state
pub mod audit_setup;
pub mod documents;
pub mod encryption;
pub mod request_record;

// Server state and per-request context
pub mod app;
pub mod context;
pub mod loopback;
pub mod permission;

// Reading, storing and rendering objects
pub mod backends;
pub mod conversion;
pub mod custom;
pub mod objects;
pub mod response;
pub mod warm_up;
