//! The API server front-end. It holds no durable state.
//!
//! Module dependencies are acyclic: a module may only use modules of its own group and of the groups listed above it.
//! `tests/api/structure.rs` enforces this.

// Basic types and configuration
pub mod clock;
pub mod epoch_key;
pub mod key_locks;
pub mod monitoring;
pub mod options;
pub mod result_metrics;
pub mod scheduler;
pub mod status;
pub mod tasks;
pub mod traces;

// HTTP and TLS
pub mod body;
pub mod request;
pub mod tls;

// Components of the server state
pub mod audit;
pub mod auth;
pub mod documents;
pub mod encryption;
pub mod overload;

// Server state and per-request context
pub mod app;
pub mod context;
pub mod loopback;

// Reading, storing and rendering objects
pub mod backends;
pub mod conversion;
pub mod custom;
pub mod objects;
pub mod response;
pub mod services;

// Admission and the write pipeline
pub mod admission;
pub mod write;

// The API
pub mod handlers;
pub mod layers;
pub mod routes;
pub mod verbs;

// Process lifecycle
pub mod bootstrap;
pub mod connection;
pub mod controllers;
pub mod server;
