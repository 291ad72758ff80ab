//! What the requests of a connection have shown about its client. It decides whether the connection waits for the CPU.

use std::sync::atomic::{AtomicU8, Ordering};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionPriority {
    /// No request has been classified yet.
    Unknown,
    Ordinary,
    /// At least one request was an administrator's or a leader election.
    Critical,
}

/// The highest priority that a connection has had.
#[derive(Default)]
pub struct HighestPriority(AtomicU8);

impl HighestPriority {
    pub fn raise(&self, priority: ConnectionPriority) {
        self.0.fetch_max(priority as u8, Ordering::Relaxed);
    }

    pub fn get(&self) -> ConnectionPriority {
        match self.0.load(Ordering::Relaxed) {
            0 => ConnectionPriority::Unknown,
            1 => ConnectionPriority::Ordinary,
            _ => ConnectionPriority::Critical,
        }
    }
}
