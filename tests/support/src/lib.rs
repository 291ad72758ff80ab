//! What the tests of all crates share: waiting for a condition, ports, and the installed tools.

pub mod ports;
pub mod tools;
pub mod wait;
