//! The load generator `kuorum-load` (`load/`), whose objects the criterion microbenchmarks (`benches/`) share.
//!
//! Performance is measured only here. Tests do not assert on speed.

pub mod load;
