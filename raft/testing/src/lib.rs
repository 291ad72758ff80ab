//! For the tests of `kuorum-raft` and its users: a log and a state machine in memory, and openraft's storage suite.

mod log;
mod machine;
pub mod suite;

pub use log::MemoryLog;
pub use machine::{Fault, MemoryMachine, command_count};
