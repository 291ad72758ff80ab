//! The consistency models and their checkers, without I/O. The torture suite and the simulation share them.

pub mod linearizability;
pub mod register;
pub mod selector;
pub mod timeline;
pub mod views;
