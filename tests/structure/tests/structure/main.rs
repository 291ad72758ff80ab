//! Checks the direction of dependencies, between the workspace's crates and between the modules of each, and where
//! the product depends on Linux.

mod crates;
mod modules;
mod platform;
mod profiles;
mod workspace;
