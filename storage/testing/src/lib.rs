//! What the tests of the store share: a minimal client, the store's contract, and an engine in memory.

mod client;
pub mod contract;
pub mod damage;
mod memory;

pub use client::{Client, Session, SessionMessage, compare, delete, put, put_with_ttl};
pub use memory::{MemoryEngine, in_memory};
