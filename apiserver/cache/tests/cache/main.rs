//! Tests of the cache through its public interface.

mod encrypted;
mod eviction;
mod failover;
mod fake;
mod histories;
mod invalid_events;
mod late_watchers;
mod loading;
mod observers;
mod pinned;
mod prefixes;
mod watch_model;
mod zones;
