//! The HTTP front-end. Holds no durable state.
//!
//! Modules depend one way: each may use those of its own group and of the groups above it here, and no two use each other,
//! however indirectly. `tests/api/structure.rs` keeps it so.

// Words and settings
pub mod clock;
pub mod monitoring;
pub mod options;
pub mod outcomes;
pub mod scheduler;
pub mod status;
pub mod tasks;
pub mod turns;

// HTTP and TLS
pub mod body;
pub mod request;
pub mod tls;

// The parts of the state
pub mod audit;
pub mod auth;
pub mod documents;
pub mod encryption;
pub mod overload;

// The state, and one request
pub mod app;
pub mod call;
pub mod loopback;

// Reading, writing and showing objects
pub mod answer;
pub mod backends;
pub mod conversion;
pub mod custom;
pub mod objects;
pub mod services;

// What may be written, and the way of a write
pub mod admission;
pub mod write;

// The API
pub mod handlers;
pub mod layers;
pub mod routes;
pub mod verbs;

// The process
pub mod bootstrap;
pub mod connection;
pub mod controllers;
pub mod server;
