//! Shared harness for the end-to-end tests: real server processes on reserved ports, driven by real clients.
//!
//! The harness treats the servers as black boxes. Tests wait for conditions, never for a fixed time, and stop only the
//! processes that they started, by PID. Whatever starts a server or creates a definition returns when it is usable; a
//! test of the time before that asks for it by name, as with [`cluster::Stopped::spawn`].

pub mod admin;
pub mod backup;
pub mod bucket;
pub mod caller_id;
pub mod cluster;
pub mod compose;
pub mod dependencies;
pub mod dev;
pub mod etcd;
pub mod freezing_proxy;
pub mod hung_disk;
pub mod informer;
pub mod isolated;
pub mod kms;
pub mod kubectl;
pub mod launch;
pub mod load;
pub mod paths;
mod preload;
pub mod process;
pub mod readme;
pub mod runbook;
pub mod script;
pub mod seaweedfs;
pub mod torture;
pub mod transcript;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use kuorum_test_support::{ports, wait};

/// Makes `cargo test` run the tests that start servers one at a time. cargo-nextest runs each test in its own process,
/// and `.config/nextest.toml` controls their concurrency.
static MACHINE_LOCK: Mutex<()> = Mutex::new(());

/// Waits until no other test in this binary is running servers. Poisoning by a failed test is ignored.
pub fn lock_machine() -> MutexGuard<'static, ()> {
    MACHINE_LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}
