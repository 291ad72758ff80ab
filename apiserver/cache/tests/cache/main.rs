//! The cache through its public interface.

mod failover;
mod fake;
mod pinned;
mod sealed;
mod watch_model;
