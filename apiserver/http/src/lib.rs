//! Parses a front-end's requests and encodes its responses, without access to its state.

pub mod audit;
pub mod body;
pub mod connection_priority;
pub mod redact;
pub mod request;
pub mod response;
pub mod status;
pub mod watch_drain;
