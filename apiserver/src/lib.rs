//! The API server front-end: the write pipeline, the verbs, the handler chain and the server. It holds no durable
//! state.
//!
//! A module uses only modules of its own group and of the groups above it.

// The write pipeline
pub mod services;
pub mod write;

// The API
pub mod subresources;
pub mod verbs;
pub mod virtual_resources;
mod websocket;

// HTTP
pub mod connection;
pub mod diagnosis;
pub mod handlers;
pub mod layers;
mod memory;
pub mod routes;

// The process
pub mod server;
