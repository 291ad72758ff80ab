//! Checks the direction of dependencies, between the workspace's crates and between the modules of each, where
//! the product depends on Linux, and what the commands of the manual delete.

mod commands;
mod crates;
mod modules;
mod platform;
mod profiles;
mod workspace;
